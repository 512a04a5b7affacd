"""One run of the traffic simulation. Time passes only while the driver pauses."""

import asyncio
import logging
import random
from collections.abc import Sequence
from functools import partial
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest import mock

import msgspec
from msgspec.structs import replace

from kvstore import types as t
from kvstore.client.lowlevel import run as run_now
from kvstore.errors import ErrorKind
from kvstore.member.rpc.records.rollouts import ENDINGS
from kvstore.member.rpc.rollouts.gateway_reports import GatewayReports
from kvstore.member.rpc.rollouts.services import RolloutSummary, services_of
from kvstore.rollouts.driver import Driver
from kvstore.types import health_rule
from tests.sim.fleet.gateways import REGISTRATION, Gateways, Process, Response
from tests.sim.traffic.plan import BAD, NEW, OLD, Behavior, Plan, plan_of

RESTART_SECONDS = 2.0
RECONNECT_SECONDS = 5.0
"""How long after an outage the gateways' records are back."""
SECONDS_MAX = 3000.0
STEADY_SHARES = (0.1, 0.2, 0.3, 0.4)
"""Every third seed has one of these shares of steady background errors."""
WEIGHTS = ((1, 1), (1, 9), (3, 1), (1, 2, 1), (1, 1, 1, 1))
"""Every fifth seed splits the traffic between versions in one of these ways."""


class Result(NamedTuple):
    """The outcome of a run.

    Attributes:
        first_requests: The requests that the change served in the first step.
        warned_in_time: Whether the record had a warning before the rollout ended.
    """

    plan: Plan
    ended: t.Rollout
    seconds: float
    first_requests: int
    warned_in_time: bool


class Instance:
    """A program that reloads in place, or restarts when no other is down."""

    def __init__(self, world: World, number: int) -> None:
        self._world, self._timers = world, world.gateways.timers
        self._behavior = Behavior(world.plan, number, world.rng)
        self._value, self._loaded_at = OLD, 0.0
        self._version = world.plan.version_of(number)
        name = f"shop-{number}"
        self.report = t.InstanceReport(
            name,
            name,
            prefixes=[b"shop/"],
            applied_revision=1,
            affected=True,
            reload=t.RELOAD_RESTART if world.plan.restarts else t.RELOAD_LIVE,
            registration=f"services/shop/{name}",
        )
        self._timers.call_later(world.rng.uniform(0, 5), partial(self._start, OLD))

    def respond(self, client: int) -> Response:
        world = self._world
        world.first_requests += self._value == NEW and world.rollout.step == 1
        age = self._timers.now - self._loaded_at
        return self._behavior.respond(client, self._value, age, world.elapsed)

    def passes_check(self) -> bool:
        return self._behavior.passes_check(self._value, self._world.elapsed)

    def follow(self) -> None:
        """Act on the rollout's record, whose ID is also its value."""
        world, report = self._world, self.report
        is_canary = any(each.id == report.id for each in world.rollout.canaries)
        wanted = world.rollout.id if is_canary else OLD
        if report.turn == t.TURN_DOWN:
            return
        if wanted == self._value or not world.plan.restarts:
            self._load(wanted)
            self._report()
        elif any(each.report.turn == t.TURN_DOWN for each in world.instances):
            report.turn = t.TURN_WAITING
        else:
            report.turn = t.TURN_DOWN
            del world.registry[report.registration.encode()]
            world.gateways.deregister("shop", report.name)
            self._timers.call_later(RESTART_SECONDS, partial(self._start, wanted))

    def _load(self, value: str) -> None:
        if value != self._value:
            self._value, self._loaded_at = value, self._timers.now

    def _report(self) -> None:
        value = self._value
        self.report.turn, self.report.revision = "", self._world.revision
        self.report.rollout = "" if value == OLD else value

    def _start(self, value: str) -> None:
        world, key = self._world, self.report.registration.encode()
        self._load(value)
        world.revision += 1
        world.registry[key] = t.KeyValue(key, world.revision, value=REGISTRATION)
        world.gateways.register("shop", self.report.name, self, self._version)
        if self.report.turn and world.plan.uptime_seconds:
            # Like ``run``, it serves immediately, but reports only after it has stayed up.
            self._timers.call_later(world.plan.uptime_seconds, self._end_turn)
        else:
            self._end_turn()

    def _end_turn(self) -> None:
        self._report()
        self._world.notify()


