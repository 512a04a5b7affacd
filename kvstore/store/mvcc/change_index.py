"""An index of the revision log that separates ordinary changes from background writes.

Registrations, locks and reports can outnumber the other changes a million to one. The index lists
the ordinals of each kind, so that a reader visits only those that it wants::

    ordinal   0          1            2            3          4
    key       config/a   services/x   services/x   config/a   __kvstore/y

    ordinary: 0, 3       leased under services/: 1, 2         reserved: 4

Readers extend the index, so writes cost nothing extra. A compaction discards it. It is not
replicated state, and takes 8 bytes per version.
"""

from array import array
from bisect import bisect_left
from collections.abc import Iterator
from heapq import merge
from typing import Final

from kvstore.store.mvcc.revision_log import RevisionLog
from kvstore.types import SYSTEM_PREFIX, KeyValue

ROLLOUT_HISTORY: Final = SYSTEM_PREFIX + b"history/"
"""Its keys record how rollouts ended, which counts as an ordinary change."""
FOLDERS_MAX: Final = 256
"""Further top-level folders share one list with the keys that are in no folder."""
_STEP: Final = 512
"""Versions indexed between pauses."""


class ChangeIndex:
    """The ordinals of a log's versions, by kind. Readers must hold a pin.

    A version counts as ordinary if the one that it replaced may have been compacted.
    """

    def __init__(self, log: RevisionLog, compacted_revision: int) -> None:
        self._log = log
        self._compacted_revision = compacted_revision
        self._end = 0
        """The first ordinal that is not indexed yet."""
        self._leased_keys: set[bytes] = set()
        """The keys that have a lease at ``_end``."""
        self._ordinary = array("q")
        self._reserved = array("q")
        self._leased = {b"": array("q")}
        """The changes of leased keys, by top-level folder."""

    def extend(self, stop: int) -> Iterator[None]:
        """Index the versions below an ordinal, with pauses. Several readers may take turns."""
        while self._end < stop:
            pairs, self._end = self._log.walk(self._end, stop, _STEP)
            for ordinal, record in pairs:
                self._classify(record).append(ordinal)
            yield

    def ordinary(self, span: range) -> Iterator[int]:
        """Return the ordinary changes among some ordinals, newest first."""
        return _descending(self._ordinary, span)

    def reserved(self, span: range, prefix: bytes) -> Iterator[int]:
        """Return the changes of reserved keys that may be under a prefix, newest first."""
        return _descending(self._reserved, span) if _overlap(SYSTEM_PREFIX, prefix) else iter(())

    def leased(self, span: range, prefix: bytes) -> Iterator[int]:
        """Return the changes of leased keys that may be under a prefix, newest first."""
        lists = [each for folder, each in self._leased.items() if _overlap(folder, prefix)]
        return iter(merge(*(_descending(each, span) for each in lists), reverse=True))

    def record(self, ordinal: int) -> KeyValue | None:
        """Return an indexed version, or None if it has been swept."""
        return self._log.record(ordinal)

    def _classify(self, record: KeyValue) -> array[int]:
        """Track the lease of the next version's key, and return the list for that version."""
        key = record.key
        if key.startswith(SYSTEM_PREFIX):
            return self._ordinary if key.startswith(ROLLOUT_HISTORY) else self._reserved
        was_leased = key in self._leased_keys and record.mod_revision > self._compacted_revision
        if record.lease:
            self._leased_keys.add(key)
            is_leased = was_leased or record.version == 1
        else:
            self._leased_keys.discard(key)
            is_leased = was_leased and not record.version
        if not is_leased:
            return self._ordinary
        folder = key[: key.find(b"/") + 1]
        if folder not in self._leased:
            if len(self._leased) > FOLDERS_MAX:
                return self._leased[b""]
            self._leased[folder] = array("q")
        return self._leased[folder]


def _overlap(one: bytes, other: bytes) -> bool:
    return one.startswith(other) or other.startswith(one)


def _descending(ordinals: array[int], span: range) -> Iterator[int]:
    positions = range(bisect_left(ordinals, span.start), bisect_left(ordinals, span.stop))
    return map(ordinals.__getitem__, reversed(positions))
