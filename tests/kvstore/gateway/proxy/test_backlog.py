"""Slow streams hold a bounded amount of memory, and do not block other calls."""

import asyncio
from contextlib import closing

import pytest
from h2 import events
from h2.connection import H2Connection
from h2.errors import ErrorCodes

from kvstore.gateway.proxy import backlog
from kvstore.gateway.proxy.backlog import BacklogLimit
from kvstore.shared.http.client import Pool
from kvstore.shared.http.h2.limits import Http2Limits
from kvstore.shared.http.server_http2 import ServerProtocol
from tests.kvstore.gateway.support import FakeInstance, Gateway, Reader, Writer, gateway
from tests.support.waiting import until

UNREAD_BYTES = 60_000


async def _respond(head: bytes, reader: Reader, writer: Writer) -> None:
    del head, reader
    writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % UNREAD_BYTES)
    writer.write(bytes(UNREAD_BYTES))


def _backlog_bytes(front: Gateway) -> int:
    clients = front.server.connections
    return sum(each.backlog_bytes for each in clients if isinstance(each, ServerProtocol))


async def _exchange_ping(
    client: H2Connection, reader: Reader, writer: Writer
) -> list[events.Event]:
    """Send the pending frames, and return the events until the gateway has processed them."""
    client.ping(b"12345678")
    writer.write(client.data_to_send())
    received: list[events.Event] = []
    while not any(isinstance(each, events.PingAckReceived) for each in received):
        data = await reader.read(65536)
        assert data, "the gateway closed the connection"
        received += client.receive_data(data)
    return received


class StalledClient:
    """An HTTP/2 client that grants its streams no window."""

    def __init__(self, front: Gateway, reader: Reader, writer: Writer) -> None:
        self._front, self._reader, self._writer = front, reader, writer
        self._connection = H2Connection()
        self._connection.initiate_connection()
        self._connection.update_settings({4: 0})

    async def request(self) -> None:
        """Send a request, and wait until the gateway holds its whole response."""
        before = _backlog_bytes(self._front)
        fields = {":method": "GET", ":path": "/", ":scheme": "http", ":authority": "web"}
        stream_id = self._connection.get_next_available_stream_id()
        self._connection.send_headers(stream_id, list(fields.items()), end_stream=True)
        self._writer.write(self._connection.data_to_send())
        await until(lambda: _backlog_bytes(self._front) == before + UNREAD_BYTES)
        # The next response waits less long, even on a clock with coarse steps.
        now = self._front.dispatcher.now()
        await until(lambda: self._front.dispatcher.now() > now)

    async def read(self, stream_id: int) -> None:
        """Take a few bytes of one response."""
        before = _backlog_bytes(self._front)
        self._connection.increment_flow_control_window(100, stream_id)
        self._writer.write(self._connection.data_to_send())
        await until(lambda: _backlog_bytes(self._front) < before)

    async def canceled(self) -> list[int]:
        """Return the streams that the gateway has reset so far."""
        received = await _exchange_ping(self._connection, self._reader, self._writer)
        resets = [each for each in received if isinstance(each, events.StreamReset)]
        assert all(each.error_code == ErrorCodes.ENHANCE_YOUR_CALM for each in resets)
        return [each.stream_id for each in resets]

    def close(self) -> None:
        self._writer.close()


@pytest.mark.parametrize(
    ("limit", "responses", "canceled"),
    [
        ("CLIENT_BYTES_MAX", 3, ([], [])),
        ("CLIENT_BYTES_MAX", 2, ([], [1])),
        ("TOTAL_BYTES_MAX", 4, ([], [])),
        ("TOTAL_BYTES_MAX", 2, ([1], [1])),
    ],
)
async def test_streams_that_waited_longest_are_canceled_above_a_limit(
    limit: str,
    responses: int,
    canceled: tuple[list[int], list[int]],
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(backlog, limit, responses * UNREAD_BYTES)
    async with gateway(await FakeInstance(_respond).start()) as front, asyncio.timeout(30):
        with (
            closing(StalledClient(front, *await front.open())) as modest,
            closing(StalledClient(front, *await front.open())) as greedy,
        ):
            for client in (modest, greedy, greedy, greedy):
                await client.request()
            BacklogLimit([front.server]).check()
            assert (await modest.canceled(), await greedy.canceled()) == canceled
    assert ("waited longest" in caplog.text) == any(canceled)


@pytest.mark.parametrize(
    ("stall_seconds", "responses_max", "canceled"), [(600, 4, []), (600, 3, [3]), (0, 4, [3, 5])]
)
async def test_client_exceeds_its_limit_while_it_reads_and_the_worker_has_room(
    stall_seconds: float, responses_max: int, canceled: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backlog, "STALL_SECONDS", stall_seconds)
    monkeypatch.setattr(backlog, "CLIENT_BYTES_MAX", UNREAD_BYTES)
    monkeypatch.setattr(backlog, "TOTAL_BYTES_MAX", responses_max * UNREAD_BYTES)
    async with gateway(await FakeInstance(_respond).start()) as front, asyncio.timeout(30):
        with (
            closing(StalledClient(front, *await front.open())) as modest,
            closing(StalledClient(front, *await front.open())) as greedy,
        ):
            for client in (modest, greedy, greedy, greedy):
                await client.request()
            await greedy.read(1)
            BacklogLimit([front.server]).check()
            assert (await modest.canceled(), await greedy.canceled()) == ([], canceled)


async def test_http1_client_counts_toward_the_total(monkeypatch: pytest.MonkeyPatch) -> None:
    async def pour(head: bytes, reader: Reader, writer: Writer) -> None:
        del head, reader
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        while True:
            writer.write(bytes(1 << 20))
            await writer.drain()

    monkeypatch.setattr(backlog, "TOTAL_BYTES_MAX", 0)
    async with gateway(await FakeInstance(pour).start()) as front:
        limit = BacklogLimit([front.server])
        _, writer = await front.open()
        with closing(writer):
            writer.write(b"GET / HTTP/1.1\r\nHost: web\r\n\r\n")
            await until(lambda: front.dispatcher._in_flight)

            def is_canceled() -> bool:
                limit.check()
                return not front.dispatcher._in_flight

            await until(is_canceled)


async def test_paused_uploads_count_but_leave_the_connection_window_open(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def never(pool: Pool, seconds: float) -> None:
        del pool, seconds
        await asyncio.Event().wait()

    monkeypatch.setattr(Pool, "connect", never)
    fields = {":method": "POST", ":path": "/", ":scheme": "http", ":authority": "web"}
    async with gateway(await FakeInstance(_respond).start()) as front, asyncio.timeout(30):
        reader, writer = await front.open()
        with closing(writer):
            client = H2Connection()
            client.initiate_connection()
            # More than a member lets a connection hold.
            while _backlog_bytes(front) < Http2Limits().stream_held_bytes_max * 1.2:
                stream_id = client.get_next_available_stream_id()
                client.send_headers(stream_id, list(fields.items()))
                while True:
                    await _exchange_ping(client, reader, writer)
                    assert client.outbound_flow_control_window, "other calls are blocked"
                    window = client.local_flow_control_window(stream_id)
                    if not window:
                        break
                    for sent in range(0, window, 16_000):
                        client.send_data(stream_id, bytes(min(window - sent, 16_000)))
            monkeypatch.setattr(backlog, "CLIENT_BYTES_MAX", 1 << 20)
            BacklogLimit([front.server]).check()
            assert 0 < _backlog_bytes(front) <= 1 << 20
