"""The two kinds of trouble that a whole service can have without the change.

- In a *shared failure*, canaries and stable instances both get worse. Nothing can be learned about
  the change, so the step waits for the failure to end.
- In an *outage*, most requests fail without the change, which may be the fix. Only errors are
  judged, because a slow response is better than the failure that a rollback would restore.
"""

import math
from collections.abc import Collection, Sequence
from typing import Final

import kvstore.types as t
from kvstore.rollouts.machine import shares
from kvstore.rollouts.machine.baselines import Baselines
from kvstore.rollouts.machine.comparison import HEALTHY_REQUESTS_MIN, Comparison
from kvstore.rollouts.machine.findings import Doubt
from kvstore.rollouts.machine.periods import Ledger
from kvstore.rollouts.machine.shares import CLEAR, ERRORS, LIKELY, POSSIBLE, Counts
from kvstore.util.error_counts import MARGIN, ErrorCount

SHARED_MARGIN: Final = 0.1
"""Stable instances fail too if their share of errors has risen by this much."""
OUTAGE_REQUESTS_MIN: Final = 3
"""So few failures can show an outage, because gateways avoid the instances that fail."""
RECOVERY_REQUESTS_MIN: Final = 8
"""If 70% of requests fail, under a quarter of this many do so about once in 800 times."""
WINDOW_REQUESTS_MIN: Final = 40
"""If 70% of requests fail, at most half of this many do so about once in 160 times."""
_NO_COUNT: Final = ErrorCount()


class SharedFailure:
    """Follows a shared failure from its start to its end."""

    def __init__(self) -> None:
        self._began = self._seen_at = math.inf

    @property
    def is_ongoing(self) -> bool:
        """Whether one has begun, and has not ended."""
        return self._began < math.inf

    def follow(
        self, comparisons: Sequence[Comparison], now: float, limit_seconds: float
    ) -> tuple[Doubt | None, bool]:
        """Return the doubt that the errors raise, and whether to discard their counts so far."""
        if any(_is_shared(each, CLEAR) for each in comparisons):
            self._began, self._seen_at = min(self._began, now), now
            is_lasting = now >= self._began + limit_seconds
            return Doubt.LASTING_SHARED_FAILURE if is_lasting else Doubt.SHARED_FAILURE, True
        if not self.is_ongoing:
            is_possible = any(_is_shared(each, POSSIBLE) for each in comparisons)
            return Doubt.UNCLEAR if is_possible else None, False
        if any(map(_has_recovered, comparisons)) or now >= self._seen_at + limit_seconds:
            self._began = math.inf
        return Doubt.SHARED_FAILURE, not self.is_ongoing


class Outage:
    """Whether most requests fail without the change, or most instances are unhealthy.

    ``_shows_outage`` is the one rule. It judges the stable instances, and until they have shown
    anything, the time just before the rollout. The latest evidence stands, even after the last
    stable instance has become a canary.

    Args:
        untouched: The instances at the start, except those that another rollout may have harmed.
        errors: The baselines for errors.
        ledger: The service's traffic.
    """

    def __init__(
        self, untouched: Sequence[t.InstanceReport], errors: Baselines, ledger: Ledger
    ) -> None:
        self._errors, self._ledger = errors, ledger
        self._is_ongoing = _shows_outage(_NO_COUNT, untouched)
        """None until the instances have shown whether there is one."""
        failing = {each.registration for each in untouched if each.is_failing}
        self._failing_alone = set() if self._is_ongoing else failing

    @property
    def is_ongoing(self) -> bool:
        """Whether the service is in an outage."""
        if self._is_ongoing is not None:
            return self._is_ongoing
        # A longer window dilutes a new outage, and may include one that has ended. So the shortest
        # one with enough requests decides.
        counts = [shares.typical(ERRORS.shares(each)) for each in self._ledger.last]
        for count in counts or [self._errors.usual(ERRORS)]:
            verdict = _shows_outage(count)
            if verdict is not None or count.requests >= WINDOW_REQUESTS_MIN:
                return bool(verdict)
        return False

    def follow(self, stable: Collection[t.InstanceReport], recent: Counts) -> None:
        """Take the stable instances, and the service's recent traffic."""
        # An instance that fails alone is no evidence about the service.
        alone = self._failing_alone | self._errors.stood_out(ERRORS)
        peers = [each for each in stable if each.registration not in alone]
        count = shares.total_of(ERRORS.shares(recent), {each.registration for each in peers})
        usual = _NO_COUNT if self.is_ongoing else self._errors.usual(ERRORS)
        verdict = _shows_outage(count, peers, usual)
        if verdict is not None:
            self._is_ongoing = verdict


def _shows_outage(
    count: ErrorCount, instances: Collection[t.InstanceReport] = (), usual: ErrorCount = _NO_COUNT
) -> bool | None:
    """Return whether requests and instances show an outage, or None if they leave it open.

    Args:
        count: Requests that were served without the change.
        instances: Instances without the change.
        usual: The requests to compare with, since a few may mostly fail by chance.
    """
    is_chance = 0 < usual.share <= 0.5 and not count.exceeds(usual, 0, LIKELY)
    most_fail = count.failures >= OUTAGE_REQUESTS_MIN and count.share > 0.5 and not is_chance
    if most_fail or 2 * sum(each.is_failing for each in instances) > len(instances):
        return True
    # The gap keeps a few lucky requests from ending it.
    return False if count.requests >= RECOVERY_REQUESTS_MIN and count.share < 0.25 else None


def _is_shared(errors: Comparison, level: float) -> bool:
    """Return whether both the canaries and the stable instances are worse than they were."""
    return (
        min(errors.canaries.share, errors.reference.share) >= SHARED_MARGIN
        and errors.canaries.share >= errors.usual.share + SHARED_MARGIN
        and errors.reference.exceeds(errors.usual, SHARED_MARGIN, level)
    )


def _has_recovered(errors: Comparison) -> bool:
    """Return whether the canaries or the stable instances are as good as the service was."""
    return any(
        each.requests >= HEALTHY_REQUESTS_MIN and each.share < errors.usual.share + MARGIN
        for each in (errors.canaries, errors.reference)
    )
