"""Messages about the traffic that rollouts judge their canaries by."""

from itertools import zip_longest
from typing import Final

from kvstore.types.base import Int64, Record, ResponseHeader

SIGNAL_ERRORS: Final = "errors"
SIGNAL_REJECTIONS: Final = "rejections"
SIGNAL_LATENCY: Final = "latency"
SIGNALS: Final = (SIGNAL_ERRORS, SIGNAL_REJECTIONS, SIGNAL_LATENCY)

LATENCY_BOUNDS_SECONDS: Final = tuple(0.025 * 2 ** (index / 2) for index in range(22))
"""The upper bounds of the latency buckets. One more bucket takes all longer responses."""
COUNTED_CANARIES_MAX: Final = 100
"""Gateways publish the counts of this many canaries per service, and of as many other instances."""


class Traffic(Record):
    """The requests that gateways have sent to an instance.

    Attributes:
        failures: Those that ended in a server error, broke off or hung.
        rejections: Those that ended in a client error, such as 401 or 404.
        latencies: The successful responses in each of the buckets of ``LATENCY_BOUNDS_SECONDS``,
            up to the last one in use.
    """

    requests: Int64 = 0
    failures: Int64 = 0
    rejections: Int64 = 0
    latencies: list[Int64] = []

    def __add__(self, other: Traffic) -> Traffic:
        return Traffic(
            self.requests + other.requests,
            self.failures + other.failures,
            self.rejections + other.rejections,
            [a + b for a, b in zip_longest(self.latencies, other.latencies, fillvalue=0)],
        )

    def __sub__(self, other: Traffic) -> Traffic:
        return Traffic(
            self.requests - other.requests,
            self.failures - other.failures,
            self.rejections - other.rejections,
            [a - b for a, b in zip_longest(self.latencies, other.latencies, fillvalue=0)],
        )

    @property
    def is_valid(self) -> bool:
        """Whether the counts are possible. A difference across a reset of the counters is not."""
        successes = self.requests - self.failures - self.rejections
        return min(successes, self.failures, self.rejections, *self.latencies) >= 0


class RolloutServicesRequest(Record):
    """List the registered services that have canaries. Gateways publish the traffic of only these.

    Attributes:
        prefix: The registrations to consider, such as ``services/``.
    """

    prefix: bytes = b""


class RolloutService(Record):
    """A registered service that has canaries.

    Attributes:
        started: The revision at which its latest rollout started.
        updated: The revision of the last update to any of its rollouts.
        follows_rollback: Whether the rollout before that one was rolled back or aborted.
        canaries: The instance names of its newest canaries, up to ``COUNTED_CANARIES_MAX``.
    """

    name: str = ""
    started: Int64 = 0
    updated: Int64 = 0
    follows_rollback: bool = False
    canaries: list[str] = []


class RolloutServicesResponse(Record):
    """The services whose canaries' registrations the caller may read."""

    header: ResponseHeader | None = None
    services: list[RolloutService] = []
