"""The gateway's Prometheus metrics and their aggregation across workers."""

import msgspec

from kvstore.gateway.telemetry.metrics import HTTP2, Counts, total
from kvstore.gateway.telemetry.metrics import text as render
from kvstore.gateway.telemetry.request_record import FailedAttempt
from kvstore.shared.http.h2.limits import StreamCounters
from kvstore.shared.http.request_head import RequestHead
from tests.kvstore.gateway.outcomes import outcome


def _shown(counts: Counts) -> set[str]:
    return {
        it.removeprefix("kvstore_gateway_")
        for it in render(counts).splitlines()
        if not it.startswith("#") and "_bucket" not in it
    }


def test_metrics_of_all_workers_are_summed():
    counts = Counts(revision=812, revision_age_seconds=0.5, is_store_connected=True)
    retries = (FailedAttempt(0, "web-2", "connection_refused"),)
    counts.add(outcome(route="shop", retries=retries, seconds=0.25, instance_seconds=0.125))
    counts.add(outcome(status=404, service="", instance="", seconds=0.25))
    counts.instances[("web", "web-1")] = True
    counts.open_streams["websocket"] = 2
    counts.connections_open, counts.connections_rejected = 3, 4
    counts.http2 = {"client_resets": 5}
    # Round-trip the counts, as between processes.
    other = msgspec.msgpack.decode(msgspec.msgpack.encode(counts), type=Counts)
    assert other == counts
    other.instances[("web", "web-1")] = False
    other.revision = 811
    counts.rejected_files, other.rejected_files = 1, 2
    assert _shown(total([counts, other])) == {
        'requests_total{route="",service="",method="GET",code="404"} 2.0',
        'requests_total{route="shop",service="web",method="GET",code="200"} 2.0',
        'request_duration_seconds_count{route=""} 2.0',
        'request_duration_seconds_sum{route=""} 0.5',
        'request_duration_seconds_count{route="shop"} 2.0',
        'request_duration_seconds_sum{route="shop"} 0.5',
        'instance_duration_seconds_count{service="web"} 2.0',
        'instance_duration_seconds_sum{service="web"} 0.25',
        'retries_total{service="web",why="connection_refused"} 2.0',
        'instance_up{service="web",backend="web-1"} 0.0',
        'open_streams{kind="websocket"} 4.0',
        "connections_open 6.0",
        "issuers_failing 0.0",
        "rejected_files 2.0",
        "connections_rejected_total 8.0",
        "http2_broken_connections_total 0.0",
        "http2_client_resets_total 10.0",
        "http2_floods_total 0.0",
        "http2_refused_streams_total 0.0",
        "http2_stream_faults_total 0.0",
        "http2_send_timeouts_total 0.0",
        "retry_budget_exhausted_total 0.0",
        "revision 811.0",
        "revision_age_seconds 0.5",
        "store_connected 1.0",
        "spans_dropped_total 0.0",
        "log_lines_dropped_total 0.0",
        "gc_leaked_objects_total 0.0",
        "gc_skipped_total 0.0",
    }


def test_failed_grpc_call_is_an_error_despite_http_200():
    counts = Counts()
    for code in ("OK", "NOT_FOUND", "INTERNAL"):
        counts.add(outcome(grpc_status=code))
    counts.add(outcome(status=502))
    counts.add(outcome(status=429, grpc_status="UNAVAILABLE"))
    assert counts.by_success() == {("web", False): 3, ("web", True): 2}
    labels = 'route="",service="web",method="GET",code="200",grpc_status="INTERNAL"'
    assert f"requests_total{{{labels}}} 1.0" in _shown(counts)


def test_bucket_bounds_are_inclusive():
    counts = Counts()
    for seconds in (0.001, 0.0011, 30, 31):
        counts.add(outcome(seconds=seconds))
    (series,) = counts.requests.values()
    assert series.counts == [1, 1, *[0] * 11, 1, 1]


def test_clients_cannot_create_label_values():
    counts = Counts()
    for number in range(100):
        counts.add(outcome(head=RequestHead(b"M%d" % number, b"/%d" % number)))
    assert list(counts.requests) == [("", "web", "_OTHER", 200, "")]


def test_names_from_the_store_are_escaped():
    counts = Counts()
    counts.add(outcome(route='a"} 1\nb\\'))
    assert r'requests_total{route="a\"} 1\nb\\",service="web",method="GET",code="200"} 1.0' in (
        _shown(counts)
    )


def test_series_of_deleted_routes_and_services_are_dropped():
    counts = Counts()
    for service in ("web", "old"):
        counts.add(outcome(service=service, retries=(FailedAttempt(0, "a", "reset"),)))
        counts.ejections[(service, "errors")] = 1
    counts.add(outcome(route="old"))
    counts.keep({""}, {"web"})
    expected = Counts(ejections={("web", "errors"): 1})
    expected.add(outcome(retries=(FailedAttempt(0, "a", "reset"),)))
    assert counts == expected


def test_every_http2_counter_is_exported():
    assert HTTP2.keys() == vars(StreamCounters()).keys()


def test_total_of_no_workers_is_empty():
    assert total([]) == Counts()
