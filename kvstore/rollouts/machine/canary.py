"""The state of one canary, from its reports and its health.

::

                 runs the                passes its first          fails a check,
                 candidates              health check              or is ejected
    LOADING ───────────────▶ STARTING ──────────────────▶ SERVING ───────────────▶ FAILING
     │   ▲                                                    ▲                       │
     ▼   │ gets its turn, or a new worker                     └────── recovers ───────┘
    QUEUED

    any phase ── its report disappears ──▶ EXITED after a planned exit, and otherwise MISSING
    any phase ── only its registration disappears ──▶ UNREGISTERED (see ``registration.py``)

``TRANSITIONS`` has every transition. A rejection or a crash is harmful in any phase. So is too much
time in LOADING, STARTING, FAILING or MISSING. Time in STARTING and FAILING has a separate, longer
bound while stable instances fail too.
"""

import enum
import math
from collections.abc import Sequence
from typing import Final, NamedTuple

import kvstore.types as t
from kvstore.rollouts.machine import timing
from kvstore.rollouts.machine.findings import Doubt, Finding, Harm
from kvstore.rollouts.machine.registration import Presence, RegistrationState
from kvstore.types.reports import with_registration


class Phase(enum.Enum):
    """The position of a canary in the diagram above."""

    LOADING = enum.auto()
    QUEUED = enum.auto()
    STARTING = enum.auto()
    SERVING = enum.auto()
    FAILING = enum.auto()
    UNREGISTERED = enum.auto()
    MISSING = enum.auto()
    EXITED = enum.auto()


class Event(enum.Enum):
    """The news about a canary in one observation: first from its report, then from its health."""

    LOADS = enum.auto()
    """The canary has not loaded the candidates yet. The time counts toward the timeout."""
    WAITS = enum.auto()
    """The canary waits for its turn to restart, or for a new worker. The timeout is paused."""
    RUNS = enum.auto()
    RUNS_UNJUDGED = enum.auto()
    """The canary runs the candidates, in a rollout that ignores health."""
    EXITS = enum.auto()
    """The canary's report or registration is gone after a planned exit."""
    DISAPPEARS = enum.auto()
    DEREGISTERS = enum.auto()
    AWAITS_CHECK = enum.auto()
    """The canary has a problem, and has not passed a health check since it started."""
    PASSES = enum.auto()
    """The canary has no problem that is new with the change."""
    FAILS = enum.auto()


_NOT_RUNNING: Final = {
    Event.LOADS: Phase.LOADING,
    Event.WAITS: Phase.QUEUED,
    Event.EXITS: Phase.EXITED,
    Event.DISAPPEARS: Phase.MISSING,
    Event.DEREGISTERS: Phase.UNREGISTERED,
}
_BEGINS: Final = {Event.RUNS: Phase.STARTING, Event.RUNS_UNJUDGED: Phase.SERVING}
_HEALTH: Final = {
    Event.AWAITS_CHECK: Phase.STARTING,
    Event.PASSES: Phase.SERVING,
    Event.FAILS: Phase.FAILING,
}
_RUNS: Final = (Event.RUNS, Event.RUNS_UNJUDGED)
TRANSITIONS: Final = {
    Phase.LOADING: _NOT_RUNNING | _BEGINS,
    Phase.QUEUED: _NOT_RUNNING | _BEGINS,
    Phase.STARTING: _NOT_RUNNING | _BEGINS | _HEALTH,
    Phase.SERVING: _NOT_RUNNING | dict.fromkeys(_RUNS, Phase.SERVING) | _HEALTH,
    Phase.FAILING: _NOT_RUNNING | dict.fromkeys(_RUNS, Phase.FAILING) | _HEALTH,
    Phase.UNREGISTERED: _NOT_RUNNING | _BEGINS,
    Phase.MISSING: _NOT_RUNNING | _BEGINS,
    Phase.EXITED: _NOT_RUNNING | _BEGINS,
}
"""The next phase, by phase and event. Health is judged only in the phases that have its events."""
REGISTRATION_CAUSES: Final[dict[Presence, Harm | Doubt]] = {
    Presence.AWAITED: Doubt.LOST_REGISTRATION,
    Presence.CRASHED: Harm.DEREGISTERED,
    Presence.LOST: Harm.NOT_REGISTERED_AGAIN,
}
_BEFORE_CHANGE: Final = (Phase.LOADING, Phase.QUEUED)


