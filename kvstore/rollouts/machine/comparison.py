"""The comparison of canaries with stable instances, for one signal over one period.

A *canary* is an instance that runs the change, and a *stable* instance does not. The *signals* are
errors (5xx), rejections (4xx) and latency.

**The problem.** Requests fail without any change, and a canary serves only a few. The comparison
is repeated every second, so chance gets thousands of attempts to look like harm. It must still
notice a bad change within about 30 requests.

**The method.** Each signal becomes a share of bad requests (``shares.py``). The *reference* is the
share of the stable instances. If they have no traffic, it is the service's *past*: its share before
the change. Canaries are harmful if three tests all hold:

1. Their share exceeds the reference by a margin that matters.
2. Chance does not explain the difference. A G-test measures that, and a *level* is the value of G
   that a decision needs: from ``POSSIBLE``, which equal shares reach once in 13 tests, to
   ``CERTAIN``, which they reach once in two million.
3. Their baselines do not already show those failures. An instance's *baseline* is the traffic of
   the whole service in a period when that instance did not have the change (``baselines.py``).

They are healthy if the first or the third clearly fails. Otherwise the result is inconclusive.

**An example.** ::

                       baseline      this period
    shop-1 (canary)    1 of 200      18 of 60 failed
    shop-2, shop-3     5 of 400       2 of 120
    shop-4             200 of 200    60 of 60

shop-4 stands out from its peers, so the reference omits it: 2 of 120, or 1.7%. The canary's 30% is
more than 5 points higher, G is 32 where 24 is needed, and its baseline was clean. It is harmful.
Counting shop-4, the reference would be 34%, and would hide that. If shop-4 becomes a canary, its
baseline excuses its failures.

**Sticky clients** complicate the third test. A gateway sends such a client to the same instance
every time, so one client's bad requests make one instance look bad. When instances restart, that
client may move to a canary. The test therefore finds the *origins*, which are the instances that
had these failures in the baseline, and asks whether the failures have grown or have only moved.
"""

from bisect import bisect_left
from collections.abc import Collection
from functools import cached_property
from typing import Final, NamedTuple

import kvstore.types as t
from kvstore.rollouts.machine import shares
from kvstore.rollouts.machine.baselines import Baselines
from kvstore.rollouts.machine.findings import Figures, Verdict
from kvstore.rollouts.machine.shares import (
    BAD_REQUESTS_MIN,
    CERTAIN,
    LIKELY,
    POSSIBLE,
    Counts,
    Measure,
    Shares,
    total_of,
)
from kvstore.util.error_counts import MARGIN, REQUESTS_MIN, ErrorCount, total

HEALTHY_REQUESTS_MIN: Final = 30
"""A change that fails 30% of requests shows in this many, 99 times out of 100."""
SLOW_MARGIN: Final = 0.25
WIDE_MARGIN: Final = 0.5
"""The margin during a shared failure, which rarely hits all instances evenly."""
KNOWN_FAILURES_FACTOR: Final = 1.5
"""Failures that the service already had may grow by this factor."""
SURGE_REQUESTS_MIN: Final = 100
SURGE_MARGIN: Final = 0.15


class Roles(NamedTuple):
    """A service's instances, by registration.

    Attributes:
        canaries: Those that run the change.
        stable: Those that the canaries are compared with.
        sources: Those from which sticky clients may have moved to a canary. It is empty if the
            service has no sticky clients.
    """

    canaries: Collection[str]
    stable: Collection[str]
    sources: Collection[str] = ()


