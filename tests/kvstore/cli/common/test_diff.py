"""Tests for line diffs of values."""

from hypothesis import given
from hypothesis import strategies as st

from kvstore.cli.common.diff import COMPARED_LINES_MAX, difference, edits

LINES = st.lists(st.sampled_from([b"a", b"b", b"c", b""]), min_size=1, max_size=12)


def edited(before, changes):
    lines, place = [], 0
    for edit in changes:
        lines += [*before[place : edit.start], *edit.lines]
        place = edit.end
    return [*lines, *before[place:]]


@given(LINES, LINES)
def test_edits_transform_one_text_into_the_other(before, after):
    assert edited(before, edits(before, after)) == after


def test_text_too_long_to_compare_is_a_single_edit():
    before = [b"%d" % number for number in range(COMPARED_LINES_MAX)]
    after = [b"x", *before[1:-1], b"y"]
    assert [(edit.start, edit.end) for edit in edits(before, after)] == [(0, COMPARED_LINES_MAX)]


def test_diff_shows_changed_lines_with_context_only():
    before = b"\n".join(b"%d" % number for number in range(1, 31))
    after = before.replace(b"\n10\n", b"\nten\n").replace(b"\n30", b"")
    assert difference(before, after) == [
        "@ line 8", " 8", " 9", "-10", "+ten", " 11", " 12", "@ line 28", " 28", " 29", "-30"
    ]  # fmt: skip
    assert difference(b"same", b"same") == []


def test_created_or_deleted_value_is_shown_in_full():
    assert difference(None, b"a\nb") == ["+a", "+b"]
    assert difference(b"a", None) == ["-a"]


def test_added_trailing_newline_is_an_extra_line():
    assert difference(b"a", b"a\n") == [" a", "+"]


def test_single_line_json_is_pretty_printed():
    assert difference(b'{"a":1,"b":{"c":2}}', b'{"a":1,"b":{"c":3}}') == [
        "@ line 2", '   "a": 1,', '   "b": {', '-    "c": 2', '+    "c": 3', "   }", " }"
    ]  # fmt: skip
    assert difference(b'{"a":1}', b'{"a": 1}') == ['-{"a":1}', '+{"a": 1}']


def test_binary_values_are_summarized_and_control_characters_escaped():
    lines = difference(b"\xff\0", b"\x1b[31m")
    assert lines[0].startswith("-(2 binary bytes")
    assert lines[1:] == [r"+\x1b[31m"]
    assert len(set(difference(b"\xff\0", b"\xff\1"))) == 2
