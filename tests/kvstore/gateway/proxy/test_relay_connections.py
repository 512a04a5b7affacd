"""Misbehaving client and instance connections do not affect other requests."""

import asyncio
import socket
import struct

import pytest

from kvstore.gateway.worker import CONNECTIONS_MAX, connections_max
from kvstore.shared.http.client import IDLE_SECONDS_MAX, ClientConnection, Pool
from tests.kvstore.gateway.support import FakeInstance, Reader, Writer, echo_request, gateway

GET = b"GET /web/a?b=c HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
MIB = 1 << 20


async def test_completed_request_is_not_retried(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    connects, fails = asyncio.Event(), asyncio.Event()

    async def fail_late(pool: Pool, seconds: float) -> ClientConnection:
        del pool, seconds
        connects.set()
        await fails.wait()
        raise ConnectionRefusedError

    first, second = (
        await FakeInstance(echo_request).start(),
        await FakeInstance(echo_request).start(),
    )
    async with gateway(first, second) as front:
        reader, writer = await front.open()
        with monkeypatch.context() as patched:
            patched.setattr(Pool, "connect", fail_late)
            writer.write(b"GET /web/late HTTP/1.1\r\nHost: x\r\n\r\n")
            await connects.wait()
            [relay] = front.dispatcher._in_flight
            relay.expire()
        fails.set()
        assert (await reader.readuntil(b"}\n")).startswith(b"HTTP/1.1 504")
        writer.write(GET)
        assert b"GET /a?b=c" in await reader.read()
        assert len(first.heads + second.heads) == 1
        assert not any(state.in_flight for state in front.dispatcher.balancer._by_key.values())
        writer.close()


async def test_slow_client_does_not_hold_instance_connections() -> None:
    async def long(head: bytes, reader: Reader, writer: Writer) -> None:
        del head, reader
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 60000\r\n\r\n" + bytes(60_000))

    fake = await FakeInstance(long).start()
    async with gateway(fake) as front:
        _, writer = await front.open()
        client: asyncio.Transport = writer.transport  # type: ignore[assignment]
        client.pause_reading()
        writer.write(b"GET /web/ HTTP/1.1\r\nHost: x\r\n\r\n" * 1000)
        before = -1
        while before != len(fake.heads):
            before = len(fake.heads)
            await asyncio.sleep(0.05)
        # The remaining requests are not started, because their responses would fill memory.
        assert before < 1000
        assert not front.dispatcher._in_flight
        assert (await front.send(GET)).endswith(bytes(60_000))
        writer.close()


async def test_close_delimited_response_is_incomplete_after_a_reset() -> None:
    async def reset(head: bytes, reader: Reader, writer: Writer) -> None:
        del head, reader
        writer.write(b"HTTP/1.1 200 OK\r\n\r\nhalf")
        await passed.wait()
        now = struct.pack("ii", 1, 0)
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, now)
        writer.transport.abort()

    passed = asyncio.Event()
    fake = await FakeInstance(reset).start()
    async with gateway(fake) as front:
        reader, writer = await front.open()
        writer.write(GET)
        await reader.readuntil(b"half\r\n")
        passed.set()
        with pytest.raises((asyncio.IncompleteReadError, ConnectionError)):
            await reader.readuntil(b"0\r\n\r\n")
        writer.close()


async def test_idle_connections_are_closed() -> None:
    fake = await FakeInstance(echo_request).start()
    async with gateway(fake) as front:
        await front.send(GET)
        now = asyncio.get_running_loop().time()
        front.dispatcher.balancer.close_expired(now + IDLE_SECONDS_MAX - 1)
        await front.send(GET)
        assert fake.connections == 1
        front.dispatcher.balancer.close_expired(now + IDLE_SECONDS_MAX + 9)
        await front.send(GET)
        assert fake.connections == 2


@pytest.mark.parametrize(
    ("open_files_max", "clients"), [(1024, 480), (1 << 20, CONNECTIONS_MAX), (32, 1)]
)
def test_connection_limit_reserves_files_for_instances(open_files_max: int, clients: int) -> None:
    assert connections_max(open_files_max) == clients


async def test_early_response_is_relayed() -> None:
    async def reject(head: bytes, reader: Reader, writer: Writer) -> None:
        del head, reader
        writer.write(b"HTTP/1.1 413 Too Large\r\nContent-Length: 4\r\n\r\nlong")
        writer.close()

    fake = await FakeInstance(reject).start()
    async with gateway(fake) as front:
        head = b"POST /web/ HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n" % (4 * MIB)
        for _ in range(10):
            response = await front.send(head + bytes(4 * MIB))
            assert response.startswith(b"HTTP/1.1 413")
            assert response.endswith(b"long")


async def test_response_with_bare_lf_fails_immediately() -> None:
    async def careless(head: bytes, reader: Reader, writer: Writer) -> None:
        del head, reader
        writer.write(b"HTTP/1.1 200 OK\nContent-Length: 0\n\n")

    fake = await FakeInstance(careless).start()
    async with gateway(fake) as front:
        reader, writer = await front.open()
        writer.write(GET)
        response = await reader.read()
        assert response.startswith(b"HTTP/1.1 502")
        assert b"CRLF" in response
        writer.close()
