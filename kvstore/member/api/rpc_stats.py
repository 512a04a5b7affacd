"""Per-method call counts, status codes and latencies.

JSON calls count under their gRPC method, as in etcd, whose gateway translates them to gRPC.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable
from math import inf
from typing import Final, NamedTuple, Protocol

from kvstore.errors import Code, KvError
from kvstore.member.api.rpc_failures import is_client_error
from kvstore.member.rpc.context import CallContext
from kvstore.types import Record
from kvstore.types.calls import CALLS
from kvstore.types.rows import Shape

SECONDS_BOUNDS: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""Upper bounds of the latency buckets, the same as etcd's."""
QUICK_SECONDS: Final = SECONDS_BOUNDS[0]
"""Faster calls are not counted in a bucket: the first one is derived from the total."""

_KINDS: Final = {
    Shape.UNARY: "unary",
    Shape.BLOCKING: "unary",
    Shape.SERVER_STREAM: "server_stream",
    Shape.BIDI_STREAM: "bidi_stream",
}
_HEALTH: Final = {
    "/grpc.health.v1.Health/Check": "unary",
    "/grpc.health.v1.Health/Watch": "server_stream",
}


class CallSummary(Protocol):
    """A finished request, as the slow request log sees it."""

    @property
    def caller(self) -> CallContext:
        """Who made the call."""

    @property
    def response_bytes(self) -> int:
        """The size of the response."""


class CallDetails(CallSummary, Protocol):
    """A finished RPC."""

    def decode(self, request_type: type[Record]) -> object:
        """Decode the request again, or raise KvError. Only slow calls pay for this."""


class CallCounts:
    """The counters of one method on one protocol (gRPC or JSON)."""

    __slots__ = (
        "client_errors",
        "handled",
        "in_flight",
        "limit_seconds",
        "on_slow",
        "received",
        "received_bytes",
        "seconds",
        "sent",
        "sent_bytes",
        "slow",
    )

    def __init__(self) -> None:
        self.in_flight = 0
        """Long-lived calls in flight. Short calls are counted only when they end."""
        self.handled = [0] * len(Code)
        """Finished calls, indexed by gRPC code."""
        self.client_errors = [0] * len(Code)
        """The calls in ``handled`` that failed because of their caller, indexed by gRPC code."""
        self.seconds = 0.0
        """The total duration of finished calls."""
        self.slow = [0] * (len(SECONDS_BOUNDS) + 1)
        """Calls slower than the first bound, indexed by latency bucket."""
        self.received = 0
        """Stream messages received."""
        self.sent = 0
        """Stream messages sent."""
        self.received_bytes = 0
        """JSON request body bytes."""
        self.sent_bytes = 0
        """JSON response body bytes."""
        self.limit_seconds = inf
        """The threshold for calling ``on_slow``."""
        self.on_slow: Callable[[int, float, CallDetails | None], None] | None = None

    def end(self, code: int, seconds: float, call: CallDetails | None = None) -> None:
        """Record a finished call with its gRPC code and duration."""
        self.handled[code] += 1
        self.seconds += seconds
        if seconds > QUICK_SECONDS:
            self.slow[bisect_left(SECONDS_BOUNDS, seconds)] += 1
        if seconds > self.limit_seconds and self.on_slow is not None:
            self.on_slow(code, seconds, call)

    def note_error(self, error: KvError) -> None:
        """Record who caused the error of a call that is also passed to ``end``."""
        self.client_errors[error.code] += is_client_error(error)


type CountedCalls = defaultdict[str, CallCounts]
"""Counters by method path, such as ``/etcdserverpb.KV/Put``. Unknown methods count under ""."""


class MethodTotals(NamedTuple):
    """The totals of one method across both protocols."""

    service: str
    method: str
    kind: str
    started: int
    handled: list[int]
    client_errors: list[int]
    received: int
    sent: int
    seconds: float
    kept: list[int]
    """The number of calls in each latency bucket (not cumulative)."""
    bounds: tuple[float, ...] = SECONDS_BOUNDS


def totals(grpc: CountedCalls, json: CountedCalls) -> list[MethodTotals]:
    """Return each method's totals, combining gRPC and JSON calls."""
    kinds = {row.rpc: _KINDS[row.shape] for row in CALLS} | _HEALTH
    return [_totals(path, kind, grpc[path], json[path]) for path, kind in kinds.items()]


def _totals(path: str, kind: str, grpc: CallCounts, json: CallCounts) -> MethodTotals:
    service, _, method = path[1:].partition("/")
    handled = [sum(pair) for pair in zip(grpc.handled, json.handled, strict=True)]
    ended = sum(handled)
    started = ended + grpc.in_flight + json.in_flight
    slow = [sum(pair) for pair in zip(grpc.slow, json.slow, strict=True)]
    if kind == "unary":
        # A unary call receives one message, and sends one unless it fails.
        received, sent = started, handled[Code.OK]
    else:
        received, sent = grpc.received + json.received, grpc.sent + json.sent
    return MethodTotals(
        service,
        method,
        kind,
        started,
        handled,
        [sum(pair) for pair in zip(grpc.client_errors, json.client_errors, strict=True)],
        received,
        sent,
        grpc.seconds + json.seconds,
        [ended - sum(slow), *slow[1:]],
    )
