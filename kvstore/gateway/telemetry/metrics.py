"""The gateway's metrics and their Prometheus exposition.

Each worker keeps its own ``Counts``. Workers exchange them as MessagePack, and ``total`` sums them.
"""

from bisect import bisect_left
from collections.abc import Container, Iterable, Iterator
from itertools import accumulate
from operator import add
from typing import Final

import msgspec

from kvstore.gateway.telemetry.request_record import (
    METHODS,
    OTHER_METHOD,
    RequestOutcome,
    is_failure,
)
from kvstore.util.prometheus import Family, buckets, counter, gauge, label_pairs, labels, render

SECONDS_BOUNDS: Final = (
    0.001,
    0.0025,
    0.005,
    0.01,
    0.025,
    0.05,
    0.1,
    0.25,
    0.5,
    1.0,
    2.5,
    5.0,
    10.0,
    30.0,
)

HTTP2: Final = {
    "broken_connections": "Connections closed because of an HTTP/2 protocol error by the client.",
    "client_resets": "HTTP/2 requests canceled by the client.",
    "floods": "HTTP/2 connections closed because the client flooded them with frames.",
    "refused_streams": "HTTP/2 requests rejected because of the concurrent stream limit.",
    "stream_faults": "Requests reset because of an HTTP/2 protocol error by the client.",
    "untaken": "HTTP/2 responses that the client did not read in time.",
}
"""The help text of each HTTP/2 counter, by its name in ``StreamCounters``."""

_HTTP2_METRIC_NAMES: Final = {"untaken": "send_timeouts"}

STREAM_KINDS: Final = ("websocket", "tunnel", "events", "grpc")
"""Always exported, so that a dashboard shows 0 instead of no data."""

type Pair = tuple[str, str]
type SeriesKey = tuple[str, str, str, int, str]
"""Route, service, method, HTTP status and gRPC status (empty if the request is not gRPC)."""


class RequestSeries(msgspec.Struct, gc=False):
    """Two duration histograms for the requests that share all labels.

    Attributes:
        counts: The non-cumulative bucket counts of total durations.
        upstream_counts: The bucket counts of instance durations, for requests that reached one.
    """

    counts: list[int]
    seconds: float
    upstream_counts: list[int]
    upstream_seconds: float

    def add(self, other: RequestSeries) -> None:
        """Add another series to this one."""
        self.counts = list(map(add, self.counts, other.counts, strict=True))
        self.seconds += other.seconds
        self.upstream_counts = list(
            map(add, self.upstream_counts, other.upstream_counts, strict=True)
        )
        self.upstream_seconds += other.upstream_seconds


def _empty_series() -> RequestSeries:
    size = len(SECONDS_BOUNDS) + 1
    return RequestSeries([0] * size, 0.0, [0] * size, 0.0)


class Counts(msgspec.Struct):
    """The metrics of one worker. Label values come from the routing table, never from a request.

    Attributes:
        requests: By route, service, method, HTTP status and gRPC status.
        retries: By service and reason.
        retry_budget_exhausted: Retries skipped because the budget was exhausted.
        shed: Requests that found no room below ``max_requests``, by service.
        ejections: By service and reason.
        instances: Whether each instance is available, by service and instance.
        resting: Whether each instance rests, by service and instance.
        service_instances: Available instances, by registered or routed service.
        invalid_documents: By kind, and by the version in effect: ``last_valid`` or ``none``.
        open_streams: By kind, such as ``websocket``.
        connections_rejected: Client connections rejected at the connection limit.
        http2: By the names in ``HTTP2``.
        revision: The store revision by which requests are routed.
        revision_age_seconds: The time since the store last confirmed that revision as its latest.
        is_store_connected: Whether the worker is receiving changes.
        certificates: The seconds until each certificate in effect expires, by file.
        rejected_files: The number of replaced files whose previous version is still in effect.
        issuers_failing: The names of the issuers whose keys the last fetch could not load.
        failing_services: The revision of the last change of each service that fails requests.
    """

    requests: dict[SeriesKey, RequestSeries] = {}
    retries: dict[Pair, int] = {}
    retry_budget_exhausted: int = 0
    shed: dict[str, int] = {}
    ejections: dict[Pair, int] = {}
    instances: dict[Pair, bool] = {}
    resting: dict[Pair, bool] = {}
    service_instances: dict[str, int] = {}
    invalid_documents: dict[Pair, int] = {}
    open_streams: dict[str, int] = {}
    connections_open: int = 0
    connections_rejected: int = 0
    http2: dict[str, int] = {}
    revision: int = 0
    revision_age_seconds: float = 0.0
    is_store_connected: bool = False
    spans_dropped: int = 0
    log_lines_dropped: int = 0
    leaked_objects: int = 0
    skipped_collections: int = 0
    certificates: dict[str, int] = {}
    issuers_failing: list[str] = []
    rejected_files: int = 0
    failing_services: dict[str, int] = {}

    def add(self, outcome: RequestOutcome) -> None:
        """Count a completed request."""
        method = METHODS.get(outcome.head.method, OTHER_METHOD)
        status = outcome.counted_status if outcome.error else outcome.status
        key = (outcome.route, outcome.service, method, status, outcome.grpc_status)
        series = self.requests.get(key)
        if series is None:
            series = self.requests[key] = _empty_series()
        seconds = outcome.seconds
        series.counts[bisect_left(SECONDS_BOUNDS, seconds)] += 1
        series.seconds += seconds
        if outcome.instance:
            seconds = outcome.instance_seconds
            series.upstream_counts[bisect_left(SECONDS_BOUNDS, seconds)] += 1
            series.upstream_seconds += seconds
            for retry in outcome.retries:
                increase(self.retries, (outcome.service, retry.why))

    def by_success(self) -> dict[tuple[str, bool], int]:
        """Count completed requests by service and by whether they failed."""
        counts: dict[tuple[str, bool], int] = {}
        for (_, service, _, status, grpc_status), series in self.requests.items():
            has_failed = is_failure(status, grpc_status)
            increase(counts, (service, has_failed), sum(series.counts))
        return counts

    def keep(self, routes: Container[str], services: Container[str]) -> None:
        """Drop all series except those for the given routes and services."""
        self.requests = {
            key: series
            for key, series in self.requests.items()
            if key[0] in routes and key[1] in services
        }
        self.retries = {key: it for key, it in self.retries.items() if key[0] in services}
        self.shed = {name: it for name, it in self.shed.items() if name in services}
        self.ejections = {key: it for key, it in self.ejections.items() if key[0] in services}


