"""Slow start: a new instance's weight rises over the period in its metadata ``slow_start``.

The period is metadata, and no field of a route, because it describes the program, and applies to
calls by name too.

The weight that slow start withholds is carried by the other instances. That is harmless when
instances are added, but a rolling restart also takes those others away, until the last old one gets
nearly everything. So whenever an instance leaves, the slow starts skip ahead as far as needed::

    weights after the third of four instances has left    share of the old one
    1.0  0.1  0.1                                         83%
    1.0  0.8  0.8    after skipping ahead                 38%, where 33% is usual
"""

from collections.abc import Sequence
from typing import Final

STEPS: Final = 10
"""The weight rises in steps, so that gateways nearly always agree on a sticky client's instance."""
LOAD_MAX: Final = 1.2
"""After an instance has left, no other gets more than this multiple of its usual share."""


def progress_needed(instances: Sequence[tuple[int, float]]) -> float:
    """Return how much of its period every slow start must have behind it, for ``LOAD_MAX``.

    Args:
        instances: The weight of each instance of a service, and the share of it that it has.
    """
    needed = sum(weight for weight, _ in instances) / LOAD_MAX
    for step in range(1, STEPS):
        if sum(weight * max(share, step / STEPS) for weight, share in instances) >= needed:
            # Just past the step's beginning, so that rounding cannot yield the step before.
            return (step - 1) / (STEPS - 1) * 1.0001
    return 1.0


def weight_share(age_seconds: float, period_seconds: float) -> float:
    """Return the share of its weight that an instance has: a tenth at first, and all at the end."""
    if age_seconds >= period_seconds:
        return 1.0
    return (1 + int((STEPS - 1) * max(age_seconds, 0) / period_seconds)) / STEPS
