"""The evidence about one service: its canaries against its stable instances, over the same period.

A failure is not the change's fault in three situations:

============================  ============================================  ================
Situation                     Effect                                        Where
============================  ============================================  ================
the instance already had it   it counts only if it grows                    ``baselines.py``
stable instances have it too  the step waits, or judges only errors         ``incidents.py``
the canary is warming up      it counts only if it continues                ``canary.py``
============================  ============================================  ================

Misleading counts are discarded instead of corrected: a new period begins when a canary begins to
serve, and after a warm-up or an incident. A healthy verdict needs enough requests since then.
"""

import math
from collections.abc import Iterator, Sequence

import kvstore.types as t
from kvstore.rollouts.machine import timing
from kvstore.rollouts.machine.baselines import Baselines
from kvstore.rollouts.machine.canary import CanaryState, Ejection, Peers, Phase, Tick
from kvstore.rollouts.machine.comparison import HEALTHY_REQUESTS_MIN, Comparison, Roles
from kvstore.rollouts.machine.findings import Doubt, Finding, Harm, Tally, Verdict
from kvstore.rollouts.machine.incidents import SHARED_MARGIN, Outage, SharedFailure
from kvstore.rollouts.machine.periods import Ledger, Period
from kvstore.rollouts.machine.shares import (
    BAD_REQUESTS_MIN,
    CERTAIN,
    CLEAR,
    ERRORS,
    LIKELY,
    Counts,
    total_of,
)
from kvstore.util.error_counts import total


