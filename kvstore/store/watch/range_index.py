"""An index that finds the watchers of a key, with one structure per kind of range.

- Exact keys: a dict, with one lookup.
- Prefixes: a dict, with one lookup per distinct prefix length.
- Open-ended ranges: a sorted list of starts, with one bisection.
- Other ranges: an interval tree, with an O(log n) search.

Watchers of the same range share a group, which takes a single entry.
"""

from bisect import bisect_right, insort
from typing import Final

from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.watch.interval_tree import IntervalTree
from kvstore.store.watch.watcher import Watcher
from kvstore.types import OPEN_END

type Group = dict[Watcher, None]
"""An ordered set, with constant-time removal and a deterministic order."""


PREFIX_LENGTHS_MAX: Final = 32
"""Each distinct length adds a lookup to every write. Further lengths go to the tree, so that a
client cannot slow down all writes.
"""


class RangeIndex:
    """Watchers, indexed by key range."""

    __slots__ = (
        "_exact",
        "_length_counts",
        "_lengths",
        "_open",
        "_open_starts",
        "_others",
        "_prefixes",
        "_tree",
    )

    def __init__(self) -> None:
        self._exact: dict[bytes, Group] = {}
        self._prefixes: dict[bytes, Group] = {}
        self._lengths: list[int] = []
        self._length_counts: dict[int, int] = {}
        self._open: dict[bytes, Group] = {}
        self._open_starts: list[bytes] = []
        self._others: dict[tuple[bytes, bytes], Group] = {}
        self._tree: IntervalTree[Group] = IntervalTree()

    def add(self, watcher: Watcher) -> None:
        """Start matching a watcher's keys."""
        key, end = watcher.key, watcher.range_end
        if not end:
            self._exact.setdefault(key, {})[watcher] = None
        elif end == OPEN_END:
            if key not in self._open:
                insort(self._open_starts, key)
            self._open.setdefault(key, {})[watcher] = None
        elif end == prefix_end(key) and self._count_length(key):
            self._prefixes.setdefault(key, {})[watcher] = None
        else:
            group = self._others.get((key, end))
            if group is None:
                group = self._others[key, end] = {}
                self._tree.add(key, end, group)
            group[watcher] = None

    def remove(self, watcher: Watcher) -> None:
        """Stop matching a previously added watcher."""
        key, end = watcher.key, watcher.range_end
        if not end:
            _leave(self._exact, key, watcher)
        elif end == OPEN_END:
            if _leave(self._open, key, watcher):
                del self._open_starts[bisect_right(self._open_starts, key) - 1]
        elif watcher in self._prefixes.get(key, ()) and end == prefix_end(key):
            if _leave(self._prefixes, key, watcher):
                self._uncount_length(len(key))
        elif _leave(self._others, (key, end), watcher):
            self._tree.remove(key, end)

    def matching(self, key: bytes) -> list[Group]:
        """Return the groups that watch a key. Each watcher is in exactly one group."""
        groups: list[Group] = []
        group = self._exact.get(key)
        if group is not None:
            groups.append(group)
        for length in self._lengths:
            # A longer slice would equal the key and match it again.
            if length > len(key):
                break
            group = self._prefixes.get(key[:length])
            if group is not None:
                groups.append(group)
        if self._open_starts:
            starts = self._open_starts
            groups += [self._open[start] for start in starts[: bisect_right(starts, key)]]
        if self._others:
            self._tree.containing(key, groups)
        return groups

    def _count_length(self, prefix: bytes) -> bool:
        """Register a prefix's length, or return False if there are too many lengths."""
        if prefix in self._prefixes:
            return True
        length = len(prefix)
        count = self._length_counts.get(length, 0)
        if not count:
            if len(self._lengths) >= PREFIX_LENGTHS_MAX:
                return False
            insort(self._lengths, length)
        self._length_counts[length] = count + 1
        return True

    def _uncount_length(self, length: int) -> None:
        self._length_counts[length] -= 1
        if not self._length_counts[length]:
            del self._length_counts[length]
            self._lengths.remove(length)


def _leave[K: (bytes, tuple[bytes, bytes])](
    groups: dict[K, Group], name: K, watcher: Watcher
) -> bool:
    """Remove a watcher from its group, and return whether the group was deleted."""
    group = groups[name]
    del group[watcher]
    if group:
        return False
    del groups[name]
    return True
