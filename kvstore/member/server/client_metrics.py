"""Metrics for client connections, gRPC methods and REST operations."""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Final, NamedTuple

from kvstore.errors import Code
from kvstore.member.api.rest.stats import OperationCounts
from kvstore.member.api.rpc_failures import FAILURE_CODES, WAITING_METHODS
from kvstore.member.api.rpc_stats import SECONDS_BOUNDS, MethodTotals
from kvstore.member.metrics.definition import Metric, Samples, counter, gauge, histogram
from kvstore.member.node.internal_errors import INTERNAL_ERRORS
from kvstore.member.rpc.fairness.lane import Lane
from kvstore.member.server.counters import Counters
from kvstore.shared.http.connection_limit import ConnectionLimit
from kvstore.util.prometheus import buckets, labels

_CODES: Final = tuple(
    "OK" if code is Code.OK else code.name.title().replace("_", "") for code in Code
)
"""Status code names as gRPC metrics spell them."""


class Clients(NamedTuple):
    """The client counters at the time of a scrape."""

    counts: Counters
    connections: ConnectionLimit
    methods: list[tuple[str, MethodTotals]]
    """Each method's label pairs (without braces) and totals."""
    lanes: Sequence[Lane]
    operations: Mapping[str, OperationCounts]
    entry_timeouts: Mapping[str, int]
    """See ``LockWaiters``."""


def clients(
    counts: Counters,
    connections: ConnectionLimit,
    lanes: Sequence[Lane] = (),
    operations: Mapping[str, OperationCounts] = frozendict(),
    entry_timeouts: Mapping[str, int] = frozendict(),
) -> Clients:
    """Total the calls of each method."""
    methods = [
        (f'grpc_method="{row.method}",grpc_service="{row.service}",grpc_type="{row.kind}"', row)
        for row in counts.methods
    ]
    return Clients(counts, connections, methods, lanes, operations, entry_timeouts)


# --- Calls ----------------------------------------------------------------------------------------


def _per_method(read: Callable[[MethodTotals], int]) -> Callable[[Clients], Samples]:
    return lambda stats: [(f"{{{pairs}}}", read(row)) for pairs, row in stats.methods]


def _handled(stats: Clients) -> Samples:
    """Include zero counts, because a rate-based alert would otherwise miss the first errors."""
    return [
        (f'{{grpc_code="{code}",{pairs}}}', count)
        for pairs, row in stats.methods
        for code, count in zip(_CODES, row.handled, strict=True)
    ]


def _failures(stats: Clients) -> Iterator[tuple[str, float]]:
    """Use the labels of ``_handled``, so that a query can divide one by the other."""
    for pairs, row in stats.methods:
        for code in FAILURE_CODES:
            count = row.handled[code] - row.client_errors[code]
            if code is Code.DEADLINE_EXCEEDED and row.method in WAITING_METHODS:
                count = stats.entry_timeouts.get(row.method, 0)
            yield f'{{grpc_code="{_CODES[code]}",{pairs}}}', count


def _requests(stats: Clients) -> Samples:
    counts = Counter[str]()
    for _, row in stats.methods:
        counts["unary" if row.kind == "unary" else "stream"] += row.started
    return [
        (labels(client_api_version="unknown", type=kind), count) for kind, count in counts.items()
    ]


def _succeeded(method: str) -> Callable[[Clients], int]:
    return lambda stats: sum(
        row.handled[Code.OK] for _, row in stats.methods if row.method == method
    )


def _handling_seconds(stats: Clients) -> Iterator[tuple[str, float]]:
    for pairs, row in stats.methods:
        if any(row.kept):
            yield from buckets(f"{pairs},", row.bounds, list(accumulate(row.kept)), row.seconds)


