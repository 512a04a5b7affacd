"""Tests that trace a put from the client to every member's disk."""

import json
import time
import urllib.request
from collections.abc import Callable, Iterator
from queue import Empty
from typing import Any

import grpc
import pytest
from opentelemetry.sdk.trace import TracerProvider

from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker
from tests.support.collector import Collector, running_collector, spans_of

pytestmark = pytest.mark.e2e

SECONDS = 20.0
CALLER = "00f067aa0ba902b7"
PARTS = {"log sync", "commit", "apply"}


@pytest.fixture(scope="module")
def collector() -> Iterator[Collector]:
    with running_collector() as server:
        yield server


@pytest.fixture(scope="module")
def traced_cluster(collector: Collector, new_cluster_of_module: ClusterMaker) -> Cluster:
    address = f"--distributed-tracing-address=127.0.0.1:{collector.server_port}"
    return new_cluster_of_module(flags=["--enable-distributed-tracing", address])


def _post(cluster: Cluster, member: int, headers: dict[str, str]) -> None:
    request = urllib.request.Request(
        f"{cluster.urls[member]}/v3/kv/put", b'{"key":"Zm9v","value":"YmFy"}', headers
    )
    urllib.request.urlopen(request, timeout=SECONDS).read()


def _put_rest(cluster: Cluster, member: int, headers: dict[str, str]) -> None:
    url = f"{cluster.urls[member]}/v1/kv/foo"
    request = urllib.request.Request(url, b"bar", headers, method="PUT")
    urllib.request.urlopen(request, timeout=SECONDS).read()


def _put_grpc(cluster: Cluster, member: int, headers: dict[str, str]) -> None:
    port = cluster.members[member].node.client_port
    with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
        put = channel.unary_unary("/etcdserverpb.KV/Put")
        put(b"\x0a\x03foo\x12\x03bar", metadata=list(headers.items()), timeout=SECONDS)


def _trace_spans(collector: Collector, trace_id: str, count: int) -> list[dict[str, Any]]:
    """Wait for ``count`` spans of a trace and return them with attributes keyed by name."""
    spans: list[dict[str, Any]] = []
    until = time.monotonic() + SECONDS
    while len(spans) < count:
        try:
            _, _, body = collector.received.get(timeout=max(0.0, until - time.monotonic()))
        except Empty:
            raise AssertionError(f"only {json.dumps(spans, indent=1)}") from None
        for span in spans_of(body):
            assert span["traceId"] == trace_id, "unexpected trace"
            pairs = {it["key"]: next(iter(it["value"].values())) for it in span["attributes"]}
            spans.append(span | {"attributes": pairs})
    return spans


@pytest.mark.parametrize(
    ("trace_id", "member", "put"),
    [("a" * 32, 0, _post), ("b" * 32, 1, _put_grpc), ("c" * 32, 2, _put_rest)],
    ids=["json", "grpc", "rest"],
)
def test_put_is_one_trace_from_client_to_all_disks(
    collector: Collector,
    traced_cluster: Cluster,
    trace_id: str,
    member: int,
    put: Callable[[Cluster, int, dict[str, str]], None],
):
    put(traced_cluster, member, {"traceparent": f"00-{trace_id}-{CALLER}-00"})
    put(traced_cluster, member, {"traceparent": f"00-{trace_id}-{CALLER}-01"})
    spans = _trace_spans(collector, trace_id, 14)
    (request,) = [span for span in spans if span["kind"] == 2]
    assert request["name"] == "etcdserverpb.KV/Put"
    assert request["parentSpanId"] == CALLER
    names = [node.node.name for node in traced_cluster.members]
    assert request["attributes"]["kvstore.member"] == names[member]

    def parts(span: dict[str, Any]) -> set[str]:
        return {it["name"] for it in spans if it.get("parentSpanId") == span["spanId"]}

    assert parts(request) == {"batch", "answer"} | PARTS
    # The other members work asynchronously, so their spans are linked rather than nested.
    entries = [span for span in spans if span.get("links")]
    assert sorted(span["attributes"]["kvstore.member"] for span in entries) == sorted(
        {*names} - {names[member]}
    )
    for entry in entries:
        assert "parentSpanId" not in entry
        (link,) = entry["links"]
        assert (link["traceId"], link["spanId"]) == (trace_id, request["spanId"])
        assert parts(entry) == PARTS
        assert entry["attributes"]["kvstore.index"] == request["attributes"]["kvstore.index"]
    assert len(spans) == 14


def test_application_span_is_in_same_trace(collector: Collector, traced_cluster: Cluster):
    tracer = TracerProvider().get_tracer("a program")
    with traced_cluster.client() as db, tracer.start_as_current_span("work") as work:
        db.get("foo")
    context = work.get_span_context()
    (span,) = _trace_spans(collector, f"{context.trace_id:032x}", 1)
    assert span["parentSpanId"] == f"{context.span_id:016x}"


def test_read_is_single_span(collector: Collector, traced_cluster: Cluster):
    trace_id = "d" * 32
    request = urllib.request.Request(
        f"{traced_cluster.urls[0]}/v3/kv/range",
        b'{"key":"Zm9v"}',
        {"traceparent": f"00-{trace_id}-{CALLER}-01"},
    )
    urllib.request.urlopen(request, timeout=SECONDS).read()
    (span,) = _trace_spans(collector, trace_id, 1)
    assert (span["name"], span["parentSpanId"]) == ("etcdserverpb.KV/Range", CALLER)
