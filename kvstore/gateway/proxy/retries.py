"""Per-request attempt tracking and retry decisions."""

import asyncio
import contextlib
import math
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from kvstore.gateway.proxy.request_limit import lane_of
from kvstore.gateway.proxy.request_queue import Waiter, overload_error
from kvstore.gateway.telemetry.request_record import FailedAttempt, is_failure
from kvstore.gateway.telemetry.waits import SLOW_SECONDS
from kvstore.routes.errors import GatewayError
from kvstore.shared.http.client import ClientConnection

if TYPE_CHECKING:
    from kvstore.gateway.proxy.dispatcher import Dispatcher
    from kvstore.gateway.proxy.load_balancer import InstanceState
    from kvstore.gateway.proxy.request_limit import Slot
    from kvstore.routes.table.policy import Decision
    from kvstore.shared.http.h2.client import ClientStream
    from kvstore.shared.http.head_parser import Request
    from kvstore.shared.http.peer import Peer

REPLAY_BYTES_MAX: Final = 64 * 1024
"""The longest request body that is kept for a retry."""
REFUSALS_MAX: Final = 32
"""The refused connections per request that do not count as retries."""
LONG_LIVED_SECONDS: Final = 1.0
"""A request that may be a stream stops counting toward ``max_requests`` after this long."""
ABANDONED_SECONDS: Final = 30.0
"""How long an abandoned request may count toward ``max_requests``: gunicorn's worker timeout."""
_SERVER_ERRORS: Final = 500
_NO_INSTANCE: Final = GatewayError(502, "No instance could be reached", "Check the instance logs.")


