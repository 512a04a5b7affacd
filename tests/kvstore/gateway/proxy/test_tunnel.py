"""Upgrades to protocols other than WebSocket."""

import asyncio
from contextlib import closing

import pytest

from kvstore.gateway.proxy import dispatcher
from kvstore.gateway.proxy.relay import STREAM_SECONDS
from kvstore.routes.parsing.route_parser import read_route
from kvstore.shared.http.head_parser import read_request
from kvstore.shared.http.server_connection import AHEAD_BYTES_MAX
from tests.kvstore.gateway.support import FakeInstance, Reader, Responder, Writer, gateway

REQUEST = b"POST /web/ HTTP/1.1\r\nHost: x\r\nConnection: close, Upgrade\r\nUpgrade: %b\r\n"
CHUNKED = b"Transfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n"


def echo(protocol: bytes, body_end: bytes = b"") -> Responder:
    async def respond(head: bytes, reader: Reader, writer: Writer) -> None:
        if body_end:
            await reader.readuntil(body_end)
        writer.write(b"HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: %b\r\n\r\nhi" % protocol)
        while data := await reader.read(AHEAD_BYTES_MAX):
            writer.write(data)

    return respond


@pytest.mark.parametrize(
    ("body", "body_end"),
    [
        (b"\r\n", b""),
        (b"Content-Length: 2\r\n\r\n{}", b"{}"),
        (CHUNKED + b"0\r\n\r\n", b"0\r\n\r\n"),
    ],
)
@pytest.mark.parametrize("early_bytes", [0, 16 * AHEAD_BYTES_MAX])
async def test_bytes_pass_unchanged_after_101(body: bytes, body_end: bytes, early_bytes: int):
    fake = await FakeInstance(echo(b"SPDY/3.1", body_end)).start()
    async with gateway(fake) as front, asyncio.timeout(30):
        reader, writer = await front.open()
        with closing(writer):
            writer.write(REQUEST % b"websocket,SPDY/3.1" + body + bytes(early_bytes))
            assert b"\r\nUpgrade: SPDY/3.1\r\n" in await reader.readuntil(b"\r\n\r\n")
            writer.write(b"more")
            assert await reader.readexactly(early_bytes + 6) == b"hi%bmore" % bytes(early_bytes)
            assert front.dispatcher.open_streams() == {"tunnel": 1}
    assert b"\r\nUpgrade: websocket, SPDY/3.1\r\n" in fake.heads[0]


@pytest.mark.parametrize("is_silent", [False, True])
async def test_reply_follows_a_half_close(monkeypatch: pytest.MonkeyPatch, is_silent: bool) -> None:
    monkeypatch.setattr(dispatcher, "TICK_SECONDS", 0.01)
    has_ended = asyncio.Event()

    async def respond(head: bytes, reader: Reader, writer: Writer) -> None:
        writer.write(b"HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
        data = await reader.read()
        if is_silent:
            await has_ended.wait()
        else:
            writer.write(data.upper())

    async with gateway(await FakeInstance(respond).start()) as front, asyncio.timeout(30):
        idle = "50ms" if is_silent else "1m"
        route = read_route("r", f"{{service: web, host: x, timeouts: {{idle: {idle}}}}}".encode())
        front.proxy.table = front.proxy.table.with_routes({"r": route})
        reader, writer = await front.open()
        with closing(writer):
            writer.write(REQUEST % b"tcp" + b"\r\n")
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"abc")
            writer.write_eof()
            assert await reader.read() == (b"" if is_silent else b"ABC")
            has_ended.set()
        assert not front.dispatcher.open_streams()


async def test_drain_closes_a_tunnel_without_a_frame(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dispatcher, "TICK_SECONDS", 0.01)
    async with gateway(await FakeInstance(echo(b"tcp")).start()) as front:
        front.dispatcher.draining_since = front.dispatcher.now() - STREAM_SECONDS
        response = await front.send(REQUEST % b"tcp" + b"\r\n")
    assert response.startswith(b"HTTP/1.1 101")
    assert response.partition(b"\r\n\r\n")[2] in (b"", b"hi")


@pytest.mark.parametrize(("protocol", "body"), [(b"h2c", b"\r\n"), (b"tcp", CHUNKED)])
async def test_switch_to_another_protocol_or_within_chunks_fails(protocol: bytes, body: bytes):
    async with gateway(await FakeInstance(echo(protocol)).start()) as front:
        response = await front.send(REQUEST % b"tcp" + body)
    assert response.startswith(b"HTTP/1.1 502")


@pytest.mark.parametrize(
    "offer",
    [
        *(b"h2c", b"H2C", b"h2", b"h2c-14", b"HTTP/2.0", b"http", b"TLS/1.2", b"tls"),
        *(b"tcp, h2c", b"h2c,tcp", b"tcp\r\nUpgrade: h2c", b"websocket\r\nUpgrade: h2c"),
        *(b"tcp h2c", b"h2c;a", b'"h2c"', b""),
    ],
)
def test_protocols_that_would_bypass_the_routes_are_dropped(offer: bytes) -> None:
    assert read_request(REQUEST % offer + b"\r\n").upgrade == b""


def test_upgrade_needs_a_proxy_http_1_1_and_the_connection_option() -> None:
    head = REQUEST % b"tcp" + b"\r\n"
    assert read_request(head).upgrade == b"tcp"
    assert read_request(head, is_proxy=False).upgrade == b""
    assert read_request(head.replace(b"1.1", b"1.0")).upgrade == b""
    assert read_request(head.replace(b", Upgrade", b"")).upgrade == b""
