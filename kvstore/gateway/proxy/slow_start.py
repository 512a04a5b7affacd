"""Slow start: a new instance's weight rises over the period in its metadata ``slow_start``.

The period is metadata, and no field of a route, because it describes the program, applies to calls
by name too, and is ignored by gateways before 0.6.0, which reject unknown route fields.

The weight that slow start withholds is carried by the other instances. That is harmless when
instances are added, but a rolling restart also takes those others away, until the last old one gets
nearly everything. So whenever an instance leaves, the slow starts skip ahead as far as needed::

    weights after the third of four instances has left    share of the old one
    1.0  0.1  0.1                                         83%
    1.0  0.8  0.8    after skipping ahead                 38%, where 33% is usual
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import Final

from kvstore.gateway.discovery.instances import ServiceInstance
from kvstore.util.durations import nanoseconds

log = logging.getLogger("kvstore.gateway")

SLOW_START: Final = "slow_start"
PERIOD_SECONDS_MAX: Final = 3600
STEPS: Final = 10
"""The weight rises in steps, so that gateways nearly always agree on a sticky client's instance."""
LOAD_MAX: Final = 1.2
"""After an instance has left, no other gets more than this multiple of its usual share."""


def period_seconds(instance: ServiceInstance) -> float:
    """Return an instance's slow start period, or 0 if it has none. An invalid one is logged."""
    text = instance.metadata.get(SLOW_START)
    if text is None:
        return 0.0
    duration_ns = nanoseconds(text)
    if duration_ns is not None and 0 <= duration_ns <= PERIOD_SECONDS_MAX * 10**9:
        return duration_ns / 1e9
    log.warning(
        "ignoring the metadata %s of instance %s/%s: expected a duration up to 1h, such as 30s, "
        "not %.40r",
        SLOW_START,
        instance.service,
        instance.name,
        text,
    )
    return 0.0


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
