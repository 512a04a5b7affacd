"""Clients and gateway processes, in a time of their own and without sockets.

Balancing, ejection, health states and all counting are the production ``Dispatcher`` and its parts.
Only the relay of bytes is a model.
"""

import asyncio
import heapq
import itertools
import math
import random
from collections.abc import Callable, Sequence
from functools import partial
from types import SimpleNamespace
from typing import Any, NamedTuple, Protocol
from unittest import mock

from kvstore import types as t
from kvstore.client.discovery.gateway_status import Gateway
from kvstore.gateway.proxy.dispatcher import Dispatcher
from kvstore.gateway.proxy.retries import Attempts
from kvstore.gateway.telemetry.request_rates import Rates
from kvstore.gateway.telemetry.request_record import RequestOutcome
from kvstore.routes.services.health import HealthResults
from kvstore.routes.services.instances import ServiceInstance, instance_id
from kvstore.routes.table.matchers import Conditions, read_path
from kvstore.routes.table.policy import Decision
from kvstore.routes.table.routes import GatewayRoute, RouteTarget
from kvstore.routes.table.table import RoutingTable
from kvstore.shared.http.request_head import RequestHead
from kvstore.types.health_check import HealthState
from kvstore.types.prefixes import GATEWAYS_TEXT

CLIENTS = 64
CLIENT_TIMEOUT_SECONDS = 30.0
REGISTRATION = b'{"address":"host:80","health":"/health"}'
_UNUSED: Any = None
_HEAD = RequestHead(b"GET", b"/", ())


class Response(NamedTuple):
    """An instance's response. ``error`` is the relay's label if it is not completed."""

    status: int
    seconds: float
    error: str = ""


class Backend(Protocol):
    """A modeled program."""

    def respond(self, client: int) -> Response: ...

    def passes_check(self) -> bool: ...


class Timers:
    """The part of an event loop that a dispatcher uses, at a fraction of the cost."""

    def __init__(self) -> None:
        self.now = 0.0
        self._due: list[tuple[float, int, Callable[[], None]]] = []
        self._order = itertools.count()

    def time(self) -> float:
        return self.now

    def call_soon(self, callback: Callable[[], None]) -> None:
        self.call_later(0, callback)

    def call_later(self, seconds: float, callback: Callable[[], None]) -> None:
        heapq.heappush(self._due, (self.now + seconds, next(self._order), callback))

    def run_until(self, end: float) -> None:
        while self._due and self._due[0][0] <= end:
            self.now, _, callback = heapq.heappop(self._due)
            callback()
        self.now = end


class Process:
    """One gateway process. Its recorder keeps only the totals for the rates."""

    def __init__(self, name: str, timers: Timers, rng: random.Random) -> None:
        self.key = (GATEWAYS_TEXT + name).encode()
        recorder: Any = SimpleNamespace(
            begin=bool, end=self._record, counts=SimpleNamespace(ejections={}, shed={})
        )
        with mock.patch.object(asyncio, "get_running_loop", return_value=timers):
            self.dispatcher = Dispatcher(_UNUSED, recorder, rng, int)
        self.dispatcher.clock = timers.time
        self._rollouts: list[t.RolloutService] = []
        self._rates = Rates()
        self._totals: dict[tuple[str, bool], int] = {}

    def _record(self, outcome: RequestOutcome) -> None:
        key = outcome.service, False
        self._totals[key] = self._totals.get(key, 0) + 1

    def describe(
        self,
        instances: Sequence[ServiceInstance],
        rollouts: list[t.RolloutService] | None,
        revision: int,
    ) -> Gateway:
        """Return the record after a poll for the services with canaries; None if it failed."""
        dispatcher, now = self.dispatcher, self.dispatcher.now()
        if rollouts is not None:
            self._rollouts = rollouts
        dispatcher.traffic.update(self._rollouts, now, is_current=rollouts is not None)
        health = dispatcher.balancer.health
        return Gateway(
            revisions={"services/": revision},
            aside=dispatcher.balancer.ejected_keys(now),
            rates=self._rates.measure(lambda: self._totals, now),
            starting=[_key(each) for each in health.unchecked(instances)],
            unhealthy=[_key(each) for each in instances if health.is_unhealthy(each)],
            errors=dispatcher.errors.measure(now),
            traffic=dispatcher.traffic.published,
            last_traffic=dispatcher.traffic.last,
            sticky=dispatcher.traffic.sticky,
            counts_traffic=True,
        )


