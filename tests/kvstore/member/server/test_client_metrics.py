"""/metrics exports the client counters correctly."""

from typing import Any

from kvstore.errors import Code
from kvstore.member.api.rpc_stats import SECONDS_BOUNDS
from kvstore.member.server.counters import Counters
from tests.kvstore.member.metric_samples import samples_of

PUT = "/etcdserverpb.KV/Put"
WATCH = "/etcdserverpb.Watch/Watch"
OF_PUT = ("Put", "etcdserverpb.KV", "unary")
OF_WATCH = ("Watch", "etcdserverpb.Watch", "bidi_stream")


def test_http2_and_grpc_are_shown():
    counters = Counters()
    http2 = counters.http2
    names = ["broken_connections", "client_resets", "floods", "refused_streams", "stream_faults"]
    for number, name in enumerate(names, start=1):
        setattr(http2, name, number)
    # Any object with both byte counters can stand in for a connection.
    connection: Any = http2
    http2.connections.add(connection)
    for code, count in ((Code.OK, 7), (Code.NOT_FOUND, 2)):
        for _ in range(count):
            http2.calls[PUT].end(code, 0.0)
    samples = samples_of(counters)
    for number, name in enumerate(names, start=1):
        assert samples[f"kvstore_http2_{name}_total",] == number
    assert samples["kvstore_http2_connections_open",] == 1
    responses = {key[1]: value for key, value in samples.items() if "grpc_responses" in key[0]}
    assert responses == {"0": 7, "5": 2}


def test_json_calls_count_under_their_grpc_method():
    counters = Counters()
    grpc, json = counters.http2.calls[PUT], counters.json_calls[PUT]
    grpc.in_flight = 1
    grpc.end(Code.OK, 0.001)
    grpc.end(Code.RESOURCE_EXHAUSTED, 0.2)
    json.end(Code.OK, 0.3)
    json.received_bytes, json.sent_bytes = 10, 20
    counters.http2.received_bytes, counters.http2.sent_bytes = 300, 400
    samples = samples_of(counters)
    assert samples["grpc_server_started_total", *OF_PUT] == 4
    assert samples["grpc_server_handled_total", "OK", *OF_PUT] == 2
    assert samples["grpc_server_handled_total", "ResourceExhausted", *OF_PUT] == 1
    # Zero counts are exported, so that the first occurrence shows as an increase.
    assert samples["grpc_server_handled_total", "Unavailable", *OF_PUT] == 0
    assert samples["grpc_server_msg_received_total", *OF_PUT] == 4
    assert samples["grpc_server_msg_sent_total", *OF_PUT] == 2
    assert samples["etcd_network_client_grpc_received_bytes_total",] == 310
    assert samples["etcd_network_client_grpc_sent_bytes_total",] == 420


def test_open_streams_are_started_but_not_handled():
    counters = Counters()
    for calls, began in ((counters.http2.calls, 5), (counters.json_calls, 3)):
        calls[WATCH].in_flight = began
        calls[WATCH].sent = 10
        calls[WATCH].end(Code.CANCELED, 100.0)
    samples = samples_of(counters)
    assert samples["grpc_server_started_total", *OF_WATCH] == 10
    assert samples["grpc_server_handled_total", "Canceled", *OF_WATCH] == 2
    assert samples["grpc_server_msg_sent_total", *OF_WATCH] == 20


def test_latency_buckets_are_cumulative():
    counters = Counters()
    times = [0.0, 0.005, 0.0051, 0.01, 0.15, 10.0, 10.1]
    for seconds in times:
        counters.http2.calls[PUT].end(Code.OK, seconds)
    samples = samples_of(counters)
    name = "grpc_server_handling_seconds"
    method, service, kind = OF_PUT
    for bound in SECONDS_BOUNDS:
        kept = sum(seconds <= bound for seconds in times)
        assert samples[f"{name}_bucket", method, service, kind, str(bound)] == kept
    assert samples[f"{name}_bucket", method, service, kind, "+Inf"] == len(times)
    assert samples[f"{name}_count", *OF_PUT] == len(times)
    assert samples[f"{name}_sum", *OF_PUT] == sum(times)


def test_calls_are_exported_by_type_and_under_etcd_names():
    counters = Counters()
    counters.http2.calls["/etcdserverpb.KV/Range"].end(Code.OK, 0.0)
    counters.json_calls["/etcdserverpb.KV/Range"].end(Code.OK, 0.0)
    counters.http2.calls["/etcdserverpb.KV/Range"].end(Code.OUT_OF_RANGE, 0.0)
    counters.json_calls["/etcdserverpb.KV/Txn"].end(Code.OK, 0.0)
    counters.http2.calls[WATCH].in_flight = 2
    samples = samples_of(counters)
    assert samples["etcd_server_client_requests_total", "unknown", "unary"] == 4
    assert samples["etcd_server_client_requests_total", "unknown", "stream"] == 2
    assert samples["etcd_mvcc_range_total",] == 2
    assert samples["etcd_mvcc_txn_total",] == 1


def test_health_check_exports_last_result_and_counts():
    counters = Counters()
    for is_healthy in (True, False, False):
        counters.note_check("readyz", "linearizable_read", is_healthy)
    samples = samples_of(counters)
    check = ("linearizable_read", "readyz")
    assert samples["etcd_server_healthcheck", *check] == 0
    name, kind = check
    assert samples["etcd_server_healthchecks_total", name, "success", kind] == 1
    assert samples["etcd_server_healthchecks_total", name, "error", kind] == 2
