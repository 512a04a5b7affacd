"""Reconstructs the state at each revision from its events."""

from bisect import bisect_right
from collections import defaultdict
from operator import attrgetter
from typing import TYPE_CHECKING

from sortedcontainers import SortedDict

from kvstore.store.mvcc.keyrange import upper_bound

if TYPE_CHECKING:
    from kvstore.types import Event, KeyValue

MOD_REVISION = attrgetter("mod_revision")


class Past:
    """Every key at every revision. A key does not exist before its first event.

    Args:
        truth: Each revision's events, in order.
    """

    def __init__(self, truth: dict[int, list[Event]]) -> None:
        self._changes: dict[int, list[KeyValue]] = {}
        self._records: SortedDict[bytes, list[KeyValue]] = SortedDict()
        self._leased: dict[int, set[bytes]] = defaultdict(set)
        for revision in sorted(truth):
            self.add(revision, [event.kv for event in truth[revision] if event.kv is not None])

    def add(self, revision: int, changes: list[KeyValue]) -> None:
        """Append a revision with its records and tombstones (version 0)."""
        self._changes[revision] = changes
        for record in changes:
            self._records.setdefault(record.key, []).append(record)
            self._leased[record.lease].add(record.key)

    @property
    def revisions(self) -> list[int]:
        """The revisions whose changes are known, in order."""
        return list(self._changes)

    def changes_at(self, revision: int) -> list[KeyValue]:
        """Return a revision's changes, in order."""
        return self._changes.get(revision, [])

    def get(self, key: bytes, revision: int) -> KeyValue | None:
        """Return a key's record at a revision."""
        records = self._records.get(key, [])
        place = bisect_right(records, revision, key=MOD_REVISION)
        return records[place - 1] if place and records[place - 1].version else None

    def at(self, revision: int, key: bytes, range_end: bytes) -> list[KeyValue]:
        """Return the records in a range at a revision, in key order."""
        names = self.names(key, range_end) if range_end else [key]
        return [record for name in names if (record := self.get(name, revision)) is not None]

    def names(self, key: bytes, range_end: bytes) -> list[bytes]:
        """Return the keys in a range that ever existed, in order."""
        high = upper_bound(key, range_end)
        return list(self._records.irange(key, high, inclusive=(True, False)))

    def keys_of(self, lease: int, revision: int) -> list[bytes]:
        """Return the keys attached to a lease at a revision, in order."""
        keys = sorted(self._leased.get(lease, ()))
        records = [self.get(key, revision) for key in keys]
        return [record.key for record in records if record is not None and record.lease == lease]

    def created_at(self, key: bytes, until: int) -> int:
        """Return the key's latest create revision up to ``until``, or 0."""
        created = [each.mod_revision for each in self._records.get(key, []) if each.version == 1]
        return max((revision for revision in created if revision <= until), default=0)