class _Request:
    """The part of ``Relay`` that the dispatcher uses."""

    stream_kind = ""

    def __init__(self, dispatcher: Dispatcher, decision: Decision) -> None:
        self._dispatcher, self._service = dispatcher, decision.service
        self.attempts = Attempts(dispatcher)
        self.attempts.begin(decision)
        dispatcher.on_begun(self, ())

    def wait(self, now: float) -> tuple[str, str, float]:
        return self._service, self.attempts.instance, self.attempts.seconds(now)

    def is_overdue(self, now: float) -> bool:
        return False

    def expire(self) -> None:
        raise AssertionError("clients give up before the gateway does")

    def finish(self, response: Response) -> None:
        status, seconds, error = response
        if error == "backend_lost":
            self.attempts.end(error)
        elif error == "timeout":
            self.attempts.time_out()
        elif error == "client_lost":
            self.attempts.abandon(seconds)
        self.attempts.complete(status)
        outcome = RequestOutcome(
            _UNUSED,
            _UNUSED,
            0,
            seconds,
            status,
            service=self._service,
            instance=self.attempts.instance,
            instance_seconds=seconds,
            error=error,
        )
        self._dispatcher.on_ended(self, outcome)


class Gateways:
    """All gateway processes, and the clients that call services through them."""

    def __init__(
        self, rng: random.Random, gateways: int, processes: int, check_seconds: float
    ) -> None:
        self.timers = Timers()
        self.processes = [
            Process(f"gateway-{number % gateways}/{number}", self.timers, rng)
            for number in range(processes)
        ]
        for number, each in enumerate(self.processes):
            first_worker = self.processes[number % gateways]
            each.dispatcher.balancer.trials = first_worker.dispatcher.balancer.trials
        self._rng, self._check_seconds = rng, check_seconds
        self._services: dict[str, tuple[ServiceInstance, ...]] = {}
        self._backends: dict[str, Backend] = {}
        self._health: dict[str, HealthState] = {}
        self._table = RoutingTable()

    @property
    def instances(self) -> list[ServiceInstance]:
        return [each for group in self._services.values() for each in group]

    def register(self, service: str, name: str, backend: Backend, version: str = "") -> None:
        self.deregister(service, name)
        instance = ServiceInstance(service, name, "host:80", health="/health", version=version)
        self._table = self._table.with_instances({_key(instance).encode(): instance})
        self._services[service] += (instance,)
        self._backends[name], self._health[name] = backend, HealthState()
        first_check = partial(self._check, name, self._health[name])
        self.timers.call_later(self._rng.uniform(0, 0.5), first_check)

    def deregister(self, service: str, name: str) -> None:
        others = (each for each in self._services.get(service, ()) if each.name != name)
        self._services[service] = tuple(others)
        if self._health.pop(name, None) is None:
            return
        removal = {f"services/{service}/{name}".encode(): None}
        self._table = self._table.with_instances(removal)
        for each in self.processes:
            each.dispatcher.errors.forget(service, name)
            each.dispatcher.balancer.follow(_UNUSED, removal, self.timers.now)
        self._share_health()

    def send(
        self, service: str, rate: float, *, is_sticky: bool = False, weights: Sequence[int] = ()
    ) -> None:
        """Keep sending requests at random moments, at an average rate per second.

        With ``weights``, a route splits them between the versions 0, 1 and so on.
        """
        if weights:
            targets = tuple(RouteTarget(service, str(n), it) for n, it in enumerate(weights))
            sticky = "address" if is_sticky else ""
            route = GatewayRoute(service, Conditions((), read_path("/*")), targets, sticky)
            self._table = self._table.with_routes({service: route})
        draw, later = self._rng.random, self.timers.call_later

        def send_one() -> None:
            later(-math.log(1 - draw()) / rate, send_one)
            if not (instances := self._services.get(service)):
                return
            client = int(draw() * CLIENTS)
            affinity = client if is_sticky else None
            process = self.processes[int(draw() * len(self.processes))]
            if weights:
                decision = self._route(process, client)
            else:
                decision = Decision("", service, instances, b"/", _UNUSED, affinity=affinity)
            request = _Request(process.dispatcher, decision)
            response = self._backends[request.attempts.instance].respond(client)
            if response.seconds > CLIENT_TIMEOUT_SECONDS:
                response = Response(0, CLIENT_TIMEOUT_SECONDS, "client_lost")
            later(response.seconds, partial(request.finish, response))

        if rate and self.processes:
            send_one()

    def _route(self, process: Process, client: int) -> Decision:
        draw, health_of = self._rng.random(), process.dispatcher.balancer.health_of
        decision = self._table.decide(_HEAD, draw, address=b"%d" % client, health_of=health_of)
        assert isinstance(decision, Decision)
        return decision

    def _check(self, name: str, state: HealthState) -> None:
        if self._health.get(name) is state:
            was_new = state.is_new
            if state.record(is_healthy=self._backends[name].passes_check()) or was_new:
                self._share_health()
            self.timers.call_later(self._check_seconds, partial(self._check, name, state))

    def _share_health(self) -> None:
        states = {instance_id(each): self._health[each.name] for each in self.instances}
        results = HealthResults(
            passed=frozenset(key for key, state in states.items() if not state.is_new),
            unhealthy=frozenset(key for key, state in states.items() if not state.is_healthy),
        )
        for each in self.processes:
            each.dispatcher.balancer.set_health(results)


def _key(instance: ServiceInstance) -> str:
    return f"services/{instance.service}/{instance.name}"
