"""Schedules client calls in three lanes, and accounts for what they cost.

Writes, reads and lists have separate lanes, so a client's gets do not wait for its own lists, nor
its reads for the disk. The decision record on fair scheduling explains the design.
"""

import asyncio
import logging
from collections.abc import Callable
from math import inf
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.node.internal_errors import INTERNAL_ERRORS
from kvstore.member.node.sliced_task import deliver
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply, nothing
from kvstore.member.rpc.fairness import costs
from kvstore.member.rpc.fairness.clients import LISTS, WRITES, ActiveClients, Client
from kvstore.member.rpc.fairness.fair_queue import Share
from kvstore.member.rpc.fairness.lane import WINDOW_SECONDS_MIN, Lane
from kvstore.member.rpc.fairness.remote_writers import RemoteWriters
from kvstore.member.rpc.fairness.usage import Tally, Usage
from kvstore.member.rpc.interceptor import Handler

log = logging.getLogger("kvstore.service")

TICK_SECONDS: Final = 0.1
"""How often deadlines and the log are checked."""
PERIOD_SECONDS: Final = 1.0
IDLE_PERIODS_MAX: Final = 2
"""A client stays active for this many periods after its last call."""

EXACT_CALLS: Final = 200
STRIDE: Final = 61
"""After ``EXACT_CALLS`` in a period, one cheap call in this many is counted for the usage report.

A prime, so that it does not lock onto a repeating pattern of calls.
"""
CHEAP_SECONDS: Final = 0.0002
ESTIMATE_SECONDS_MAX: Final = 2 * WINDOW_SECONDS_MIN

PACE_CALLS: Final = 128
PACE_SECONDS_MAX: Final = 0.05
"""A client's pace is averaged over this many calls. A longer gap is a stall, which does not predict
the next calls.
"""
WAIT_SHARE_MAX: Final = 0.8
"""A call is rejected on arrival if it would wait for this much of its timeout."""

LONE_LIST_SECONDS: Final = 0.04
"""The window for a lone client's lists. It keeps the member busy, and bounds their memory."""
LIST_WAIT_SECONDS_MAX: Final = 30.0
"""How long a list may wait. Other calls wait no longer than the request timeout."""
SENDING_FACTOR: Final = 8
SENDING_SECONDS_MAX: Final = 0.25
"""A response that takes longer to send than this, or than its cost times the factor, is limited by
its reader and no longer counts as work in flight.
"""


class Call(msgspec.Struct):
    """One scheduled call. Calling the object delivers the response.

    Attributes:
        cost: The estimated cost, including that of the response.
        own_cost: The cost without the response.
        size_bytes: The size of the keys and values in the request.
        weight: The number of calls that it stands for in the usage report, possibly 0.
        began: When it was queued or, if it is timed, started.
    """

    scheduler: Scheduler
    lane: Lane
    client: Client
    share: Share
    handler: Handler
    request: Any
    caller: CallContext
    reply: Reply[Any]
    cost: float
    own_cost: float
    size_bytes: int
    weight: int
    began: float = 0.0
    deadline: float = inf
    is_done: bool = False

    def __call__(self, response: Any) -> None:
        """Release the call's place in the window, and reply."""
        self.is_done = True
        cost, size = self.own_cost, 0
        if type(response) is not t.PutResponse or response.prev_kv is not None:
            records, size = costs.response_size(response)
            self.share.last_cost = extra = costs.response_cost(records, size)
            cost += extra
        self.lane.finish(self.share, self.cost, cost)
        if self.weight:
            self.scheduler.record(self, response, cost, size)
        self.reply(response)

    def start(self) -> None:
        """Run a call that has waited, with the rest of its timeout."""
        caller, now = self.caller, self.scheduler.now()
        waited, self.began = now - self.began, now
        self.lane.waited_seconds += waited
        if now >= self.deadline:
            self.lane.expired_total += 1
            self.lane.finish(self.share, self.cost, 0.0)
            deliver(self.reply, self._late_error(now - waited))
            return
        share = self.share
        gap = min(waited, now - share.started_at, PACE_SECONDS_MAX)
        share.pace_seconds += (gap - share.pace_seconds) / PACE_CALLS
        share.started_at = now
        if caller.timeout_seconds is not None:
            caller = replace(caller, timeout_seconds=caller.timeout_seconds - waited)
        self.run(caller)

    def run(self, caller: CallContext) -> None:
        """Call the handler. A bug in it must not leak a place in the window."""
        try:
            self.handler(self.request, caller, self)
        except Exception:
            log.exception("internal error while handling an RPC")
            if not self.is_done:
                deliver(self, INTERNAL_ERRORS.error())

    def reject(self, *, is_late: bool) -> None:
        """Fail a call that has not started."""
        error = self._late_error(self.began) if is_late else _overloaded("the queue is full")
        deliver(self.reply, error)

    def pause(self) -> None:
        """Leave the window while waiting for another thread, so that other calls can start."""
        self.lane.finish(self.share, self.cost, self.cost)
        self.cost = 0.0
        self.lane.occupy(self.share, 0.0)

    def resume(self, then: Callable[[], None], deadline: float) -> None:
        """Continue a paused call when it is admitted again, or fail it at the deadline."""
        self.lane.finish(self.share, self.cost, self.cost)
        self.cost = self.own_cost
        self.handler = lambda *_: then()
        if self.lane.admit(self.share, self.cost):
            self.run(self.caller)
        else:
            self.began, self.deadline = self.scheduler.now(), deadline
            self.scheduler.enqueue(self)

    def cancel(self) -> None:
        """Drop the call unless it has started."""
        self.deadline = -inf

    def _late_error(self, queued_at: float) -> KvError:
        if self.deadline == -inf:
            return KvError(Code.CANCELED, "context canceled")
        own = self.caller.timeout_seconds
        if own is not None and queued_at + own <= self.scheduler.now():
            return ErrorKind.DEADLINE_EXCEEDED.error()
        return _overloaded(f"the request waited {self.deadline - queued_at:.0f} s in the queue")


