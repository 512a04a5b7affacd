"""Helpers for the API's ``(key, range_end)`` notation.

An empty range end selects only ``key``, a single zero byte selects every key from ``key`` onward,
and any other value selects ``[key, range_end)``.
"""

from bisect import bisect_left, bisect_right

from kvstore.types import OPEN_END
from kvstore.types.prefixes import prefix_end

__all__ = ["Area", "KeyRanges", "prefix_area", "prefix_end", "upper_bound"]

type Area = tuple[bytes, bytes | None]
"""A half-open key range. An end of None is unbounded."""


def upper_bound(key: bytes, range_end: bytes) -> bytes | None:
    """Return the exclusive upper bound of a range, or None if it is unbounded."""
    if not range_end:
        return key + b"\0"
    return None if range_end == OPEN_END else range_end


def prefix_area(prefix: bytes) -> Area:
    """Return the range of all keys with a prefix."""
    return prefix, upper_bound(prefix, prefix_end(prefix))


class KeyRanges:
    """A union of key ranges, stored as sorted, disjoint, half-open intervals."""

    __slots__ = ("_highs", "_lows")

    def __init__(self) -> None:
        self._lows: list[bytes] = []
        self._highs: list[bytes] = []

    def add(self, low: bytes, high: bytes) -> None:
        """Add ``[low, high)``, unless it is empty."""
        if low >= high:
            return
        first = bisect_left(self._highs, low)
        last = bisect_right(self._lows, high)
        if first < last:
            low = min(low, self._lows[first])
            high = max(high, self._highs[last - 1])
        self._lows[first:last] = [low]
        self._highs[first:last] = [high]

    def update(self, other: KeyRanges) -> None:
        """Add all ranges of another union."""
        for low, high in other.ranges():
            self.add(low, high)

    def ranges(self) -> list[tuple[bytes, bytes]]:
        """Return the disjoint ranges in order."""
        return list(zip(self._lows, self._highs, strict=True))

    def __contains__(self, key: bytes) -> bool:
        position = bisect_right(self._lows, key) - 1
        return position >= 0 and key < self._highs[position]
