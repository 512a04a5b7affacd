"""Span export to a scripted collector."""

import gzip
import ssl
from collections.abc import Iterator

import pytest
import trustme
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
    ExportTraceServiceResponse,
)

from kvstore.client import Tls
from kvstore.errors import ConfigError
from kvstore.gateway.telemetry.recorder import Recorder
from kvstore.gateway.telemetry.request_record import FailedAttempt, RequestOutcome
from kvstore.gateway.telemetry.spans import span
from kvstore.member.metrics import traces
from kvstore.shared.tracing import export
from kvstore.shared.tracing.context import Context
from kvstore.shared.tracing.export import Exporter
from kvstore.shared.tracing.sampling import sampler
from kvstore.shared.tracing.settings import read_environment
from kvstore.shared.tracing.spans import Span, encoded
from tests.kvstore.gateway.outcomes import outcome
from tests.support.collector import Collector, Response, parse_export, running_collector, spans_of


def _exporter(collector: Collector, **variables: str) -> Exporter[RequestOutcome]:
    defaults = {"OTEL_EXPORTER_OTLP_ENDPOINT": collector.url, "OTEL_BSP_SCHEDULE_DELAY": "0"}
    return Exporter(read_environment(defaults | variables), "kvstore.gateway", span, lambda: 0.0)


@pytest.fixture
def collector(monkeypatch: pytest.MonkeyPatch) -> Iterator[Collector]:
    monkeypatch.setattr(export, "_PAUSE_SECONDS", 0)
    with running_collector() as server:
        yield server


def test_one_trace_joins_caller_gateway_and_backend(collector: Collector):
    exporter = _exporter(collector, OTEL_EXPORTER_OTLP_HEADERS="authorization=Bearer%20x")
    tracer = Recorder(sampler(0), exporter)
    caller = b"00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
    context = tracer.begin([(b"traceparent", caller)])
    tracer.end(outcome(context=context))
    path, headers, body = collector.received.get(timeout=10)
    assert (path, headers["Content-Type"], headers["authorization"]) == (
        "/v1/traces",
        "application/json",
        "Bearer x",
    )
    (span,) = spans_of(body)
    assert span["traceId"].encode() == context.trace_id == caller[3:35]
    assert span["parentSpanId"].encode() == caller[36:52]
    assert span["spanId"].encode() == context.span_id
    exporter.close(10)
    assert exporter.dropped == 0


def test_one_connection_serves_many_exports(collector: Collector):
    exporter = _exporter(collector, OTEL_EXPORTER_OTLP_COMPRESSION="gzip")
    for _ in range(3):
        assert exporter._handle([outcome()]) == 0
    assert len(collector.connections) == 1
    assert len(spans_of(gzip.decompress(collector.received.get()[2]))) == 1
    exporter.close(10)


def test_idle_connection_closed_by_the_collector_loses_no_spans(collector: Collector, caplog):
    exporter = _exporter(collector)
    # The collector closes the connection without announcing it.
    collector.responses = [(200, {"Keep-Alive": "timeout=0"}, b"{}")]
    for _ in range(2):
        assert exporter._handle([outcome()]) == 0
    assert len(collector.connections) == 2
    assert caplog.records == []
    exporter.close(10)


@pytest.mark.parametrize(
    ("responses", "lost", "requests"),
    [
        ([(503, {"Retry-After": "0"}, b""), (429, {}, b"")], 0, 3),
        ([(502, {}, b"")] * 9, 2, 4),
        # These must not be retried.
        ([(400, {}, b"")], 2, 1),
        ([(500, {}, b"")], 2, 1),
        ([(302, {"Location": "/elsewhere"}, b"")], 2, 1),
        ([(200, {}, b'{"partialSuccess":{"rejectedSpans":"1","errorMessage":"old"}}')], 1, 1),
        ([(200, {}, b'{"partialSuccess":{"rejectedSpans":"?"}}')], 0, 1),
        ([(200, {}, b"<html>")], 0, 1),
        ([(204, {}, b"")], 0, 1),
    ],
)
def test_collector_response_decides_retries_and_losses(
    collector: Collector, responses: list[Response], lost: int, requests: int
):
    exporter = _exporter(collector)
    collector.responses = list(responses)
    assert exporter._handle([outcome(), outcome()]) == lost
    assert collector.received.qsize() == requests
    exporter.close(10)


