"""A slow client loses its connection, with an error response where possible."""

import asyncio
from typing import Any

import pytest
from hpack import Encoder

from kvstore.shared.http.errors import HttpError
from kvstore.shared.http.h2.frames import END_HEADERS, HEADERS, PREFACE, SETTINGS, frame
from kvstore.shared.http.head_parser import Request
from kvstore.shared.http.interfaces import Exchange
from kvstore.shared.http.server import Server
from kvstore.shared.http.server_http2 import ServerStream
from kvstore.shared.http.timeouts import Limits
from tests.kvstore.shared.http.h2.raw import REQUEST

LIMITS = Limits(head_seconds=10, body_seconds=30, stall_seconds=60, idle_seconds=120)
GET = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"
POST = b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\n\r\n"


class Wire(asyncio.Transport):
    """A transport that records writes and reports a configurable buffer size."""

    def __init__(self) -> None:
        super().__init__()
        self.sent = b""
        self.unsent = 0
        self.end = ""

    def write(self, data: Any) -> None:
        self.sent += data

    def get_write_buffer_size(self) -> int:
        return self.unsent

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        self.end = "eof"

    def close(self) -> None:
        self.end = "closed"

    def abort(self) -> None:
        self.end = "aborted"

    def is_closing(self) -> bool:
        return self.end in ("closed", "aborted")

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self.successor = protocol

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        pass

    def pause_reading(self) -> None:
        pass

    def resume_reading(self) -> None:
        pass


class Handler:
    """A handler that responds on demand and records request events."""

    def __init__(self) -> None:
        self.lost = 0

    def on_request(self, exchange: Exchange, request: Request) -> Handler:
        del request
        self.exchange = exchange
        return self

    def on_body(self, data: bytes, *, is_last: bool) -> None:
        pass

    def on_client_lost(self) -> None:
        self.lost += 1

    def on_client_slow(self, *, is_slow: bool) -> None:
        pass

    def error_response(self, error: HttpError) -> bytes:
        return b"%d" % error.status


class Client:
    """A connection with a manual clock."""

    def __init__(self, *, is_nearly_full: bool = False) -> None:
        self.handler = Handler()
        self.server = Server(self.handler, lambda: None, LIMITS, lambda: is_nearly_full)
        self.server.deadlines.begin()
        # Whole seconds subtract exactly. The loop's time would round with the machine's uptime.
        self.server.deadlines.now = 0
        self.connection = self.server()
        self.wire = Wire()
        self.connection.connection_made(self.wire)

    def send(self, data: bytes) -> None:
        self.connection.data_received(data)

    def at(self, seconds: float) -> str:
        """Advance the clock and return the connection's state."""
        self.server.deadlines.now = seconds
        self.connection.on_tick(seconds)
        return self.wire.end

    def respond_now(self) -> None:
        self.connection.begin_response(b"HTTP/1.1 200 OK\r\n", 0)
        self.connection.end_response()


async def test_incomplete_head_times_out():
    client = Client()
    client.send(GET[:9])
    assert client.at(9) == ""
    client.send(GET[9:12])
    assert client.at(10) == "eof"
    assert client.wire.sent == b"408"
    # The connection lingers after the error.
    assert client.at(200) == "eof"


@pytest.mark.parametrize("is_nearly_full", [False, True])
async def test_unused_connection_is_closed_near_the_limit(is_nearly_full: bool):
    client = Client(is_nearly_full=is_nearly_full)
    assert client.at(9) == ""
    assert client.at(10) == ("closed" if is_nearly_full else "")
    assert client.wire.sent == b""


async def test_later_head_is_timed_from_its_first_byte():
    client = Client()
    client.send(GET)
    client.respond_now()
    assert client.at(1000) == ""
    client.send(GET[:9])
    assert client.at(1009) == ""
    assert client.at(1010) == "eof"


async def test_invalid_pipelined_request_gets_a_response():
    client = Client()
    client.send(GET)
    client.respond_now()
    client.send(b"GET / HTTP/1.1\r\n\r\n")
    assert client.wire.sent.endswith(b"400")
    assert client.wire.end == "eof"


@pytest.mark.parametrize("is_nearly_full", [False, True])
async def test_idle_connections_are_closed_near_the_limit(is_nearly_full: bool):
    client = Client(is_nearly_full=is_nearly_full)
    client.send(GET)
    client.respond_now()
    assert client.at(119) == ""
    assert client.at(120) == ("closed" if is_nearly_full else "")


async def test_stalled_body_times_out_but_slow_one_does_not():
    client = Client()
    client.send(POST)
    assert client.connection.is_awaited
    assert client.at(29) == ""
    client.send(b"a")
    assert client.at(58) == ""
    assert client.at(59) == "eof"
    assert client.wire.sent == b"408"
    assert client.handler.lost == 1


async def test_paused_body_does_not_time_out():
    client = Client()
    client.send(POST)
    client.connection.pause_body()
    assert not client.connection.is_awaited
    assert client.at(1000) == ""
    client.connection.resume_body()
    assert client.at(1029) == ""
    assert client.at(1030) == "eof"


async def test_complete_request_waits_for_its_response():
    client = Client()
    client.send(POST + b"abcd")
    assert not client.connection.is_awaited
    assert client.at(1000) == ""


async def test_client_that_reads_nothing_is_aborted():
    client = Client()
    client.send(GET)
    client.connection.begin_response(b"HTTP/1.1 200 OK\r\n", 100)
    client.connection.pause_writing()
    assert client.connection.is_awaited
    for seconds, unsent in ((1, 100), (60, 90), (119, 90)):
        client.wire.unsent = unsent
        assert client.at(seconds) == ""
    assert client.at(120) == "aborted"


async def test_slow_client_gets_its_whole_last_response():
    client = Client()
    client.send(GET.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n"))
    client.wire.unsent = 100
    client.respond_now()
    client.connection._linger()
    assert client.wire.end == "eof"
    client.wire.unsent = 0
    client.connection._linger()
    assert client.wire.end == "aborted"


async def test_next_request_waits_for_a_slow_client():
    client = Client()
    client.send(GET)
    client.connection.pause_writing()
    client.respond_now()
    client.send(GET)
    assert client.at(59) == ""
    assert not client.connection.is_busy
    client.connection.resume_writing()
    await asyncio.sleep(0)
    assert client.connection.is_busy


async def test_idle_tunnel_does_not_time_out():
    client = Client()
    client.send(GET)
    client.connection.begin_tunnel(b"HTTP/1.1 101 Switching Protocols\r\n")
    assert client.at(10_000) == ""


@pytest.mark.parametrize("content_type", [b"text/plain", b"application/grpc"])
async def test_stalled_http2_body_is_reset_except_for_grpc(
    content_type: bytes,
):
    client = Client()
    head = Encoder().encode([*REQUEST, (b"content-type", content_type)])
    client.send(PREFACE + frame(SETTINGS, 0, 0) + frame(HEADERS, END_HEADERS, 1, head))
    stream = client.handler.exchange
    assert isinstance(stream, ServerStream)
    assert stream.is_awaited
    began = stream.opened_at
    stream.on_tick(began + 29)
    assert not stream.is_over
    stream.on_tick(began + 30 + 1e-6)
    assert stream.is_over == (content_type == b"text/plain")
    assert client.handler.lost == stream.is_over