class ServiceEvidence:
    """One service's health and traffic during a rollout.

    Args:
        name: The service's name, which is empty for instances that are not registered.
        untouched: Its instances, except those that a rollout may have harmed.
        now: The current time.
    """

    def __init__(self, name: str, untouched: Sequence[t.InstanceReport], now: float) -> None:
        self.tally = Tally(name)
        self._instances: Sequence[t.InstanceReport] = ()
        self._stable: list[t.InstanceReport] = []
        self._sick = {each.id for each in untouched if each.is_failing}
        """The instances that have been unhealthy since before the rollout. They are not stable."""
        self._flapping: set[str] = set()
        """The instances that were unhealthy without the change, while their peers were not."""
        self._sources: set[str] = set()
        self._ledger = Ledger()
        self._added: Counts = {}
        """The traffic between the last two listings."""
        self._step = Period(self._ledger, now)
        self._periods = {signal: Period(self._ledger, now) for signal in t.SIGNALS}
        """For each signal, the time whose counts are not misleading."""
        self._baselines = {signal: Baselines(signal, self._ledger.before) for signal in t.SIGNALS}
        errors = self._baselines[t.SIGNAL_ERRORS]
        # Failures that began just before the rollout are diluted in the ledger, but not in these.
        errors.add(
            {
                each.registration: t.Traffic(each.health.requests, each.health.failures)
                for each in untouched
                if each.health is not None and each.health.requests
            }
        )
        self._shared_failure = SharedFailure()
        self._outage = Outage(untouched, errors, self._ledger)
        self._gateways_missed_at = -math.inf

    def observe(
        self, instances: Sequence[t.InstanceReport], stable: Sequence[t.InstanceReport], now: float
    ) -> None:
        """Take the service's part of a listing."""
        self._instances = instances
        self._added = self._ledger.add(instances)
        for period in (self._step, *self._periods.values()):
            period.advance(now)
        self._sources = set()
        if any(each.health and each.health.is_sticky for each in instances):
            failing = {each.registration for each in instances if each.is_failing}
            self._sources = self._ledger.before.keys() - failing
        self._sick -= {each.id for each in stable if _state(each) and not each.is_failing}
        self._stable = [each for each in stable if each.id not in self._sick]
        if self._peers() is not Peers.FAILING and not self._shared_failure.is_ongoing:
            self._flapping |= {each.id for each in stable if each.is_failing}
        self._outage.follow(stable, self._step.recent())
        served = total_of(ERRORS.shares(self._added), {each.registration for each in stable})
        self.tally.stable = total((self.tally.stable, served))

    def begin_step(self, now: float) -> None:
        """Add the stable instances' traffic to the baselines, since some will be canaries."""
        stable = [each.registration for each in self._stable]
        for signal, period in self._periods.items():
            for counts in (period.whole(), period.recent()):
                self._baselines[signal].add({key: counts[key] for key in stable if key in counts})
        self._step = Period(self._ledger, now)

    def end_bake(self) -> None:
        """Note whether the step's verdict rests on errors alone."""
        self.tally.judged_only_errors |= self._outage.is_ongoing

    def judge(
        self, canaries: Sequence[CanaryState], tick: Tick, *, is_final: bool
    ) -> Iterator[Finding]:
        """Yield the findings about the service's canaries.

        Args:
            canaries: The canaries among its instances.
            tick: The current observation.
            is_final: Whether the step will not wait for more evidence.
        """
        is_outage, peers = self._outage.is_ongoing, self._peers()
        for canary in canaries:
            canary.has_backlog |= is_outage and tick.now <= canary.serving_since
        self._count(canaries, tick)
        ejections = self._explain_ejections(canaries, tick)
        counted = []
        for canary in canaries:
            ejection = ejections.get(canary.record.id, Ejection.UNEXPLAINED)
            if finding := canary.judge_health(peers, ejection, tick):
                yield finding
            if canary.serving_since > tick.now and canary.phase is not Phase.STARTING:
                yield Finding(Doubt.WARMING_UP, [canary.display_name])
            elif canary.report.health is None:
                yield Finding(Doubt.NO_REGISTRATION, [canary.display_name])
            elif not canary.report.health.has_gateway:
                yield Finding(self._note_missing_gateways(tick.now), [canary.display_name])
            elif not _is_counted(canary) and self._awaits_gateways(tick.now):
                yield Finding(Doubt.LOST_GATEWAYS, [canary.display_name])
            elif not _is_counted(canary):
                yield Finding(Doubt.UNCOUNTED, [canary.display_name])
            elif canary.phase is not Phase.STARTING:
                counted.append(canary)
        reliable = [each for each in counted if not self._was_flapping(each)] or counted
        for signal in t.SIGNALS:
            if is_outage and signal != t.SIGNAL_ERRORS:
                self._periods[signal] = Period(self._ledger, tick.now)
            elif reliable and signal not in tick.rollout.ignore:
                yield from self._judge_signal(signal, reliable, tick, is_final=is_final)

    def _count(self, canaries: Sequence[CanaryState], tick: Tick) -> None:
        added, tally = ERRORS.shares(self._added), self.tally
        for each in canaries:
            count = total_of(added, [each.report.registration])
            if each.is_warming_up(tick.now):
                if not each.has_old_counts(tick.now):
                    tally.warm_up = total((tally.warm_up, count))
            elif each.report.has(tick.rollout.id):
                tally.canaries = total((tally.canaries, count))

    # --- Health -----------------------------------------------------------------------------------

    def _peers(self) -> Peers:
        if not self._stable:
            return Peers.NONE
        failing = sum(each.is_failing for each in self._stable)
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
        recent = Comparison(
            period.recent(), self._roles(canaries), self._baselines[t.SIGNAL_ERRORS]
        )
        is_expected = (
            t.SIGNAL_ERRORS in tick.rollout.ignore
            or self._peers() is Peers.FAILING
            or self._shared_failure.is_ongoing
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
            # Without its traffic, nothing tells whether an ejected canary has warmed up since.
            is_unverifiable = not _is_counted(each) and each.record.leftover is None
            if is_expected or self._was_flapping(each) or name in recent.stood_out:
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
        whole = Comparison(counts, roles, self._baselines[signal])
        recent = Comparison(period.recent(), roles, self._baselines[signal])
        names = [each.display_name for each in canaries]
        is_shared = False
        if signal == t.SIGNAL_ERRORS:
            limit = timing.extension_seconds(tick.rollout)
            doubt, must_discard = self._shared_failure.follow((whole, recent), tick.now, limit)
            if must_discard:
                self._periods[signal] = Period(self._ledger, tick.now)
            if doubt is not None:
                yield Finding(doubt, names, seconds=limit)
            is_shared = doubt is not None
        # The recent part keeps moving, so chance would eventually pass an easier test there.
        whole_level = LIKELY if whole.is_surge else CLEAR if is_final else CERTAIN
        for comparison, level in ((whole, whole_level), (recent, CERTAIN)):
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
    subsets = [canaries]
    if len(canaries) > 1 and not comparison.is_past:
        subsets += [
            [each]
            for each in canaries
            if comparison.figures([each.report.registration]).canaries.failures >= BAD_REQUESTS_MIN
        ]
    for subset in subsets:
        is_all = subset is canaries
        names = {each.report.registration for each in subset}
        verdict = comparison.judge(names, level if is_all else CERTAIN, is_shared=is_shared)
        # Among many canaries, one always looks a little worse.
        if verdict is Verdict.HARMFUL or (verdict is Verdict.INCONCLUSIVE and is_all):
            figures = comparison.figures(names)
            cause: Harm | Doubt = Doubt.UNCLEAR
            if any(now < each.warm_at(figures.signal) for each in subset):
                cause = Doubt.WARMING_UP
            elif verdict is Verdict.HARMFUL:
                cause = Harm.WORSE_TRAFFIC
            yield Finding(cause, [each.report.label for each in subset], figures=figures)


def _state(instance: t.InstanceReport) -> str:
    return "" if instance.health is None else instance.health.state


def _is_counted(canary: CanaryState) -> bool:
    """Return whether all gateways publish its traffic. They learn of it from the record."""
    health = canary.report.health
    return health is not None and health.traffic is not None and bool(canary.record.registration)
