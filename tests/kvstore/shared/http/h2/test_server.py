"""The HTTP/1 port also serves HTTP/2, through the same handler interface."""

import asyncio
from typing import Any

import pytest
from hpack import Decoder, Encoder

from kvstore.shared.http.bodies import CHUNKED
from kvstore.shared.http.errors import HttpError
from kvstore.shared.http.h2.frames import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    PREFACE,
    RST_STREAM,
    SETTINGS,
    WINDOW_UPDATE,
    ErrorCode,
    frame,
)
from kvstore.shared.http.h2.limits import Http2Limits
from kvstore.shared.http.head_parser import Request
from kvstore.shared.http.interfaces import Exchange
from kvstore.shared.http.server import Server
from kvstore.shared.http.server_http2 import ServerStream
from tests.kvstore.shared.http.h2.client_wire import Transport
from tests.kvstore.shared.http.h2.raw import data, frames_of

REQUEST = [(":method", "POST"), (":scheme", "http"), (":path", "/a"), (":authority", "x")]
OK = b"HTTP/1.1 200 OK\r\nX-Mine: 1\r\n"


class Place(Transport):
    """A server, one connection, and the handler's recorded events."""

    def __init__(self) -> None:
        super().__init__()
        self.lost = 0
        self.server = Server(self, self._count)
        self.protocol = self.server()
        self.protocol.connection_made(self)
        self.encoder: Any = Encoder()
        self.decoder = Decoder()
        self.exchanges: list[Exchange] = []
        self.requests: list[Request] = []
        self.body = b""

    def _count(self) -> None:
        self.lost += 1

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self.protocol = protocol

    def on_request(self, exchange: Exchange, request: Request) -> Place:
        self.exchanges.append(exchange)
        self.requests.append(request)
        return self

    def error_response(self, error: HttpError) -> bytes:
        return f"HTTP/1.1 {error.status} No\r\n\r\n".encode()

    def on_body(self, data: bytes, *, is_last: bool) -> None:
        self.body += data + b"." * is_last

    def on_client_lost(self) -> None:
        self.body += b"!"

    def on_client_slow(self, *, is_slow: bool) -> None:
        pass

    def ask(self, *fields: tuple[str, str], flags: int = 0) -> None:
        stream_id = 2 * len(self.requests) + 1
        block = self.encoder.encode([*REQUEST, *fields])
        self.protocol.data_received(frame(HEADERS, flags | END_HEADERS, stream_id, block))

    def take(self) -> list[tuple[int, int, int, bytes]]:
        self.protocol.flush()
        written, self.written = self.written, b""
        return frames_of(written)

    def fields(self, block: bytes) -> list[tuple[str, str]]:
        return [(str(name), str(value)) for name, value in self.decoder.decode(block)]


@pytest.fixture
async def place() -> Place:
    """Open a connection with the HTTP/2 preface."""
    place = Place()
    for at in range(0, len(PREFACE), 5):
        place.protocol.data_received(PREFACE[at : at + 5])
    place.protocol.data_received(frame(SETTINGS, 0, 0))
    place.take()
    return place


async def test_http2_connection_is_counted_once(place: Place) -> None:
    assert len(place.server.connections) == 1
    assert place.lost == 0
    place.protocol.connection_lost(None)
    assert place.server.connections == set()
    assert place.lost == 1


async def test_http2_cannot_start_after_an_http1_request() -> None:
    place = Place()
    place.protocol.data_received(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
    place.exchanges[0].begin_response(OK, 0)
    place.exchanges[0].end_response()
    place.written = b""
    place.protocol.data_received(PREFACE)
    assert place.written.startswith(b"HTTP/1.1 ")


async def test_response_has_head_body_and_trailers(place: Place) -> None:
    place.ask()
    place.protocol.data_received(data(1, b"body", END_STREAM))
    assert (place.requests[0].length, place.body) == (CHUNKED, b"body.")
    [exchange] = place.exchanges
    exchange.begin_response(OK, CHUNKED, b"hel")
    exchange.write(b"lo")
    exchange.end_response(b"X-Last: 2\r\n")
    head, *chunks, last = place.take()
    assert place.fields(head[3]) == [(":status", "200"), ("x-mine", "1")]
    assert b"".join(chunk[3] for chunk in chunks) == b"hello"
    assert (last[0], last[1]) == (HEADERS, END_STREAM | END_HEADERS)
    assert place.fields(last[3]) == [("x-last", "2")]


async def test_response_of_known_length_ends_with_its_last_byte(place: Place) -> None:
    place.ask(flags=END_STREAM)
    assert place.requests[0].length == 0
    [exchange] = place.exchanges
    exchange.begin_response(OK, 5, b"hello")
    exchange.end_response()
    head, body = place.take()
    assert ("content-length", "5") in place.fields(head[3])
    assert body == (DATA, END_STREAM, 1, b"hello")


@pytest.mark.parametrize("size", [100, 10])
async def test_early_response_is_not_followed_by_a_reset(place: Place, size: int) -> None:
    place.ask(("content-length", "100"))
    [exchange] = place.exchanges
    exchange.begin_response(OK, 0)
    exchange.end_response()
    [head] = place.take()
    assert head[1] == END_STREAM | END_HEADERS
    place.protocol.data_received(data(1, bytes(size), END_STREAM))
    assert (place.take(), place.body) == ([], b"")
    assert isinstance(exchange, ServerStream)
    assert exchange.is_over


async def test_unwanted_body_is_read_only_until_the_linger_timeout(place: Place) -> None:
    place.ask()
    [exchange] = place.exchanges
    assert isinstance(exchange, ServerStream)
    exchange.pause_body()
    before = asyncio.get_running_loop().time()
    exchange.respond(OK, b"no")
    place.protocol.data_received(data(1, bytes(2000)))
    exchange.on_tick(before)
    assert [each[0] for each in place.take()] == [HEADERS, DATA, WINDOW_UPDATE]
    exchange.on_tick(asyncio.get_running_loop().time() + Http2Limits().linger_seconds)
    assert place.take() == [(RST_STREAM, 0, 1, bytes([0, 0, 0, ErrorCode.NO_ERROR]))]


async def test_early_grpc_response_resets_the_stream(place: Place) -> None:
    place.ask(("content-type", "application/grpc"))
    place.exchanges[0].respond(OK, b"")
    assert place.take()[-1] == (RST_STREAM, 0, 1, bytes([0, 0, 0, ErrorCode.NO_ERROR]))


async def test_declared_but_missing_body_is_rejected(place: Place) -> None:
    place.ask(("content-length", "5"), flags=END_STREAM)
    assert place.take() == [(RST_STREAM, 0, 1, bytes([0, 0, 0, ErrorCode.PROTOCOL_ERROR]))]
    assert place.requests == []


async def test_expect_continue(place: Place) -> None:
    place.ask(("expect", "100-continue"))
    place.exchanges[0].send_continue()
    [(_, flags, _, block)] = place.take()
    assert (flags, place.fields(block)) == (END_HEADERS, [(":status", "100")])


async def test_partial_response_is_reset(place: Place) -> None:
    place.ask(flags=END_STREAM)
    place.exchanges[0].begin_response(OK, CHUNKED, b"hel")
    place.exchanges[0].abort()
    assert place.take()[-1][0] == RST_STREAM
    assert place.body == b""
