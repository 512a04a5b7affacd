"""The evidence about one service: its canaries against its stable instances, over the same period.

A period begins whenever earlier requests would mislead: when a canary begins to serve, when it has
warmed up, and when stable instances fail too. A healthy verdict needs enough requests since then.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterator, Sequence
from typing import Final

import kvstore.types as t
from kvstore.tools.rollout.machine import old_gateways, timing
from kvstore.tools.rollout.machine.canary import CanaryState, Ejection, Peers, Phase, Tick
from kvstore.tools.rollout.machine.comparison import (
    CERTAIN,
    CLEAR,
    HEALTHY_REQUESTS_MIN,
    POSSIBLE,
    SHARED_MARGIN,
    Comparison,
    Counts,
    Roles,
)
from kvstore.tools.rollout.machine.findings import Doubt, Finding, Harm, Verdict
from kvstore.tools.rollout.machine.periods import Ledger, Period

EARLIER_PERIODS_MAX: Final = 8
"""How many periods of earlier steps count as the service's past."""


class ServiceEvidence:
    """One service's health and traffic during a rollout.

    Args:
        untouched: Its instances, except those that a rollout may have harmed.
        now: The current time.
    """

    def __init__(self, untouched: Sequence[t.InstanceReport], now: float) -> None:
        self._instances: Sequence[t.InstanceReport] = ()
        self._stable: list[t.InstanceReport] = []
        self._sick = {each.id for each in untouched if _is_failing(each)}
        """The instances that have been unhealthy since before the rollout."""
        self._flapping: set[str] = set()
        """The instances that were unhealthy without the change, while their peers were not."""
        self._sources: set[str] = set()
        self._ledger = Ledger()
        self._step = Period(self._ledger, now)
        self._periods = {signal: Period(self._ledger, now) for signal in t.SIGNALS}
        self._earlier = {signal: deque[Counts](maxlen=EARLIER_PERIODS_MAX) for signal in t.SIGNALS}
        # Failures that began just before the rollout are diluted in the ledger, but not in these.
        self._earlier[t.SIGNAL_ERRORS].append(
            {
                each.registration: t.Traffic(each.health.requests, each.health.failures)
                for each in untouched
                if each.health is not None and each.health.requests
            }
        )
        self._shared_since = math.inf
        """When requests began to fail on the stable instances too."""
        self._gateways_missed_at = -math.inf

    def observe(
        self, instances: Sequence[t.InstanceReport], stable: Sequence[t.InstanceReport], now: float
    ) -> None:
        """Take the service's part of a listing."""
        self._instances = instances
        self._ledger.add(instances)
        self._sources = set()
        if any(each.health and each.health.is_sticky for each in instances):
            failing = {each.registration for each in instances if _is_failing(each)}
            self._sources = self._ledger.before.keys() - failing
        self._sick -= {each.id for each in stable if _state(each) and not _is_failing(each)}
        self._stable = [each for each in stable if each.id not in self._sick]
        if self._peers() is not Peers.FAILING and self._shared_since == math.inf:
            self._flapping |= {each.id for each in stable if _is_failing(each)}
        for period in self._periods.values():
            period.advance(now)

    def begin_step(self, now: float) -> None:
        """Add the stable instances' traffic to the past, since some are about to be canaries."""
        stable = [each.registration for each in self._stable]
        for signal, period in self._periods.items():
            for counts in (period.whole(), period.recent()):
                self._earlier[signal].append({key: counts[key] for key in stable if key in counts})
        self._step = Period(self._ledger, now)

    def judge(
        self, canaries: Sequence[CanaryState], tick: Tick, *, is_final: bool
    ) -> Iterator[Finding]:
        """Yield the findings about the service's canaries.

        Args:
            canaries: The canaries among its instances.
            tick: The current observation.
            is_final: Whether the step will not wait for more evidence.
        """
        peers = self._peers()
        ejections = self._explain_ejections(canaries, tick)
        counted, uncounted = [], []
        for canary in canaries:
            ejection = ejections.get(canary.record.id, Ejection.UNEXPLAINED)
            if finding := canary.judge_health(peers, ejection, tick):
                yield finding
            if canary.serving_since > tick.now and canary.phase is not Phase.STARTING:
                yield Finding(Doubt.WARMING_UP, [canary.record.name])
            elif canary.report.health is None:
                yield Finding(Doubt.NO_REGISTRATION, [canary.record.name])
            elif not canary.report.health.has_gateway:
                yield Finding(self._note_missing_gateways(tick.now), [canary.record.name])
            elif not _is_counted(canary) and self._awaits_gateways(tick.now):
                yield Finding(Doubt.LOST_GATEWAYS, [canary.record.name])
            elif not _is_counted(canary):
                uncounted.append(canary)
            elif canary.phase is not Phase.STARTING:
                counted.append(canary)
        yield from old_gateways.judge_failures(tick.rollout, uncounted, self._stable)
        reliable = [each for each in counted if not self._was_flapping(each)] or counted
        for signal in t.SIGNALS:
            if reliable and signal not in tick.rollout.ignore:
                yield from self._judge_signal(signal, reliable, tick, is_final=is_final)

    # --- Health -----------------------------------------------------------------------------------

    def _peers(self) -> Peers:
        if not self._stable:
            return Peers.NONE
        failing = sum(map(_is_failing, self._stable))
        return Peers.FAILING if 2 * failing > len(self._stable) else Peers.PASSING

    def _was_flapping(self, canary: CanaryState) -> bool:
        return canary.record.id in self._flapping and canary.record.leftover is None

    def _explain_ejections(
        self, canaries: Sequence[CanaryState], tick: Tick
    ) -> dict[str, Ejection]:
        """Return the traffic's account of each ejected canary, by its ID."""
        ejected = [each for each in canaries if _state(each.report) == t.HEALTH_EJECTED]
        if not ejected:
            return {}
        period = self._periods[t.SIGNAL_ERRORS]
        recent = self._compare(t.SIGNAL_ERRORS, period.recent(), self._roles(canaries))
        is_expected = (
            t.SIGNAL_ERRORS in tick.rollout.ignore
            or self._peers() is Peers.FAILING
            or self._shared_since < math.inf
            or recent.reference.share >= SHARED_MARGIN
        )
        whole, ejections = period.whole(), {}
        for each in ejected:
            name, warm_at = each.report.registration, each.warm_at(t.SIGNAL_ERRORS)
            period.includes_warm_up |= tick.now < warm_at
            # A long ejection leaves it without recent requests.
            always_fails = name in whole and 1 < whole[name].failures == whole[name].requests
            mostly_fails = always_fails or recent.figures([name]).canaries.share > 0.5
            keeps_failing = mostly_fails and period.began >= warm_at
            # Old gateways do not tell whether an ejected canary has warmed up since.
            is_unverifiable = not _is_counted(each) and each.record.leftover is None
            if is_expected or self._was_flapping(each) or recent.stood_out(name):
                ejections[each.record.id] = Ejection.EXPLAINED
            elif is_unverifiable or keeps_failing:
                ejections[each.record.id] = Ejection.CONFIRMED
        return ejections

    # --- Traffic ----------------------------------------------------------------------------------

    def _judge_signal(
        self, signal: str, canaries: Sequence[CanaryState], tick: Tick, *, is_final: bool
    ) -> Iterator[Finding]:
        period = self._period(signal, canaries, tick.now)
        counts, roles = period.whole(), self._roles(canaries)
        whole = self._compare(signal, counts, roles)
        recent = self._compare(signal, period.recent(), roles)
        names = [each.record.name for each in canaries]
        is_shared = False
        if signal == t.SIGNAL_ERRORS:
            if doubt := self._follow_shared_failure(whole, recent, tick):
                yield Finding(doubt, names, seconds=timing.extension_seconds(tick.rollout))
            is_shared = doubt is not None
        for comparison, level in ((whole, CLEAR if is_final else CERTAIN), (recent, CERTAIN)):
            for each in _differences(comparison, canaries, level, tick.now, is_shared=is_shared):
                period.includes_warm_up |= each.cause is Doubt.WARMING_UP
                yield each
        requests = sum(traffic.requests for key, traffic in counts.items() if key in roles.canaries)
        if signal == t.SIGNAL_ERRORS:
            # A canary that already failed every request is no worse, but proves nothing.
            requests -= whole.canaries.failures
        if requests < HEALTHY_REQUESTS_MIN or tick.now < period.began + timing.LAG_SECONDS:
            yield Finding(Doubt.TOO_FEW_REQUESTS if self._has_traffic(tick) else Doubt.IDLE, names)
        elif whole.lacks_reference:
            yield Finding(Doubt.NO_REFERENCE, names)

    def _period(self, signal: str, canaries: Sequence[CanaryState], now: float) -> Period:
        """Return the period since a canary last began to serve, or ended a visible warm-up."""
        period = self._periods[signal]
        moments = [each.serving_since for each in canaries]
        if period.includes_warm_up:
            moments += [each.warm_at(signal) for each in canaries]
        if any(period.began < moment <= now for moment in moments):
            self._periods[signal] = Period(self._ledger, now)
        return self._periods[signal]

    def _roles(self, canaries: Sequence[CanaryState]) -> Roles:
        return Roles(
            canaries={each.report.registration for each in canaries},
            stable={each.registration for each in self._stable if each.health is not None},
            sources=self._sources,
        )

    def _compare(self, signal: str, counts: Counts, roles: Roles) -> Comparison:
        return Comparison(signal, counts, roles, [self._ledger.before, *self._earlier[signal]])

    def _follow_shared_failure(
        self, whole: Comparison, recent: Comparison, tick: Tick
    ) -> Doubt | None:
        """Discard the counts of a time in which stable instances fail too, and await its end."""
        now, limit = tick.now, timing.extension_seconds(tick.rollout)
        if whole.is_shared(CLEAR) or recent.is_shared(CLEAR):
            self._shared_since = min(self._shared_since, now)
            self._periods[t.SIGNAL_ERRORS] = Period(self._ledger, now)
            is_lasting = now >= self._shared_since + limit
            return Doubt.LASTING_SHARED_FAILURE if is_lasting else Doubt.SHARED_FAILURE
        if self._shared_since == math.inf:
            is_possible = whole.is_shared(POSSIBLE) or recent.is_shared(POSSIBLE)
            return Doubt.UNCLEAR if is_possible else None
        is_silent = now >= self._periods[t.SIGNAL_ERRORS].began + limit
        if whole.has_recovered or recent.has_recovered or is_silent:
            self._shared_since = math.inf
            self._periods[t.SIGNAL_ERRORS] = Period(self._ledger, now)
        return Doubt.SHARED_FAILURE

    def _has_traffic(self, tick: Tick) -> bool:
        if any(each.requests for each in self._step.whole().values()):
            return True
        had_traffic = any(each.health and each.health.requests_per_hour for each in self._instances)
        is_early = tick.now < self._step.began + timing.LAG_SECONDS
        is_expected = is_early and (had_traffic or tick.rollout.require_traffic)
        return is_expected or self._awaits_gateways(tick.now)

    def _note_missing_gateways(self, now: float) -> Doubt:
        """Tell a service without gateways from one whose gateways may be restarting."""
        if not (self._ledger.totals or self._ledger.before):
            return Doubt.NO_GATEWAY
        self._gateways_missed_at = now
        return Doubt.LOST_GATEWAYS

    def _awaits_gateways(self, now: float) -> bool:
        """Return whether gateways have just returned, and may not have counted anything yet."""
        return now < self._gateways_missed_at + timing.RECOVERY_SECONDS