def increase[Key](counts: dict[Key, int], key: Key, by: int = 1) -> None:
    """Increment a counter that may not exist yet."""
    counts[key] = counts.get(key, 0) + by


def total(workers: Iterable[Counts]) -> Counts:
    """Combine the metrics of several workers.

    Gauges that should agree take the worst value: the revision is the oldest, and an instance is up
    only if all workers use it.
    """
    known = list(workers)
    result = Counts()
    for counts in known:
        for key, series in counts.requests.items():
            result.requests.setdefault(key, _empty_series()).add(series)
        for pair, count in counts.retries.items():
            increase(result.retries, pair, count)
        for service, count in counts.shed.items():
            increase(result.shed, service, count)
        for pair, count in counts.ejections.items():
            increase(result.ejections, pair, count)
        for kind, count in counts.open_streams.items():
            increase(result.open_streams, kind, count)
        for name, count in counts.http2.items():
            increase(result.http2, name, count)
        result.connections_open += counts.connections_open
        result.connections_rejected += counts.connections_rejected
        for pair, is_up in counts.instances.items():
            result.instances[pair] = result.instances.get(pair, True) and is_up
        result.resting |= counts.resting
        for pair, count in counts.invalid_documents.items():
            result.invalid_documents[pair] = max(count, result.invalid_documents.get(pair, 0))
        for service, revision in counts.failing_services.items():
            result.failing_services[service] = max(
                revision, result.failing_services.get(service, 0)
            )
        for path, left in counts.certificates.items():
            result.certificates[path] = min(left, result.certificates.get(path, left))
        result.rejected_files = max(result.rejected_files, counts.rejected_files)
        result.issuers_failing = sorted({*result.issuers_failing, *counts.issuers_failing})
        result.retry_budget_exhausted += counts.retry_budget_exhausted
        result.spans_dropped += counts.spans_dropped
        result.log_lines_dropped += counts.log_lines_dropped
        result.leaked_objects += counts.leaked_objects
        result.skipped_collections += counts.skipped_collections
    result.revision = min((counts.revision for counts in known), default=0)
    result.revision_age_seconds = max((it.revision_age_seconds for it in known), default=0.0)
    result.is_store_connected = bool(known) and all(it.is_store_connected for it in known)
    return result


def text(counts: Counts) -> str:
    """Render the metrics in the Prometheus text format."""
    return render(families(counts))


def families(counts: Counts) -> Iterator[Family]:
    """Yield all metric families."""
    by_route: dict[str, RequestSeries] = {}
    by_service: dict[str, RequestSeries] = {}
    rows = []
    for (route, service, method, code, call), series in sorted(counts.requests.items()):
        by_route.setdefault(route, _empty_series()).add(series)
        if any(series.upstream_counts):
            by_service.setdefault(service, _empty_series()).add(series)
        grpc_label = {"grpc_status": call} if call else {}
        named = labels(route=route, service=service, method=method, code=code, **grpc_label)
        rows.append((named, sum(series.counts)))
    yield Family(
        "kvstore_gateway_requests_total",
        "counter",
        "Completed requests, by route, service, method and status.",
        rows,
    )
    yield Family(
        "kvstore_gateway_request_duration_seconds",
        "histogram",
        "Time from receiving the request head to sending the last byte of the response.",
        [
            *_histogram(label_pairs(route=route), it.counts, it.seconds)
            for route, it in by_route.items()
        ],
    )
    yield Family(
        "kvstore_gateway_instance_duration_seconds",
        "histogram",
        "Time spent waiting for instances, by service.",
        [
            *_histogram(label_pairs(service=service), it.upstream_counts, it.upstream_seconds)
            for service, it in by_service.items()
        ],
    )
    yield from _other_families(counts)


