"""A gateway without tracing settings leaves traces to its callers and services."""

import pytest

from kvstore.shared.http.trace_headers import HEADER_NAMES
from kvstore.shared.tracing.propagation import passed_through
from kvstore.shared.tracing.settings import read_environment
from tests.kvstore.gateway.messages import Fields, Message, RecordingInstance, call_http1
from tests.kvstore.gateway.outcomes import SPAN, TRACE
from tests.kvstore.gateway.workers import running_gateways

W3C = (b"traceparent", b"00-%b-%b-01" % (TRACE, SPAN))
B3 = (b"b3", b"%b-%b-1" % (TRACE, SPAN))
UNDECIDED = (b"b3", b"%b-%b" % (TRACE, SPAN))
JAEGER = (b"uber-trace-id", b"%b:%b:0:1" % (TRACE, SPAN))
STATE = (b"tracestate", b"a=b")


@pytest.mark.parametrize(
    ("sent", "formats", "received"),
    [
        ([], ["b3"], []),
        ([W3C, STATE], ["b3", "jaeger"], [W3C, STATE, B3, JAEGER]),
        ([B3], ["b3"], [B3, W3C]),
        ([(b"traceparent", b"invalid"), JAEGER], [], [JAEGER, W3C]),
        ([UNDECIDED], ["b3"], [UNDECIDED]),
        ([(b"b3", b"0")], [], [(b"b3", b"0")]),
    ],
)
def test_formats_are_converted(sent: Fields, formats: list[str], received: Fields) -> None:
    assert passed_through(sent, formats) == b"".join(b"%b: %b\r\n" % each for each in received)


@pytest.mark.parametrize(
    ("name", "value", "is_configured"),
    [
        ("OTEL_SERVICE_NAME", "edge", False),
        ("OTEL_TRACES_EXPORTER", "otlp", True),
        ("OTEL_TRACES_SAMPLER", "always_on", True),
    ],
)
def test_tracing_needs_a_collector_or_a_sampler(name: str, value: str, is_configured: bool) -> None:
    assert read_environment({name: value}).is_configured == is_configured


async def test_worker_adds_no_span_by_default(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvstore.gateway.worker.IDLE_GRACE_SECONDS", 0.01)
    instance = await RecordingInstance().start()
    async with running_gateways(monkeypatch) as gateways:
        await gateways.put("services/web/1", f"127.0.0.1:{instance.port}")
        running = await gateways.start()
        for sent in ([], [W3C]):
            await call_http1(running._port, Message(b"GET /", [(b"host", b"web"), *sent]))
            assert [it for it in instance.requests[-1].headers if it[0] in HEADER_NAMES] == sent
    await instance.stop()