def _overloaded(reason: str) -> KvError:
    error = ErrorKind.TOO_MANY_REQUESTS.error()
    error.hint = f"{reason}; it had no effect, so retry with fewer concurrent requests"
    return error


class Scheduler:
    """Shares one member between its clients. An idle scheduler has no timer.

    Attributes:
        lanes: Indexed by ``WRITES``, ``READS`` and ``LISTS``.
        lone: The only active client, if none of its reads and writes wait. Its cheap calls may
            bypass the scheduler while ``skip`` is positive.
        skip: The cheap calls left until the next one is counted.
    """

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._loop = loop = backend.loop
        self.now = loop.time
        self.lanes = (
            Lane("write", loop.call_soon),
            Lane("read", loop.call_soon),
            Lane("list", loop.call_soon, LONE_LIST_SECONDS),
        )
        self.clients = ActiveClients(self._user_of, self._resize)
        self.usage = Usage(self.now())
        self.lone: Client | None = None
        self.skip = 0
        self._weight = 1
        self._exact_left = EXACT_CALLS
        self._remote = RemoteWriters(backend.raft, backend.member_id)
        self._remote_until = 0.0
        self._is_shared = self._is_stopping = False
        self._next_check = 0.0
        self._period = int(self.now() / PERIOD_SECONDS)
        self._timer: asyncio.TimerHandle | None = None

    def submit(
        self,
        kind: int,
        own_cost: float,
        size_bytes: int,
        handler: Handler,
        request: Any,
        caller: CallContext,
        reply: Reply[Any],
    ) -> Callable[[], None] | None:
        """Call ``handler(request, caller, reply)`` now, or when it is admitted.

        Args:
            kind: The lane.
            own_cost: The cost of the call without its response.
            size_bytes: The size of the keys and values in the request.
            handler: A unary handler.
            request: Its request.
            caller: Its caller.
            reply: Receives its response, or the error if the call is not started.

        Returns:
            For a call that waits, a function that cancels it when its client has left.
        """
        client = self.clients.of(caller)
        client.idle_periods = 0
        lane, share = self.lanes[kind], client.shares[kind]
        cost = own_cost
        if kind != WRITES:
            # Estimate a read from the client's previous one. The real cost is charged at its end.
            last = share.last_cost or (ESTIMATE_SECONDS_MAX if kind == LISTS else 0.0)
            cost += last if last < ESTIMATE_SECONDS_MAX else ESTIMATE_SECONDS_MAX
        call = Call(
            self, lane, client, share, handler, request, caller, reply,
            cost, own_cost, size_bytes, 0,
        )  # fmt: skip
        if self.skip and cost < CHEAP_SECONDS:
            self.skip -= 1
        else:
            self._count(call)
        if lane.admit(share, cost):
            call.run(caller)
            return None
        own = caller.timeout_seconds
        wait = len(share.waiting) * share.pace_seconds
        if own and wait >= own * WAIT_SHARE_MAX:
            lane.rejected_total += 1
            deliver(reply, _overloaded(f"the request would wait {wait:.1f} s in the queue"))
            return None
        call.began = self.now()
        limit = LIST_WAIT_SECONDS_MAX if kind == LISTS else self._backend.view.timeout_seconds
        call.deadline = call.began + (limit if own is None else min(own, limit))
        self.enqueue(call)
        return call.cancel

    def enqueue(self, call: Call) -> None:
        """Queue a call that its lane did not admit, until its admission or its deadline."""
        call.lane.enqueue(call.share, call)
        if self._timer is None:
            self._timer = self._loop.call_later(TICK_SECONDS, self._tick)

    def sending(self, caller: CallContext, response: object) -> Callable[[], None]:
        """Account for a large response until the returned function is called, exactly once."""
        records, size = costs.response_size(response)
        if records <= 1:
            return nothing
        lane, share = self.lanes[LISTS], self.clients.of(caller).shares[LISTS]
        held, cost = costs.held_bytes(response, records, size), costs.response_cost(records, size)
        timer: asyncio.TimerHandle | None = None

        def end_work() -> None:
            nonlocal timer
            if timer is not None:
                timer.cancel()
                timer = None
                lane.finish(share, cost, cost)

        def release() -> None:
            end_work()
            lane.hold(share, -held)

        lane.hold(share, held)
        if self._is_shared:
            lane.occupy(share, cost)
            timer = self._loop.call_later(min(cost * SENDING_FACTOR, SENDING_SECONDS_MAX), end_work)
        return release

    def record(self, call: Call, response: object, cost: float, size_bytes: int) -> None:
        """Add a finished call to the usage report and to its lane's latency."""
        weight, is_write = call.weight, call.lane is self.lanes[WRITES]
        reads, writes = (0, weight) if is_write else (weight, 0)
        size = (call.size_bytes + size_bytes) * weight
        keys = costs.key_range(call.request)
        # A rejected call must not fill the report with prefixes of its choice.
        key = None if keys is None or isinstance(response, KvError) else keys[0]
        tally = Tally(reads, writes, size, cost * weight, call.caller.address)
        self.usage.add(call.client.name, key, tally)
        if self._is_shared and cost < WINDOW_SECONDS_MIN and _needed_majority(call, response):
            call.lane.observe(self.now() - call.began)

    async def stop(self) -> None:
        """Start the waiting calls, so that they end like those in flight."""
        self._is_stopping = True
        self._resize()

    def _user_of(self, caller: CallContext) -> str:
        auth = self._backend.machine.auth
        try:
            return self._backend.authorizer.identify(caller, 0).name if auth.enabled else ""
        except KvError:
            return ""

    def _count(self, call: Call) -> None:
        """Select a call for the usage report, and do the periodic work that is due."""
        call.began = now = self.now()
        if now >= self._next_check:
            self._check(now, call.client)
        call.weight = 1
        if call.cost < CHEAP_SECONDS:
            call.weight = self._weight
            self._exact_left -= 1
            self._weight = 1 if self._exact_left > 0 else STRIDE
            self.skip = self._weight - 1

    def _check(self, now: float, calling: Client | None = None) -> None:
        self._next_check = now + TICK_SECONDS
        period = int(now / PERIOD_SECONDS)
        if period != self._period:
            elapsed, self._period = period - self._period, period
            if calling is not None:
                calling.idle_periods = -elapsed
            self.clients.end_periods(elapsed, IDLE_PERIODS_MAX)
            self.usage.advance(now)
            self._exact_left = EXACT_CALLS
            for lane in self.lanes:
                lane.end_period()
        only = self.clients.only
        if only is not None and self._remote.has_other(only.name[0]):
            self._remote_until = now + IDLE_PERIODS_MAX * PERIOD_SECONDS
        self._resize()

    def _resize(self) -> None:
        """Set the windows for the current clients."""
        writes, reads, lists = self.lanes
        only = self.clients.only
        # Without a leader, calls wait but use no CPU, and must not block those that need none.
        is_open = self._is_stopping or not self._backend.raft.leader
        self._is_shared = only is None and not is_open
        is_log_shared = self._is_shared or (self.now() < self._remote_until and not is_open)
        writes.resize(writes.shared_window if is_log_shared else inf)
        reads.resize(reads.shared_window if self._is_shared else inf)
        lone_window = inf if is_open else lists.lone_window
        lists.resize(lists.shared_window if self._is_shared else lone_window)
        self.lone = None if is_log_shared or writes.waiting or reads.waiting else only

    def _tick(self) -> None:
        now = self.now()
        self._check(now)
        for lane in self.lanes:
            lane.tick(now, TICK_SECONDS)
        is_needed = any(lane.waiting for lane in self.lanes)
        self._timer = self._loop.call_later(TICK_SECONDS, self._tick) if is_needed else None


def _needed_majority(call: Call, response: object) -> bool:
    """Return whether a call's latency includes the disk or network."""
    if isinstance(response, t.TxnResponse):
        return response.succeeded and call.lane is call.scheduler.lanes[WRITES]
    if isinstance(response, t.RangeResponse):
        return not getattr(call.request, "serializable", False)
    return isinstance(response, t.PutResponse)
