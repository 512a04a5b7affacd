"""Streaming v3 calls in flight, such as watches."""

import asyncio
from typing import Final

from kvstore.errors import KvError
from kvstore.member.api.caller_headers import check_deadline
from kvstore.member.api.error_map import error_status, stream_error_line
from kvstore.member.api.json.decode import Malformed
from kvstore.member.api.json.streams import Stream
from kvstore.member.api.response import V3_HEAD, HttpResponse
from kvstore.member.server.errors import body_error
from kvstore.member.server.inflight_request import InflightRequest
from kvstore.shared.http.bodies import chunk
from kvstore.shared.http.errors import HttpError
from kvstore.util.cycles import copy_of

UNREAD_BYTES_MAX: Final = 128 * 1024
"""Received bytes that the handler has not taken, above which reading pauses."""


class StreamRequest(InflightRequest[Stream]):
    """A ``JsonConversation`` over a request body and its response."""

    __slots__ = ("_arrived", "_error", "_is_complete", "_is_within_message", "_unread")

    def open(self) -> None:
        """Start the handler without waiting for the body."""
        exchange, length = self._exchange, self._plan.length
        assert exchange is not None, "nothing has happened yet"
        if self._identify():
            if length:
                exchange.send_continue()
            self.start(b"", is_complete=not length)

    def start(self, body: bytes, *, is_complete: bool = True) -> None:
        """Start the handler, given the body so far."""
        assert self._exchange is not None, "the request has just arrived"
        self._exchange.is_stream = True
        self._unread = bytearray(body)
        self._is_complete = is_complete
        self._is_within_message = False
        self._error: KvError | None = None
        self._arrived = asyncio.Event()
        self._run_stream(self._converse())

    async def _converse(self) -> None:
        shared, caller = self._shared, check_deadline(self.caller)
        try:
            await shared.running.stream(self._endpoint(self, caller), caller.timeout_seconds)
        except KvError as error:
            if not self._has_begun and isinstance(error, Malformed):
                raise
            shared.counters.limit_log.note(error, caller.address)
            if self._is_within_message:
                # This aborts the response: a message that was partly sent must not look complete.
                raise
            line = stream_error_line(error)
            if self._has_begun:
                self._open_exchange().write(line)
            else:
                self.respond(HttpResponse(line, None, error_status(error)), shared.now())
                # The exchange may already serve the next request.
                self._exchange = None
        else:
            if not self._has_begun:
                self._begin_stream(V3_HEAD, b"")
        finally:
            self._error = None

    def on_body(self, data: bytes, *, is_last: bool) -> None:
        """Keep body data for ``receive``."""
        self._unread += data
        self._is_complete = is_last
        self._arrived.set()
        if len(self._unread) > UNREAD_BYTES_MAX and self._exchange is not None:
            self._exchange.pause_body()

    def on_body_error(self, error: HttpError) -> None:
        """Raise the error from ``receive``."""
        self._error = body_error(error)
        self._arrived.set()

    async def receive(self) -> bytes:
        """See ``JsonConversation``."""
        while not (self._unread or self._is_complete):
            if self._error is not None:
                raise copy_of(self._error)
            self._arrived.clear()
            await self._arrived.wait()
        data, self._unread = bytes(self._unread), bytearray()
        if len(data) > UNREAD_BYTES_MAX:
            self._open_exchange().resume_body()
        return data

    async def send(self, messages: list[bytes]) -> None:
        """See ``JsonConversation``."""
        if not self._has_begun:
            first, *messages = messages
            self._begin_stream(V3_HEAD, first)
        if messages:
            # A write for each message would halve the event throughput with a thousand watchers.
            exchange = self._open_exchange()
            exchange.write_framed(
                b"".join(map(chunk, messages) if exchange.is_chunked else messages)
            )
        await self._drain()

    def begin_parts(self, size_bytes: int) -> None:
        """See ``JsonConversation``."""
        assert self._has_begun, "a message in parts is never the first"
        self._is_within_message = True
        exchange = self._open_exchange()
        if exchange.is_chunked:
            exchange.write_framed(b"%x\r\n" % size_bytes)

    async def send_part(self, part: bytes, *, last: bool) -> None:
        """See ``JsonConversation``."""
        self._is_within_message = not last
        exchange = self._open_exchange()
        exchange.write_framed(part + b"\r\n" if last and exchange.is_chunked else part)
        await self._drain()
