"""The encoding of hints, and the assignment of ranks."""

from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.documents.hints import HINT_LENGTH_MAX, Hint, hint_problem, slashes_of
from kvstore.documents.ranks import RANK_LENGTH_MAX, assign_ranks


@pytest.mark.parametrize(
    ("hint", "text"),
    [
        (Hint(), ""),
        (Hint("json"), "json"),
        (Hint("number", "G"), "number:G"),
        (Hint("", "k", dotted=True), ":k::dotted"),
        (Hint("string", "aV", (0, 2), dotted=True), "string:aV:0,2:dotted"),
    ],
)
def test_golden_text(hint, text):
    assert (hint.encode(), Hint.decode(text), hint_problem(text)) == (text, hint, "")


def test_malformed_and_long_hints_are_rejected():
    longest = ":".ljust(HINT_LENGTH_MAX, "a")
    assert not hint_problem(longest)
    assert all(map(hint_problem, [longest + "a", "integer", "number:a b", "::x", "json\n"]))


@given(st.lists(st.text("a/", min_size=1).map(str.encode), min_size=1))
def test_names_survive_under_any_prefix(names):
    hint = Hint(slashes=slashes_of(names))
    assert hint.names(b"/".join([b"prefix", *names])) == [b"prefix", *names]


@given(st.lists(st.text("01Gz", max_size=3), max_size=7))
def test_ranks_increase_and_as_many_as_possible_are_kept(current):
    ranks = assign_ranks(current)
    assert ranks == sorted(set(ranks)) == assign_ranks(ranks)
    usable = [each for each in current if each and not each.endswith("0")]
    choices = (each for size in range(8) for each in combinations(usable, size))
    best = max(len(each) for each in choices if list(each) == sorted(set(each)))
    assert sum(old == new for old, new in zip(current, ranks, strict=True)) == best


def test_document_is_renumbered_when_one_gap_is_exhausted():
    ranks, insertions = assign_ranks([""]), 0
    while (longer := assign_ranks(["", *ranks]))[1:] == ranks:
        ranks, insertions = longer, insertions + 1
    assert insertions > 200
    assert max(map(len, ranks)) == RANK_LENGTH_MAX
    assert max(map(len, longer)) == 2
