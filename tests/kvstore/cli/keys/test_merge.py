"""Tests for three-way merges of values."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.cli.common.diff import edits
from kvstore.cli.keys.merge import BETWEEN, THEIRS, YOURS, is_marked, merge

LINES = st.lists(st.sampled_from([b"a", b"b", b"c", b""]), min_size=1, max_size=12)
VALUES = LINES.map(b"\n".join)


@given(VALUES, VALUES)
def test_one_sided_edit_is_applied(old, new):
    assert merge(old, new, old) == (new, 0)
    assert merge(old, old, new) == (new, 0)
    assert merge(old, new, new) == (new, 0)


@given(VALUES, VALUES, VALUES)
def test_merge_keeps_all_added_lines(old, yours, theirs):
    text, conflicts = merge(old, yours, theirs)
    assert is_marked(text) is (conflicts > 0)
    before, lines = old.split(b"\n"), text.split(b"\n")
    for side in (yours, theirs):
        for edit in edits(before, side.split(b"\n")):
            assert all(line in lines for line in edit.lines)


def test_edits_in_different_places_are_merged():
    old = b"host=a\nport=1\n\nuser=x\nzone=1"
    yours = old.replace(b"port=1", b"port=2")
    theirs = old.replace(b"zone=1", b"zone=2\nmore")
    assert merge(old, yours, theirs) == (b"host=a\nport=2\n\nuser=x\nzone=2\nmore", 0)


@pytest.mark.parametrize("end", [b"", b"\n"])
def test_edits_to_the_same_line_get_conflict_markers(end):
    text, conflicts = merge(b"top\nport=1" + end, b"top\nport=2" + end, b"top\nport=3" + end)
    marked = [b"top", YOURS, b"port=2", BETWEEN, b"port=3", THEIRS]
    assert (text, conflicts) == (b"\n".join(marked) + end, 1)


def test_edits_to_adjacent_lines_conflict_as_in_git():
    marked = [YOURS, b"1'", b"2", BETWEEN, b"1", b"2'", THEIRS]
    text, conflicts = merge(b"0\n1\n2\n3", b"0\n1'\n2\n3", b"0\n1\n2'\n3")
    assert (text.split(b"\n"), conflicts) == ([b"0", *marked, b"3"], 1)


def test_edits_separated_by_an_unchanged_line_are_merged():
    assert merge(b"1\n2\n3", b"1'\n2\n3", b"1\n2\n3'") == (b"1'\n2\n3'", 0)


def test_identical_changes_stay_outside_the_conflict_markers():
    text, conflicts = merge(b"0\n1\n2", b"0'\n1'\n2'", b"0'\n1''\n2'")
    marked = [b"0'", YOURS, b"1'", BETWEEN, b"1''", THEIRS, b"2'"]
    assert (text.split(b"\n"), conflicts) == (marked, 1)
