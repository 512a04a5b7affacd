"""The verdicts at a revision, gathered from the gateways' records and the instances' reports.

Callers need no permission on those records, and learn only about the instances that they ask for.
"""

from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import groupby, islice
from typing import Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.discovery.health_reports import change_stamp, reported
from kvstore.member.rpc.records.departures import Departures
from kvstore.member.rpc.records.rollouts import mod_revision
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.types.health_rule import (
    SHORT_HOSTS,
    CheckResults,
    Verdicts,
    combine,
    ejections,
    failed_by_most,
    results_in,
    state_of,
)
from kvstore.types.prefixes import GATEWAYS, SERVICES
from kvstore.types.service_drain import OUTAGE_SECONDS_MAX
from kvstore.types.service_health import (
    FAILING,
    KEEP_SECONDS,
    PASSING,
    READY,
    UNCHECKED,
    registered_status,
    service_prefix,
)
from kvstore.types.service_instance import stored_address
from kvstore.util.time_slicing import finish

PROCESSES_MAX: Final = 1000
"""The limit on the gateway processes whose records count."""
CACHED_RANGES_MAX: Final = 1024
CACHED_REPORTS_MAX: Final = 200_000

_GATEWAYS_END: Final = prefix_end(GATEWAYS)
type _Registrations = frozenset[tuple[bytes, int]]


