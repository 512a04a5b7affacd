"""Restart turns, which limit how many instances are down at a time.

An instance belongs to a *pool* for its list of prefixes, and within that to one for its program and
one for its registered service. It gets a turn when all have room. If no other instance has its
prefixes, the last may be its host's own layer, so its program's pool without that one counts too.
A drained instance serves nothing, so it does not add to the size of its service's pool.

The state is in keys, so that any member can grant a turn, and
counting them takes logarithmic time::

    __kvstore/turns/<pool>/all/<id>       an instance that restarts, under its report's lease
    __kvstore/turns/<pool>/failing/<id>   one that waits and goes first, likewise
    __kvstore/turns/<pool>/down/<id>      one that has a turn, likewise
    __kvstore/turns/<pool>/stopped/<id>   one that is exiting, and then for ``STOPPED_SECONDS``
    __kvstore/turns/timers/<id>           the time limit of a turn, under a lease never renewed

A stopped instance counts as down, because its service manager may be about to start it again. A new
instance has a turn while it starts, and then takes the place of a stopped one. The pool for the
prefixes has no stopped instances, or a periodic job would hold back the programs beside it.

A turn can outlast the report of an instance that is killed; see ``killed_turns.py``.
"""

import math
from collections.abc import Awaitable, Callable
from typing import Final

from kvstore import types as t
from kvstore.member.rpc.records.rollouts import RESULTS
from kvstore.member.rpc.rollouts.killed_turns import TIMERS, TURNS, KilledTurns, key_part
from kvstore.member.rpc.rollouts.transactions import delete, put, unchanged
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.store.commands import Kind
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.types.service_health import DRAINING, registered_status

STOPPED_SECONDS: Final = 30
"""Long enough for systemd or Kubernetes to start an instance again."""
SWEEP_SECONDS: Final = 10.0
SWEEP_KEYS_MAX: Final = 1024

type Write = Callable[[list[t.Compare], list[t.RequestOp]], Awaitable[bool]]
"""Stores the report with more operations if the conditions hold, and returns whether they did."""


