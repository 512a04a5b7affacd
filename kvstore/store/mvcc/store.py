"""The multi-version store: reads, writes, revisions and compaction.

Writes take two steps. ``put`` and ``delete`` append versions at revision + 1, invisible to readers,
and ``publish`` exposes them atomically by advancing ``revision``. A large command can therefore be
applied over many slices while reads continue. A writer sees its own writes at ``writing_revision``.

Compaction also takes two steps. ``compact`` makes older revisions unreadable, and ``sweep`` later
frees them in slices. A delayed sweep, such as one blocked by the ``Pin`` of a long read, uses extra
memory but never changes a response.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import islice
from typing import Final

from kvstore.errors import ErrorKind
from kvstore.store.mvcc.change_index import ChangeIndex
from kvstore.store.mvcc.children import Level
from kvstore.store.mvcc.compaction import Pin, Sweeper
from kvstore.store.mvcc.hints import HintTable
from kvstore.store.mvcc.key_count import KeyCounter
from kvstore.store.mvcc.key_index import BARE_SLOTS_MAX, SHARD_MASK, History, KeyIndex, next_version
from kvstore.store.mvcc.keyrange import Area
from kvstore.store.mvcc.policies import PolicyTable
from kvstore.store.mvcc.range_query import read_chunk, read_range, read_small_range
from kvstore.store.mvcc.restore import Restoration
from kvstore.store.mvcc.retained import RetainedHistory
from kvstore.store.mvcc.retention import Retention, history_prefixes
from kvstore.store.mvcc.revision_log import Attribution, RevisionLog, TimesView
from kvstore.store.mvcc.search import Search
from kvstore.types import (
    ChildrenRequest,
    ChildrenResponse,
    KeyValue,
    Policy,
    RangeRequest,
    RangeResponse,
    Revision,
    SearchRequest,
)
from kvstore.util.time_slicing import Budget, CountedBudget, Sliced, finish

FIRST_REVISION: Final = Revision(1)
"""The revision of an empty store. The first write creates revision 2."""

NEVER_COMPACTED: Final = Revision(-1)
"""Negative so that a compaction at revision 0 succeeds once, as in etcd."""


class Store:
    """All retained versions of all keys.

    Attributes:
        revision: The published revision.
        compacted_revision: Revisions below this are unreadable. Initially -1.
        deletes_total: Keys deleted since the state was loaded.
        time: The timestamp for the next revision in Unix milliseconds, or 0 for none.
        log_end: The ordinal after the last published version.
        last: The most recently written version.
        policies: The prefix policies.
        retained: The compacted versions that policies keep.
        hints: The types and positions that versions have in their documents.
        changes: The index of the log for lists of recent changes.
    """

    __slots__ = (
        "_counter",
        "_index",
        "_loaded_end",
        "_log",
        "_sweeper",
        "changes",
        "compacted_revision",
        "deletes_total",
        "hints",
        "last",
        "log_end",
        "policies",
        "retained",
        "revision",
        "time",
    )

    def __init__(self) -> None:
        self._log = RevisionLog()
        self._index = KeyIndex(self._log)
        self._counter = KeyCounter(self._log, self._index)
        self._sweeper = Sweeper(self._log, self._index, NEVER_COMPACTED)
        self.revision = FIRST_REVISION
        self.compacted_revision = NEVER_COMPACTED
        self.deletes_total = 0
        self.time = 0
        self.log_end = self._loaded_end = 0
        self.last: KeyValue | None = None
        self.policies = PolicyTable()
        self.retained = RetainedHistory(self.policies)
        self.hints = HintTable(self.policies)
        self.changes = ChangeIndex(self._log, NEVER_COMPACTED)

    @property
    def puts_total(self) -> int:
        """The number of puts since the state was loaded."""
        return self.log_end - self._loaded_end - self.deletes_total

    @property
    def size_bytes(self) -> int:
        """The size of all versions, hints, policies and retained history, including overhead."""
        tables = self.policies.size_bytes + self.hints.size_bytes
        return self._log.size_bytes + self.retained.size_bytes + tables

    @property
    def used_bytes(self) -> int:
        """The size counted against the quota. Deleting and compacting never increase it."""
        log, tables = self._log, self.policies.size_bytes + self.hints.size_bytes
        return log.size_bytes - log.free_bytes + self.retained.used_bytes + tables

    @property
    def memory_bytes(self) -> int:
        """The size counted against a memory limit.

        Tombstones count three quarters. A compaction keeps those of its own revision, and under
        NOSPACE there may be no later one, so deleting small keys would otherwise free nothing.
        """
        return self.size_bytes - self._log.free_bytes // 4

    @property
    def history_policy_bytes(self) -> int:
        """The usage of the prefixes that keep history, which compaction may be unable to free."""
        return sum(map(self.policies.versions_size_of, history_prefixes(self.policies)))

    @property
    def key_count(self) -> int:
        """The number of live keys, including unpublished changes."""
        return len(self._index)

    # --- Reading --------------------------------------------------------------------------------

    def get(self, key: bytes, revision: int = 0) -> KeyValue | None:
        """Return a key's record at a revision (the current one if 0 or less), or None.

        Raises:
            KvError: COMPACTED or FUTURE_REVISION.
        """
        return self._index.at(key, self.readable(revision) if revision else self.revision)

    def get_written(self, key: bytes) -> KeyValue | None:
        """Return a key's record including unpublished writes, or None."""
        return self._index.at(key, self.revision + 1)

    def version_at(self, key: bytes, revision: int) -> KeyValue | None:
        """Return a key's last version or tombstone up to a revision, unless it has been swept."""
        versions = self._index.versions(key)
        return None if versions is None else self._index.last_at(versions, revision)

    def get_deleted(self, key: bytes, revision: int, time: int) -> KeyValue | None:
        """Return the last record of a key that is gone at a revision, if deleted after a time."""
        last = self.version_at(key, revision)
        if last is None or last.version or last.mod_revision <= self.compacted_revision:
            return None
        is_recent = self.time_of(last.mod_revision) > time
        return self._index.at(key, last.mod_revision - 1) if is_recent else None

    def readable(self, revision: int) -> Revision:
        """Validate a requested revision, resolving 0 or less to the current one.

        Raises:
            KvError: COMPACTED or FUTURE_REVISION.
        """
        published = self.revision
        if revision > published:
            raise ErrorKind.FUTURE_REVISION.error()
        if revision <= 0:
            return published
        if revision < self.compacted_revision:
            raise ErrorKind.COMPACTED.error()
        return Revision(revision)

    def range_now(self, request: RangeRequest) -> RangeResponse | None:
        """Serve a small range immediately, or return None if it needs ``range``. A hot path.

        Raises:
            KvError: COMPACTED or FUTURE_REVISION.
        """
        return read_small_range(self._index, request, self.readable(request.revision))

    def range(self, request: RangeRequest, budget: Budget, bytes_max: int) -> Sliced[RangeResponse]:
        """Serve a range in slices, at one consistent revision.

        Raises:
            KvError: COMPACTED, FUTURE_REVISION, or RESPONSE_TOO_LARGE if the keys and values exceed
                ``bytes_max``.
        """
        return self._in_slices(request, self.readable(request.revision), budget, bytes_max)

    def range_at(
        self, request: RangeRequest, revision: int, budget: Budget, bytes_max: int
    ) -> Sliced[RangeResponse]:
        """Serve a range at a revision that the caller has validated or is writing."""
        response = read_small_range(self._index, request, revision)
        if response is not None:
            return response
        return (yield from self._in_slices(request, revision, budget, bytes_max))

    def _in_slices(
        self, request: RangeRequest, revision: int, budget: Budget, bytes_max: int
    ) -> Sliced[RangeResponse]:
        pin = self.pin()
        try:
            return (
                yield from read_range(
                    self._index, self._counter, request, revision, budget, bytes_max
                )
            )
        finally:
            self.unpin(pin)

    def range_chunk(
        self, request: RangeRequest, budget: Budget, records_max: int, bytes_max: int
    ) -> Sliced[tuple[list[KeyValue], bytes | None]]:
        """Read the first chunk of a range in key order, in slices, at one revision.

        Returns:
            The records and the key after which the next chunk starts, which is None at the end.

        Raises:
            KvError: COMPACTED or FUTURE_REVISION.
        """
        revision = self.readable(request.revision)
        pin = self.pin()
        try:
            return (
                yield from read_chunk(
                    self._index, request, revision, budget, records_max, bytes_max
                )
            )
        finally:
            self.unpin(pin)

    def children(
        self, request: ChildrenRequest, areas: Sequence[Area], budget: Budget, bytes_max: int
    ) -> Sliced[ChildrenResponse]:
        """List one level of keys, in slices, at one revision.

        Args:
            request: The level to list.
            areas: The ranges that the caller may read: disjoint, sorted and under the prefix.
            budget: Bounds each slice.
            bytes_max: The approximate response size limit.

        Raises:
            KvError: COMPACTED or FUTURE_REVISION.
        """
        revision = self.readable(request.revision)
        pin = self.pin()
        try:
            level = Level(
                self._index, self._counter, request, areas, revision, self._log, self.policies
            )
            return (yield from level.read(budget, bytes_max))
        finally:
            self.unpin(pin)

    def search(
        self, request: SearchRequest, areas: Sequence[Area], budget: Budget
    ) -> Sliced[Search]:
        """Prepare a search and count its keys. The caller must hold a pin until it ends.

        Raises:
            KvError: COMPACTED or FUTURE_REVISION.
        """
        revision = self.readable(request.revision)
        search = Search(self._log, self._index, request, areas, revision, self.policies)
        yield from search.count(self._counter, budget)
        return search

    def known_keys(
        self, low: bytes, inclusive: bool, high: bytes | None, count: int
    ) -> list[bytes]:
        """Return up to ``count`` indexed keys in order, including deleted ones."""
        return self._index.keys_from(low, inclusive, high, count)

    def count_keys(self, low: bytes, high: bytes | None) -> int:
        """Count the live keys in ``[low, high)`` without reading them."""
        return self._index.count(low, high)

    # --- Reading for watches and snapshots ------------------------------------------------------

    def log_position(self, revision: int) -> int:
        """Return the starting ordinal of the retained versions at or after a revision."""
        return min(self._log.position(revision), self.log_end)

    def log_slice(
        self, start: int, count: int, stop: int | None = None
    ) -> tuple[list[KeyValue], int]:
        """Return up to ``count`` published versions from ``start``, and the next ordinal.

        Tombstones are included, and ``stop`` is an exclusive bound. ``count`` does not limit the
        distance scanned, because compaction leaves holes.
        """
        end = self.log_end
        return self._log.take(start, end if stop is None else min(stop, end), count)

    def log_unpublished(self, start: int, count: int) -> tuple[list[KeyValue], int]:
        """Read the unpublished versions, like ``log_slice``."""
        return self._log.take(max(start, self.log_end), self._log.end, count)

    def history(self, key: bytes, revision: int, count: int | None = None) -> list[KeyValue]:
        """Return up to ``count`` published versions and tombstones of a key, from a revision."""
        published = self.revision
        versions = islice(self._index.since(key, revision), count)
        return [record for record in versions if record.mod_revision <= published]

    def times(self, records: Sequence[KeyValue]) -> list[int]:
        """Return the timestamps (Unix milliseconds, 0 if unknown) of versions in write order."""
        return self._log.times([record.mod_revision for record in records])

    def times_view(self) -> TimesView:
        """Return the current timestamps, unaffected by a later ``rewind``."""
        return self._log.times_view()

    def first_time_after(self, time: int) -> int | None:
        """Return the store's first time after ``time``, or None if it has only later versions."""
        has_earlier = self._log.last_by(time)[1] or 0 < self.retained.oldest_time <= time
        if has_earlier or self.revision == FIRST_REVISION:
            return self._log.first_after(time) or self.time
        return None

    @property
    def oldest_time(self) -> int:
        """The earliest known timestamp, or 0 if there is none."""
        times = self.retained.oldest_time, self._log.first_after(0), self.time
        return min(filter(None, times), default=0)

    @property
    def oldest_revision(self) -> Revision:
        """The oldest readable revision."""
        return max(self.compacted_revision, FIRST_REVISION)

    def time_of(self, revision: int) -> int:
        """Return a revision's timestamp in Unix milliseconds, or 0 if unknown."""
        return self._log.time_of(revision)

    def attribution_of(self, revision: int) -> Attribution | None:
        """Return who wrote a revision and why, if that was recorded and a version of it remains."""
        return self._log.attribution_of(revision)

    def attributions(self, start: int, stop: int) -> dict[int, Attribution]:
        """Return the attributions of the versions between two ordinals, by revision."""
        return self._log.attributions(start, stop)

    def revision_at(self, time: int) -> Revision | None:
        """Return the revision that was current at a time, given in Unix milliseconds.

        The result is None if that revision was compacted or timestamps are unavailable.
        """
        if self.time and time >= self.time:
            return self.revision
        revision, written = self._log.last_by(time)
        if written and revision >= self.oldest_revision:
            return min(Revision(revision), self.revision)
        # The time precedes the first write, and nothing has been compacted.
        is_first = not revision and self.oldest_revision == FIRST_REVISION
        return FIRST_REVISION if is_first else None

    def has_all_after(self, revision: int) -> bool:
        """Return whether no compaction can have removed a version written after a revision."""
        return self.compacted_revision <= max(revision, FIRST_REVISION) + 1

    def last_revision_by(self, time: int) -> int:
        """Return the log's last revision written by a time, or 0. It may have been compacted."""
        return self._log.last_by(time)[0]

    def survivors(self, records: list[KeyValue], compacted_revision: int) -> list[KeyValue]:
        """Return the records that a compaction at this revision keeps, as a snapshot does."""
        if self.swept_revision >= compacted_revision:
            # The rest have already been swept.
            return records
        return [record for record in records if self._survives(record, compacted_revision)]

    def reuse(self, records: list[KeyValue]) -> list[KeyValue]:
        """Return equal records, using this store's objects for the versions that it has."""
        reused = []
        for record in records:
            own = self._index.at(record.key, record.mod_revision)
            reused.append(own if own is not None and own == record else record)
        return reused

    def _survives(self, record: KeyValue, compacted_revision: int) -> bool:
        if record.mod_revision >= compacted_revision:
            return True
        if not record.version:
            return False
        versions = self._index.versions(record.key)
        assert versions is not None, "a retained version must be indexed"
        return self._index.last_at(versions, compacted_revision) is record

    # --- Writing --------------------------------------------------------------------------------

    @property
    def writing_revision(self) -> Revision:
        """The next revision, at which unpublished writes are readable."""
        return Revision(self.revision + 1)

    @property
    def dirty(self) -> bool:
        """Whether there are unpublished writes."""
        return self._log.end != self.log_end

    @property
    def unpublished_count(self) -> int:
        """The number of unpublished versions."""
        return self._log.end - self.log_end

    def put(self, key: bytes, value: bytes, lease: int) -> KeyValue | None:
        """Write an unpublished version of a key.

        Returns:
            The previous record, or None if the key did not exist.
        """
        revision = self.revision + 1
        log, index = self._log, self._index
        ordinal = log.end
        versions = index.shards[hash(key) & SHARD_MASK].get(key)
        newest = versions.newest if isinstance(versions, History) else versions
        record = next_version(key, newest, revision, value, lease)
        previous = newest if newest is not None and newest.version else None
        if newest is not None and previous is None:
            index.deleted.remove(newest.key)
        log.append(record, self.time)
        if versions is None:
            index.add(record, ordinal, ordinal - self.log_end < BARE_SLOTS_MAX)
        else:
            index.add_next(versions, record, ordinal)
        self.last = record
        return previous

    def delete(self, key: bytes) -> KeyValue | None:
        """Write an unpublished tombstone if the key exists.

        Returns:
            The deleted record, or None if the key did not exist.
        """
        versions = self._index.versions(key)
        if versions is None:
            return None
        newest = versions.newest if isinstance(versions, History) else versions
        assert type(newest) is KeyValue
        if not newest.version:
            return None
        tombstone = KeyValue(newest.key, 0, self.revision + 1, 0, b"", 0)
        ordinal = self._log.end
        self._log.append(tombstone, self.time)
        self._index.add_next(versions, tombstone, ordinal)
        self._index.deleted.add(newest.key)
        self.deletes_total += 1
        self.last = tombstone
        return newest

    def delete_all(self, keys: list[bytes]) -> list[KeyValue]:
        """Like ``delete`` for each of some indexed keys in ascending order, but in bulk.

        Returns:
            The deleted records.
        """
        revision, log, index = self.revision + 1, self._log, self._index
        records = index.all_at(keys, revision)
        if not records:
            return records
        live_keys = [record.key for record in records]
        tombstones = [KeyValue(key, 0, revision, 0, b"", 0) for key in live_keys]
        first = log.end
        log.extend(tombstones, [revision] * len(records), [self.time] * len(records))
        for ordinal, tombstone in enumerate(tombstones, first):
            key = tombstone.key
            index.add_next(index.shards[hash(key) & SHARD_MASK][key], tombstone, ordinal)
        index.deleted.add_sorted(live_keys)
        self.deletes_total += len(records)
        self.last = tombstones[-1]
        return records

    def attribute(self, start: int, count: int, attribution: Attribution) -> None:
        """Attribute a new revision, which has ``count`` versions from the ordinal ``start``."""
        self._log.attribute(start, start + count, attribution)

    def attribute_latest(self, attributions: Sequence[Attribution]) -> None:
        """Give each of the last written versions an attribution without text."""
        self._log.attribute_latest(attributions)

    def publish(self) -> None:
        """Publish all pending writes as one new revision."""
        end = self._log.end
        assert end != self.log_end, "nothing to publish"
        self.log_end = end
        self.revision = Revision(self.revision + 1)

    def publish_last(self) -> KeyValue:
        """Publish the single pending version as a new revision, and return it."""
        record = self.last
        end = self.log_end + 1
        assert record is not None, "nothing was written"
        assert self._log.end == end, "more than one version was written"
        self.log_end = end
        self.revision = record.mod_revision  # type: ignore[assignment]  # as it was numbered
        return record

    def restore(
        self, restored: Restoration, revision: int, compacted_revision: int, time: int = 0
    ) -> None:
        """Replace the store's contents, revisions and time with those of a snapshot."""
        assert revision >= restored.revision, "a version is newer than its snapshot"
        self._log = restored.log
        self._index = restored.index
        self._counter = KeyCounter(restored.log, restored.index)
        self.log_end = self._loaded_end = restored.log.end
        self.revision = Revision(revision)
        self.compacted_revision = Revision(compacted_revision)
        self.time = time
        self._sweeper = Sweeper(restored.log, restored.index, compacted_revision)
        self.changes = ChangeIndex(restored.log, compacted_revision)
        self._log.on_remove = self._on_swept if self.policies else None

    def rewind(self, time: int, budget: Budget) -> Sliced[None]:
        """Lower the store's time, and all timestamps after ``time``, to it."""
        yield from self._log.rewind(time, budget)
        yield from self.retained.rewind(time, budget)
        self.time = min(self.time, time)

    def skip_revisions(self, count: int, state_format: int = 0) -> None:
        """Advance the revision by ``count`` and compact everything below it."""
        assert count > 0, "revisions must increase"
        assert not self.dirty, "cannot skip revisions during a command"
        self.revision = Revision(self.revision + count)
        budget = CountedBudget(1_000)
        finish(self.retain(self.revision, self.time, budget, state_format), budget)
        self.compact(self.revision)

    # --- Policies -------------------------------------------------------------------------------

    def change_policy(
        self, prefix: bytes, policy: Policy | None, now: int, budget: Budget
    ) -> Sliced[None]:
        """Set or delete the policy of a prefix, and drop the history that is no longer retained."""
        policies = self.policies
        if policy is None:
            policies.remove(prefix)
        else:
            policies.put(policy, (yield from self.prefix_bytes(prefix, budget)))
        policies.revision += 1
        policies.timeline.add(prefix, self.revision)
        self._log.on_remove = self._on_swept if policies else None
        yield from self.retained.reconsider(prefix, budget)
        yield from self.retained.expire(now, budget)

    def prefix_bytes(self, prefix: bytes, budget: Budget) -> Sliced[int]:
        """Return the size that counts against a quota on a prefix, which need not have a policy."""
        if self.policies.get(prefix) is not None:
            return self.policies.versions_size_of(prefix)
        with self._retention() as retention:
            hint_bytes = yield from self.hints.measure(prefix, budget)
            return hint_bytes + (yield from retention.measure(prefix, budget))

    def retain(self, revision: int, now: int, budget: Budget, state_format: int) -> Sliced[None]:
        """Retain what policies keep of the history before a revision. ``compact`` must follow."""
        if self.policies and self.compacted_revision < revision <= self.revision:
            with self._retention() as retention:
                yield from retention.retain(
                    self.compacted_revision, revision, now, budget, state_format
                )

    def _on_swept(self, record: KeyValue) -> None:
        if self.policies.match(record.key) is not None:
            self.policies.release(record)
            self.retained.take_over(record)

    @contextmanager
    def _retention(self) -> Iterator[Retention]:
        """Pause the sweep, which would move versions while they are being read."""
        pin = self.pin()
        pin.compacted_revision = NEVER_COMPACTED - 1
        try:
            yield Retention(self._log, self._index, self.policies, self.retained)
        finally:
            self.unpin(pin)

    # --- Compaction -----------------------------------------------------------------------------

    def compact(self, revision: int) -> None:
        """Make history before a revision unreadable. ``sweep`` frees the memory later.

        Raises:
            KvError: COMPACTED or FUTURE_REVISION.
        """
        if revision <= self.compacted_revision:
            raise ErrorKind.COMPACTED.error()
        if revision > self.revision:
            raise ErrorKind.FUTURE_REVISION.error()
        self.compacted_revision = Revision(revision)
        self._counter.forget_below(revision)
        self.changes = ChangeIndex(self._log, revision)

    @property
    def swept_revision(self) -> int:
        """The last fully swept compaction revision."""
        return self._sweeper.swept_revision

    @property
    def sweep_due(self) -> bool:
        """Whether ``sweep`` has work that no pin blocks."""
        return self._sweeper.is_due(self.compacted_revision)

    def sweep(self, budget: Budget) -> Sliced[None]:
        """Free the compacted versions that are not pinned.

        Call it again whenever ``sweep_due`` is true.
        """
        while self.sweep_due:
            self._sweeper.step(self.compacted_revision)
            if budget.spent():
                yield

    @property
    def pins(self) -> int:
        """The number of in-progress reads that hold a pin."""
        return len(self._sweeper.pins)

    @property
    def is_pinned(self) -> bool:
        """Whether any in-progress read holds a pin."""
        return bool(self._sweeper.pins)

    def pin(self) -> Pin:
        """Block the sweeping of later compactions until ``unpin``."""
        pin = Pin(self.compacted_revision)
        self._sweeper.pins.add(pin)
        return pin

    def unpin(self, pin: Pin) -> None:
        """Release a pin."""
        self._sweeper.pins.remove(pin)

    # --- Teardown -------------------------------------------------------------------------------

    def dismantle(self, budget: Budget) -> Sliced[None]:
        """Free the store incrementally after it has been replaced.

        This waits for pinned reads to finish. The store is unusable afterward.
        """
        while self.is_pinned:
            yield
        index, log = self._index, self._log
        # Make later reads fail instead of returning nothing.
        del self._counter, self._index, self._log, self._sweeper, self.changes
        self.last = None
        yield from index.dismantle(budget)
        yield from log.dismantle(budget)
        yield from self.retained.dismantle(budget)
        yield from self.hints.dismantle(budget)
