"""The comparison of canaries with stable instances, for one signal over one period.

Each signal becomes a share of bad requests: failed, rejected or slow ones. Canaries are worse if
their share exceeds that of the *reference* by a margin that matters, and by more than chance
explains (a G-test). The reference is the stable instances, or the service's past if there are none.

An instance that stands out from its peers is omitted from the reference. For example::

    shop-1 (canary)   18 of 60 failed      30% against 1.7%, with G = 32: harmful.
    shop-2, shop-3     2 of 120
    shop-4            60 of 60             Counting it, the reference would be 34%.

If an instance stood out before it had the change, its failures do not count when it becomes a
canary, or when a sticky client takes them to a canary.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cached_property
from itertools import accumulate
from typing import Final, NamedTuple, TypeAlias

import kvstore.types as t
from kvstore.tools.rollout.machine.findings import Figures, Verdict
from kvstore.util.error_counts import EVIDENCE_MIN, MARGIN, REQUESTS_MIN, ErrorCount, total

# Levels of the G statistic, and how often equal shares reach them.
POSSIBLE: Final = 2.0  # 1 in 13
LIKELY: Final = 6.6  # 1 in 200
CLEAR: Final = 10.8  # 1 in 2,000: enough for a single test
CERTAIN: Final = EVIDENCE_MIN  # 1 in 2,000,000: enough for a test that is repeated every second

BAD_REQUESTS_MIN: Final = 5
"""No canary is harmful with fewer. Gateways eject an instance after as many."""
HEALTHY_REQUESTS_MIN: Final = 30
"""A change that fails 30% of requests shows in this many, 99 times out of 100."""
SLOW_MARGIN: Final = 0.25
SLOW_BUCKETS: Final = 3
"""A slow response is this many buckets above the reference's median: 2.8 to 4 times as long."""
SLOW_SECONDS_MIN: Final = 0.1
"""It also takes this much longer, which people notice."""
SHARED_MARGIN: Final = 0.1
"""Stable instances fail too if their share has risen by this much."""
WIDE_MARGIN: Final = 0.5
"""The margin while they do, because a shared failure rarely hits all instances evenly."""
KNOWN_FAILURES_FACTOR: Final = 1.5
"""Failures that the service already had may grow by this factor."""
SURGE_REQUESTS_MIN: Final = 100
SURGE_MARGIN: Final = 0.15

Counts: TypeAlias = Mapping[str, t.Traffic]
"""The traffic of one period, by registration."""
_Shares: TypeAlias = Mapping[str, ErrorCount]


class Roles(NamedTuple):
    """A service's instances, by registration.

    Attributes:
        sources: Those from which sticky clients may have moved to a canary.
    """

    canaries: Collection[str]
    stable: Collection[str]
    sources: Collection[str] = ()