def test_requests_do_not_wait_for_a_hung_collector(collector: Collector):
    collector.may_respond.clear()
    exporter = _exporter(collector, OTEL_BSP_MAX_QUEUE_SIZE="100")
    exporter.add(outcome())
    collector.received.get(timeout=10)
    for _ in range(100 + 10):
        exporter.add(outcome())
    assert exporter.dropped == 10
    (lost,) = traces.METRICS
    assert (lost.read(exporter), lost.read(None)) == (10, 0)
    exporter.close(0)
    assert exporter.dropped == 1 + 100 + 10


def test_collector_outage_and_recovery_are_logged_once(collector: Collector, caplog):
    collector.may_respond.clear()
    exporter = _exporter(
        collector, OTEL_EXPORTER_OTLP_TIMEOUT="1", OTEL_EXPORTER_OTLP_HEADERS="key=secret"
    )
    assert exporter._handle([outcome()]) == 1
    assert exporter._handle([outcome()]) == 1
    assert "timed out" in caplog.text
    collector.may_respond.set()
    exporter._connection._seconds = 10
    assert exporter._handle([outcome()]) == 0
    assert len(caplog.records) == 2
    assert "resumed; 0 spans dropped" in caplog.text
    assert "secret" not in caplog.text
    exporter.close(10)


@pytest.mark.parametrize("text", [None, "no certificate"])
def test_unreadable_certificates_are_named_in_the_error(tmp_path, text: str | None):
    path = tmp_path / "ca.pem"
    if text is not None:
        path.write_text(text)
    variables = {
        "OTEL_EXPORTER_OTLP_ENDPOINT": "https://127.0.0.1:1",
        "OTEL_EXPORTER_OTLP_CERTIFICATE": str(path),
    }
    with pytest.raises(ConfigError, match=r"ca\.pem \(.+\); expected a PEM certificate file"):
        Exporter(read_environment(variables), "tests", span, jitter=lambda: 0.0)


def test_the_client_certificate_is_presented_to_the_collector(collector: Collector, tmp_path):
    authority, ca, pem = trustme.CA(), tmp_path / "ca.pem", tmp_path / "client.pem"
    authority.cert_pem.write_to_path(ca)
    client = authority.issue_cert("client")
    client.cert_chain_pems[0].write_to_path(pem)
    client.private_key_pem.write_to_path(tmp_path / "client.key")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ca)
    context.verify_mode = ssl.CERT_REQUIRED
    authority.issue_cert("127.0.0.1").configure_cert(context)
    collector.socket = context.wrap_socket(collector.socket, server_side=True)
    variables = {
        "OTEL_EXPORTER_OTLP_ENDPOINT": collector.url.replace("http", "https"),
        "OTEL_EXPORTER_OTLP_CERTIFICATE": str(ca),
        "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE": str(pem),
    }
    with pytest.raises(ConfigError, match="expected a PEM certificate and an unencrypted key"):
        _exporter(collector, **variables)
    variables["OTEL_EXPORTER_OTLP_TRACES_CLIENT_KEY"] = str(tmp_path / "client.key")
    exporter = _exporter(collector, **variables)
    assert exporter._handle([outcome()]) == 0
    assert collector.received.get()[1]["User-Agent"].startswith("kvstore-otlp-exporter-python/")
    exporter.close(10)


def test_collector_is_verified_by_the_same_rules_as_members(
    collector: Collector, tmp_path, monkeypatch
):
    contexts = []
    wrap_socket = ssl.SSLContext.wrap_socket

    def record(context, *arguments, **options):
        contexts.append(context)
        return wrap_socket(context, *arguments, **options)

    intermediate, ca = trustme.CA().create_child_ca(), tmp_path / "ca.pem"
    intermediate.cert_pem.write_to_path(ca)
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    intermediate.issue_cert("127.0.0.1").configure_cert(server)
    collector.socket = server.wrap_socket(collector.socket, server_side=True)
    monkeypatch.setattr(ssl.SSLContext, "wrap_socket", record)
    exporter = _exporter(
        collector,
        OTEL_EXPORTER_OTLP_ENDPOINT=collector.url.replace("http", "https"),
        OTEL_EXPORTER_OTLP_CERTIFICATE=str(ca),
    )
    exporter._handle([outcome()])
    assert collector.received.get(timeout=10)
    exporter.close(10)
    flags = {each.verify_flags for each in contexts if each is not server}
    assert flags == {Tls(ca_file=str(ca)).context().verify_flags}


