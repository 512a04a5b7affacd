"""The two kinds of trouble that a whole service can have without the change.

- In a *shared failure*, canaries and stable instances both get worse. Nothing can be learned about
  the change, so the step waits for the failure to end.
- In an *outage*, most requests fail without the change, which may be the fix. Only errors are
  judged, because a slow response is better than the failure that a rollback would restore.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from typing import Final

import kvstore.types as t
from kvstore.tools.rollout.machine import shares
from kvstore.tools.rollout.machine.baselines import Baselines
from kvstore.tools.rollout.machine.comparison import HEALTHY_REQUESTS_MIN, Comparison
from kvstore.tools.rollout.machine.findings import Doubt
from kvstore.tools.rollout.machine.shares import CLEAR, ERRORS, POSSIBLE, Counts
from kvstore.util.error_counts import MARGIN

SHARED_MARGIN: Final = 0.1
"""Stable instances fail too if their share of errors has risen by this much."""
OUTAGE_REQUESTS_MIN: Final = 3
"""So few can show an outage or its end, because gateways avoid the instances that fail."""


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
    """Whether most requests fail without the change.

    The latest evidence stands, even after the last stable instance has become a canary.

    Args:
        untouched: The instances at the start, except those that another rollout may have harmed.
        errors: The baselines for errors.
    """

    def __init__(self, untouched: Sequence[t.InstanceReport], errors: Baselines) -> None:
        self._errors = errors
        failing = {each.registration for each in untouched if each.is_failing}
        began_in_outage = 2 * len(failing) > len(untouched)
        self._is_ongoing = True if began_in_outage else None
        """None until there is evidence."""
        self._failing_alone = set() if began_in_outage else failing

    @property
    def is_ongoing(self) -> bool:
        """Whether the service is in an outage."""
        if self._is_ongoing is None:
            # The past includes the minutes before an outage, which dilute its failures.
            return self._errors.usual(ERRORS).share >= SHARED_MARGIN
        return self._is_ongoing

    def follow(self, stable: Collection[t.InstanceReport], recent: Counts) -> None:
        """Take the stable instances, and the service's recent traffic."""
        # An instance that fails alone is no evidence about the service.
        alone = self._failing_alone | self._errors.stood_out(ERRORS)
        peers = [each for each in stable if each.registration not in alone]
        count = shares.total_of(ERRORS.shares(recent), {each.registration for each in peers})
        most_fail = count.failures >= OUTAGE_REQUESTS_MIN and count.share > 0.5
        if most_fail or 2 * sum(map(_fails_check, peers)) > len(peers):
            self._is_ongoing = True
        elif count.requests >= OUTAGE_REQUESTS_MIN and count.share < 0.25:
            # The gap keeps a few lucky requests from ending it.
            self._is_ongoing = False


def _fails_check(instance: t.InstanceReport) -> bool:
    return instance.health is not None and instance.health.state == t.HEALTH_FAILING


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