class Attempts:
    """The successive attempts to send one request to an instance.

    Attributes:
        was_idle: Whether the last attempt reused a pooled connection.
        state: The instance that is handling the request, or None.
        failure: The error of the last attempt.
        retries: The failed attempts before the last one.
        slot: The current attempt's part of its instance's ``max_requests``, or None.
        owner: The client, if its request logs in on the instance's connection; otherwise None.
    """

    __slots__ = (
        "_began", "_decision", "_dispatcher", "_ended", "_full", "_refusals", "_tried", "_waiter",
        "_was_delayed", "failure", "owner", "retries", "slot", "state", "was_idle",
    )  # fmt: skip

    def __init__(self, dispatcher: Dispatcher) -> None:
        self._dispatcher = dispatcher
        self._began = 0.0
        """When the last attempt started, on the dispatcher's clock."""
        self._ended: float | None = None
        """When the instance finished, if that was ahead of the client."""
        self._decision: Decision | None = None
        self._tried: tuple[InstanceState, ...] = ()
        self._refusals = 0
        self._full: InstanceState | None = None
        """The instance that the last ``begin`` chose, if it failed for lack of room."""
        self._waiter: Waiter | None = None
        self._was_delayed = False
        """Whether the request has waited long in the queue."""
        self.slot: Slot | None = None
        self.owner: Peer | None = None
        self.was_idle = False
        self.state: InstanceState | None = None
        self.failure = _NO_INSTANCE
        self.retries: tuple[FailedAttempt, ...] = ()

    @property
    def instance(self) -> str:
        """The name of the last instance tried, or an empty string."""
        return self._tried[-1].instance.name if self._tried else ""

    @property
    def is_queued(self) -> bool:
        """Whether the request waits for an instance to have room."""
        return self._waiter is not None

    @property
    def draining_since(self) -> float:
        """When the instance or the gateway started draining, on the loop's clock."""
        state = self.state
        return (
            math.inf
            if state is None
            else min(state.draining_since, self._dispatcher.draining_since)
        )

    def seconds(self, now: float) -> float:
        """Return the duration of the last attempt so far, on the dispatcher's clock."""
        return (self._ended or now) - self._began if self._tried else 0.0

    def begin(self, decision: Decision, reason: str = "") -> InstanceState | None:
        """Start an attempt on the next instance, or return None if there is none with room.

        Args:
            decision: The routing decision.
            reason: A short label for the previous attempt's failure; empty for the first.
        """
        trial = None
        if decision.other_versions:
            failed = self._tried[:-1] if self.was_idle else self._tried
            decision, trial = self._dispatcher.with_working_version(decision, failed)
        self._decision = decision
        state = trial or self._dispatcher.choose(decision, self._tried)
        if state is None and self.was_idle:
            # A closed idle connection does not mean that the instance is down.
            state = self._dispatcher.choose(decision, self._tried[:-1])
        if state is None or state.limit is not None or self._waiter is not None:
            state = self._admit(state, decision)
            if state is None:
                return None
        if reason:
            self.retries += (FailedAttempt(self._dispatcher.wall_clock(), self.instance, reason),)
        self.state = state
        self._tried += (state,)
        self._began = self._dispatcher.clock()
        state.in_flight += 1
        return state

    def _admit(self, chosen: InstanceState | None, decision: Decision) -> InstanceState | None:
        """Apply ``max_requests`` to the choice of an instance."""
        dispatcher = self._dispatcher
        state = chosen and dispatcher.with_room(chosen, decision, self._tried)
        if state is not None and self._would_overtake(state, decision):
            state = None
        self._full = chosen if state is None else None
        if state is not None:
            self._stop_waiting(is_sent=True)
            if state.limit is not None:
                self.slot = dispatcher.queues.take_slot(state.limit)
        return state

    def _would_overtake(self, state: InstanceState, decision: Decision) -> bool:
        """Return whether a new request would take the slot that a slow queue is waiting for."""
        if state.limit is None or self._waiter is not None:
            return False
        return self._dispatcher.queues.must_yield(self._lane(state, decision))

    def _lane(self, chosen: InstanceState, decision: Decision) -> int:
        instances = decision.instances if decision.affinity is None else (chosen.instance,)
        return lane_of(instances, len(self._tried))

    def wait_for_room(
        self, decision: Decision, resume: Callable[[], None], reject: Callable[[GatewayError], None]
    ) -> None:
        """Queue the request after ``begin`` has failed, or reject it if waiting cannot help."""
        if self._full is None:
            reject(self.failure)
        elif self._waiter is None:
            # ``begin`` may have moved the request to another version.
            decision = self._decision or decision
            self.failure = overload_error(decision.service)
            only = None if decision.affinity is None else self._full
            self._waiter = Waiter(
                decision.service,
                self._dispatcher.now(),
                (id(decision.instances), only, self._tried),
                self._lane(self._full, decision),
                resume,
                partial(self._shed, reject),
            )
            self._dispatcher.queues.add(self._waiter)

    def _shed(self, reject: Callable[[GatewayError], None]) -> None:
        self._count_shed()
        reject(self.failure)

    def _count_shed(self) -> None:
        full, self._full = self._full, None
        if full is not None:
            self._dispatcher.on_shed(full.instance)

    def _stop_waiting(self, *, is_sent: bool) -> None:
        waiter, self._waiter = self._waiter, None
        if waiter is not None:
            self._dispatcher.queues.remove(waiter, is_sent=is_sent)
            if self._dispatcher.now() >= waiter.since + SLOW_SECONDS:
                self._was_delayed = True
                # A client that gives up in the queue is as badly served as one that is shed.
                self._count_shed()

    def release_slot(self, *, is_stream: bool) -> None:
        """Stop counting a stream toward ``max_requests``, or a possible one if it lasts."""
        if self.slot is not None and is_stream:
            self.slot.release()
        elif self.slot is not None:
            self._dispatcher.call_later(LONG_LIVED_SECONDS, self.slot.release)

    def disconnect(self, connection: ClientConnection | ClientStream) -> None:
        """Close the connection of a request whose client has left, or that has timed out.

        Servers such as gunicorn complete the request anyway, so it keeps its slot until then.
        Otherwise, one impatient client could queue any amount of work on the instance.
        """
        slot, state = self.slot, self.state
        has_limit = state is not None and state.limit is not None
        # HTTP/2 cancels a request explicitly, and the server does not confirm that.
        http1 = connection if isinstance(connection, ClientConnection) else None
        if slot is None or not has_limit or http1 is None or not http1.awaits_response:
            connection.abort()
            return
        self.slot = None
        task = self._dispatcher.new_task(_wait_for_instance(http1.abandon()))
        # A callback, because a task that is canceled before it starts runs no ``finally``.
        task.add_done_callback(partial(_end_abandoned, http1, slot))

    def idle_connection(
        self, state: InstanceState, decision: Decision, request: Request
    ) -> ClientConnection | ClientStream | None:
        """Return a pooled connection, or None if the request needs a new one."""
        connection: ClientConnection | ClientStream | None = None
        # If one pooled connection was closed, the others may have been closed too.
        if state not in self._tried[:-1]:
            pool = state.pool_for(request)
            if self.owner is not None and pool is state.pool:
                connection = state.pool.take_reserved(self.owner)
            if connection is None:
                connection = pool.take(self._dispatcher.now(), is_repeatable=False)
            if connection is None and self._can_repeat(decision, request):
                connection = pool.take(self._dispatcher.now(), is_repeatable=True)
        self.was_idle = connection is not None
        return connection

    def _can_repeat(self, decision: Decision, request: Request) -> bool:
        retry = decision.policy.retry
        return (
            request.head.method in retry.methods
            and 0 <= request.length <= REPLAY_BYTES_MAX
            and len(self.retries) - self._refusals < retry.times
        )

    def fail(self, title: str, reason: str) -> None:
        """Record that the current attempt failed."""
        assert self.state is not None, "an attempt is in progress"
        self.failure = GatewayError(502, title, f"{self.state.instance.address}: {reason}.")
        self.end("" if self.was_idle else reason)

    def may_retry(self, decision: Decision, *, is_free: bool) -> bool:
        """Return whether another attempt is allowed. A free retry does not spend the budget."""
        return len(self.retries) - self._refusals < decision.policy.retry.times and (
            is_free or self._dispatcher.may_retry(decision.service)
        )

    def excuse_refusal(self, decision: Decision) -> bool:
        """Allow another attempt after a refused connection, which costs no instance any work."""
        if not decision.policy.retry.times or self._refusals >= REFUSALS_MAX:
            return False
        self._refusals += 1
        return True

    def on_stream(self) -> None:
        """End the instance's rest as a stream begins, since the stream may last for hours."""
        if self.state is not None:
            self.state.rest.end()
            self.release_slot(is_stream=True)

    def complete(self, status: int, grpc_status: str = "") -> None:
        """End the current attempt.

        Args:
            status: The instance's status, or 0 if it has not responded.
            grpc_status: The name of a gRPC call's status.
        """
        state = self.state
        if state is None or not status:
            self.end()
            return
        rest = state.rest
        if (status >= _SERVER_ERRORS or grpc_status) and is_failure(status, grpc_status):
            self._record_error(state)
        else:
            rest.service.successes += 1
            if rest.errors:
                rest.end()
        self.state = None
        state.in_flight -= 1
        state.succeeded()
        if self.slot is not None:
            self.slot.release()

    def complete_ahead(self, status: int) -> None:
        """End the current attempt, although the client still has to read the response."""
        self._ended = self._dispatcher.clock()
        self.complete(status)

    def abandon(self, seconds: float) -> None:
        """Note that the client left after it had waited this long for the instance to respond."""
        if self.state is not None and self._was_delayed:
            self._dispatcher.queues.on_sent_too_late(self.state.instance.service)
        if self.state is not None and seconds >= SLOW_SECONDS:
            self._record_error(self.state)

    def time_out(self) -> None:
        """End the current attempt after a timeout, which may be the request's own fault."""
        if self.state is not None:
            waited = self.seconds(self._dispatcher.clock())
            self._record_error(self.state, hung_since=self._dispatcher.now() - waited)
        self.end()

    def _record_error(self, state: InstanceState, hung_since: float = -math.inf) -> None:
        decision, dispatcher = self._decision, self._dispatcher
        assert decision is not None, "an attempt is in progress"
        # If no other instance gets such requests, nothing shows that they would succeed elsewhere.
        has_peers = len(decision.instances) > 1 or decision.other_versions
        if has_peers and state.rest.record_error(dispatcher.now(), decision.affinity, hung_since):
            dispatcher.on_resting(state.instance)

    def end(self, fault: str = "") -> None:
        """End the current attempt. A ``fault`` counts as a failure of the instance."""
        state, self.state = self.state, None
        if state is None:
            self._stop_waiting(is_sent=False)
            return
        state.in_flight -= 1
        if self.slot is not None:
            self.slot.release()
        if fault and state.failed(self._dispatcher.now(), fault):
            self._dispatcher.on_ejected(state.instance, "errors")


async def _wait_for_instance(is_done: asyncio.Event) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(ABANDONED_SECONDS):
            await is_done.wait()


def _end_abandoned(connection: ClientConnection, slot: Slot, _: asyncio.Task[None]) -> None:
    connection.abort()
    slot.release()