def test_protobuf_exports_equal_json_exports(collector: Collector):
    context = Context(b"a" * 32, b"b" * 16, True, b"c" * 16, state=b"vendor=1")
    retry = FailedAttempt(at_ns=2**62, instance="é", why="reset")
    spans = [
        span(outcome(context=context, status=502, retries=(retry,))),
        encoded(Span(context, "x" * 300, 1, 1, 2, {"n": -1}, follows=b"d" * 16, error="failed")),
    ]
    for protocol in ("http/json", "http/protobuf"):
        variables = {"ENDPOINT": collector.url, "PROTOCOL": protocol}
        settings = read_environment({f"OTEL_EXPORTER_OTLP_{k}": v for k, v in variables.items()})
        exporter = Exporter[dict](settings, "tests", lambda made: made, lambda: 0.0)
        assert exporter._handle(spans) == 0
        exporter.close(10)
    (_, _, as_json), (_, headers, as_protobuf) = collector.received.get(), collector.received.get()
    assert headers["Content-Type"] == "application/x-protobuf"
    assert ExportTraceServiceRequest.FromString(as_protobuf) == parse_export(as_json)


@pytest.mark.parametrize("rejected", [0, 1, 300])
def test_a_partial_success_in_protobuf_is_counted(collector: Collector, rejected: int, caplog):
    response = ExportTraceServiceResponse()
    response.partial_success.rejected_spans = rejected
    response.partial_success.error_message = "too old " * 20
    headers = {"Content-Type": "application/x-protobuf"}
    collector.responses = [(200, headers, response.SerializeToString())]
    exporter = _exporter(collector, OTEL_EXPORTER_OTLP_PROTOCOL="http/protobuf")
    assert exporter._handle([outcome()] * 300) == rejected
    assert ("too old" in caplog.text) == bool(rejected)
    exporter.close(10)


def test_retry_after_accepts_seconds_and_dates():
    assert export._retry_after_seconds("7") == 7
    assert export._retry_after_seconds("Fri, 31 Dec 9999 23:59:59 GMT") > 1e9
    for value in ("Sun, 06 Nov 1994 08:49:37 GMT", "soon", "-1", ""):
        assert export._retry_after_seconds(value) == 0


class _RecordingExporter(Exporter[RequestOutcome]):
    def __init__(self) -> None:
        self.outcomes: list[RequestOutcome] = []

    def add(self, item: RequestOutcome) -> None:
        self.outcomes.append(item)


def test_errors_are_recorded_for_traces_that_start_here():
    taken = _RecordingExporter()
    tracer = Recorder(sampler(0, keeps_errors=True), taken)
    new = tracer.begin([])
    continued = tracer.begin([(b"b3", b"1" * 32 + b"-" + b"2" * 16 + b"-0")])
    for context in (new, continued):
        for status, error in ((200, ""), (404, ""), (502, ""), (0, "client_lost")):
            tracer.end(outcome(context=context, status=status, error=error))
    assert [it.status for it in taken.outcomes] == [502, 0]
    assert {it.context.span_id for it in taken.outcomes} == {new.span_id}


def test_context_propagates_without_an_exporter():
    drawn: list[int] = []

    def random_bytes(size: int) -> bytes:
        drawn.append(size)
        return bytes(range(1, 25)) * (size // 24)

    tracer = Recorder(sampler(1), random_bytes=random_bytes)
    contexts = [tracer.begin([]) for _ in range(129)]
    assert len(drawn) == 2
    assert contexts[0].trace_id == bytes(range(1, 17)).hex().encode()
    assert contexts[0].span_id == bytes(range(17, 25)).hex().encode()
    tracer.end(outcome(context=contexts[0]))
