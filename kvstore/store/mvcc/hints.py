"""The hints of key versions (decision 18), which the state machine stores but never parses.

The table has an entry only where a key's hint changed. A version has the last entry between its
creation and its own revision, so a plain put inherits the hint at no cost, and a deletion ends it::

    revision   2               3        4        5
    write      put, "number"   put      delete   put
    entry      (2, "number")
    hint       number          number            none
"""

from bisect import bisect_right
from collections.abc import Callable, Iterator
from operator import itemgetter
from typing import Final

from kvstore.store.mvcc.policies import PolicyTable
from kvstore.types import SYSTEM_PREFIX, KeyValue
from kvstore.util.time_slicing import Budget, Sliced

HINT_OVERHEAD_BYTES: Final = 224
"""The memory used by an entry besides its text."""

_STEP: Final = 64
"""Keys handled between budget checks."""
_NO_REVISION: Final = 1 << 63
"""Sorts after every revision."""

type _Entries = tuple[tuple[int, str], ...]
"""Revisions and hints, oldest first. They are immutable, so a snapshot can share them."""
_revision_of: Final = itemgetter(0)


def hint_bytes(hint: str) -> int:
    """Return the size that a hint counts against quotas."""
    return HINT_OVERHEAD_BYTES + len(hint)


class HintTable:
    """The hints of all readable and retained versions.

    Attributes:
        size_bytes: The size of all entries, including overhead.
        keys: A live view of the keys that have entries. On hot paths, it saves a method call.
    """

    __slots__ = ("_by_key", "_policies", "keys", "size_bytes")

    def __init__(self, policies: PolicyTable) -> None:
        self._policies = policies
        self._by_key: dict[bytes, _Entries] = {}
        self.keys = self._by_key.keys()
        self.size_bytes = 0

    def __contains__(self, key: bytes) -> bool:
        return key in self._by_key

    def of(self, record: KeyValue) -> str:
        """Return a version's hint, or an empty string. A compaction of the version removes it."""
        entries = self._by_key.get(record.key)
        if entries is None or not record.version:
            return ""
        position = bisect_right(entries, record.mod_revision, key=_revision_of)
        revision, hint = entries[position - 1]
        return hint if position and revision >= record.create_revision else ""

    def add(self, key: bytes, revision: int, hint: str) -> None:
        """Change a key's hint from a revision onward.

        Raises:
            ValueError: The key has a later entry.
        """
        entries = self._by_key.get(key, ())
        if entries and entries[-1][0] > revision:
            raise ValueError(f"hints are out of order at revision {revision}")
        self._by_key[key] = (*entries, (revision, hint))
        self._count(key, hint_bytes(hint))

    def export(self) -> Iterator[tuple[bytes, int, str]]:
        """Return the arguments of ``add`` that rebuild the table, unaffected by later changes."""
        by_key = self._by_key.copy()
        return ((key, *entry) for key, entries in by_key.items() for entry in entries)

    def measure(self, prefix: bytes, budget: Budget) -> Sliced[int]:
        """Return the size of the hints that count against the quota of a prefix."""
        size = 0
        for count, (key, _, hint) in enumerate(self.export(), 1):
            if key.startswith(prefix) and not key.startswith(SYSTEM_PREFIX):
                size += hint_bytes(hint)
            if not count % _STEP and budget.spent():
                yield
        return size

    def prune(self, is_in_use: Callable[[bytes, int, int], bool], budget: Budget) -> Sliced[None]:
        """Drop the entries that no version has.

        Args:
            is_in_use: Takes a key, the revision of an entry, and that of the next one.
            budget: Bounds each slice.
        """
        steps = 0
        for key, entries in self._by_key.copy().items():
            kept: list[tuple[int, str]] = []
            for position, (revision, hint) in enumerate(entries, 1):
                end = entries[position][0] if position < len(entries) else _NO_REVISION
                if (hint or kept) and is_in_use(key, revision, end):
                    kept.append((revision, hint))
                else:
                    self._count(key, -hint_bytes(hint))
                steps += 1
                if not steps % _STEP and budget.spent():
                    yield
            if not kept:
                del self._by_key[key]
            elif len(kept) < len(entries):
                self._by_key[key] = tuple(kept)

    def dismantle(self, budget: Budget) -> Sliced[None]:
        """Free the entries incrementally. The table is unusable once this starts."""
        while self._by_key:
            self._by_key.popitem()
            if not len(self._by_key) % _STEP and budget.spent():
                yield

    def _count(self, key: bytes, size: int) -> None:
        self.size_bytes += size
        self._policies.add_bytes(key, size)
