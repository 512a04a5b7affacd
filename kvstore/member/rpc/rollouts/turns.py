"""Restart turns, which limit how many instances are down at a time.

An instance belongs to one or more *pools* (``pools.py``), and gets a turn when all have room.
A drained instance serves nothing, so it does not add to the size of its service's pool.

The state is in keys, so that any member can grant a turn, and
counting them takes logarithmic time::

    __kvstore/turns/<pool>/all/<id>       an instance that restarts, under its report's lease
    __kvstore/turns/<pool>/failing/<id>   one that waits and goes first, likewise
    __kvstore/turns/<pool>/down/<id>      one that has a turn, likewise
    __kvstore/turns/<pool>/stopped/<id>   one that is exiting, and then for ``STOPPED_SECONDS``
    __kvstore/turns/timers/<id>           the time limit of a turn, under a lease never renewed

A stopped instance counts as down, because its service manager may be about to start it again. A new
instance has a turn while it starts, and then takes the place of a stopped one. If it does not name
its service yet, see ``unnamed_starts.py``.

A turn can outlast the report of an instance that is killed; see ``killed_turns.py``. A healthy
instance's wait for a turn needs no key; see ``waits.py``.
"""

import math
from collections.abc import Awaitable, Callable
from typing import Final

from kvstore import types as t
from kvstore.member.rpc.records.rollouts import RESULTS
from kvstore.member.rpc.rollouts.killed_turns import TIMERS, TURNS, KilledTurns
from kvstore.member.rpc.rollouts.pace import Pace
from kvstore.member.rpc.rollouts.pools import Pool, group_pools, pools_of
from kvstore.member.rpc.rollouts.transactions import delete, put, unchanged
from kvstore.member.rpc.rollouts.unnamed_starts import NAMED, count_starts, start_keys, unnamed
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

    def __init__(self, access: SystemAccess, is_busy: Callable[[], bool]) -> None:
        self._access = access
        self._ordinary_pace = Pace(access.backend.loop.time, is_busy)
        self._urgent_pace = Pace(access.backend.loop.time, is_busy)
        """Separate, so that a rollback does not queue behind a large change of other services."""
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
        is_leaving, is_down = request.remove or is_stopping, report.turn == t.TURN_DOWN
        is_failing = report.turn == t.TURN_WAITING and request.turn == t.TURN_FAILING
        # Every instance drains in its turn, and then counts as down instead.
        is_drained = not is_down and self.is_drained(report)
        is_wanted = dict.fromkeys(_keys_left_behind(report, previous), False)
        is_starting = is_down and not _has_served(report)
        is_wanted |= start_keys(report, is_starting=is_starting, is_leaving=is_leaving)
        pools = pools_of(self._access, report)
        for pool in pools:
            is_counted = not (is_leaving or (is_drained and pool.is_service))
            is_wanted[pool.prefix + b"all/" + name] = is_counted
            is_wanted[pool.prefix + b"failing/" + name] = is_failing
            is_wanted[pool.prefix + b"down/" + name] = is_down
        operations = self._killed.end(report, _prefixes(pools))
        for key, wanted in is_wanted.items():
            record = store.get(key)
            if wanted and (record is None or record.lease != lease):
                operations.append(put(key, lease=lease))
            elif not wanted and record is not None:
                operations.append(delete(key))
        if is_stopping and not is_down:
            operations += _stopped(report, pools, lease)
        elif _has_served(report) and not (request.remove or _has_served(previous)):
            operations += self._replace_stopped(pools)
        if not report.turn and store.get(TIMERS + name) is not None:
            operations.append(delete(TIMERS + name))
        return operations

    async def stop(self, previous: t.InstanceReport | None) -> list[t.RequestOp]:
        """Return the operations that keep an exited instance down, given its last report."""
        # Otherwise an instance in a crash loop would hold back the others forever.
        if previous is None or previous.reload != t.RELOAD_RESTART or not _has_served(previous):
            return []
        lease = await self._access.grant(STOPPED_SECONDS)
        return _stopped(previous, pools_of(self._access, previous), lease)

    def _replace_stopped(self, pools: list[Pool]) -> list[t.RequestOp]:
        """Return the operations that remove one stopped instance from each pool."""
        operations = []
        for stopped in (pool.prefix + b"stopped/" for pool in pools):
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
        self, report: t.InstanceReport, request: t.ConfigReportRequest, pools: list[Pool]
    ) -> bool:
        """Return whether this member sees no turn to grant. If it lags, the next poll gets it."""
        must_sweep = self._access.backend.loop.time() >= self._sweep_at
        if report.turn != t.TURN_WAITING or report.rollout or must_sweep:
            return False
        if not self.pace(report, request).allows(report.id):
            return True
        pools = self._limiting(pools)
        is_granting = not self._granting.isdisjoint(_prefixes(pools))
        return is_granting or not self._has_room(report, pools, request, {})

    def outage_round(
        self, report: t.InstanceReport, request: t.ConfigReportRequest, pools: list[Pool]
    ) -> int:
        """Return the batch, from 1, in which an instance restarts if no member can grant turns."""
        if not pools:
            return 0
        sizes = [(self._count(pool + b"all/"), pool) for pool in _prefixes(self._shared(pools))]
        # The smallest pool is the one that is most easily down altogether.
        size, pool = min((each for each in sizes if each[0] > 1), default=sizes[0])
        rank = self._count(pool + b"all/", pool + b"all/" + report.id.encode())
        return rank // t.down_max(request.max_down, size) + 1

    async def _grant(
        self, report: t.InstanceReport, request: t.ConfigReportRequest, write: Write
    ) -> bool:
        revision, pace = self._access.store.revision, self.pace(report, request)
        pools = self._limiting(pools_of(self._access, report))
        prefixes = _prefixes(pools)
        # Concurrent grants in one pool would only conflict, and the instance asks again soon.
        if not (self._granting.isdisjoint(prefixes) and pace.allows(report.id)):
            return False
        self._granting.update(prefixes)
        try:
            is_urgent = _is_urgent(report, request)
            killed = {} if is_urgent else await self._killed.count(report, prefixes)
            if not self._has_room(report, pools, request, killed):
                return False
            report.turn = t.TURN_DOWN
            conditions = [_no_turn_since(revision, prefix) for prefix in prefixes]
            with pace.attempt(report.id):
                return await write(conditions, await self._begin(report, request))
        finally:
            self._granting.difference_update(prefixes)

    def pace(self, report: t.InstanceReport, request: t.ConfigReportRequest) -> Pace:
        """Return the pace that an instance's grant is subject to."""
        return self._urgent_pace if _is_urgent(report, request) else self._ordinary_pace

    def _has_room(
        self,
        report: t.InstanceReport,
        pools: list[Pool],
        request: t.ConfigReportRequest,
        killed: dict[bytes, int],
    ) -> bool:
        is_failing = request.turn == t.TURN_FAILING
        for pool in pools:
            prefix = pool.prefix
            size, down = self._count(prefix + b"all/"), self._count(prefix + b"down/")
            missing = killed.get(prefix, 0)
            if pool.is_service:
                missing += count_starts(self._access.store, report)
            # A rollback waits for stopped instances only if no other one would be left to serve.
            if not is_failing and not (request.rollout and size - down > 1):
                missing += self._count(prefix + b"stopped/")
            if down + missing >= t.down_max(request.max_down, size + missing):
                return False
        return is_failing or not any(
            self._count(pool.prefix + b"failing/") for pool in self._shared(pools)
        )

    def _limiting(self, pools: list[Pool]) -> list[Pool]:
        return [
            pool
            for pool in pools
            if not pool.if_alone_in or self._count(pool.if_alone_in + b"all/") <= 1
        ]

    def _shared(self, pools: list[Pool]) -> list[Pool]:
        """Return the limiting pools whose keys all members maintain, for the order of turns."""
        return self._limiting([pool for pool in pools if pool.is_former] or pools)

    async def _begin(
        self, report: t.InstanceReport, request: t.ConfigReportRequest
    ) -> list[t.RequestOp]:
        """Return the operations that store a turn until its time limit."""
        lease = await self._access.grant(request.hold_seconds or t.TURN_SECONDS)
        timer = put(TIMERS + report.id.encode(), lease=lease)
        prefixes = _prefixes(pools_of(self._access, report))
        return [timer, *await self._killed.begin(report, prefixes, lease)]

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


