"""Bulk loading of a store from a snapshot, at about a million versions in 1-2 seconds.

Versions arrive in batches, in write order, with no concurrent readers. They are appended to the log
in bulk and the keys are sorted once at the end, because inserting each key in order would dominate
the load time.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Final

from kvstore.store.mvcc.key_index import BARE_SLOTS_MAX, SHARD_MASK, History, KeyIndex, new_history
from kvstore.store.mvcc.revision_log import Attribution, RevisionLog
from kvstore.types import KeyValue
from kvstore.util.time_slicing import Budget, Sliced

RUN_KEYS: Final = 4096
"""New keys per sorted run. Sorting one takes about a millisecond."""
_SAMPLE_STEP: Final = 512
_SAMPLE_SHIFT: Final = 197
"""Coprime with the step, so that the runs cycle through all sample offsets."""
_SAMPLES_PER_MERGE: Final = 8
"""Each merge step covers this many samples, or about 4,096 keys."""


class Restoration:
    """A revision log and key index being loaded from a snapshot.

    Attributes:
        log: The versions loaded so far.
        index: Their keys, which are sorted only after ``sort_keys``.
        revision: The newest revision loaded.
    """

    __slots__ = (
        "_new_keys",
        "_revision_start",
        "_runs",
        "index",
        "log",
        "revision",
    )

    def __init__(self) -> None:
        self.log = RevisionLog()
        self.index = KeyIndex(self.log)
        self.revision = 0
        # The log ordinal of that revision's first version.
        self._revision_start = 0
        self._new_keys: list[bytes] = []
        self._runs: list[list[bytes]] = []

    def take(
        self,
        records: list[KeyValue],
        times: Sequence[int] = (),
        attributions: Sequence[tuple[int, Attribution]] = (),
    ) -> list[tuple[int, KeyValue]]:
        """Load the next versions, including tombstones, with any timestamps and attributions.

        Returns:
            ``(previous lease, version)`` for each version that changes its key's lease. 0 means no
            lease.

        Raises:
            ValueError: The versions are not in write order, or an attribution matches none.
        """
        revisions = [record.mod_revision for record in records]
        if sorted(revisions) != revisions or (revisions and revisions[0] < self.revision):
            raise ValueError(f"versions are out of order at or after revision {revisions[0]}")
        shards = self.index.shards
        new_keys = self._new_keys
        deleted = self.index.deleted
        revision = self.revision
        ordinal = self.log.end
        self.log.extend(records, revisions, times or [0] * len(records))
        self._attribute(ordinal, revisions, attributions)
        moved = []
        for record, own_revision in zip(records, revisions, strict=True):
            if own_revision != revision:
                revision = own_revision
                self._revision_start = ordinal
            key = record.key
            shard = shards[hash(key) & SHARD_MASK]
            versions = shard.setdefault(key, record)
            if versions is record:
                new_keys.append(key)
                if ordinal - self._revision_start >= BARE_SLOTS_MAX:
                    shard[key] = new_history(record, (ordinal,))
                lease = 0
            else:
                previous = versions.newest if isinstance(versions, History) else versions
                self.index.add_next(versions, record, ordinal)
                lease = previous.lease
                if not previous.version:
                    deleted.remove(key)
            if not record.version:
                deleted.add(key)
            if lease != record.lease:
                moved.append((lease, record))
            ordinal += 1
        self.revision = revision
        if len(new_keys) >= RUN_KEYS:
            self._end_run()
        return moved

    def _attribute(
        self, first: int, revisions: list[int], attributions: Sequence[tuple[int, Attribution]]
    ) -> None:
        if not attributions:
            return
        shared = {
            revision: self.log.shared(each)
            for revision, each in attributions
            if not (each.message or each.commit)
        }
        if len(shared) == len(attributions) and shared.keys() <= set(revisions):
            # With authentication, most batches have an author for each version, and no message.
            self.log.attribute_latest(list(map(shared.get, revisions)))
            return
        stop = 0
        for revision, attribution in attributions:
            start = bisect_left(revisions, revision, stop)
            stop = bisect_right(revisions, revision, start)
            if start == stop:
                raise ValueError(f"the attribution of revision {revision} matches no version")
            self.log.attribute(first + start, first + stop, attribution)

    def sort_keys(self, budget: Budget) -> Sliced[None]:
        """Sort the keys after all versions have been loaded."""
        self._end_run()
        runs = self._runs
        # Sample each run at a different offset, or samples of random keys would cluster.
        samples = sorted(
            [
                *run[number * _SAMPLE_SHIFT % _SAMPLE_STEP :: _SAMPLE_STEP]
                for number, run in enumerate(runs)
            ]
        )
        starts = [0] * len(runs)
        ready: list[bytes] = []
        for bound in (*samples[_SAMPLES_PER_MERGE::_SAMPLES_PER_MERGE], None):
            for number, run in enumerate(runs):
                start = starts[number]
                end = len(run) if bound is None else bisect_left(run, bound, start)
                ready += run[start:end]
                starts[number] = end
            # This merges the already sorted runs.
            ready.sort()
            ready = self.index.keys.append_sorted(ready, last=bound is None)
            if budget.spent():
                yield
        while runs:
            runs.pop()
            if budget.spent():
                yield

    def _end_run(self) -> None:
        self._new_keys.sort()
        self._runs.append(self._new_keys)
        self._new_keys = []
