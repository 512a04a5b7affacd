"""A client connection without sockets, driven by raw server bytes."""

import asyncio
from typing import Any

from hpack import Decoder, Encoder

from kvstore.shared.http.client import UploadCutError
from kvstore.shared.http.h2.client import ClientProtocol, ClientStream, Http2Pool
from kvstore.shared.http.h2.frames import END_HEADERS, HEADERS, PREFACE, SETTINGS, frame
from kvstore.shared.http.h2.limits import Http2Limits, StreamCounters
from kvstore.shared.http.h2.protocol import Connections
from kvstore.shared.http.head_parser import ResponseHead
from kvstore.util.time_slicing import CountedBudget
from tests.kvstore.shared.http.h2.raw import frames_of

GET = b"GET /a?b HTTP/1.1\r\nHost: web:80\r\nX-Mine: 1\r\nConnection: keep-alive\r\n"
POST = b"POST" + GET[3:]
HELD_BYTES = 100_000
OK = [(":status", "200"), ("x-theirs", "2")]


class Transport(asyncio.Transport):
    """A transport that records writes."""

    def __init__(self) -> None:
        super().__init__()
        self.written = b""
        self.protocol: Any = None

    def write(self, data: Any) -> None:
        self.written += bytes(data)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        pass

    def get_write_buffer_size(self) -> int:
        return 0

    def is_closing(self) -> bool:
        return False

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        pass

    def pause_reading(self) -> None:
        pass

    def resume_reading(self) -> None:
        pass

    def abort(self) -> None:
        self.protocol.connection_lost(None)


class Asker:
    """A receiver that records its callbacks."""

    def __init__(self) -> None:
        self.head: ResponseHead | None = None
        self.body = b""
        self.trailers = b""
        self.is_done = False
        self.lost: tuple[str, bool, bytes | None] | None = None
        self.slow: list[bool] = []

    def on_response(self, response: ResponseHead, first: bytes, *, is_whole: bool) -> None:
        assert self.head is None
        self.head = response
        self.body = first
        self.is_done = is_whole

    def on_response_body(self, data: bytes, *, is_last: bool, trailers: bytes = b"") -> None:
        assert not self.is_done
        self.body += data
        self.trailers = trailers
        self.is_done = is_last

    def on_lost(
        self, reason: str | UploadCutError, *, response_started: bool, unread: bytes | None = None
    ) -> None:
        assert not self.is_done
        assert self.lost is None
        self.lost = (str(reason), response_started, unread)

    def on_server_slow(self, *, is_slow: bool) -> None:
        self.slow.append(is_slow)


class Wire:
    """A client connection, driven by raw server bytes."""

    def __init__(self, greeting: bytes = frame(SETTINGS, 0, 0)) -> None:
        loop = asyncio.get_running_loop()
        limits = Http2Limits(
            keepalive_interval_seconds=100,
            idle_connection_seconds=1000,
            stream_held_bytes_max=HELD_BYTES,
        )
        self.counters = StreamCounters()
        shared = Connections(limits, self.counters, loop, CountedBudget(1 << 30))
        self.pool = Http2Pool("nowhere", 1, shared)
        self.protocol = ClientProtocol(self.pool, shared)
        self.transport = Transport()
        self.transport.protocol = self.protocol
        self.protocol.connection_made(self.transport)
        assert self.transport.written.startswith(PREFACE)
        self.transport.written = self.transport.written.removeprefix(PREFACE)
        self.take()
        self.encoder = Encoder()
        self.decoder = Decoder()
        self.say(greeting)
        self.take()

    def say(self, raw: bytes) -> None:
        self.protocol.data_received(raw)

    def take(self) -> list[tuple[int, int, int, bytes]]:
        self.protocol.flush()
        written, self.transport.written = self.transport.written, b""
        return frames_of(written)

    def fields(self, block: bytes) -> list[tuple[str, str]]:
        return [(str(name), str(value)) for name, value in self.decoder.decode(block)]

    def head(self, stream_id: int, fields: Any, flags: int = 0) -> bytes:
        return frame(HEADERS, flags | END_HEADERS, stream_id, self.encoder.encode(fields))

    def ask(
        self, head: bytes = GET, length: int = 0, first: bytes = b"", *, is_whole: bool = True
    ) -> tuple[ClientStream, Asker]:
        stream = self.protocol.new_stream()
        assert stream is not None
        asker = Asker()
        stream.send(asker, head.split()[0], head, length, first, is_whole=is_whole)
        return stream, asker