CALLS: Final[tuple[Metric[Clients], ...]] = (
    counter(
        "grpc_server_started_total",
        "RPCs started. Short ones are counted on completion",
        _per_method(lambda row: row.started),
    ),
    counter(
        "grpc_server_handled_total",
        "RPCs completed, also by `grpc_code`; `Canceled` if the client disconnected",
        _handled,
    ),
    counter(
        "kvstore_grpc_failures_total",
        "RPCs that failed with a server error, or were rejected for a quota or limit, also by "
        "`grpc_code`. Omits errors that clients cause, such as an oversized request, a denied "
        "lock, or a timeout while another client holds the lock",
        _failures,
        alert="5% of a method's RPCs fail, and more than three per minute",
    ),
    histogram(
        "grpc_server_handling_seconds",
        "RPC latency for each method that was called, at millisecond resolution",
        _handling_seconds,
        alert="99th percentile of `unary` RPCs above 0.15 s, excluding those that wait or are slow "
        "by design, such as `Lock` and `Authenticate`",
    ),
    counter(
        "grpc_server_msg_received_total",
        "RPC messages received",
        _per_method(lambda row: row.received),
    ),
    counter(
        "grpc_server_msg_sent_total",
        "RPC messages sent",
        _per_method(lambda row: row.sent),
    ),
    counter(
        "etcd_server_client_requests_total",
        "RPCs by `type`: `unary` or `stream`; `client_api_version` is always `unknown`",
        _requests,
    ),
    counter(
        "etcd_mvcc_range_total",
        "Successful `Range` RPCs; etcd also counts ranges in transactions",
        _succeeded("Range"),
    ),
    counter(
        "etcd_mvcc_txn_total",
        "Successful `Txn` RPCs on this member; etcd also counts those on other members, and omits "
        "those with one operation",
        _succeeded("Txn"),
    ),
    counter(
        "etcd_debugging_mvcc_range_total",
        "`etcd_mvcc_range_total` under its name in older etcd versions",
        _succeeded("Range"),
    ),
    counter(
        "etcd_debugging_mvcc_txn_total",
        "`etcd_mvcc_txn_total` under its name in older etcd versions",
        _succeeded("Txn"),
    ),
    counter(
        "etcd_network_client_grpc_received_bytes_total",
        "Message bytes received from clients",
        lambda stats: stats.counts.client_received_bytes,
    ),
    counter(
        "etcd_network_client_grpc_sent_bytes_total",
        "Message bytes sent to clients",
        lambda stats: stats.counts.client_sent_bytes,
    ),
    counter(
        "kvstore_grpc_responses_total",
        "Completed gRPC calls, by numeric `code`",
        lambda stats: [
            (labels(code=code), count)
            for code, count in enumerate(stats.counts.http2.responses)
            if count
        ],
    ),
)


def _rest_requests(stats: Clients) -> Samples:
    """Include zero counts, as ``_handled`` does."""
    return [
        (f'{{operation="{operation}",result="{result}"}}', count)
        for operation, counts in stats.operations.items()
        for result, count in counts.results.items()
    ]


def _rest_seconds(stats: Clients) -> Iterator[tuple[str, float]]:
    for operation, counts in stats.operations.items():
        if any(counts.latencies):
            totals = list(accumulate(counts.latencies))
            yield from buckets(f'operation="{operation}",', SECONDS_BOUNDS, totals, counts.seconds)


REST: Final[tuple[Metric[Clients], ...]] = (
    counter(
        "kvstore_rest_requests_total",
        "REST requests, by `operation` and `result`",
        _rest_requests,
        alert="5% of an operation's requests fail, and more than three per minute",
    ),
    histogram(
        "kvstore_rest_request_seconds",
        "Time from a complete request to the start of its response, for each `operation` that was "
        "called, at millisecond resolution",
        _rest_seconds,
        alert="99th percentile above 0.15 s, with more than three slow requests per minute",
    ),
)


def _checks(stats: Clients) -> Iterator[tuple[str, float]]:
    for (kind, name), counts in sorted(stats.counts.checks.items()):
        for status, count in (("success", counts.succeeded), ("error", counts.failed)):
            yield labels(type=kind, name=name, status=status), count


HEALTH: Final[tuple[Metric[Clients], ...]] = (
    counter(
        "etcd_server_health_success",
        "Successful `/health` checks",
        lambda stats: stats.counts.healthy,
    ),
    counter(
        "etcd_server_health_failures",
        "Failed `/health` checks",
        lambda stats: stats.counts.unhealthy,
        alert="any increase for several minutes",
    ),
    gauge(
        "etcd_server_healthcheck",
        "1 if the last check succeeded, by `type` (`livez`, `readyz`) and `name`; present only "
        "for checks that have run",
        lambda stats: [
            (labels(type=kind, name=name), counts.is_healthy)
            for (kind, name), counts in sorted(stats.counts.checks.items())
        ],
        alert="0 for several minutes",
    ),
    counter(
        "etcd_server_healthchecks_total",
        "Health checks run, by `type`, `name` and `status` (`success`, `error`)",
        _checks,
    ),
)


# --- Connections ----------------------------------------------------------------------------------