def is_membership(key: bytes) -> bool:
    """Return whether a key only counts its instance, and holds neither a turn nor a place."""
    return key.startswith(NAMED) or (key.startswith(TURNS) and key.rsplit(b"/", 2)[1] == b"all")


def _is_urgent(report: t.InstanceReport, request: t.ConfigReportRequest) -> bool:
    # A failing instance has nothing to lose, and one with candidates may be rolling back.
    return request.turn == t.TURN_FAILING or bool(report.rollout)


def _has_served(report: t.InstanceReport | None) -> bool:
    """Return whether an instance's first start has ended, if only with its cached values."""
    if report is None:
        return False
    return bool(report.applied_revision or (report.revision and not report.turn))


def _prefixes(pools: list[Pool]) -> list[bytes]:
    return [pool.prefix for pool in pools]


def _stopped(report: t.InstanceReport, pools: list[Pool], lease: int) -> list[t.RequestOp]:
    name = b"stopped/" + report.id.encode()
    return [put(pool.prefix + name, lease=lease) for pool in pools if pool.counts_stopped]


def _keys_left_behind(report: t.InstanceReport, previous: t.InstanceReport | None) -> list[bytes]:
    """Return the keys that an instance may have in other pools, if its group has just changed."""
    if previous is None or (previous.owner, previous.service) == (report.owner, report.service):
        return []
    # If a member of 0.14.0 stored the previous report, the keys are from an even earlier one.
    pools = group_pools(previous) + group_pools(unnamed(report))
    kinds, name = (b"all/", b"failing/", b"down/"), report.id.encode()
    keys = [pool.prefix + kind + name for pool in pools for kind in kinds]
    return [*keys, *start_keys(previous, is_starting=False, is_leaving=True)]


def _no_turn_since(revision: int, pool: bytes) -> t.Compare:
    down = pool + b"down/"
    return t.Compare(
        t.CompareResult.LESS,
        t.CompareTarget.MOD,
        down,
        mod_revision=revision + 1,
        range_end=prefix_end(down),
    )
