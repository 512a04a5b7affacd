"""Unions of key ranges, for checking whether permissions cover a request.

A union is stored as sorted, disjoint, half-open intervals. Overlapping and adjacent ranges are
merged, so two adjacent permissions cover a range that spans both.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence

from kvstore.store.mvcc.keyrange import Area, upper_bound


class Coverage:
    """A union of key ranges.

    Args:
        ranges: ``(key, range_end)`` pairs in the API's notation.
    """

    __slots__ = ("_highs", "_lows")

    def __init__(self, ranges: Iterable[tuple[bytes, bytes]]) -> None:
        self._lows: list[bytes] = []
        # None means unbounded, and can only be last.
        self._highs: list[bytes | None] = []
        for low, high in sorted(
            ((key, upper_bound(key, range_end)) for key, range_end in ranges),
            key=lambda interval: interval[0],
        ):
            self._add(low, high)

    def _add(self, low: bytes, high: bytes | None) -> None:
        """Add an interval that starts at or after the start of the last one."""
        if high is not None and high <= low:
            return
        if self._lows:
            last = self._highs[-1]
            if last is None:
                return
            if low <= last:
                self._highs[-1] = None if high is None else max(last, high)
                return
        self._lows.append(low)
        self._highs.append(high)

    def covers(self, key: bytes, range_end: bytes = b"") -> bool:
        """Return whether every key in the range is covered. An inverted range is empty, and counts
        as covered if its start key is. This matches etcd with one permission; with more, etcd's
        result depends on the shape of its interval tree.
        """
        position = bisect_right(self._lows, key) - 1
        if position < 0:
            return False
        top = self._highs[position]
        high = upper_bound(key, range_end)
        if high is None:
            return top is None
        return top is None or (key < top and high <= top)

    def covers_key(self, key: bytes) -> bool:
        """Return whether one key is covered. This is the common case of ``covers``."""
        position = bisect_right(self._lows, key) - 1
        if position < 0:
            return False
        top = self._highs[position]
        return top is None or key < top

    def overlaps(self, area: Area) -> bool:
        """Return whether any key of an area is covered."""
        low, high = area
        position = bisect_right(self._lows, low)
        if position < len(self._lows) and (high is None or self._lows[position] < high):
            return True
        return self.covers_key(low)

    def within(self, area: Area) -> list[Area]:
        """Return the covered parts of an area, in order."""
        low, high = area
        parts: list[Area] = []
        for position in range(max(bisect_right(self._lows, low) - 1, 0), len(self._lows)):
            first, end = max(self._lows[position], low), self._highs[position]
            if end is None or (high is not None and high < end):
                end = high
            if high is not None and first >= high:
                break
            if end is None or first < end:
                parts.append((first, end))
        return parts

    def covers_all(self, keys: Sequence[bytes]) -> bool:
        """Return whether all of the given sorted keys are covered.

        This takes a few bisections per interval, regardless of the number of keys.
        """
        position = 0
        while position < len(keys):
            interval = bisect_right(self._lows, keys[position]) - 1
            if interval < 0:
                return False
            high = self._highs[interval]
            if high is None:
                return True
            if keys[position] >= high:
                return False
            position = len(keys) if keys[-1] < high else bisect_left(keys, high, position)
        return True