class TurnKeeper:
    """Decides who has a turn. Every coroutine raises ``KvError`` if the cluster is unavailable."""

    def __init__(self, access: SystemAccess) -> None:
        self._access = access
        self._killed = KilledTurns(access)
        self._granting: set[bytes] = set()
        """The pools for which this member has a grant in flight."""
        self._sweep_at = -math.inf

    async def advance(
        self, report: t.InstanceReport, request: t.ConfigReportRequest, before: str, write: Write
    ) -> None:
        """Set the report's ``turn``, which was ``before``, and store the report."""
        if not request.turn:
            report.turn = ""
        elif before in (t.TURN_DOWN, t.TURN_OVERDUE):
            has_time = self._access.store.get(TIMERS + report.id.encode()) is not None
            report.turn = t.TURN_DOWN if has_time else t.TURN_OVERDUE
        elif request.turn == t.TURN_DOWN or await self._is_aborted_now(report):
            report.turn = t.TURN_DOWN
            await write([], await self._begin(report, request))
            return
        else:
            await self._sweep()
            # A healthy instance first waits for one poll, so that failing ones can get ahead.
            may_go = before == t.TURN_WAITING or request.turn == t.TURN_FAILING
            if may_go and await self._grant(report, request, write):
                return
            report.turn = t.TURN_WAITING
        await write([], [])

    def operations(
        self,
        report: t.InstanceReport,
        request: t.ConfigReportRequest,
        lease: int,
        previous: t.InstanceReport | None,
    ) -> list[t.RequestOp]:
        """Return the operations that make an instance's keys match its report."""
        if report.reload != t.RELOAD_RESTART:
            return []
        store, name = self._access.store, report.id.encode()
        is_stopping = request.stopping and not request.remove and _has_served(report)
        is_wanted = {
            b"all/": not (request.remove or is_stopping),
            b"failing/": report.turn == t.TURN_WAITING and request.turn == t.TURN_FAILING,
            b"down/": report.turn == t.TURN_DOWN,
        }
        pools = pools_of(report, request)
        operations = self._killed.end(report, pools)
        # Every instance drains in its turn, and then counts as down instead.
        is_uncounted = report.turn != t.TURN_DOWN and self.is_drained(report)
        uncounted = _service_pool(report) + b"all/" if is_uncounted else None
        for pool in pools:
            for kind, applies in is_wanted.items():
                wanted = applies and pool + kind != uncounted
                record = store.get(key := pool + kind + name)
                if wanted and (record is None or record.lease != lease):
                    operations.append(put(key, lease=lease))
                elif not wanted and record is not None:
                    operations.append(delete(key))
        if is_stopping and report.turn != t.TURN_DOWN:
            operations += _stopped(report, pools, lease)
        elif _has_served(report) and not (request.remove or _has_served(previous)):
            operations += self._replace_stopped(pools)
        if not report.turn and store.get(TIMERS + name) is not None:
            operations.append(delete(TIMERS + name))
        return operations

    async def stop(
        self, previous: t.InstanceReport | None, request: t.ConfigReportRequest
    ) -> list[t.RequestOp]:
        """Return the operations that keep an exited instance down, given its last report."""
        # Otherwise an instance in a crash loop would hold back the others forever.
        if previous is None or previous.reload != t.RELOAD_RESTART or not _has_served(previous):
            return []
        lease = await self._access.grant(STOPPED_SECONDS)
        return _stopped(previous, pools_of(previous, request), lease)

    def _replace_stopped(self, pools: list[bytes]) -> list[t.RequestOp]:
        """Return the operations that remove one stopped instance from each pool."""
        operations = []
        for stopped in (pool + b"stopped/" for pool in pools):
            first = t.RangeRequest(stopped, prefix_end(stopped), limit=1)
            if self._count(stopped) and (response := self._access.store.range_now(first)):
                operations += [delete(each.key) for each in response.kvs]
        return operations

    def is_drained(self, report: t.InstanceReport) -> bool:
        """Return whether an instance that takes turns has a registration that is drained."""
        if report.reload != t.RELOAD_RESTART or not report.registration:
            return False
        item = self._access.store.get(report.registration.encode())
        return item is not None and registered_status(item.key, item.value) == DRAINING

    def keeps_waiting(
        self, report: t.InstanceReport, request: t.ConfigReportRequest, pools: list[bytes]
    ) -> bool:
        """Return whether this member sees no turn to grant. If it lags, the next poll gets it."""
        must_sweep = self._access.backend.loop.time() >= self._sweep_at
        if report.turn != t.TURN_WAITING or report.rollout or must_sweep:
            return False
        pools = self._limiting(report, pools)
        return not (self._granting.isdisjoint(pools) and self._has_room(pools, request, {}))

    def outage_round(
        self, report: t.InstanceReport, request: t.ConfigReportRequest, pools: list[bytes]
    ) -> int:
        """Return the group, from 1, in which an instance restarts if no member can grant turns."""
        if not pools:
            return 0
        sizes = [(self._count(pool + b"all/"), pool) for pool in self._limiting(report, pools)]
        # The smallest pool is the one that is most easily down altogether.
        size, pool = min((each for each in sizes if each[0] > 1), default=sizes[0])
        rank = self._count(pool + b"all/", pool + b"all/" + report.id.encode())
        return rank // t.down_max(request.max_down, size) + 1

    async def _grant(
        self, report: t.InstanceReport, request: t.ConfigReportRequest, write: Write
    ) -> bool:
        revision = self._access.store.revision
        pools = self._limiting(report, pools_of(report, request))
        # Concurrent grants in one pool would only conflict, and the instance asks again soon.
        if not self._granting.isdisjoint(pools):
            return False
        self._granting.update(pools)
        try:
            # A failing instance has nothing to lose, and one with candidates may be rolling back.
            is_urgent = request.turn == t.TURN_FAILING or report.rollout
            killed = {} if is_urgent else await self._killed.count(report, pools)
            if not self._has_room(pools, request, killed):
                return False
            report.turn = t.TURN_DOWN
            operations = await self._begin(report, request)
            conditions = [_no_turn_since(revision, pool) for pool in pools]
            return await write(conditions, operations)
        finally:
            self._granting.difference_update(pools)

    def _has_room(
        self, pools: list[bytes], request: t.ConfigReportRequest, killed: dict[bytes, int]
    ) -> bool:
        for pool in pools:
            size, down = self._count(pool + b"all/"), self._count(pool + b"down/")
            missing = killed.get(pool, 0)
            # A rollback waits for stopped instances only if no other one would be left to serve.
            if request.turn != t.TURN_FAILING and not (request.rollout and size - down > 1):
                missing += self._count(pool + b"stopped/")
            if down + missing >= t.down_max(request.max_down, size + missing):
                return False
            if request.turn != t.TURN_FAILING and self._count(pool + b"failing/"):
                return False
        return True

    def _limiting(self, report: t.InstanceReport, pools: list[bytes]) -> list[bytes]:
        is_alone = len(report.prefixes) > 1 and self._count(pools[0] + b"all/") <= 1
        return pools if is_alone else pools[:-1]

    async def _begin(
        self, report: t.InstanceReport, request: t.ConfigReportRequest
    ) -> list[t.RequestOp]:
        """Return the operations that store a turn until its time limit."""
        lease = await self._access.grant(request.hold_seconds or t.TURN_SECONDS)
        timer = put(TIMERS + report.id.encode(), lease=lease)
        return [timer, *await self._killed.begin(report, pools_of(report, request), lease)]

    async def _is_aborted_now(self, report: t.InstanceReport) -> bool:
        """Return whether an instance has the candidates of a rollout that ``abort --now`` ended."""
        if not report.rollout:
            return False
        ids = report.rollout.split(",")
        ended = await self._access.rollouts(RESULTS, report.prefixes)
        return any(each.rollout.immediate and each.rollout.id in ids for each in ended)

    def _count(self, start: bytes, end: bytes = b"") -> int:
        return self._access.store.count_keys(start, end or prefix_end(start))

    async def _sweep(self) -> None:
        """Delete the keys that were copied here without a lease, and would hold turns forever."""
        access = self._access
        if (now := access.backend.loop.time()) < self._sweep_at:
            return
        self._sweep_at = now + SWEEP_SECONDS
        records = (await access.read(t.RangeRequest(TURNS, prefix_end(TURNS)))).kvs
        copies = [delete(record.key) for record in records if not record.lease]
        # A turn ends with its timer, even if its instance no longer reports.
        for key in (record.key for record in records if b"/down/" in record.key):
            if access.store.get(timer := TIMERS + key.rpartition(b"/")[2]) is None:
                await access.propose(Kind.TXN, t.TxnRequest([unchanged(timer, 0)], [delete(key)]))
        for start in range(0, len(copies), SWEEP_KEYS_MAX):
            await access.propose(Kind.TXN, t.TxnRequest([], copies[start : start + SWEEP_KEYS_MAX]))


