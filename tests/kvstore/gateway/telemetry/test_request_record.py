"""Each failure has a cause in the access log, and counts as no success."""

from unittest import mock

import pytest

from kvstore.gateway.telemetry.access_log import line
from tests.kvstore.gateway.outcomes import outcome
from tests.kvstore.gateway.support import FakeInstance, Reader, Writer, gateway
from tests.support.waiting import until

GET = b"GET / HTTP/1.1\r\nHost: web\r\n\r\n"
BAD_CHUNK = b"PUT / HTTP/1.1\r\nHost: web\r\nTransfer-Encoding: chunked\r\n\r\nxyz\r\n"
RESPONSE = b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\nhalf"


@pytest.mark.parametrize(
    ("sent", "response", "logged", "counted", "cause"),
    [
        (GET, RESPONSE % (200, 4), 200, 200, ""),
        (GET, RESPONSE % (502, 4), 502, 502, ""),
        (GET, RESPONSE % (200, 9), 200, 502, "finish its response: the connection was closed"),
        (GET, b"", 502, 502, "Service web did not respond: 127.0.0.1"),
        (GET.replace(b"web", b"other"), b"", 404, 404, "There is no service other"),
        (BAD_CHUNK, b"", 0, 0, "chunk"),
    ],
)
async def test_failure_is_logged_and_counted(
    sent: bytes, response: bytes, logged: int, counted: int, cause: str
) -> None:
    async def respond(_head: bytes, _reader: Reader, writer: Writer) -> None:
        writer.write(response)
        writer.close()

    async with gateway(await FakeInstance(respond).start()) as front:
        records = front.dispatcher._records
        records._access_log = log = mock.Mock()
        _, writer = await front.open()
        writer.write(sent)
        await until(lambda: log.add.called)
        writer.close()
    entry = line(*log.add.call_args.args)
    assert (entry.status, bool(entry.error)) == (logged, bool(cause))
    assert cause in entry.error
    assert [status for _, _, _, status, _ in records.counts.requests] == [counted]


def test_leaving_a_stream_is_no_failure() -> None:
    left = outcome(error="client_lost", is_stream=True)
    assert (left.counted_status, left.failure) == (200, "")
    assert outcome(error="client_lost").counted_status == 0


def test_cause_is_truncated() -> None:
    assert len(outcome(cause="x" * 2000).failure) == 1024