def _differences(
    comparison: Comparison,
    canaries: Sequence[CanaryState],
    level: float,
    now: float,
    *,
    is_shared: bool,
) -> Iterator[Finding]:
    """Judge the canaries together, and each alone while there are stable instances."""
    groups = [canaries]
    if len(canaries) > 1 and not comparison.is_past:
        groups += [
            [each] for each in canaries if comparison.has_bad_requests(each.report.registration)
        ]
    for group in groups:
        is_all = group is canaries
        names = {each.report.registration for each in group}
        verdict = comparison.judge(names, level if is_all else CERTAIN, is_shared=is_shared)
        # Among many canaries, one always looks a little worse.
        if verdict is Verdict.HARMFUL or (verdict is Verdict.INCONCLUSIVE and is_all):
            figures = comparison.figures(names)
            cause: Harm | Doubt = Doubt.UNCLEAR
            if any(now < each.warm_at(figures.signal) for each in group):
                cause = Doubt.WARMING_UP
            elif verdict is Verdict.HARMFUL:
                cause = Harm.WORSE_TRAFFIC
            yield Finding(cause, [each.report.label for each in group], figures=figures)


def _state(instance: t.InstanceReport) -> str:
    return "" if instance.health is None else instance.health.state


def _is_failing(instance: t.InstanceReport) -> bool:
    return bool(instance.unready) or (instance.health is not None and instance.health.is_failing)


def _is_counted(canary: CanaryState) -> bool:
    """Return whether all gateways publish its traffic. They learn of it from the record."""
    health = canary.report.health
    return health is not None and health.traffic is not None and bool(canary.record.registration)