class Tick(NamedTuple):
    """The circumstances of one observation.

    Attributes:
        seconds: The time since the previous one.
        is_recovering: Whether leases may have expired because of an outage.
    """

    rollout: t.Rollout
    now: float
    seconds: float
    is_recovering: bool


class Peers(enum.Enum):
    """The health of the stable instances of a canary's service."""

    NONE = enum.auto()
    PASSING = enum.auto()
    FAILING = enum.auto()


class Ejection(enum.Enum):
    """The traffic's account of why gateways have ejected a canary."""

    UNEXPLAINED = enum.auto()
    EXPLAINED = enum.auto()
    """Requests also fail without the change."""
    CONFIRMED = enum.auto()
    """Most of its latest requests have failed."""


class CanaryState:
    """One canary.

    Args:
        record: Its entry in the rollout's record.
        earlier_exits: Its processes that exited without having had the change.
        is_inherited: Whether an earlier driver chose it, and so may have seen it serve.

    Attributes:
        phase: Changed only by ``_on``, according to ``TRANSITIONS``.
        report: Its latest report, which outlives it.
        is_confirmed: Whether it has reported on the current version of the record.
        serving_since: When it began to serve with the candidates, or infinity.
        has_backlog: Whether it got the change during an outage, whose requests may still time out.
    """

    def __init__(
        self, record: t.Canary, earlier_exits: Sequence[t.InstanceReport], *, is_inherited: bool
    ) -> None:
        self.record = record
        self.registration = RegistrationState(
            has_existed=record.was_registered, has_served=is_inherited
        )
        self.phase = Phase.LOADING
        self.report = t.InstanceReport(record.id, record.name)
        self.is_confirmed = False
        self.serving_since = math.inf
        self.has_backlog = False
        self._earlier_exits = {process for each in earlier_exits for process in each.processes}
        """The processes whose errors preceded the change, and so do not count."""
        self._processes: set[str] | None = None
        """The processes that ``on_report`` expects, or None until the canary has had a process."""
        self._is_stopping = False
        """Whether the canary's main process has made a planned exit. This is never reset."""
        self._has_deregistered = False
        """Whether the old process has deregistered, so that any registration is the new one's."""
        self._changed_at = math.inf
        """When requests began to reach the candidates, which precedes a restart's report."""
        self._has_passed = False
        """Whether the canary has passed a health check since its last restart."""
        self._was_failing = record.before is not None and record.before.is_failing
        """Whether the canary has failed since before the change, which ``_symptom`` excuses."""
        earlier = record.before or record.leftover
        self._passed_own_check = earlier is not None and earlier.passes_own_check
        """Whether the canary passed its own check before the change, and so must pass it again."""
        self._is_ejection_excused = False
        """Whether ``_is_to_blame`` has found another cause for the canary's current ejection."""
        self._unconfirmed_seconds = 0.0
        """How long the step has waited for the canary's confirmation, except in QUEUED."""
        self._unhealthy_seconds = 0.0
        """The canary's unexcused time in STARTING, and then in FAILING, for ``judge_health``."""
        self._shared_seconds = 0.0
        """The canary's total time in STARTING and FAILING while stable instances failed too."""

    def _on(self, event: Event) -> None:
        self.phase = TRANSITIONS[self.phase][event]

    @property
    def display_name(self) -> str:
        """Its name in messages. It may have registered since it was chosen."""
        registration = self.report.registration or self.record.registration
        return with_registration(self.record.name, registration)

    @property
    def has_run(self) -> bool:
        """Whether it has had a process. Its last worker may have exited before it was chosen."""
        return self._processes is not None or self._is_stopping

    def warm_at(self, signal: str) -> float:
        """Return when a signal begins to count against it."""
        return self.serving_since + (timing.WARM_UP_SECONDS[signal] if self._is_cold else 0)

    def is_warming_up(self, now: float) -> bool:
        """Return whether it is restarting for the change, or its errors do not count yet."""
        has_begun = self.report.turn == t.TURN_DOWN or self.phase not in _BEFORE_CHANGE
        return has_begun and self._is_cold and now < self.warm_at(t.SIGNAL_ERRORS)

    def has_old_counts(self, now: float) -> bool:
        """Return whether its latest counts may be those of requests from before the change."""
        before = self.record.before
        was_failing = before is not None and (before.is_failing or before.failures > 0)
        if was_failing or self.has_backlog or self.record.leftover is not None:
            return now <= self._changed_at + timing.LAG_SECONDS
        return now < self._changed_at

    @property
    def _is_cold(self) -> bool:
        has_old_failures = self.has_backlog or self.record.leftover is not None
        return has_old_failures or self.report.reload == t.RELOAD_RESTART

    # --- Reports ----------------------------------------------------------------------------------

    def on_exits(self, exits: Sequence[t.InstanceReport]) -> Finding | None:
        """Take the last reports of its processes that have exited."""
        for each in exits:
            if each.error and each.processes[0] not in self._earlier_exits:
                harm = Harm.CRASHED if each.crashed else Harm.REJECTED
                return Finding(harm, [each.label], report=each)
            self._is_stopping |= not each.workers and not each.error
            if self._processes is not None:
                self._processes.difference_update(each.processes)
        return None

    def on_absent(self, tick: Tick, *, has_namesake: bool) -> Finding | None:
        """Note that it has no report, although another process may have one under its name."""
        self.is_confirmed = False
        if self._is_stopping or self.report.recycling:
            self._on(Event.EXITS)
            return None
        was_missing = self.phase is Phase.MISSING
        self._on(Event.DISAPPEARS)
        if has_namesake:
            # For example, a supervisor has restarted the canary after a crash.
            return Finding(Harm.RESTARTED, [self.display_name])
        # After a cluster outage, a live canary may lack a report because its lease expired.
        if was_missing and not tick.is_recovering:
            return Finding(Harm.DIED, [self.display_name])
        return None

    def on_report(self, report: t.InstanceReport, tick: Tick) -> Finding | None:
        """Take its current report."""
        rollout, self.report = tick.rollout, report
        is_current = report.has(rollout.id) and report.revision >= rollout.revision
        self.is_confirmed = is_current and not report.is_waiting
        seconds = 0.0 if tick.is_recovering else tick.seconds
        presence = self.registration.follow(report, rollout, seconds)
        if presence is not Presence.UNCHANGED:
            self._on(Event.EXITS if presence is Presence.STOPPED else Event.DEREGISTERS)
        elif report.runs(rollout.id):
            self._on(Event.RUNS_UNJUDGED if rollout.no_health else Event.RUNS)
        else:
            self._on(Event.WAITS if self._is_queued else Event.LOADS)
        if report.turn == t.TURN_DOWN or self.phase is Phase.UNREGISTERED:
            self.serving_since, self._has_passed = math.inf, False
        self._follow_change(report, tick)

        lost = (self._processes or set()).difference(report.processes)
        if self.has_run or report.rollout or not report.recycling:
            self._processes = set(report.processes)
        if report.error and report.has(rollout.id):
            return Finding(Harm.REJECTED, [report.label], report=report)
        # A main process may kill its workers when it shuts down.
        if lost and not (self._is_stopping or tick.is_recovering):
            return Finding(Harm.PROCESS_DIED, [report.label])
        if presence in REGISTRATION_CAUSES:
            return Finding(REGISTRATION_CAUSES[presence], [report.label])
        return None

    def _follow_change(self, report: t.InstanceReport, tick: Tick) -> None:
        """Note when it gets the change. During a restart, the new process registers again."""
        is_registered = report.health is not None
        if report.has(tick.rollout.id):
            self._changed_at = min(self._changed_at, tick.now)
        elif report.turn != t.TURN_DOWN or not is_registered:
            self._changed_at, self._has_deregistered = math.inf, report.turn == t.TURN_DOWN
        elif self._has_deregistered:
            self._changed_at = min(self._changed_at, tick.now)

    def await_confirmation(self, tick: Tick) -> Finding | None:
        """Count the time for which the step has waited for it."""
        if self.is_confirmed:
            self._unconfirmed_seconds = 0.0
        elif not self._is_queued:
            self._unconfirmed_seconds += tick.seconds
        timeout = tick.rollout.timeout_ms / 1000
        if self._unconfirmed_seconds >= timeout and not tick.is_recovering:
            return Finding(
                Harm.NOT_CONFIRMED, [self.display_name], report=self.report, seconds=timeout
            )
        return None

    @property
    def _is_queued(self) -> bool:
        return self.report.is_waiting or self.report.recycling

    # --- Health -----------------------------------------------------------------------------------

    def judge_health(self, peers: Peers, ejection: Ejection, tick: Tick) -> Finding | None:
        """Compare its health with that of the stable instances."""
        if Event.PASSES not in TRANSITIONS[self.phase]:
            return None
        symptom = self._symptom(ejection, tick.now)
        if symptom is None:
            if self.phase is Phase.STARTING:
                self._unhealthy_seconds = 0.0
            self._on(Event.PASSES)
            self.serving_since = min(self.serving_since, tick.now)
            return None
        if self._has_passed or symptom is Harm.NOT_READY:
            self._on(Event.FAILS)
            is_check = symptom is Harm.FAILS_HEALTH_CHECK
            grace = timing.FAILED_CHECK_SECONDS if is_check else timing.UNHEALTHY_SECONDS
            limit = 0.0 if peers is Peers.NONE else grace
        else:
            self._on(Event.AWAITS_CHECK)
            self.serving_since = math.inf
            limit = math.inf if tick.is_recovering else timing.first_pass_seconds(tick.rollout)
        if peers is Peers.FAILING:
            # For example, a database that all instances use is down.
            return self._await_peers(tick)
        self._unhealthy_seconds += tick.seconds
        cause = symptom if self._unhealthy_seconds >= limit else Doubt.UNHEALTHY
        return Finding(cause, [self.report.label], report=self.report)

    def _await_peers(self, tick: Tick) -> Finding:
        self._unhealthy_seconds = 0.0
        self._shared_seconds += tick.seconds
        limit = timing.extension_seconds(tick.rollout)
        is_lasting = self._shared_seconds >= limit
        cause = Doubt.LASTING_SHARED_FAILURE if is_lasting else Doubt.SHARED_FAILURE
        return Finding(cause, [self.report.label], seconds=limit)

    def _symptom(self, ejection: Ejection, now: float) -> Harm | None:
        """Follow its state, and return the problem that is new with the change."""
        state = self.report.health.state if self.report.health else ""
        if not state and self._passed_own_check:
            # An instance publishes nothing until its own check has passed once.
            state = t.HEALTH_STARTING
        self._has_passed |= state in (t.HEALTH_PASSING, t.HEALTH_EJECTED)
        if state == t.HEALTH_PASSING:
            self._was_failing = self._is_ejection_excused = False
        if self.report.unready:
            return Harm.NOT_READY
        if self._was_failing:
            return None
        if state == t.HEALTH_FAILING:
            return Harm.FAILS_HEALTH_CHECK
        if state == t.HEALTH_STARTING and not self._has_passed:
            return Harm.NEVER_PASSED
        if state == t.HEALTH_EJECTED and self._is_to_blame(ejection, now):
            return Harm.EJECTED
        return None

    def _is_to_blame(self, ejection: Ejection, now: float) -> bool:
        """Judge an ejection. It lasts for 30 seconds or more, so it may outlive its excuse."""
        self.serving_since = min(self.serving_since, now)
        if ejection is Ejection.EXPLAINED or now < self.warm_at(t.SIGNAL_ERRORS):
            self._is_ejection_excused, self._unhealthy_seconds = True, 0.0
            return False
        return ejection is Ejection.CONFIRMED or not self._is_ejection_excused
