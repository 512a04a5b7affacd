"""Verdicts and their causes. ``messages.py`` puts them into words, which nothing reads back."""

import enum
from collections.abc import Sequence
from typing import Final

import msgspec

import kvstore.types as t
from kvstore.util.error_counts import ErrorCount


class Verdict(enum.Enum):
    """A judgment of canaries. The values are stored in the rollout's record."""

    HEALTHY = "healthy"
    HARMFUL = "harmful"
    INCONCLUSIVE = "inconclusive"


class Harm(enum.Enum):
    """The cause of a harmful verdict."""

    REJECTED = enum.auto()
    CRASHED = enum.auto()
    PROCESS_DIED = enum.auto()
    DIED = enum.auto()
    RESTARTED = enum.auto()
    DEREGISTERED = enum.auto()
    NOT_REGISTERED_AGAIN = enum.auto()
    NOT_CONFIRMED = enum.auto()
    NOT_READY = enum.auto()
    NEVER_PASSED = enum.auto()
    FAILS_HEALTH_CHECK = enum.auto()
    EJECTED = enum.auto()
    WORSE_TRAFFIC = enum.auto()
    CHECK_FAILED = enum.auto()
    CHECK_TIMED_OUT = enum.auto()
    REPLACEMENT_EXITED = enum.auto()
    MOST_EXITED = enum.auto()


class Doubt(enum.Enum):
    """The cause of an inconclusive verdict."""

    NO_REGISTRATION = enum.auto()
    LOST_REGISTRATION = enum.auto()
    NO_GATEWAY = enum.auto()
    LOST_GATEWAYS = enum.auto()
    UNCOUNTED = enum.auto()
    IDLE = enum.auto()
    NO_RECENT_REQUESTS = enum.auto()
    TOO_FEW_REQUESTS = enum.auto()
    NO_REFERENCE = enum.auto()
    UNCLEAR = enum.auto()
    WARMING_UP = enum.auto()
    UNHEALTHY = enum.auto()
    SHARED_FAILURE = enum.auto()
    LASTING_SHARED_FAILURE = enum.auto()
    NO_INSTANCE_LEFT = enum.auto()


NEEDS_TIME: Final = (Doubt.TOO_FEW_REQUESTS, Doubt.UNCLEAR, Doubt.WARMING_UP, Doubt.LOST_GATEWAYS)
"""These extend the bake up to its bound. The rollout then continues with a warning."""
BLOCKING: Final = (Doubt.UNHEALTHY, Doubt.SHARED_FAILURE, Doubt.LOST_REGISTRATION)
"""A step never passes with these. Each has its own bound, at which it rolls the change back."""


class Figures(msgspec.Struct, frozen=True, gc=False):
    """The counts that were compared for one of ``SIGNALS``.

    Attributes:
        is_past: Whether the reference is the service's past, instead of its stable instances.
        slow_seconds: For latency, the duration beyond which a response was counted.
    """

    signal: str
    canaries: ErrorCount
    reference: ErrorCount
    is_past: bool
    slow_seconds: float = 0.0


class Tally(msgspec.Struct, gc=False):
    """The requests of one service that a driver has seen, and how many failed.

    Attributes:
        warm_up: Those of canaries that were warming up, which ``canaries`` omits.
        judged_only_errors: Whether a step ended during an outage of the service.
    """

    service: str
    canaries: ErrorCount = ErrorCount()
    stable: ErrorCount = ErrorCount()
    warm_up: ErrorCount = ErrorCount()
    judged_only_errors: bool = False


class Finding(msgspec.Struct, frozen=True, gc=False):
    """The reason why canaries are not known to be healthy.

    Attributes:
        names: The canaries.
        others: For exits, the other canaries involved.
        report: The report that shows the cause.
        seconds: The time limit that was exceeded.
        output: How the check failed.
    """

    cause: Harm | Doubt
    names: Sequence[str] = ()
    others: Sequence[str] = ()
    report: t.InstanceReport | None = None
    figures: Figures | None = None
    seconds: float = 0.0
    output: str = ""

    @property
    def is_fatal(self) -> bool:
        """Whether the change must be rolled back now."""
        is_hopeless = self.cause in (Doubt.LASTING_SHARED_FAILURE, Doubt.NO_INSTANCE_LEFT)
        return isinstance(self.cause, Harm) or is_hopeless


def verdict_of(findings: Sequence[Finding]) -> Verdict:
    """Combine findings. Missing evidence is a finding too, so having none means healthy."""
    if any(isinstance(each.cause, Harm) for each in findings):
        return Verdict.HARMFUL
    return Verdict.INCONCLUSIVE if findings else Verdict.HEALTHY