def _has_served(report: t.InstanceReport | None) -> bool:
    """Return whether an instance's first start has ended, if only with its cached values."""
    if report is None:
        return False
    return bool(report.applied_revision or (report.revision and not report.turn))


def _stopped(report: t.InstanceReport, pools: list[bytes], lease: int) -> list[t.RequestOp]:
    return [put(pool + b"stopped/" + report.id.encode(), lease=lease) for pool in pools[1:]]


def _no_turn_since(revision: int, pool: bytes) -> t.Compare:
    down = pool + b"down/"
    return t.Compare(
        t.CompareResult.LESS,
        t.CompareTarget.MOD,
        down,
        mod_revision=revision + 1,
        range_end=prefix_end(down),
    )


def pools_of(report: t.InstanceReport, request: t.ConfigReportRequest) -> list[bytes]:
    """Return an instance's pools. The first is for its prefixes, and the last spans hosts."""
    if report.reload != t.RELOAD_RESTART:
        return []
    prefixes, program = report.prefixes, request.program
    pools = [_pool([prefixes]), _pool([prefixes, program])]
    if report.service:
        pools.append(_service_pool(report))
    return [*pools, _pool([prefixes[:-1], program, "hosts"])]


def _service_pool(report: t.InstanceReport) -> bytes:
    return _pool([report.prefixes, report.service, "service"])


def _pool(name: object) -> bytes:
    return TURNS + key_part(name) + b"/"