class Comparison:
    """One signal in one period.

    Args:
        signal: One of ``SIGNALS``.
        counts: The period's traffic.
        roles: The instances to compare.
        pasts: Earlier periods, with the traffic of the instances that did not have the change.

    Attributes:
        canaries: The canaries' requests, and how many were bad.
        reference: The same for the stable instances, or for the past if ``is_past`` is set.
    """

    def __init__(self, signal: str, counts: Counts, roles: Roles, pasts: Sequence[Counts]) -> None:
        self._signal = signal
        self._counts = counts
        self._roles = roles
        self._past_counts = pasts
        self._slow_bucket = 0
        if signal == t.SIGNAL_LATENCY:
            stable = [counts[name] for name in roles.stable if name in counts]
            earlier = (_slow_bucket(past.values()) for past in pasts)
            self._slow_bucket = _slow_bucket(stable) or max(earlier, default=0)
        self._shares = self._measure(counts)
        self.canaries = _total(self._shares, roles.canaries)
        peers = set(roles.stable) - {name for name in self._shares if self._is_still_sick(name)}
        typical = _typical({name: each for name, each in self._shares.items() if name in peers})
        # Sticky clients or weights may send nearly all traffic to the canaries.
        is_starved = typical.requests < min(REQUESTS_MIN, self.canaries.requests // REQUESTS_MIN)
        self.is_past = not peers or (is_starved and not typical.failures)
        self.reference = self._usual if self.is_past else typical

    def has_bad_requests(self, name: str) -> bool:
        """Return whether an instance has enough bad requests to be harmful alone."""
        return name in self._shares and self._shares[name].failures >= BAD_REQUESTS_MIN

    def figures(self, group: Collection[str]) -> Figures:
        """Return the counts that some of the canaries are judged by."""
        seconds = t.LATENCY_BOUNDS_SECONDS[self._slow_bucket - 1] if self._slow_bucket else 0.0
        count = _total(self._shares, group)
        return Figures(self._signal, count, self.reference, self.is_past, seconds)

    def judge(self, group: Collection[str], level: float, *, is_shared: bool = False) -> Verdict:
        """Compare some of the canaries with the reference. Healthy only means no worse so far.

        Args:
            group: The canaries, whose counts are added up.
            level: The evidence needed for a harmful verdict.
            is_shared: Whether stable instances have been failing too.
        """
        count, reference = _total(self._shares, group), self.reference
        if self.is_past and self._signal == t.SIGNAL_ERRORS:
            level = LIKELY if has_surged(count, reference) else level
            if not reference.failures:
                # Otherwise a service that has just started could never be judged.
                reference = ErrorCount(max(reference.requests, 2 * REQUESTS_MIN))
        if not count.exceeds(reference, self._margin, POSSIBLE):
            return Verdict.HEALTHY
        known = {self._judge_known_failures(group, past) for past in self._pasts}
        if Verdict.HEALTHY in known:
            return Verdict.HEALTHY
        margin = WIDE_MARGIN if is_shared else self._margin
        is_worse = count.failures >= BAD_REQUESTS_MIN and count.exceeds(reference, margin, level)
        is_new = Verdict.INCONCLUSIVE not in known
        return Verdict.HARMFUL if is_worse and is_new else Verdict.INCONCLUSIVE

    def is_shared(self, level: float) -> bool:
        """Return whether both the canaries and the stable instances are worse than they were."""
        return (
            min(self.canaries.share, self.reference.share) >= SHARED_MARGIN
            and self.canaries.share >= self._usual.share + SHARED_MARGIN
            and self.reference.exceeds(self._usual, SHARED_MARGIN, level)
        )

    @property
    def has_recovered(self) -> bool:
        """Whether the canaries or the stable instances are as good as the service was."""
        return any(
            each.requests >= HEALTHY_REQUESTS_MIN and each.share < self._usual.share + MARGIN
            for each in (self.canaries, self.reference)
        )

    @property
    def lacks_reference(self) -> bool:
        """Whether the canaries reject or delay requests, and nothing shows if that is usual."""
        if self._signal == t.SIGNAL_ERRORS or self.reference.requests >= BAD_REQUESTS_MIN:
            return False
        if self._signal == t.SIGNAL_REJECTIONS:
            return self.canaries.share >= self._margin
        own = (each for name, each in self._counts.items() if name in self._roles.canaries)
        latencies = sum(own, t.Traffic()).latencies
        noticeable = bisect_left(t.LATENCY_BOUNDS_SECONDS, SLOW_SECONDS_MIN) + 1
        return ErrorCount(sum(latencies), sum(latencies[noticeable:])).share >= self._margin

    def stood_out(self, name: str) -> bool:
        """Return whether an instance was clearly worse than its peers without the change."""
        return name in self._sick

    def _judge_known_failures(self, group: Collection[str], past: _Shares) -> Verdict:
        """Judge the failures that exceed the usual share, as a part of the service's requests.

        That part stays the same when a client takes its failures to another instance.
        """
        origins = [
            name
            for name in _outliers(past, LIKELY)
            if name in group or (name in self._roles.sources and self._has_improved(name, past))
        ]
        if not origins:
            return Verdict.HARMFUL
        others = _total(past, past.keys() - origins)
        before = _excess(past, origins, others.share)
        now = _excess(self._shares, {*group, *origins}, self.reference.share)
        if now.share <= KNOWN_FAILURES_FACTOR * before.share:
            return Verdict.HEALTHY
        return Verdict.HARMFUL if now.exceeds(before, 0, CERTAIN) else Verdict.INCONCLUSIVE

    def _has_improved(self, name: str, past: _Shares) -> bool:
        return _total(self._shares, [name]).share < past[name].share - MARGIN

    def _is_still_sick(self, name: str) -> bool:
        return _total(self._shares, [name]).share >= MARGIN and self.stood_out(name)

    @property
    def _margin(self) -> float:
        if self._signal == t.SIGNAL_REJECTIONS:
            # Most of the requests that the reference accepts.
            return max((1 - self.reference.share) / 2, MARGIN)
        return SLOW_MARGIN if self._signal == t.SIGNAL_LATENCY else MARGIN

    @cached_property
    def _pasts(self) -> list[_Shares]:
        return [self._measure(each) for each in self._past_counts]

    @cached_property
    def _sick(self) -> set[str]:
        return {name for past in self._pasts for name in _outliers(past, CLEAR)}

    @cached_property
    def _usual(self) -> ErrorCount:
        """The longest earlier period, unless another one was worse."""
        periods = [_typical(each) for each in self._pasts]
        longest = max(periods, default=ErrorCount())
        worse = (each for each in periods if each.exceeds(longest, MARGIN / 2, POSSIBLE))
        return max(worse, key=lambda each: each.share, default=longest)

    def _measure(self, counts: Counts) -> _Shares:
        return {name: self._bad_requests(traffic) for name, traffic in counts.items()}

    def _bad_requests(self, traffic: t.Traffic) -> ErrorCount:
        if self._signal == t.SIGNAL_ERRORS:
            return ErrorCount(traffic.requests, traffic.failures)
        if self._signal == t.SIGNAL_REJECTIONS:
            return ErrorCount(traffic.requests - traffic.failures, traffic.rejections)
        slow = sum(traffic.latencies[self._slow_bucket :]) if self._slow_bucket else 0
        return ErrorCount(sum(traffic.latencies), slow)


def has_surged(count: ErrorCount, past: ErrorCount) -> bool:
    """Return whether failures have risen so far and for so long that less evidence will do.

    The past cannot grow. If it is short, no number of later failures would be certainly above it.
    """
    is_measured = count.requests >= SURGE_REQUESTS_MIN and past.requests >= REQUESTS_MIN
    return is_measured and count.share >= past.share + SURGE_MARGIN


def _slow_bucket(reference: Iterable[t.Traffic]) -> int:
    """Return the first bucket of slow responses, or 0 if the reference has too few for a median."""
    ranks = list(accumulate(sum(reference, t.Traffic()).latencies))
    if not ranks or ranks[-1] < BAD_REQUESTS_MIN:
        return 0
    bounds = t.LATENCY_BOUNDS_SECONDS
    median = min(bisect_left(ranks, ranks[-1] / 2), len(bounds) - 1)
    noticeable = bisect_left(bounds, bounds[median] + SLOW_SECONDS_MIN)
    return min(max(median + SLOW_BUCKETS, noticeable) + 1, len(bounds))


def _total(shares: _Shares, names: Iterable[str]) -> ErrorCount:
    return total(shares[name] for name in names if name in shares)


def _outliers(shares: _Shares, level: float) -> list[str]:
    """Return the instances that are worse than all the others together."""
    whole = total(shares.values())
    return [
        name
        for name, each in shares.items()
        if each.failures and each.exceeds(whole.without(each), MARGIN, level)
    ]


def _typical(shares: _Shares) -> ErrorCount:
    return _total(shares, shares.keys() - _outliers(shares, CLEAR))


def _excess(shares: _Shares, names: Iterable[str], usual_share: float) -> ErrorCount:
    """Return all requests, and the failures of some instances beyond the usual share."""
    count = _total(shares, names)
    excess = max(round(count.failures - usual_share * count.requests), 0)
    return ErrorCount(total(shares.values()).requests, excess)
