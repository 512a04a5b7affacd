"""The folders and keys that use the most space, as ``du -a | sort -rn`` lists them.

The scan visits every version in key order, so each folder's keys are adjacent, and only the folders
around the current key are in memory. A folder with one entry is omitted, because that entry has
the same size and a more exact name: ``a/b/1`` and ``a/b/2`` give ``a/b/``, but not ``a/``.
"""

import heapq
import re
from collections.abc import Callable, Iterator
from typing import Final

import msgspec

from kvstore import types as t
from kvstore.store.mvcc.revision_log import VERSION_OVERHEAD_BYTES
from kvstore.store.mvcc.store import Store
from kvstore.util.time_slicing import Budget, Sliced

ROWS_MAX: Final = 100
NAME_BYTES_MAX: Final = 512
"""A longer name is shortened to a prefix."""
CALL_SECONDS: Final = 1.0
"""How long one call advances a scan, so that it responds within its client's timeout."""
ABANDONED_SECONDS: Final = 60.0
"""A scan that no call has advanced for this long starts again."""
CHEAP_VERSIONS_MAX: Final = 100_000
REUSE_SECONDS_PER_VERSION: Final = 1e-4
"""The result of a larger scan is reused, for 100 seconds per million versions."""

_BATCH: Final = 64
_SLASH: Final = re.compile(rb"/")
_ANY_SEPARATOR: Final = re.compile(rb"[/:._-]")
"""Before the first slash, other separators form folders too, as in ``session:42``."""


class _Folder(msgspec.Struct, gc=False):
    """A folder around the current key, with the totals of its ``entries`` so far."""

    usage: t.SpaceUsage
    entries: int = 0


class _Ranking:
    """Adds up keys, which arrive in ascending order, and keeps the largest rows."""

    def __init__(self) -> None:
        self._folders = [_Folder(t.SpaceUsage())]
        self._heap: list[tuple[int, int, t.SpaceUsage]] = []
        self._count = 0
        """Breaks ties in the heap in favor of earlier rows."""

    def add(self, key: t.SpaceUsage) -> None:
        """Count one key."""
        name, folders = key.prefix, self._folders
        while not name.startswith(folders[-1].usage.prefix):
            self._close_folder()
        while True:
            prefix = folders[-1].usage.prefix
            separator = _SLASH if b"/" in prefix else _ANY_SEPARATOR
            match = separator.search(name, len(prefix), NAME_BYTES_MAX)
            if match is None:
                break
            folders.append(_Folder(t.SpaceUsage(name[: match.end()])))
        if len(name) > NAME_BYTES_MAX:
            key.prefix, key.is_key = name[:NAME_BYTES_MAX], False
        self._add_to_folder(key)
        self._rank(key)

    def finish(self) -> list[t.SpaceUsage]:
        """Return the total, and then the largest rows."""
        while len(self._folders) > 1:
            self._close_folder()
        return [self._folders[0].usage, *(row for *_, row in sorted(self._heap, reverse=True))]

    def _close_folder(self) -> None:
        folder = self._folders.pop()
        self._add_to_folder(folder.usage)
        if folder.entries > 1:
            self._rank(folder.usage)

    def _add_to_folder(self, entry: t.SpaceUsage) -> None:
        folder = self._folders[-1]
        folder.entries += 1
        folder.usage.keys += entry.keys
        folder.usage.bytes += entry.bytes
        folder.usage.history_bytes += entry.history_bytes

    def _rank(self, row: t.SpaceUsage) -> None:
        self._count += 1
        push = heapq.heappush if len(self._heap) < ROWS_MAX else heapq.heappushpop
        push(self._heap, (row.bytes, -self._count, row))


class SpaceScan:
    """One scan of a store. It holds no pin, so it counts each key as of when it reaches it.

    Attributes:
        rows: The result, which is empty until the scan has ended.
        versions: The number of versions counted so far.
    """

    def __init__(self) -> None:
        self.rows: list[t.SpaceUsage] = []
        self.versions = 0
        self._ranking = _Ranking()
        self._key = t.SpaceUsage()
        """The totals of the current key, which may have too many versions for one step."""
        self._revision = 0
        """The revision at which that key continues."""

    def step(self, store: Store) -> None:
        """Count a bounded number of versions."""
        end = self.versions + _BATCH
        keys = _keys_from(store, self._key.prefix)
        for key in keys:
            if key != self._key.prefix:
                self._begin(key)
            self._count(store)
            if self.versions >= end:
                return
        if len(keys) < _BATCH:
            self._begin(b"")
            self.rows = self._ranking.finish()

    def _begin(self, key: bytes) -> None:
        if self._key.bytes:
            self._ranking.add(self._key)
        self._key, self._revision = t.SpaceUsage(key, is_key=True), 0

    def _count(self, store: Store) -> None:
        usage = self._key
        for record, size in _versions(store, usage.prefix, self._revision):
            usage.keys = 1 if record.version else 0
            # Everything before the newest version is history, and so is a tombstone.
            usage.history_bytes = usage.bytes if record.version else usage.bytes + size
            usage.bytes += size
            self._revision = record.mod_revision + 1
            self.versions += 1


def _keys_from(store: Store, start: bytes) -> list[bytes]:
    """Return the next keys that have any version, including deleted and retained ones."""
    keys = store.known_keys(start, True, None, _BATCH)
    high = keys[-1] if len(keys) == _BATCH else None
    return sorted({*keys, *store.retained.keys_from(start, high, _BATCH)})[:_BATCH]


def _versions(store: Store, key: bytes, revision: int) -> Iterator[tuple[t.KeyValue, int]]:
    """Yield a batch of a key's versions from a revision onward, each with its size."""
    retained = store.retained.since(key, revision, _BATCH) if store.retained else []
    records = [each.record for each in retained]
    if records:
        revision = records[-1].mod_revision + 1
    for record in records + store.history(key, revision, _BATCH - len(records)):
        yield record, len(key) + len(record.value) + VERSION_OVERHEAD_BYTES


class SpaceMeter:
    """Shares one scan among calls. It advances only while a call waits for it.

    Args:
        store: Returns the member's store, which installing a snapshot replaces.
        clock: Returns monotonic seconds.
    """

    def __init__(self, store: Callable[[], Store], clock: Callable[[], float]) -> None:
        self._store = store
        self._clock = clock
        self._scan = SpaceScan()
        self._advanced_at = clock()
        self._swept_revision = 0
        """The last compaction before the scan began. A later one outdates its result."""

    def measure(self, budget: Budget) -> Sliced[tuple[list[t.SpaceUsage], float]]:
        """Return the rows, or none if the scan needs another call, and their age in seconds."""
        start = self._clock()
        if not self._is_usable(start - self._advanced_at):
            self._scan, self._swept_revision = SpaceScan(), self._store().swept_revision
        scan = self._scan
        while not scan.rows:
            scan.step(self._store())
            self._advanced_at = self._clock()
            if self._advanced_at - start >= CALL_SECONDS:
                break
            if budget.spent():
                yield
        return scan.rows, max(start - self._advanced_at, 0.0)

    def _is_usable(self, age_seconds: float) -> bool:
        scan = self._scan
        if not scan.rows:
            return scan.versions > 0 and age_seconds < ABANDONED_SECONDS
        return (
            scan.versions > CHEAP_VERSIONS_MAX
            and age_seconds < scan.versions * REUSE_SECONDS_PER_VERSION
            and self._swept_revision == self._store().swept_revision
        )