def _histogram(pairs: str, counts: list[int], seconds: float) -> Iterator[tuple[str, float]]:
    return buckets(f"{pairs},", SECONDS_BOUNDS, list(accumulate(counts)), seconds)


def _other_families(counts: Counts) -> Iterator[Family]:
    # The instance's label is "backend" because Prometheus uses "instance" for the scrape target.
    for name, kind, help_text, values, names in (
        ("retries_total", "counter", "Request retries.", counts.retries, "why"),
        ("ejections_total", "counter", "Instance ejections.", counts.ejections, "why"),
        ("instance_up", "gauge", "Whether the instance is available.", counts.instances, "backend"),
        ("instance_resting", "gauge", "Whether the instance rests.", counts.resting, "backend"),
    ):
        rows = [
            (labels(**{"service": service, names: other}), value)
            for (service, other), value in sorted(values.items())
        ]
        yield Family(f"kvstore_gateway_{name}", kind, help_text, rows)
    yield Family(
        "kvstore_gateway_requests_shed_total",
        "counter",
        "Requests that were not sent because the instances were at their max_requests.",
        [(labels(service=name), count) for name, count in sorted(counts.shed.items())],
    )
    yield Family(
        "kvstore_gateway_service_instances",
        "gauge",
        "Available instances of each registered or routed service.",
        [(labels(service=name), count) for name, count in sorted(counts.service_instances.items())],
    )
    yield Family(
        "kvstore_gateway_failing_service_revision",
        "gauge",
        "Store revision of the last change of each service that is degraded by failed requests.",
        [(labels(service=name), it) for name, it in sorted(counts.failing_services.items())],
    )
    yield Family(
        "kvstore_gateway_invalid_documents",
        "gauge",
        "Stored documents that are invalid, by kind and by the version in effect.",
        [
            (labels(kind=kind, in_effect=in_effect), count)
            for (kind, in_effect), count in sorted(counts.invalid_documents.items())
        ],
    )
    yield gauge(
        "kvstore_gateway_issuers_failing",
        "Issuers whose keys a worker could not load at its last attempt.",
        len(counts.issuers_failing),
    )
    yield gauge(
        "kvstore_gateway_rejected_files",
        "Replaced certificates and other files whose previous version is still in effect.",
        counts.rejected_files,
    )
    yield Family(
        "kvstore_gateway_certificate_seconds_left",
        "gauge",
        "Seconds until the certificate in effect expires (negative afterward), by file.",
        [(labels(file=path), left) for path, left in sorted(counts.certificates.items())],
    )
    kinds = [(labels(kind=kind), count) for kind, count in sorted(counts.open_streams.items())]
    yield Family("kvstore_gateway_open_streams", "gauge", "Open long-lived streams.", kinds)
    for family in _unlabeled(counts):
        yield family._replace(name=f"kvstore_gateway_{family.name}")


def _unlabeled(counts: Counts) -> Iterator[Family]:
    yield gauge("connections_open", "Open client connections.", counts.connections_open)
    yield counter(
        "connections_rejected_total",
        "Client connections rejected at the connection limit.",
        counts.connections_rejected,
    )
    for name, help_text in HTTP2.items():
        metric = _HTTP2_METRIC_NAMES.get(name, name)
        yield counter(f"http2_{metric}_total", help_text, counts.http2.get(name, 0))
    yield counter(
        "retry_budget_exhausted_total",
        "Retries skipped because the retry budget was exhausted.",
        counts.retry_budget_exhausted,
    )
    yield gauge("revision", "Store revision used for routing.", counts.revision)
    yield gauge(
        "revision_age_seconds",
        "Time since the store last confirmed that the revision is its latest.",
        counts.revision_age_seconds,
    )
    yield gauge(
        "store_connected",
        "Whether the gateway is receiving changes from the store.",
        counts.is_store_connected,
    )
    yield counter(
        "spans_dropped_total", "Spans that did not reach the collector.", counts.spans_dropped
    )
    yield counter(
        "log_lines_dropped_total", "Requests missing from the access log.", counts.log_lines_dropped
    )
    yield counter(
        "gc_leaked_objects_total",
        "Objects in reference cycles that the hourly full garbage collection freed.",
        counts.leaked_objects,
    )
    yield counter(
        "gc_skipped_total",
        "Full garbage collections skipped because they could take too long.",
        counts.skipped_collections,
    )
