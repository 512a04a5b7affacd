"""Counts of failed requests, and the test that gateways and rollouts compare them with."""

import math
from collections.abc import Iterable
from typing import Final, NamedTuple

REQUESTS_MIN: Final = 10
"""Fewer requests prove nothing."""
MARGIN: Final = 0.05
"""A smaller difference between two shares of failures does not count, however certain it is."""
EVIDENCE_MIN: Final = 24.0
"""Equal shares reach this G statistic once in two million tests, and a rollout makes thousands."""


class ErrorCount(NamedTuple):
    """A number of requests, and how many of them failed."""

    requests: int = 0
    failures: int = 0

    @property
    def share(self) -> float:
        """The share of failures, which is 0 without requests."""
        return self.failures / max(self.requests, 1)

    def without(self, part: ErrorCount) -> ErrorCount:
        """Subtract a count."""
        return ErrorCount(self.requests - part.requests, self.failures - part.failures)

    def exceeds(self, other: ErrorCount, margin: float, evidence_min: float) -> bool:
        """Return whether the share of failures is higher by a margin, with this G statistic."""
        if self.share < other.share + margin:
            return False
        apart = _log_likelihood(self) + _log_likelihood(other)
        return 2 * (apart - _log_likelihood(total((self, other)))) >= evidence_min

    def is_clearly_above(self, other: ErrorCount) -> bool:
        """Like ``exceeds``, with the minimums for the counts of a single gateway process."""
        if not other.failures:
            # Without this, an instance that gets nearly all the traffic could never be judged.
            other = ErrorCount(max(other.requests, 2 * REQUESTS_MIN))
        return self.requests >= REQUESTS_MIN and self.exceeds(other, MARGIN, EVIDENCE_MIN)


HEALTHY_COUNT: Final = ErrorCount(1000, 10)
"""An instance is clearly failing if its count is clearly above this one."""


def total(counts: Iterable[ErrorCount]) -> ErrorCount:
    """Add counts."""
    requests = failures = 0
    for each in counts:
        requests += each.requests
        failures += each.failures
    return ErrorCount(requests, failures)


def _log_likelihood(count: ErrorCount) -> float:
    outcomes = (count.failures, count.requests - count.failures)
    return sum(each * math.log(each / count.requests) for each in outcomes if each > 0)
