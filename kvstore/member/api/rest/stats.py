"""Request counts and latencies of the REST operations.

A request is counted once: when its response begins, or when its client disconnects before that.
Its result shows whose problem an error is, so that alerts can ignore the mistakes of clients.
"""

from bisect import bisect_left
from typing import Final

from kvstore.errors import ErrorKind, KvError
from kvstore.member.api.rest.errors import status_of
from kvstore.member.api.rpc_stats import SECONDS_BOUNDS

OK: Final = "ok"
CLIENT_ERROR: Final = "client_error"
CANCELED: Final = "canceled"
FAILURES: Final = ("quota", "overload", "unavailable", "internal")
"""The results that alerts and dashboards count as failures."""
QUOTA, OVERLOAD, UNAVAILABLE, INTERNAL = FAILURES

SLOW_BY_DESIGN: Final = frozenset(
    {
        # Hashes a password.
        "set_password",
        # Wait for other members, including those that are down.
        "get_cluster_health",
        "get_readers",
        "get_top",
        # Routine reports wait for deliveries.
        "put_report",
        # Check or change whole prefixes, in slices that yield to other requests.
        "explain_gateway",
        "get_gateway_routes",
        "patch_config",
        "patch_policy",
        "promote",
        "put_config",
        "put_policy",
        "revert",
        "undo",
        "validate_writes",
    }
)
"""The operations whose latency does not reflect the member's health."""

_RESULTS: Final = (
    (ErrorKind.NO_SPACE, QUOTA),
    (ErrorKind.PREFIX_QUOTA_EXCEEDED, QUOTA),
    (ErrorKind.TEAM_LIMIT_EXCEEDED, QUOTA),
    (ErrorKind.TOO_MANY_REQUESTS, OVERLOAD),
    # A graceful shutdown sends its clients to the other members.
    (ErrorKind.STOPPED, CANCELED),
    (ErrorKind.CANCELED, CANCELED),
)


class OperationCounts:
    """The counters of one operation.

    Attributes:
        quick: The successful requests within ``QUICK_SECONDS``. Nearly all are, so the server adds
            them here directly, which is several times cheaper than ``add``.
        seconds: The total latency of all timed requests.
    """

    __slots__ = ("_latencies", "_results", "quick", "seconds")

    def __init__(self) -> None:
        self.quick = 0
        self._results = dict.fromkeys((OK, CLIENT_ERROR, CANCELED, *FAILURES), 0)
        self._latencies = [0] * (len(SECONDS_BOUNDS) + 1)
        self.seconds = 0.0

    def add(self, result: str, seconds: float | None) -> None:
        """Count a request, and its latency unless that is None."""
        self._results[result] += 1
        if seconds is not None:
            self._latencies[bisect_left(SECONDS_BOUNDS, seconds)] += 1
            self.seconds += seconds

    @property
    def results(self) -> dict[str, int]:
        """The number of requests with each result."""
        return self._results | {OK: self._results[OK] + self.quick}

    @property
    def latencies(self) -> list[int]:
        """The number of timed requests in each latency bucket (not cumulative)."""
        return [self._latencies[0] + self.quick, *self._latencies[1:]]


def result_of_status(status: int) -> str:
    """Return the result of a response that neither a quota nor overload caused."""
    if status < 400:
        return OK
    if status < 500:
        return CLIENT_ERROR
    return UNAVAILABLE if status in (503, 504) else INTERNAL


def result_of(error: KvError) -> str:
    """Return the result of a request that failed.

    The status is not enough: 429 also rejects a request for too much data, which is the client's
    mistake.
    """
    for kind, result in _RESULTS:
        if kind.matches(error):
            return result
    return result_of_status(status_of(error))
