"""The five promises of ``docs/concepts/guarantees.md``, checked against the model's own facts."""

import math
import re
from typing import TYPE_CHECKING

from kvstore import types as t
from kvstore.cli.rollout.output import outcome_of
from tests.checking.violation import ViolationError
from tests.sim.fleet.instances import NEW, OLD, Instance

if TYPE_CHECKING:
    from tests.sim.fleet.world import World

CONVERGENCE_SECONDS = 30.0
RESTART_SECONDS = 4.0
"""The additional time to converge for each instance of the largest service."""


class Promises:
    """Keeps the first violation of each promise."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._plan = world.plan
        self.violations: dict[str, ViolationError] = {}

    def _require(self, condition: object, checker: str, message: str) -> None:
        if not condition:
            at = f"at {self._world.loop.now:.1f} s"
            self.violations.setdefault(checker, ViolationError(checker, f"{message}, {at}"))

    def on_loaded(self, instance: Instance) -> None:
        """Promise 1: a harmful change stays within the first step of each service."""
        service, world, first = instance.service, self._world, self._plan.steps[0]
        if not self._plan.harm or instance.value != NEW:
            return
        # A deployment adds an instance, and may replace a canary.
        extra = int(world.deployed is not None and world.deployed.service is service)
        share = math.ceil(int(first.rstrip("%")) * (service.size + extra) / 100)
        limit = (share if first.endswith("%") else int(first)) + extra
        reached = {e.name for e in world.everyone if e.service is service and e.has_had_change}
        message = f"{self._plan.harm} reached {len(reached)} of {service.size} in {service.name}"
        self._require(len(reached) <= limit, "containment", message)

    def on_stopped(self, instance: Instance) -> None:
        """Promise 3: restarts leave enough of a service up."""
        service = instance.service
        own = [each for each in self._world.instances.values() if each.service is service]
        # Only this plan's service manager is known to bring back what it has stopped, and in time.
        counts_absent = self._plan.has("restarted-canary")
        down = sum(e.is_stopped or (counts_absent and not e.is_registered) for e in own)
        is_within = down <= t.down_max(service.max_down, len(own))
        self._require(is_within, "max down", f"{down} of {len(own)} in {service.name} are down")

    def on_ended(self, ended: t.Rollout | None) -> None:
        """Promises 1 and 2: the ending matches the change."""
        outcome = "it never ended" if ended is None else outcome_of(ended)
        state = None if ended is None else ended.state
        if self._plan.harm:
            is_stopped = state not in (None, t.RolloutState.COMMITTED)
            self._require(is_stopped, "containment", f"{self._plan.harm}: {outcome}")
        elif not (self._plan.has("abort") and state is t.RolloutState.ABORTED):
            self._require(state is t.RolloutState.COMMITTED, "progress", outcome)

    def lagging(self, stored: str) -> list[str]:
        """Return the live instances that do not serve the stored value."""
        world = self._world
        return [
            each.name
            for each in world.instances.values()
            if each.service in self._plan.services and not (each.is_ending or each.is_retired)
            if not each.is_registered or each.value != (stored if world.reads(each) else OLD)
        ]

    @property
    def convergence_seconds(self) -> float:
        return CONVERGENCE_SECONDS + RESTART_SECONDS * max(e.size for e in self._plan.services)

    def on_settled(self, stored: str, seen: t.Rollout, status: t.RolloutStatusResponse) -> None:
        """Promises 4 and 5: instances have the stored values, and every account of it is true."""
        lagging = self.lagging(stored)
        self._require(not lagging, "convergence", f"{lagging} do not run the {stored} value")
        [record], outcome = status.rollouts, outcome_of(seen)
        self._require(outcome_of(record) == outcome, "outcome", f"the record denies: {outcome}")
        is_committed = seen.state is t.RolloutState.COMMITTED
        self._require(is_committed == (stored == NEW), "outcome", f"{stored} is stored: {outcome}")
        for name in re.findall(r"\b(?:web|cart|mail)-\d+", seen.reason):
            self._require(False, "outcome", f"{name} was not harmed: {outcome}")
        for each in status.instances:
            is_settled = lagging or each.name.startswith("mail") or not (each.error or each.rollout)
            self._require(is_settled, "outcome", f"the status is outdated: {each}")
        if is_committed and not (self._plan.gateways and self._plan.rate):
            self._require(seen.unjudged, "outcome", "it does not say that there was no traffic")
        elif is_committed and not self._plan.disturbances:
            self._require(not seen.unjudged, "outcome", seen.unjudged)
