"""State shared by all in-flight requests: the load balancer, timeouts and retry budgets."""

import asyncio
import logging
import math
import random
import time
from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Coroutine, Sequence
from itertools import accumulate
from typing import Any, Final, Protocol

import msgspec
from msgspec.structs import replace

from kvstore.gateway import grpc_status
from kvstore.gateway.consumer_registry import ConsumerRegistry
from kvstore.gateway.proxy.buffering import BufferSpace
from kvstore.gateway.proxy.load_balancer import InstanceState, LoadBalancer
from kvstore.gateway.proxy.request_limit import RequestCounts
from kvstore.gateway.proxy.request_queue import RequestQueues
from kvstore.gateway.proxy.retry_budget import RetryBudgets
from kvstore.gateway.telemetry.instance_errors import InstanceErrors
from kvstore.gateway.telemetry.instance_traffic import InstanceTraffic
from kvstore.gateway.telemetry.metrics import increase
from kvstore.gateway.telemetry.recorder import Recorder
from kvstore.gateway.telemetry.request_record import RequestOutcome
from kvstore.gateway.telemetry.waits import Waits
from kvstore.routes.errors import GatewayError, date_line
from kvstore.routes.headers.response_edits import NOT_ON_OWN_RESPONSES, private_if_cookies
from kvstore.routes.services.instances import ServiceInstance
from kvstore.routes.table.policy import Decision
from kvstore.routes.table.table import AFFINITIES, RoutingTable
from kvstore.shared.http.bodies import NO_BODY
from kvstore.shared.http.h2.rate_limits import TokenBucket
from kvstore.shared.http.head_parser import Request
from kvstore.shared.http.interfaces import Exchange
from kvstore.shared.http.status import status_line
from kvstore.shared.tracing.context import Context
from kvstore.shared.tracing.propagation import Headers
from kvstore.util.quoting import escape_text

log = logging.getLogger("kvstore.gateway")

_json: Final = msgspec.json.Encoder().encode
TICK_SECONDS: Final = 0.5
WITHHELD_LINES_BURST: Final = 100
WITHHELD_LINES_PER_SECOND: Final = 5.0
"""Without an access log, the limit on logged causes of public errors, for 4xx and for 5xx."""
_SERVER_ERRORS: Final = 500
_NO_CONTENT: Final = 204
_UNAUTHENTICATED: Final = 401
_WITHOUT_BODY: Final = (b"HTTP/1.1 204 ", b"HTTP/1.1 304 ")
"""These responses have no ``Content-Length`` either (RFC 9110 §8.6)."""
_PROBLEM: Final = b"Content-Type: application/problem+json\r\n"


class InFlightRequest(Protocol):
    """An in-flight request."""

    @property
    def stream_kind(self) -> str:
        """The kind of long-lived stream, or an empty string."""

    def wait(self, now: float) -> tuple[str, str, float] | None:
        """Return the service and instance that owe a response, and for how many seconds."""

    def is_overdue(self, now: float) -> bool:
        """Return whether the request has timed out, or is a stream that must end."""

    def expire(self) -> None:
        """End the request because it is overdue."""


