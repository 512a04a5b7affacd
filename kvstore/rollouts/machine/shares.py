"""Turns each signal into a share of bad requests, so that one test can compare them all."""

from bisect import bisect_left
from collections.abc import Iterable, Mapping
from itertools import accumulate
from typing import Final, NamedTuple

import kvstore.types as t
from kvstore.util.error_counts import EVIDENCE_MIN, MARGIN, ErrorCount, total

# Levels of the G statistic, and how often equal shares reach them.
POSSIBLE: Final = 2.0  # 1 in 13
LIKELY: Final = 6.6  # 1 in 200
CLEAR: Final = 10.8  # 1 in 2,000: enough for a single test
CERTAIN: Final = EVIDENCE_MIN  # 1 in 2,000,000: enough for a test that is repeated every second

BAD_REQUESTS_MIN: Final = 5
"""No canary is harmful with fewer. Gateways avoid an instance after as many."""
SLOW_BUCKETS: Final = 3
"""A slow response is this many buckets above the reference's median: 2.8 to 4 times as long."""
SLOW_SECONDS_MIN: Final = 0.1
"""It also takes this much longer, which people notice."""

type Counts = Mapping[str, t.Traffic]
"""The traffic of one period, by registration."""
type Shares = Mapping[str, ErrorCount]
"""The requests and the bad requests of one period, by registration."""


class Measure(NamedTuple):
    """The definition of a bad request.

    Attributes:
        signal: One of ``SIGNALS``.
        slow_bucket: For latency, the first bucket of slow responses, or 0 if none is known.
    """

    signal: str
    slow_bucket: int = 0

    def shares(self, counts: Counts) -> Shares:
        """Count the bad requests of each instance."""
        return {name: self._count(traffic) for name, traffic in counts.items()}

    def _count(self, traffic: t.Traffic) -> ErrorCount:
        if self.signal == t.SIGNAL_ERRORS:
            return ErrorCount(traffic.requests, traffic.failures)
        if self.signal == t.SIGNAL_REJECTIONS:
            return ErrorCount(traffic.requests - traffic.failures, traffic.rejections)
        slow = sum(traffic.latencies[self.slow_bucket :]) if self.slow_bucket else 0
        return ErrorCount(sum(traffic.latencies), slow)


ERRORS: Final = Measure(t.SIGNAL_ERRORS)


def slow_bucket(reference: Iterable[t.Traffic]) -> int:
    """Return the first bucket of slow responses, or 0 if the reference has too few for a median."""
    ranks = list(accumulate(sum(reference, t.Traffic()).latencies))
    if not ranks or ranks[-1] < BAD_REQUESTS_MIN:
        return 0
    bounds = t.LATENCY_BOUNDS_SECONDS
    median = min(bisect_left(ranks, ranks[-1] / 2), len(bounds) - 1)
    noticeable = bisect_left(bounds, bounds[median] + SLOW_SECONDS_MIN)
    return min(max(median + SLOW_BUCKETS, noticeable) + 1, len(bounds))


def total_of(shares: Shares, names: Iterable[str]) -> ErrorCount:
    """Add up the counts of some instances."""
    return total(shares[name] for name in names if name in shares)


def outliers(shares: Shares, level: float) -> list[str]:
    """Return the instances that are worse than all the others together."""
    whole = total(shares.values())
    return [
        name
        for name, each in shares.items()
        if each.failures and each.exceeds(whole.without(each), MARGIN, level)
    ]


def typical(shares: Shares) -> ErrorCount:
    """Add up the counts of the instances that are not clear outliers."""
    return total_of(shares, shares.keys() - outliers(shares, CLEAR))
