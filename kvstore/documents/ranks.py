"""Ranks: strings that sort a document's keys, and always leave room for another in between.

A rank holds the base-62 digits of a fraction between 0 and 1, without trailing zeros, so ranks sort
as their fractions do. ``GV`` lies between ``G`` and ``H``. Inserting or moving a key therefore
writes only that key.
"""

import string
from bisect import bisect_left
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

RANK_LENGTH_MAX: Final = 48
"""A document that would need a longer rank is renumbered. That takes over 200 insertions into one
gap.
"""

_DIGITS: Final = string.digits + string.ascii_uppercase + string.ascii_lowercase
_BASE: Final = len(_DIGITS)


def assign_ranks(current: Sequence[str]) -> list[str]:
    """Return increasing ranks, keeping as many of the current ones as possible.

    Args:
        current: The stored rank of each key, or an empty string, in the order that the keys should
            have.
    """
    ranks = list(current)
    for before, after in pairwise([-1, *_longest_increasing(current), len(current)]):
        if after - before > 1:
            low = current[before] if before >= 0 else ""
            high = current[after] if after < len(current) else ""
            ranks[before + 1 : after] = _between(low, high, after - before - 1)
    if any(len(rank) > RANK_LENGTH_MAX for rank in ranks):
        return _between("", "", len(ranks))
    return ranks


def _longest_increasing(ranks: Sequence[str]) -> list[int]:
    """Return the positions of a longest increasing subsequence of the usable ranks."""
    # tails[n] is the position of the lowest rank that ends a subsequence of length n + 1.
    tails: list[int] = []
    previous: dict[int, int] = {}
    for position, rank in enumerate(ranks):
        if 0 < len(rank) <= RANK_LENGTH_MAX and not rank.endswith("0"):
            length = bisect_left(tails, rank, key=ranks.__getitem__)
            if length:
                previous[position] = tails[length - 1]
            tails[length : length + 1] = [position]
    positions = tails[-1:]
    while positions and positions[-1] in previous:
        positions.append(previous[positions[-1]])
    return positions[::-1]


def _between(low: str, high: str, count: int) -> list[str]:
    """Return evenly spaced ranks between two others. An empty bound is open."""
    width = max(len(low), len(high))
    start = _number(low, width)
    gap = (_number(high, width) if high else _BASE**width) - start
    while gap <= count:
        width, start, gap = width + 1, start * _BASE, gap * _BASE
    return [_rank(start + gap * step // (count + 1), width) for step in range(1, count + 1)]


def _number(rank: str, width: int) -> int:
    number = 0
    for digit in rank.ljust(width, "0"):
        number = number * _BASE + _DIGITS.index(digit)
    return number


def _rank(number: int, width: int) -> str:
    digits = [_DIGITS[number // _BASE**place % _BASE] for place in reversed(range(width))]
    return "".join(digits).rstrip("0")
