"""A scripted service for the state machine, with exact counts and one observation per second."""

import math
from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from kvstore import types as t
from kvstore.rollouts import messages
from kvstore.rollouts.machine.effects import (
    BakeEnded,
    Commit,
    Observation,
    RollBack,
    StepBegan,
    StepSkipped,
    Wait,
    Warn,
    WriteStep,
)
from kvstore.rollouts.machine.state import State
from kvstore.rollouts.machine.steps import step

IDLE = t.Traffic()
GOOD = t.Traffic(10, latencies=[10])
FAILING = t.Traffic(10, failures=10)
REJECTING = t.Traffic(10, rejections=10)
SLOW = t.Traffic(10, latencies=[0] * 10 + [10])


class Script:
    """A rollout whose first canary is ``a``.

    Attributes:
        health: The gateways' view of each instance, by name.
        departures: How each instance that is not registered left, by name.
        departure_on_load: The same for every instance that has the candidates.
        lines: The progress that a command would print.
        counts: The counts in the commit's record.
        ending: ``committed``, the reason for the rollback, or empty.
    """

    def __init__(
        self,
        names: str = "abc",
        reload: str = t.RELOAD_LIVE,
        earlier: int = 200,
        *,
        states: Mapping[str, t.InstanceHealth] | None = None,
        departure_on_load: str | None = None,
        **options: Any,
    ) -> None:
        canary = t.Canary("a", "a", registration="services/shop/a")
        rollout = t.Rollout(id="1", steps=["1"], bake_ms=10_000, timeout_ms=60_000, step=1)
        self.rollout = replace(rollout, **{"canaries": [canary]} | options)
        past = t.Traffic(earlier, latencies=[earlier])
        self.health = {
            name: t.InstanceHealth(t.HEALTH_PASSING, True, traffic=IDLE, earlier_traffic=past)
            for name in names
        }
        self.health |= states or {}
        self.departures: dict[str, str] = {}
        self.departure_on_load = departure_on_load
        self.is_outage = False
        self.now = 0
        self.ending = self.warning = self.counts = ""
        self.lines: list[str] = []
        self._reload = reload
        self._state = State(self.rollout)
        self._observe()

    def run(self, seconds: float = math.inf, usual: t.Traffic = GOOD, **own: t.Traffic) -> str:
        """Give each instance some traffic every second, and return the ending so far."""
        until = min(self.now + seconds, 10_000)
        while self.now < until and not self.ending:
            self.now += 1
            for name, health in self.health.items():
                if health.traffic is not None:
                    health.traffic += own.get(name, usual)
            self._observe()
        return self.ending

    def replace_driver(self) -> None:
        self._state = State(self.rollout)

    def _status(self) -> t.RolloutStatusResponse:
        canaries = {each.id for each in self.rollout.canaries}
        reports = [
            t.InstanceReport(
                name,
                name,
                applied_revision=1,
                rollout="1" if name in canaries else "",
                affected=True,
                reload=self._reload,
                registration=f"services/shop/{name}",
                health=replace(health),
            )
            for name, health in self.health.items()
        ]
        for each in reports:
            on_load = self.departure_on_load if each.rollout else None
            if (departure := self.departures.get(each.name, on_load)) is not None:
                each.health, each.departure = None, departure
        return t.RolloutStatusResponse(instances=reports)

    def _observe(self) -> None:
        while not self.ending:
            observation = Observation(
                self.rollout, self._status(), cluster_was_unavailable=self.is_outage
            )
            for effect in step(self._state, observation, self.now):
                match effect:
                    case Wait():
                        return
                    case WriteStep(number, canaries, exited):
                        self.rollout.exited = exited
                        self.rollout.step, self.rollout.canaries = number, canaries
                    case StepBegan() | StepSkipped() | BakeEnded():
                        self.lines.append(messages.progress(self.rollout, effect))
                    case Warn(findings):
                        self.warning = messages.unjudged(findings)
                    case RollBack():
                        self.ending = messages.rollback_reason(effect)
                    case Commit(tallies=tallies):
                        self.ending, self.counts = "committed", messages.counts(tallies)