class Dispatcher:
    """Chooses instances and tracks in-flight requests.

    Attributes:
        draw: Returns a random number in [0, 1).
        draining_since: When the gateway began to shut down, on the loop's clock.
        is_tracing: Whether the gateway adds its span to each trace.
        revision: The store revision by which requests are routed.
        trusted_headers: The identity headers that are forwarded only from trusted proxies.
    """

    def __init__(
        self,
        registry: ConsumerRegistry,
        records: Recorder,
        rng: random.Random,
        wall_clock: Callable[[], int],
    ) -> None:
        loop = asyncio.get_running_loop()
        self._registry = registry
        self._records = records
        self.queues = RequestQueues(loop, RequestCounts())
        self.traffic = InstanceTraffic()
        self.table = RoutingTable()
        """The proxy's current routing table."""
        self.balancer = LoadBalancer(self.traffic.needs_evidence)
        self.errors = InstanceErrors(self.balancer.lasting_rests)
        self._waits = Waits(self.errors, self.traffic)
        self.now = loop.time
        self.call_later = loop.call_later
        self.clock = time.perf_counter
        """More precise than the loop's clock, which has millisecond resolution on uvloop."""
        self.wall_clock = wall_clock
        self.draining_since = math.inf
        self.is_tracing = True
        self.revision = 0
        self.trusted_headers: frozenset[bytes] = frozenset()
        self._withheld_lines = {
            is_server_error: TokenBucket(WITHHELD_LINES_BURST, WITHHELD_LINES_PER_SECOND)
            for is_server_error in (False, True)
        }
        """Separate, so that a scanner's 404s do not crowd out the causes of a failure."""
        self._loop = loop
        self.draw = rng.random
        self._tasks: set[asyncio.Task[None]] = set()
        self._in_flight: set[InFlightRequest] = set()
        self.retry_budgets = RetryBudgets()
        self.buffer_space = BufferSpace()
        self.spool_space = BufferSpace()
        """Separate from the uploads' space, because only a response can wait for its client."""
        self._timer = loop.call_later(TICK_SECONDS, self._tick)

    def send_error(self, exchange: Exchange, rejection: GatewayError, request: Request) -> int:
        """Send the gateway's own response and return the length of its body."""
        if request.is_grpc:
            trailers = grpc_status.error_trailers(rejection)
            exchange.respond(grpc_status.HEAD + date_line() + trailers, b"")
            return 0
        lines = NOT_ON_OWN_RESPONSES.apply(rejection.lines)
        if rejection.foreign is not None:
            head, body = rejection.foreign
            return _respond(exchange, request, private_if_cookies(head + lines), body)
        lines += date_line()
        if not rejection.is_error:
            length = NO_BODY if rejection.status == _NO_CONTENT else 0
            exchange.begin_response(status_line(rejection.status) + lines, length)
            exchange.end_response()
            return 0
        body = _problem_json(rejection)
        head = status_line(rejection.status) + _PROBLEM
        if rejection.status == _UNAUTHENTICATED:
            head += self._registry.consumers.challenge_lines(request.head)
        return _respond(exchange, request, private_if_cookies(head + lines), body)

    def withhold_cause(self, rejection: GatewayError, request_id: str) -> GatewayError:
        """Return an error as a public client may see it, and log the rest."""
        is_server_error = rejection.status >= _SERVER_ERRORS
        # An auth service's denial explains itself.
        needs_line = not self._records.has_access_log and rejection.foreign is None
        if needs_line and self._withheld_lines[is_server_error].spend(self.now()):
            log.log(
                logging.WARNING if is_server_error else logging.INFO,
                "request %s got %d: %s",
                request_id,
                rejection.status,
                escape_text(f"{rejection.title}: {rejection.detail}"),
            )
        return rejection.for_public(request_id)

    def choose(self, decision: Decision, tried: Sequence[InstanceState]) -> InstanceState | None:
        """Choose an instance for a request, or return None if all have been tried."""
        group = self.balancer.group(decision.instances)
        if decision.affinity is None:
            return group.choose(self.now(), self.draw(), tried, decision.other_versions)
        self.traffic.on_sticky(decision.service)
        return group.choose_sticky(self.now(), decision.affinity, tried, decision.other_versions)

    def with_working_version(
        self, decision: Decision, tried: Sequence[InstanceState]
    ) -> tuple[Decision, InstanceState | None]:
        """Move a request from a failing version to another one, by weight.

        Returns:
            The decision to follow, and the resting instance if the request stays as its trial.
        """
        now, group_of, affinity = self.now(), self.balancer.group, decision.affinity
        own = group_of(decision.instances)
        if own.can_serve(now, affinity, tried):
            return decision, None
        working = [
            (weight, instances)
            for weight, instances in decision.other_versions
            if weight and group_of(instances).can_take_over(now, tried)
        ]
        if not working:
            return decision, None
        if trial := own.take_trial(now, tried):
            return decision, trial
        bounds = list(accumulate(weight for weight, _ in working))
        draw = self.draw() if affinity is None else affinity / AFFINITIES
        _, instances = working[bisect_right(bounds, draw * bounds[-1])]
        # The failing version has no share of this request, but its instances still count.
        versions = (*decision.other_versions, (0, decision.instances))
        return replace(decision, instances=instances, other_versions=versions), None

    def with_current_instances(
        self, decision: Decision, request: Request, address: bytes
    ) -> Decision:
        """Update an admitted request's instances, unless it would now be routed elsewhere."""
        health_of = self.balancer.health_of
        new = self.table.decide(request.head, self.draw(), address=address, health_of=health_of)
        if isinstance(new, Decision) and (new.route, new.service) == (
            decision.route,
            decision.service,
        ):
            return replace(decision, instances=new.instances, other_versions=new.other_versions)
        return decision

    def with_room(
        self, chosen: InstanceState, decision: Decision, tried: Sequence[InstanceState]
    ) -> InstanceState | None:
        """Return the chosen instance or another that is below its limit, or None to wait."""
        has_room = self.queues.counts.has_room
        if has_room(chosen.limit):
            return chosen
        if decision.affinity is not None:
            return None
        group = self.balancer.group(decision.instances)
        return group.choose_with_room(
            self.now(), self.draw(), tried, has_room, decision.other_versions
        )

    def on_shed(self, instance: ServiceInstance) -> None:
        """Count a request that was never sent, because this instance and its peers had no room.

        It is no evidence of the instance's health, but a rollout must see it: a change may have
        cost the service its capacity, without making any response fail or clearly slow.
        """
        increase(self._records.counts.shed, instance.service)
        self.traffic.count(instance.service, instance.name, has_failed=True, is_rejected=False)

    def may_retry(self, service: str) -> bool:
        """Spend one retry from a service's budget. Return False if it is exhausted."""
        if self.retry_budgets.spend(service, self.now()):
            return True
        self._records.counts.retry_budget_exhausted += 1
        return False

    def new_task(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Start a task that is canceled on ``close``."""
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def on_ejected(self, instance: ServiceInstance, reason: str) -> None:
        """Log the ejection of an instance, and count it unless the instance was never ready."""
        fault = self.balancer.of(instance).fault
        log.warning(
            "ejected instance %s/%s (%s): %s",
            instance.service,
            instance.name,
            instance.address,
            fault,
        )
        # An instance may register before it is ready, and a deployment must not look like flapping.
        if not self.balancer.health.is_starting(instance):
            increase(self._records.counts.ejections, (instance.service, reason))

    def on_resting(self, instance: ServiceInstance) -> None:
        """Log that an instance rests."""
        log.warning(
            "instance %s/%s (%s) returns only server errors or hangs, so it gets ever fewer "
            "requests until one succeeds; check its log",
            instance.service,
            instance.name,
            instance.address,
        )

    def in_flight(self) -> list[InFlightRequest]:
        """Return the requests that have not ended."""
        return list(self._in_flight)

    def open_streams(self) -> dict[str, int]:
        """Count the open long-lived streams by kind."""
        return dict(Counter(each.stream_kind for each in self._in_flight if each.stream_kind))

    def on_begun(self, request: InFlightRequest, headers: Headers) -> Context:
        """Start tracking a request and return its span context."""
        self._in_flight.add(request)
        return self._records.begin(headers)

    def on_ended(self, request: InFlightRequest, outcome: RequestOutcome) -> None:
        """Stop tracking a request and record its outcome."""
        self._in_flight.discard(request)
        self._records.end(outcome)
        self._waits.on_ended(request, outcome)

    def close(self) -> None:
        """Stop the timer, cancel all tasks and close the connections to instances."""
        self._timer.cancel()
        for task in self._tasks:
            task.cancel()
        self.balancer.close()
        self.buffer_space.close()
        self.spool_space.close()

    def _tick(self) -> None:
        self._timer = self._loop.call_later(TICK_SECONDS, self._tick)
        now = self.now()
        self._waits.on_tick(now)
        for each in self._in_flight:
            if wait := each.wait(now):
                self._waits.on_waiting(each, *wait)
        timed_out = [each for each in self._in_flight if each.is_overdue(now)]
        for each in timed_out:
            each.expire()
        self.balancer.close_expired(now)
        self.retry_budgets.forget_old(now)


def _respond(exchange: Exchange, request: Request, head: bytes, body: bytes) -> int:
    """Send a complete response and return the length of its body."""
    if head.startswith(_WITHOUT_BODY):
        exchange.begin_response(head, NO_BODY)
        exchange.end_response()
        return 0
    if request.head.method == b"HEAD":
        exchange.begin_response(head + b"Content-Length: %d\r\n" % len(body), NO_BODY)
        exchange.end_response()
        return 0
    exchange.respond(head, body)
    return len(body)


def closing_error_response(rejection: GatewayError) -> bytes:
    """Return a complete error response that closes the connection."""
    body = _problem_json(rejection)
    lines = b"Content-Length: %d\r\nConnection: close\r\n\r\n" % len(body)
    return status_line(rejection.status) + _PROBLEM + date_line() + lines + body


def _problem_json(rejection: GatewayError) -> bytes:
    problem = {"status": rejection.status, "title": rejection.title, "detail": rejection.detail}
    if rejection.request_id:
        problem["request_id"] = rejection.request_id
    return _json(problem) + b"\n"