class Comparison:
    """One signal in one period.

    Args:
        counts: The period's traffic.
        roles: The instances to compare.
        baselines: The signal's baselines.

    Attributes:
        canaries: The canaries' requests, and how many were bad.
        reference: The same for the stable instances, or for the past if ``is_past`` is set.
        is_past: Whether the stable instances are missing, or have too little traffic to compare.
    """

    def __init__(self, counts: Counts, roles: Roles, baselines: Baselines) -> None:
        self._signal = baselines.signal
        self._counts = counts
        self._roles = roles
        self._baselines = baselines
        # Latencies are counted in buckets. The stable instances' median decides which are slow.
        bucket = 0
        if self._signal == t.SIGNAL_LATENCY:
            bucket = shares.slow_bucket(counts[name] for name in roles.stable if name in counts)
            bucket = bucket or baselines.usual_bucket()
        self._measure = Measure(self._signal, bucket)
        self._shares = self._measure.shares(counts)
        self.canaries = total_of(self._shares, roles.canaries)
        # The reference omits instances that stood out in their baselines, or that stand out now.
        peers = {name for name in roles.stable if not self._still_stands_out(name)}
        stable = shares.typical({key: each for key, each in self._shares.items() if key in peers})
        self.is_past = not peers or _is_starved(stable, self.canaries)
        self.reference = self.usual if self.is_past else stable

    @cached_property
    def usual(self) -> ErrorCount:
        """The service's past."""
        return self._baselines.usual(self._measure)

    @cached_property
    def stood_out(self) -> set[str]:
        """The instances that were clearly worse than their peers without the change."""
        return self._baselines.stood_out(self._measure)

    def figures(self, names: Collection[str]) -> Figures:
        """Return the counts that some of the canaries are judged by."""
        bucket = self._measure.slow_bucket
        seconds = t.LATENCY_BOUNDS_SECONDS[bucket - 1] if bucket else 0.0
        count = total_of(self._shares, names)
        return Figures(self._signal, count, self.reference, self.is_past, seconds)

    def judge(self, names: Collection[str], level: float, *, is_shared: bool = False) -> Verdict:
        """Compare some of the canaries with the reference. Healthy only means no worse so far.

        Args:
            names: The canaries, whose counts are added up.
            level: The evidence needed for a harmful verdict.
            is_shared: Whether stable instances have been failing too.
        """
        count, reference = total_of(self._shares, names), self.reference
        if self._compares_errors_with_past and not reference.failures:
            # Otherwise a service that has just started could never be judged.
            reference = ErrorCount(max(reference.requests, 2 * REQUESTS_MIN))
        # Test 1: the canaries are not even possibly worse by the margin.
        if not count.exceeds(reference, self._margin, POSSIBLE):
            return Verdict.HEALTHY
        # Test 3: one baseline that explains the failures is enough.
        against_baselines = {
            self._judge_against_baseline(names, self._measure.shares(period))
            for period in self._baselines.periods([*names, *self._roles.sources])
        }
        if Verdict.HEALTHY in against_baselines:
            return Verdict.HEALTHY
        # Test 2: the difference reaches the caller's level.
        margin = WIDE_MARGIN if is_shared else self._margin
        is_worse = count.failures >= BAD_REQUESTS_MIN and count.exceeds(reference, margin, level)
        is_new = Verdict.INCONCLUSIVE not in against_baselines
        return Verdict.HARMFUL if is_worse and is_new else Verdict.INCONCLUSIVE

    @property
    def is_surge(self) -> bool:
        """Whether the canaries' errors have surged above the service's past."""
        return self._compares_errors_with_past and has_surged(self.canaries, self.reference)

    @property
    def _compares_errors_with_past(self) -> bool:
        return self.is_past and self._signal == t.SIGNAL_ERRORS

    @property
    def lacks_reference(self) -> bool:
        """Whether the canaries reject or delay requests, and nothing shows if that is usual."""
        if self._signal == t.SIGNAL_ERRORS or self.reference.requests >= BAD_REQUESTS_MIN:
            return False
        if self._signal == t.SIGNAL_REJECTIONS:
            return self.canaries.share >= self._margin
        noticeable = bisect_left(t.LATENCY_BOUNDS_SECONDS, shares.SLOW_SECONDS_MIN) + 1
        slow = Measure(self._signal, noticeable).shares(self._counts)
        return total_of(slow, self._roles.canaries).share >= self._margin

    def _judge_against_baseline(self, names: Collection[str], baseline: Shares) -> Verdict:
        """Return whether one baseline explains some canaries' failures (healthy) or not (harmful).

        This compares the failures beyond the usual share, as a part of all the service's requests.
        That part stays the same when a sticky client takes its failures to another instance. For
        example, 20 such failures in 400 requests explain up to 30 in 400 now, on any instance.
        """
        outliers = set(shares.outliers(baseline, LIKELY))
        origins = outliers.intersection(names)
        origins |= self._passed_failures_to(names, outliers - origins, baseline)
        if not origins:
            return Verdict.HEALTHY if self._kept_its_clients(names, baseline) else Verdict.HARMFUL
        others = total_of(baseline, baseline.keys() - origins)
        before = _excess(baseline, origins, others.share)
        now = _excess(self._shares, {*names, *origins}, self.reference.share)
        if now.share <= KNOWN_FAILURES_FACTOR * before.share:
            return Verdict.HEALTHY
        # Gateways send only a few requests to an instance that fails all of them, but more during
        # a rollout. Its part then grows without any harm, so judge the other canaries alone.
        working = set(names) - {name for name in origins if baseline[name].share == 1}
        if 0 < len(working) < len(names):
            return self.judge(working, CERTAIN)
        return Verdict.HARMFUL if now.exceeds(before, 0, CERTAIN) else Verdict.INCONCLUSIVE

    def _kept_its_clients(self, names: Collection[str], baseline: Shares) -> bool:
        """Return whether sticky canaries fail as before, in a baseline too short to prove it.

        If the others failed more then than now, an earlier change caused those failures. A lone
        instance has all the clients, so stickiness explains nothing there.
        """
        own, others = total_of(baseline, names), total_of(baseline, baseline.keys() - set(names))
        return (
            bool(self._roles.sources)
            and len(baseline) > 1
            and own.failures >= BAD_REQUESTS_MIN
            and others.share <= self.reference.share + MARGIN
            and total_of(self._shares, names).share <= KNOWN_FAILURES_FACTOR * own.share
        )

    def _passed_failures_to(
        self, names: Collection[str], outliers: set[str], baseline: Shares
    ) -> set[str]:
        """Return the outliers whose failing sticky clients may have moved to some canaries.

        Such clients add failures to a canary, whose own clients still succeed. For example, 5 more
        failures beside 15 successes explain a share of 25%, but not one of 100%.
        """
        improved = {
            name
            for name in outliers.intersection(self._roles.sources)
            if total_of(self._shares, [name]).share < baseline[name].share - MARGIN
        }
        moved = total_of(baseline, improved).failures
        explained = total((total_of(baseline, names), ErrorCount(moved, moved)))
        is_worse = total_of(self._shares, names).exceeds(explained, MARGIN, LIKELY)
        return set() if is_worse else improved

    def _still_stands_out(self, name: str) -> bool:
        """Return whether an instance stood out in its baseline, and has not recovered."""
        return total_of(self._shares, [name]).share >= MARGIN and name in self.stood_out

    @property
    def _margin(self) -> float:
        """The smallest difference between two shares that matters for this signal."""
        if self._signal == t.SIGNAL_REJECTIONS:
            # Half of the share that the reference accepts: if it rejects 20%, the limit is 60%.
            return max((1 - self.reference.share) / 2, MARGIN)
        return SLOW_MARGIN if self._signal == t.SIGNAL_LATENCY else MARGIN


def has_surged(count: ErrorCount, past: ErrorCount) -> bool:
    """Return whether failures have risen so far and for so long that less evidence will do.

    The past cannot grow. If it is short, no number of later failures would be certainly above it.
    """
    is_measured = count.requests >= SURGE_REQUESTS_MIN and past.requests >= REQUESTS_MIN
    return is_measured and count.share >= past.share + SURGE_MARGIN


def _is_starved(stable: ErrorCount, canaries: ErrorCount) -> bool:
    """Return whether sticky clients or weights leave stable instances too little to compare."""
    enough = min(REQUESTS_MIN, canaries.requests // REQUESTS_MIN)
    return stable.requests < enough and not stable.failures


def _excess(counts: Shares, names: Collection[str], usual_share: float) -> ErrorCount:
    """Return all requests, and the failures of some instances beyond the usual share."""
    count = total_of(counts, names)
    excess = max(round(count.failures - usual_share * count.requests), 0)
    return ErrorCount(total(counts.values()).requests, excess)
