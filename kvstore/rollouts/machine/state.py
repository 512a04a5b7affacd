"""Everything that the machine remembers, and how an observation updates it.

None of it is stored. A new driver starts from the rollout's record, and repeats the current step.
"""

import enum
import math
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator
from typing import Final

from msgspec.structs import replace

import kvstore.types as t
from kvstore.rollouts.machine import selection, timing
from kvstore.rollouts.machine.canary import CanaryState, Phase, Tick
from kvstore.rollouts.machine.check_run import CheckRun
from kvstore.rollouts.machine.effects import Observation
from kvstore.rollouts.machine.evidence import ServiceEvidence
from kvstore.rollouts.machine.findings import Doubt, Finding, Harm, Tally

LATE_ROUNDS_MAX: Final = 3
"""How often a rollout goes back for groups that appeared after its first step."""


class Stage(enum.Enum):
    """The position of a rollout in the diagram of ``steps.py``."""

    CHOOSING = enum.auto()
    CONFIRMING = enum.auto()
    BAKING = enum.auto()
    RECONFIRMING = enum.auto()
    GUARDING = enum.auto()


class State:
    """The state of one driver of a rollout.

    Attributes:
        has_begun: Whether this driver has begun a step.
        exited_names: The display name of each canary that this driver saw exit, by its name.
        bake_until: When the bake time ends. An inconclusive verdict extends the bake beyond it.
        awaited: The doubts that the record has given as reasons for that.
        is_unjudged: Whether a step has passed with an inconclusive verdict.
        check: The run of ``--check`` that is due or in progress.
        check_due_at: When the next one is due.
        checked_at: When the last one that passed became due.
        checked_canaries: How many canaries ran the candidates then.
    """

    def __init__(
        self, rollout: t.Rollout, *, has_check: bool = False, stage: Stage = Stage.CHOOSING
    ) -> None:
        self.stage = stage
        self.canaries: dict[str, CanaryState] = {}
        self.services: dict[Hashable, ServiceEvidence] = {}
        self.next_step = max(rollout.step, 1)
        self.has_begun = False
        self.exited_names: dict[str, str] = {}
        self.late_rounds = LATE_ROUNDS_MAX
        self.bake_until = math.inf
        self.awaited: set[Harm | Doubt] = set()
        self.is_unjudged = bool(rollout.unjudged)
        self.recovering_until = -math.inf
        self.has_check = has_check
        self.check: CheckRun | None = None
        self.check_due_at = self.checked_at = -math.inf
        self.checked_canaries = 0
        self._observed_at: float | None = None
        self._term = 0
        self._inherited = {each.id for each in rollout.canaries}

    @property
    def exited(self) -> list[CanaryState]:
        """The canaries that have made a planned exit, and are still in the record."""
        return [each for each in self.canaries.values() if each.phase is Phase.EXITED]

    @property
    def awaits_registration(self) -> bool:
        """Whether a canary's registration is missing, and may still return."""
        return any(each.phase is Phase.UNREGISTERED for each in self.canaries.values())

    @property
    def tallies(self) -> list[Tally]:
        """The counts so far of the services whose canaries have had requests."""
        tallies = (replace(each.tally) for each in self.services.values())
        return [each for each in tallies if each.canaries.requests or each.warm_up.requests]

    @property
    def is_choosing(self) -> bool:
        """Whether the next listing must mark the affected instances, which costs more."""
        return self.stage is Stage.CHOOSING or bool(self.exited)

    def advance_clock(self, observation: Observation, now: float) -> Tick:
        """Note the time, and any sign of an outage, which counts against no canary."""
        rollout, status = observation.rollout, observation.status
        term = status.header.raft_term if status.header is not None else 0
        if self._observed_at is None:
            # A leader takes over after an election, and a command may resume just after an outage.
            listed = {each.id for each in (*status.instances, *status.exits)}
            is_leader = rollout.by_leader or self.stage is Stage.GUARDING
            was_disrupted = any(is_leader or each.id not in listed for each in rollout.canaries)
            self._observed_at = now
        else:
            was_disrupted = term != self._term
        if was_disrupted or observation.cluster_was_unavailable:
            self.recovering_until = now + timing.RECOVERY_SECONDS
            self._observed_at = now
        seconds, self._observed_at, self._term = now - self._observed_at, now, term
        return Tick(rollout, now, seconds, is_recovering=now < self.recovering_until)

    def set_canaries(self, records: Iterable[t.Canary], observation: Observation) -> None:
        """Keep one state for each of these canaries."""
        rollout, known, self.canaries = observation.rollout, self.canaries, {}
        earlier = _by_id(each for each in observation.status.exits if not each.has(rollout.id))
        for record in records:
            canary = known.get(record.id) or CanaryState(
                record, earlier[record.id], is_inherited=record.id in self._inherited
            )
            canary.record = record
            self.canaries[record.id] = canary

    def judge_reports(self, status: t.RolloutStatusResponse, tick: Tick) -> Iterator[Finding]:
        """Give each canary its reports, and yield the findings about them."""
        reports, exits = {each.id: each for each in status.instances}, _by_id(status.exits)
        # Two programs with workers may share a name, because their reports do not collide.
        names = {e.name for e in status.instances if e.id not in self.canaries and not e.workers}
        for key, canary in self.canaries.items():
            findings = [canary.on_exits(exits[key])]
            if key in reports:
                findings.append(canary.on_report(reports[key], tick))
            else:
                findings.append(canary.on_absent(tick, has_namesake=canary.record.name in names))
            if self.stage in (Stage.CONFIRMING, Stage.RECONFIRMING):
                findings.append(canary.await_confirmation(tick))
            yield from filter(None, findings)

    def judge_services(
        self, status: t.RolloutStatusResponse, tick: Tick, *, is_final: bool
    ) -> Iterator[Finding]:
        """Give each service its instances, and yield the findings about health and traffic."""
        members: defaultdict[Hashable, list[t.InstanceReport]] = defaultdict(list)
        for each in status.instances:
            members[_service_of(each)].append(each)
        canaries: defaultdict[Hashable, list[CanaryState]] = defaultdict(list)
        for canary in self.canaries.values():
            canaries[_service_of(canary.report)].append(canary)
        for key in members | canaries:
            instances = members[key]
            # A drained instance always looks healthy, so it is no evidence.
            serving = [each for each in instances if not each.is_drained]
            if key not in self.services:
                untouched = [
                    each
                    for each in serving
                    if not selection.was_exposed(each, tick.rollout, status, selection.LEFTOVER_MS)
                ]
                name = key if isinstance(key, str) else ""
                self.services[key] = ServiceEvidence(name, untouched, tick.now)
            stable = list(filter(self._is_stable, serving))
            self.services[key].observe(instances, stable, tick.now)
            yield from self.services[key].judge(canaries[key], tick, is_final=is_final)

    def _is_stable(self, instance: t.InstanceReport) -> bool:
        is_changing = instance.id in self.canaries and not instance.is_waiting
        return bool(instance.applied_revision) and not (instance.rollout or is_changing)


def _service_of(instance: t.InstanceReport) -> Hashable:
    """Return its registered service. Unregistered instances are compared within their prefixes."""
    return instance.service or tuple(instance.prefixes)


def _by_id(reports: Iterable[t.InstanceReport]) -> defaultdict[str, list[t.InstanceReport]]:
    grouped: defaultdict[str, list[t.InstanceReport]] = defaultdict(list)
    for each in reports:
        grouped[each.id].append(each)
    return grouped
