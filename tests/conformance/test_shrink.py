"""Tests of sequence generation and shrinking."""

from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.conformance.generate import LENGTH, sequence
from tests.conformance.search import ATTEMPTS_MAX, shortest


@given(st.sets(st.integers(0, 49), min_size=1, max_size=4))
def test_only_items_needed_for_the_failure_remain(needed: set[int]) -> None:
    assert shortest(range(50), needed.issubset) == sorted(needed)


def test_order_is_preserved() -> None:
    def fails(items: Sequence[str]) -> bool:
        text = "".join(items)
        return "a" in text and "b" in text[text.index("a") :]

    assert shortest("xxaybxxzab", fails) in (["a", "b"], ["b", "a", "b"])


def test_shrinking_stops_when_every_item_is_needed() -> None:
    tried: list[int] = []

    def fails(items: Sequence[int]) -> bool:
        tried.append(len(items))
        return False

    assert shortest(range(500), fails) == list(range(500))
    assert len(tried) == ATTEMPTS_MAX


@pytest.mark.parametrize("seed", range(1, 6))
def test_same_seed_generates_the_same_sequence(seed: int) -> None:
    assert sequence(seed) == sequence(seed)
    assert len(sequence(seed)) == LENGTH


def test_different_seeds_generate_different_sequences() -> None:
    assert sequence(1) != sequence(2)