class Statuses:
    """Computes verdicts, and caches each of their sources until it changes.

    Nothing notifies it of a write. Each call compares the store with what the caches were computed
    from, and no method awaits, so a caller never sees a partial update. Records from before a
    restore count in no verdict.

    The gateways' part describes one revision, which moves back if a caller asks for an earlier one.
    ``_follow_gateways`` maintains it:

    Attributes:
        _revision: The revision that the following fields describe.
        _records: The gateways' records, up to ``PROCESSES_MAX``. The fields from ``_parsed`` to
            ``_keepers_applied`` are recomputed together, and only when these differ.
        _parsed: Each record's results by key and revision, or None if it has none.
        _gateways: The combined results, without instances' own checks or kept instances.
        _ejected: The keys that gateways avoid after failed requests.
        _keepers: The gateway processes that keep instances for other readers.
        _keepers_applied: The revision that all keepers have applied. It is -1 while one keeps an
            instance, and above every revision if there is no keeper.
        _may_keep: Whether ``_keepers_applied`` is before the latest expiry of an instance. If not,
            no instance is kept.
        _is_lost: Whether no gateway has a record, one's record has expired, and ``_lost`` does not
            yet show that this expiry left nothing failing.

    The instances' part follows the latest revision. ``_follow_reports`` maintains it:

    Attributes:
        _stamped_at: The store's revision when ``_stamp`` was last read.
        _stamp: The ``change_stamp`` of the results. It starts with 0 if none was ever written.
        _unchanged_since: The revision at which this stamp was first seen. The results are the same
            from then until ``_stamped_at``, so reads of earlier revisions bypass ``_reports``.
        _reports: The passing and the failing registrations by range. It is emptied when the stamp
            changes, or when it reaches a limit.
        _reports_count: The number of records that ``_reports`` was built from.

    The results are computed on demand:

    Attributes:
        _by_range: The verdicts at ``_revision``, emptied by each ``_follow_gateways``. Nothing is
            added while ``_may_keep`` or ``_is_lost``, because verdicts then depend on the time too.
        _memo: The last verdicts of that kind, after their inputs: the revision, the range, the
            applied index and the current second.
        _lost: The revision at which a gateway's record last expired, and what was failing then.
            The set is emptied after ``OUTAGE_SECONDS_MAX``, which ends ``_is_lost``.
    """

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._revision = 0
        self._by_range: dict[tuple[bytes, bytes], Verdicts] = {}
        self._records: list[t.KeyValue] = []
        self._parsed: dict[tuple[bytes, int], CheckResults | None] = {}
        self._gateways = Verdicts()
        self._ejected: frozenset[bytes] = frozenset()
        self._keepers: list[CheckResults] = []
        self._keepers_applied = 0
        self._may_keep = self._is_lost = False
        self._lost: tuple[int, frozenset[bytes]] = 0, frozenset()
        self._stamp = 0, 0
        self._stamped_at = self._unchanged_since = self._reports_count = 0
        self._reports: dict[tuple[bytes, bytes], tuple[_Registrations, _Registrations]] = {}
        self._memo: tuple[object, Verdicts] = None, Verdicts()

    def verdicts(self, revision: int, start: bytes, end: bytes) -> Verdicts:
        """Return the verdicts on a range at an applied revision, or else the oldest one."""
        if revision == self._revision and (cached := self._by_range.get((start, end))):
            return cached
        machine = self._backend.machine
        store = machine.store
        if revision != store.revision:
            revision = min(max(revision, store.compacted_revision), store.revision)
        if revision != self._revision:
            self._follow_gateways(revision)
        if store.revision != self._stamped_at:
            self._follow_reports()
        verdicts = self._gateways
        if self._stamp[0]:
            passing, failing = self._reports_in(revision, start, end)
            verdicts = replace(verdicts, own_passing=passing, own_failing=failing)
        if not (self._may_keep or self._is_lost):
            if (start, end) in self._reports and len(self._by_range) < CACHED_RANGES_MAX:
                self._by_range[start, end] = verdicts
            return verdicts
        # These parts also depend on the time, and on commands that create no revision.
        now = int(self._backend.authorizer.wall_clock())
        inputs = revision, start, end, machine.applied_index, now
        if inputs != self._memo[0]:
            end = _bounded(start, end)
            if self._is_lost:
                verdicts = replace(verdicts, last_failing=self._last_failing(start, end, now))
            self._memo = inputs, replace(verdicts, kept=tuple(self._kept(start, end, now)))
        return self._memo[1]

    def states(self, items: Sequence[t.KeyValue]) -> list[str]:
        """Return the current state of each of some registered instances."""
        services = {service_prefix(each.key) for each in items}
        prefix = services.pop() if len(services) == 1 else SERVICES
        verdicts = self.verdicts(self._backend.machine.store.revision, prefix, prefix_end(prefix))
        return [
            state_of(verdicts.status_of(each), is_ejected=each.key in self._ejected)
            for each in items
        ]

    @property
    def ejected(self) -> frozenset[bytes]:
        """The keys that gateways avoid after failed requests, as of the last ``verdicts``."""
        return self._ejected

    @property
    def gateway_records(self) -> list[t.KeyValue]:
        """The status records that count, as of the last ``verdicts``."""
        return self._not_restored(self._records)

    @property
    def has_gateways(self) -> bool:
        """Whether any gateway is running, as of the last ``verdicts``."""
        return any(self._parsed.values())

    def version(self) -> object:
        """Return a value that stays equal while no current verdict can have changed."""
        machine = self._backend.machine
        self._follow_gateways(machine.store.revision)
        self._follow_reports()
        if self._may_keep or self._is_lost:
            return machine.applied_index, int(self._backend.authorizer.wall_clock())
        return self._gateways, self._stamp

    def _read(self, start: bytes, end: bytes, revision: int, limit: int = 0) -> list[t.KeyValue]:
        store, read = self._backend.machine.store, t.RangeRequest(start, end, limit, revision)
        page = store.range_now(read)
        if page is None:
            budget = self._backend.round_robin.new_budget()
            page = finish(store.range(read, budget, 2**63), budget)
        return page.kvs

    def _not_restored(self, records: list[t.KeyValue]) -> list[t.KeyValue]:
        """Omit the records from a backup, whose results are as old as the backup."""
        restored = mod_revision(self._backend.machine.store, t.RESTORED_KEY)
        return [each for each in records if each.mod_revision > restored]

    def _follow_gateways(self, revision: int) -> None:
        records = self._read(GATEWAYS, _GATEWAYS_END, revision, PROCESSES_MAX)
        records = [each for each in records if each.key != SHORT_HOSTS]
        self._revision, self._by_range = revision, {}
        if records != self._records:
            self._records, known, self._parsed = records, self._parsed, {}
            for record in self._not_restored(records):
                version = record.key, record.mod_revision
                self._parsed[version] = known[version] if version in known else results_in(record)
            processes = {key: each for (key, _), each in self._parsed.items() if each}
            self._gateways = combine(processes, self._created)
            self._ejected = ejections(processes)
            self._keepers = [each for each in processes.values() if each.expired is not None]
            applied = (-1 if each.expired else each.applied for each in self._keepers)
            self._keepers_applied = min(applied, default=2**63)
        expiries = self._backend.machine.expiries
        self._may_keep = self._keepers_applied < expiries.latest
        self._is_lost = False
        if expiries.gateways and not records:
            self._is_lost = self._lost != (expiries.gateways[-1].revision, frozenset())

    def _created(self, key: bytes) -> int:
        item = self._backend.machine.store.get(key, self._revision)
        return item.create_revision if item else 0

    def _follow_reports(self) -> None:
        store = self._backend.machine.store
        self._stamped_at = store.revision
        if (stamp := change_stamp(store)) != self._stamp:
            self._stamp, self._unchanged_since = stamp, store.revision
            self._reports, self._reports_count = {}, 0

    def _reports_in(
        self, revision: int, start: bytes, end: bytes
    ) -> tuple[_Registrations, _Registrations]:
        """Return the registrations that pass their own checks, and those that fail them."""
        is_latest = revision >= self._unchanged_since
        if is_latest and (cached := self._reports.get((start, end))):
            return cached
        # A report's key continues with a zero byte and digits.
        low, high = t.HEALTH_PREFIX + start, t.HEALTH_PREFIX + _bounded(start, end) + b":"
        records = self._not_restored(self._read(low, high, revision))
        reports = _shared(reported(records, PASSING)), _shared(reported(records, FAILING))
        if len(self._reports) >= CACHED_RANGES_MAX or self._reports_count > CACHED_REPORTS_MAX:
            self._reports, self._reports_count = {}, 0
        if is_latest and len(start) + len(end) <= 2 * t.INSTANCE_KEY_BYTES_MAX:
            self._reports[start, end] = reports
            self._reports_count += len(records)
        return reports

    def _last_failing(self, start: bytes, end: bytes, now: int) -> frozenset[bytes]:
        """Return what the gateways failed when their records expired, while they may return.

        At the end of an outage, an instance may register again before the gateways do.
        """
        store, expiries = self._backend.machine.store, self._backend.machine.expiries.gateways
        last = expiries[-1]
        if last.revision > self._revision:
            return frozenset()
        if last.time < 1000 * (now - OUTAGE_SECONDS_MAX):
            self._lost = last.revision, frozenset()
        elif self._lost[0] != last.revision:
            together = last.time - 1000 * last.lease.ttl_seconds
            records = self._not_restored([each.item for each in expiries if each.time >= together])
            self._lost = last.revision, failed_by_most([*filter(None, map(results_in, records))])
        since = 1000 * (now - KEEP_SECONDS)
        return frozenset(
            key
            for key in self._lost[1]
            if start <= key < end
            and (created := self._created(key))
            and max(last.time, store.time_of(created)) > since
        )

    def _kept(self, start: bytes, end: bytes, now: int) -> Iterator[t.KeyValue]:
        """Yield the expired instances that a gateway passes, if their service needs them."""
        revision = self._revision
        departures = Departures(self._backend.machine, revision)
        values = {key: value for key, value in self._vouched(departures, now) if start <= key < end}
        for prefix, keys in groupby(sorted(values)[: t.KEPT_MAX], service_prefix):
            items = self._read(prefix, prefix_end(prefix), revision)
            passing, failing = self._reports_in(revision, prefix, prefix_end(prefix))
            verdicts = replace(self._gateways, own_passing=passing, own_failing=failing)
            if not READY.isdisjoint(map(verdicts.status_of, items)):
                continue
            taken = {stored_address(each.key, each.value) for each in items}
            names = {each.key for each in items}
            for key in keys:
                expiry = departures.expiry(key)
                value = expiry.item.value if expiry else values[key]
                address = stored_address(key, value)
                is_free = key not in names and address not in taken
                is_checked = registered_status(key, value) == UNCHECKED
                if is_free and is_checked and not departures.is_removed(key):
                    taken.add(address)
                    yield t.KeyValue(key, 0, 0, 1, value, expiry.item.lease if expiry else 0)

    def _vouched(self, departures: Departures, now: int) -> Iterator[tuple[bytes, bytes]]:
        """Yield the key and value of each instance that is gone, but passes a gateway's check."""
        for keeper in self._keepers:
            for name, text in (keeper.expired or {}).items():
                yield name.encode(), text.encode()
        # Until a gateway reports on an expiry, its last result stands, so that lookups have no gap.
        applied = min((each.applied for each in self._keepers), default=self._revision)
        for item, revision, time, _, _ in islice(departures.expired_after(applied), t.KEPT_MAX):
            if time < 1000 * (now - KEEP_SECONDS):
                return
            name = item.key.decode(errors="replace")
            unaware = (each for each in self._keepers if each.applied < revision)
            if any(each.passes(name, item.create_revision) for each in unaware):
                yield item.key, item.value


@lru_cache(256)
def _shared(registrations: _Registrations) -> _Registrations:
    """Return the first of several equal sets, so that cached responses compare by identity."""
    return registrations


def _bounded(start: bytes, end: bytes) -> bytes:
    """Return the exclusive end of a range that may be a single key, or open."""
    return b"\xff" if end == b"\0" else end or start + b"\0"
