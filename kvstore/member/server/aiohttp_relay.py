"""The relay of one console or WebSocket request to aiohttp.

The client's connection stays with the shared server, which frames the request. aiohttp therefore
never sees a pipelined request, and the next one takes the fast path again.
"""

import asyncio
from typing import Any

from kvstore.errors import KvError
from kvstore.member.api.response import HttpResponse
from kvstore.member.server.inflight_request import InflightRequest
from kvstore.shared.http.bodies import CHUNKED, LAST_CHUNK, chunk
from kvstore.shared.http.head_parser import HEAD_END
from kvstore.shared.http.interfaces import Exchange
lazy from kvstore.member.server.aiohttp_protocol import AiohttpConnection


class RelayedRequest(InflightRequest[None]):
    """A request that aiohttp serves. Until aiohttp has loaded, its transport holds the input."""

    __slots__ = ("_error", "_is_paused", "_server", "_size_bytes", "_transport")

    def open(self) -> None:
        """Connect to aiohttp, and send it the head."""
        exchange, plan = self._exchange, self._plan
        assert exchange is not None, "nothing has happened yet"
        self._shared.counters.relayed += 1
        exchange.is_stream = plan.is_stream
        self._is_paused = False
        self._size_bytes = 0
        self._server: AiohttpConnection | None = None
        self._error: KvError | None = None
        self._transport = _RelayTransport(exchange, self._encode_head())
        # The handler's task must not inherit the context of the connection's last request.
        context, aiohttp = self._shared.new_context(), self._shared.aiohttp
        if aiohttp.server is None:
            self._transport.pause_reading()
            context.run(aiohttp.load).add_done_callback(self._on_loaded, context=context.copy())
        else:
            context.run(self._connect)
        error = self._body_error(plan.length)
        if error is not None:
            self.fail(error)
        elif plan.length:
            exchange.send_continue()

    def _on_loaded(self, _: object) -> None:
        self._transport.resume_reading()
        self._connect()

    def _connect(self) -> None:
        exchange, server = self._exchange, self._shared.aiohttp.server
        if exchange is None or self._transport.is_closing():
            return
        if server is None:
            self._transport.disconnect()
            exchange.discard_body()
            super().fail(self._shared.counters.internal_error())
            return
        self._server = server.connect(self._on_response)
        self._transport.attach(self._server)
        self.on_client_slow(is_slow=exchange.is_slow)
        if self._error is not None:
            self._server.fail_body(self._error)

    def _on_response(self, response: HttpResponse) -> None:
        if not self._transport.is_closing():
            self._transport.disconnect()
            self.respond(response, self._shared.now())

    def _encode_head(self) -> bytes:
        plan = self._plan
        head, target = plan.head, plan.target.encode("utf-8", "surrogateescape")
        # The server has dealt with these, and only WebSocket may switch protocols.
        omitted = (b"expect", b"transfer-encoding", b"" if plan.upgrade else b"upgrade")
        fields = [field for field in (*head.headers, *plan.trace_fields) if field[0] not in omitted]
        if plan.length == CHUNKED:
            fields.append((b"transfer-encoding", b"chunked"))
        first = b"%b %b HTTP/1.%d" % (head.method, target, head.minor)
        return b"\r\n".join([first, *(b"%b: %b" % field for field in fields)]) + HEAD_END

    def on_body(self, data: bytes, *, is_last: bool) -> None:
        """Pass on body data, or the data of a WebSocket."""
        self._size_bytes += len(data)
        error = self._body_error(self._size_bytes)
        if error is not None:
            self.fail(error)
        elif self._plan.length == CHUNKED and not self._transport.is_tunnel:
            self.start(chunk(data) + LAST_CHUNK if is_last else chunk(data))
        else:
            self.start(data)

    def start(self, body: bytes) -> None:
        """Feed part of the body to aiohttp, whose handler is already running."""
        self._transport.feed(body)

    def fail(self, error: KvError) -> None:
        """Let the handler report an error in the body."""
        if self._exchange is not None:
            self._exchange.discard_body()
        if self._server is None:
            self._error = error
        else:
            self._server.fail_body(error)

    def on_client_lost(self) -> None:
        """Disconnect aiohttp, which cancels the handler."""
        super().on_client_lost()
        self._transport.disconnect()

    def on_client_slow(self, *, is_slow: bool) -> None:
        """Pause or resume the response."""
        super().on_client_slow(is_slow=is_slow)
        if self._server is None or self._transport.is_closing():
            return
        if is_slow != self._is_paused:
            self._is_paused = is_slow
            if is_slow:
                self._server.pause_writing()
            else:
                self._server.resume_writing()


class _RelayTransport(asyncio.Transport):
    """The transport that aiohttp sees in place of the socket, until it has responded."""

    def __init__(self, exchange: Exchange, head: bytes) -> None:
        super().__init__()
        assert exchange.transport is not None, "a closed exchange starts no request"
        self._exchange = exchange
        self._client = exchange.transport
        self._is_over = False
        self._server: asyncio.Protocol | None = None
        self._held = [head]
        """The input before ``attach``."""
        self.is_tunnel = False

    def attach(self, server: asyncio.Protocol) -> None:
        self._server = server
        server.connection_made(self)
        held, self._held = self._held, []
        for data in held:
            self.feed(data)

    def feed(self, data: bytes) -> None:
        if not data or self._is_over:
            return
        if self._server is None:
            self._held.append(data)
        else:
            self._server.data_received(data)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        # The socket's options are already set.
        return default if name == "socket" else self._client.get_extra_info(name, default)

    def write(self, data: bytes | bytearray | memoryview[Any]) -> None:
        if self.is_closing():
            return
        data = bytes(data)
        if not self.is_tunnel:
            self.is_tunnel = True
            head, _, data = data.partition(HEAD_END)
            self._exchange.begin_tunnel(head + b"\r\n")
        self._exchange.write(data)

    def get_write_buffer_size(self) -> int:
        return self._client.get_write_buffer_size()

    def pause_reading(self) -> None:
        if not self.is_closing():
            self._exchange.pause_body()

    def resume_reading(self) -> None:
        if not self.is_closing():
            self._exchange.resume_body()

    def is_closing(self) -> bool:
        return self._is_over or not self._exchange.is_open

    def close(self) -> None:
        if not self.is_tunnel:
            self.abort()
        elif not self.is_closing():
            self._exchange.end_response()
        self.disconnect()

    def abort(self) -> None:
        if not self._is_over:
            self._exchange.abort()

    def disconnect(self) -> None:
        if not self._is_over:
            self._is_over = True
            if self._server is not None:
                asyncio.get_running_loop().call_soon(self._server.connection_lost, None)