CONNECTIONS: Final[tuple[Metric[Clients], ...]] = (
    gauge(
        "kvstore_http_connections_open",
        "Open HTTP/1 and HTTP/2 connections",
        lambda stats: stats.connections.open,
        alert="80% of `--max-connections`",
    ),
    counter(
        "kvstore_http_connections_total",
        "Connections accepted",
        lambda stats: stats.counts.connections_accepted,
    ),
    counter(
        "kvstore_http_connections_rejected_total",
        "Connections rejected at the connection limit",
        lambda stats: stats.connections.rejected,
        alert="any",
    ),
    gauge(
        "kvstore_tls_handshakes_open",
        "TLS handshakes in progress; they count as open connections",
        lambda stats: stats.connections.handshakes_open,
    ),
    counter(
        "kvstore_tls_handshakes_failed_total",
        "Failed TLS handshakes",
        lambda stats: stats.connections.handshakes_failed,
        alert="more than usual: a certificate may have expired",
    ),
    counter(
        "kvstore_http_requests_total",
        "HTTP requests other than gRPC, including REST",
        lambda stats: stats.counts.requests,
    ),
    counter(
        "kvstore_http_responses_total",
        "HTTP responses other than gRPC, by status",
        lambda stats: [
            (labels(code=code), count) for code, count in sorted(stats.counts.responses.items())
        ],
        alert="any 500, unless clients use locks or elections, whose errors have that status",
    ),
    gauge(
        "kvstore_http_streams_open",
        "Open watch, keep-alive and other streams, over JSON and gRPC",
        lambda stats: stats.counts.streams_open,
    ),
    counter(
        "kvstore_http_header_timeouts_total",
        "Connections that timed out before sending request headers",
        lambda stats: stats.counts.late_heads,
    ),
    counter(
        "kvstore_http_malformed_total",
        "Malformed HTTP requests",
        lambda stats: stats.counts.malformed,
    ),
    counter(
        "kvstore_http_internal_errors_total",
        "Requests that failed with an internal error",
        lambda stats: stats.counts.internal_errors + INTERNAL_ERRORS.total,
        alert="any: report a bug",
    ),
    gauge(
        "kvstore_http2_connections_open",
        "Open gRPC connections",
        lambda stats: stats.counts.http2.connections_open,
    ),
    counter(
        "kvstore_http2_broken_connections_total",
        "Connections closed for an HTTP/2 protocol error",
        lambda stats: stats.counts.http2.broken_connections,
    ),
    counter(
        "kvstore_http2_client_resets_total",
        "RPCs canceled by the client",
        lambda stats: stats.counts.http2.client_resets,
    ),
    counter(
        "kvstore_http2_floods_total",
        "Connections closed because the client sent a flood of frames",
        lambda stats: stats.counts.http2.floods,
        alert="any",
    ),
    counter(
        "kvstore_http2_refused_streams_total",
        "RPCs rejected because the client had too many concurrent streams",
        lambda stats: stats.counts.http2.refused_streams,
    ),
    counter(
        "kvstore_http2_stream_faults_total",
        "RPCs reset for an HTTP/2 protocol error",
        lambda stats: stats.counts.http2.stream_faults,
    ),
    counter(
        "kvstore_http2_send_timeouts_total",
        "Responses that the client did not read in time",
        lambda stats: stats.counts.http2.untaken,
    ),
)


# --- Fair scheduling ------------------------------------------------------------------------------


def _per_lane(read: Callable[[Lane], float]) -> Callable[[Clients], Samples]:
    return lambda stats: [(labels(lane=lane.name), read(lane)) for lane in stats.lanes]


QUEUES: Final[tuple[Metric[Clients], ...]] = (
    gauge(
        "kvstore_queue_waiting",
        "Calls waiting for their client's turn",
        _per_lane(lambda lane: lane.waiting),
    ),
    counter(
        "kvstore_queue_calls_total",
        "Calls that had to wait",
        _per_lane(lambda lane: lane.queued_total),
    ),
    counter(
        "kvstore_queue_wait_seconds_total",
        "Time that calls waited before they started",
        _per_lane(lambda lane: lane.waited_seconds),
    ),
    counter(
        "kvstore_queue_rejected_total",
        "Calls rejected because the queue was full, or too long for their deadline",
        _per_lane(lambda lane: lane.rejected_total),
    ),
    counter(
        "kvstore_queue_expired_total",
        "Calls that timed out or were canceled in the queue",
        _per_lane(lambda lane: lane.expired_total),
    ),
    gauge(
        "kvstore_responses_held_bytes",
        "Estimated memory of the large responses that are being sent",
        lambda stats: sum(lane.held_bytes for lane in stats.lanes),
    ),
)
METRICS: Final = (*CALLS, *REST, *HEALTH, *CONNECTIONS, *QUEUES)