class World:
    """A service behind gateways, and the cluster's API as a driver sees it."""

    def __init__(self, plan: Plan, rng: random.Random) -> None:
        self.plan, self.rng = plan, rng
        self.gateways = Gateways(rng, plan.gateways, plan.processes, check_seconds=5)
        self.rollout = t.Rollout(state=t.RolloutState.COMMITTED)
        self.revision = 1
        self.registry: dict[bytes, t.KeyValue] = {}
        self.first_requests = 0
        self.instances = [Instance(self, number) for number in range(plan.size)]
        self._timers = self.gateways.timers
        self._previous = self.rollout
        self._started_at = SECONDS_MAX
        self._services: list[t.RolloutService] = []
        self._records: dict[bytes, t.KeyValue] = {}
        self._results: dict[bytes, health_rule.CheckResults] = {}
        self._reports = GatewayReports()
        self._warned_in_time = False

    @property
    def elapsed(self) -> float:
        return self._timers.now - self._started_at

    def notify(self) -> None:
        for each in self.instances:
            self._timers.call_later(self.rng.uniform(0.01, 0.1), each.follow)

    def run(self) -> Result:
        plan = self.plan
        self._timers.run_until(6)
        self.gateways.send("shop", plan.rate, is_sticky=plan.is_sticky, weights=plan.weights)
        for process in self.gateways.processes:
            self._timers.call_later(self.rng.random(), partial(self._publish, process))
        self._timers.run_until(6 + min(max(200 * plan.size / plan.rate, 15), 120))
        if plan.is_retry:
            self._roll_out(BAD, ["100%"])
            # With too little traffic it was committed, but its author then aborts it in time.
            self.rollout.state = t.RolloutState.ROLLED_BACK
            self._timers.run_until(self._timers.now + self.rng.choice((0, 0.5, 3, 20, 60)))
        self._started_at, self._warned_in_time = self._timers.now + plan.outage_seconds, False
        self._timers.run_until(self._started_at)
        ended = self._roll_out(NEW, list(plan.steps))
        return Result(plan, ended, self.elapsed, self.first_requests, self._warned_in_time)

    def _roll_out(self, value: str, steps: list[str]) -> t.Rollout:
        changes, bake_ms = [t.RolloutChange(b"shop/mode")], self.plan.bake_seconds * 1000
        self._previous = self.rollout
        self._store(t.Rollout(b"shop/", value, changes, steps, bake_ms, timeout_ms=60_000))
        return run_now(Driver(self, self.rollout, None, _ignore, _ignore).drive())

    def _store(self, rollout: t.Rollout) -> None:
        self.revision += 1
        self.rollout = replace(rollout, revision=self.revision, time=int(self._timers.now * 1000))
        keys, previous = [each.registration for each in rollout.canaries], self._previous
        summary = RolloutSummary(previous.revision + 1, self.revision, previous.is_withdrawn, keys)
        self._services = services_of([summary], bool)
        self.notify()

    def _is_down(self, extra_seconds: float = 0.0) -> bool:
        # It may begin before the gateways have learned of the rollout.
        begin, end = self.plan.disturbance[0] / 5, self.plan.bake_seconds + 5 + extra_seconds
        return self.plan.kind == "during-outage" and begin <= self.elapsed < end

    def _publish(self, process: Process) -> None:
        self._timers.call_later(1, partial(self._publish, process))
        services = None if self._is_down() else self._services
        status = process.describe(self.gateways.instances, services, self.revision)
        self.revision += 1
        value = msgspec.json.encode(status)
        self._records[process.key] = t.KeyValue(process.key, 1, self.revision, 1, value, lease=1)
        self._results[process.key] = msgspec.json.decode(value, type=health_rule.CheckResults)

    def _health(self) -> dict[bytes, t.InstanceHealth]:
        """Return the health of each registered instance, as a member would."""
        has_records = not self._is_down(RECONNECT_SECONDS)
        self._reports.update(self._records.values() if has_records else [])
        results, registry = self._results if has_records else {}, self.registry
        verdicts = health_rule.combine(
            results, lambda key: registry[key].create_revision if key in registry else 0
        )
        ejected, health = health_rule.ejections(results), {}
        store: Any = SimpleNamespace(count_keys=lambda *_: self.plan.size)
        for key, item in registry.items():
            state = health_rule.state_of(verdicts.status_of(item), is_ejected=key in ejected)
            health[key] = self._reports.health_of(store, key.decode(), state)
        return health

    # --- The driver's API -------------------------------------------------------------------------

    def clock(self) -> float:
        return self._timers.now

    async def pause(self, seconds: float) -> None:
        assert self._timers.now < SECONDS_MAX, "the rollout never ends"
        # Gateways publish once per second, so more listings would only cost time.
        self._timers.run_until(self._timers.now + 2.5 * seconds)

    async def status(self, prefix: bytes, keys: Sequence[bytes] = ()) -> t.RolloutStatusResponse:
        if self._is_down():
            raise ErrorKind.NO_LEADER.error()
        health = self._health()
        reports = [
            replace(each.report, health=health.get(each.report.registration.encode()))
            for each in self.instances
        ]
        return t.RolloutStatusResponse(None, reports, [self.rollout, self._previous])

    async def update(self, request: t.RolloutUpdateRequest) -> t.Rollout:
        rollout = replace(self.rollout, unjudged=self.rollout.unjudged or request.unjudged)
        if request.action is t.RolloutAction.STEP:
            self._store(replace(rollout, step=request.step, canaries=request.canaries))
            self._warned_in_time = bool(rollout.unjudged)
        elif request.action in ENDINGS:
            state = ENDINGS[request.action]
            self._store(replace(rollout, state=state, reason=request.reason, canaries=[]))
        return self.rollout


def _ignore(_: str) -> None:
    pass


def run(kind: str, seed: int, **overrides: Any) -> Result:
    """Run the plan that a seed chooses for one of ``KINDS``."""
    rng = random.Random(f"{kind} {seed}")
    plan = plan_of(kind, rng)
    if seed % 4 == 0 and kind != "slow-start":
        plan = replace(plan, uptime_seconds=0)
    if seed % 3 == 2:
        plan = replace(plan, steady_share=STEADY_SHARES[seed // 3 % 4])
    if seed % 5 == 0:
        plan = replace(plan, weights=WEIGHTS[seed // 5 % len(WEIGHTS)])
    plan = replace(plan, **overrides)
    plan = replace(plan, weights=plan.weights[: plan.size])
    logging.disable()
    try:
        world = World(plan, rng)
        # The connection pools ask for a loop, although they never connect.
        with mock.patch.object(asyncio, "get_running_loop", return_value=world.gateways.timers):
            return world.run()
    finally:
        logging.disable(logging.NOTSET)
