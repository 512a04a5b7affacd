"""An HTTP/2 client whose streams have the interface of HTTP/1 client connections.

``Http2Pool`` and ``ClientStream`` mirror ``Pool`` and ``ClientConnection`` in ``http/client.py``.
"""

import asyncio
import errno
from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec

from kvstore.resolver import RESOLVER
from kvstore.shared.http.client import SUCCESSES, UploadCutError, pass_interim, peer_ip
from kvstore.shared.http.h2.client_connection import ClientHttp2
from kvstore.shared.http.h2.connection import Stream
from kvstore.shared.http.h2.frames import ErrorCode
from kvstore.shared.http.h2.hpack_encode import header_frames, request_block
from kvstore.shared.http.h2.messages import ResponseFields
from kvstore.shared.http.h2.protocol import Http2Protocol
from kvstore.shared.http.h2.proxy_stream import PipedStream
from kvstore.shared.http.head_parser import GRPC_TYPE, ResponseHead
from kvstore.shared.http.liveness import VANISHED, LivenessMonitor
from kvstore.shared.http.tls.contexts import reason
from kvstore.shared.http.tls.transport import create_connection

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvstore.shared.http.client import ResponseReceiver, TlsOptions
    from kvstore.shared.http.h2.protocol import Connections

SENT_BYTES_MAX: Final = 64 * 1024
"""The request body bytes kept for a retry, in case the server rejects the stream unprocessed."""
_FINAL: Final = 200
_SWITCHING: Final = 101
_BODILESS: Final = frozenset({204, 304})


class ClientStream(PipedStream):
    """One request and its response. Like ``ClientConnection``, it holds an early success."""

    __slots__ = (
        "_held", "_link", "_method", "_receiver", "_response", "_sent", "_sent_bytes",
    )  # fmt: skip

    def __init__(self, protocol: ClientProtocol, connection: ClientHttp2) -> None:
        super().__init__(protocol, connection, 0)
        self._link = protocol
        self._receiver: ResponseReceiver | None = None
        self._method = b""
        self._response: ResponseHead | None = None
        self._held: Callable[[], None] | None = None
        """Passes on the end of an early success."""
        self._sent: list[bytes] = []
        """The body sent so far, kept for a retry until the response starts or it grows too long."""
        self._sent_bytes = 0

    def on_head(self, head: ResponseFields | bytes, is_last: bool) -> None:
        """Handle a final or interim response head, or trailers."""
        receiver = self._receiver
        if receiver is None:
            return
        if isinstance(head, bytes):
            if self._response is None or not is_last or self.expected_bytes:
                # An HTTP/1 client would read the next response as the rest of this one.
                self._lose("received trailers in the middle of a response")
                return
            if self._end():
                receiver.on_response_body(b"", is_last=True, trailers=head)
            else:
                self._held = partial(receiver.on_response_body, b"", is_last=True, trailers=head)
            return
        response = head[1 if is_last else 0]
        if (
            self._response is not None
            or (response.status < _FINAL and is_last)
            or response.status == _SWITCHING
        ):
            self._lose("received an unexpected response head")
            return
        if response.status < _FINAL:
            pass_interim(receiver, response)
            return
        self._response = response
        self._sent.clear()
        if self._method == b"HEAD" or response.status in _BODILESS:
            # An HTTP/1 client would read a body as the next response.
            self.expected_bytes = 0
            # The cached note assumes a body length that does not apply here.
            response = msgspec.structs.replace(response, forwarded=None)
        elif head[0].length >= 0:
            self.expected_bytes = head[0].length
        if is_last and self.expected_bytes:
            self._lose("the response declared a body but had none")
            return
        if not is_last or self._end():
            receiver.on_response(response, b"", is_whole=is_last)
        else:
            self._held = partial(receiver.on_response, response, b"", is_whole=True)

    def on_data(self, data: bytes, start: int, end: int, is_last: bool) -> None:
        """Pass response body data to the receiver."""
        receiver = self._receiver
        if receiver is None:
            return
        if self._response is None:
            self._lose("received a body before the response head")
            return
        if not is_last:
            receiver.on_response_body(data[start:end], is_last=False)
            self.refill()
        elif self._end():
            receiver.on_response_body(data[start:end], is_last=True)
        else:
            self._held = partial(receiver.on_response_body, data[start:end], is_last=True)

    def on_abort(self) -> None:
        """Notify the receiver that the stream was reset or the connection was lost."""
        receiver, self._receiver = self._receiver, None
        held, self._held = self._held, None
        if receiver is None:
            return
        if held is not None:
            if self.id == self._link.connection.declined:
                held()
            else:
                receiver.on_lost(UploadCutError(), response_started=True)
            return
        is_unread = self.id in self._link.connection.unprocessed and self._response is None
        has_all = self._sent_bytes <= SENT_BYTES_MAX
        unread = b"".join(self._sent) if is_unread and has_all else None
        reason = self._link.loss_reason(self)
        receiver.on_lost(reason, response_started=self._response is not None, unread=unread)

    def notify_writer(self, *, is_slow: bool) -> None:
        """See ``PipedStream``."""
        if self._receiver is not None:
            self._receiver.on_server_slow(is_slow=is_slow)

    def on_sent(self) -> None:
        """Pass on a held response. Otherwise, the response closes the stream."""
        if self._held is not None:
            held, self._held, self._receiver = self._held, None, None
            self.connection.close(self)
            held()

    # --- Requests ---------------------------------------------------------------------------------

    def send(
        self,
        receiver: ResponseReceiver,
        method: bytes,
        head: bytes,
        length: int,
        first: bytes,
        *,
        is_whole: bool,
    ) -> None:
        """See ``ClientConnection``."""
        self._receiver = receiver
        self._method = method
        self._link.connection.start(self)
        self.is_responded = is_whole and not first
        block = request_block(head, length)
        self.connection.outbox.frames.append(
            header_frames(self.id, block, is_last=self.is_responded)
        )
        self.write(first, is_last=is_whole)

    def write(self, data: bytes, *, is_last: bool, trailers: bytes = b"") -> None:
        """Send more of the request body."""
        if not (self.is_over or self.is_responded) and (data or is_last):
            if self._response is None:
                self._keep(data)
            if data or not trailers:
                self.send_data(data, is_last=is_last and not trailers)
            if trailers:
                self.send_trailers(trailers)
        self._protocol.wake()

    def _keep(self, data: bytes) -> None:
        self._sent_bytes += len(data)
        if self._sent_bytes <= SENT_BYTES_MAX:
            self._sent.append(data)
        else:
            self._sent.clear()

    def abort(self) -> None:
        """Cancel the request without notifying the receiver."""
        self._receiver = None
        if self.id:
            self.connection.reset(self, ErrorCode.CANCEL)
            self._protocol.wake()

    def _end(self) -> bool:
        """Close the stream after a complete response, dropping any unsent request data.

        Returns:
            False if the response is a success, and the upload has to complete first.
        """
        if self.is_responded and not self.pending:
            self._receiver = None
            self.connection.close(self)
            return True
        response = self._response
        assert response is not None, "a response is complete"
        # The status of a gRPC call ends it in both directions.
        if response.status in SUCCESSES and not any(
            name == b"content-type" and GRPC_TYPE.match(value) for name, value in response.headers
        ):
            return False
        self._receiver = None
        self.connection.reset(self, ErrorCode.NO_ERROR)
        return True

    def _lose(self, cause: str) -> None:
        receiver = self._receiver
        self.abort()
        if receiver is not None:
            receiver.on_lost(cause, response_started=True)


class ClientProtocol(Http2Protocol):
    """A connection to a server.

    Args:
        pool: The pool that owns it.
        shared: State shared by all connections.

    Attributes:
        connection: The protocol state.
        end: The reason why the connection closed.
        ready: Completes when the server's settings arrive or the connection closes.
    """

    __slots__ = ("_is_ready", "_monitor", "connection", "end", "ip", "pool", "ready")

    def __init__(self, pool: Http2Pool, shared: Connections) -> None:
        self.pool = pool
        self.ready: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._is_ready = False
        self._monitor: LivenessMonitor | None = None
        self.ip = ""
        self.end = "the connection was closed"
        self.connection = ClientHttp2(
            shared.limits, shared.counters, shared.scheduler.is_spent, shared.now()
        )
        # A bound method would be a cycle if the connection is never made.
        super().__init__(shared, self.connection, lambda: None)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Record the server's IP address, and monitor its machine."""
        self.ip = peer_ip(transport)
        self._monitor = LivenessMonitor(transport, self._on_vanished)
        super().connection_made(transport)

    def data_received(self, data: bytes) -> None:
        """Read frames."""
        super().data_received(data)
        if not self._is_ready and (self.connection.has_settings or self.connection.is_over):
            self._set_ready()

    def connection_lost(self, exc: Exception | None) -> None:
        """Record why the connection closed."""
        if self._monitor is not None:
            self._monitor.close()
        if exc is not None:
            self.end = reason(exc)
        super().connection_lost(exc)
        self._lost()

    def new_stream(self) -> ClientStream | None:
        """Create a stream, or return None if the connection has no capacity."""
        if self.connection.has_room and not self._is_ending:
            return ClientStream(self, self.connection)
        return None

    def loss_reason(self, stream: Stream) -> str:
        """Describe why a stream closed before its response was complete."""
        fault = self.connection.fault
        message = self.end if fault is None else fault.message
        return self.connection.reasons.get(stream.id, message)

    def _on_vanished(self) -> None:
        self.end = VANISHED
        self.abort()

    def _set_ready(self) -> None:
        self._is_ready = True
        if not self.ready.done():
            self.ready.set_result(None)

    def _lost(self) -> None:
        self._set_ready()
        self.pool.forget(self)


class Http2Pool:
    """A pool of HTTP/2 connections to one address.

    Args:
        host: A host name or IP address.
        port: The port.
        shared: State shared by all connections.
        tls: The TLS options, or None for plain connections.
    """

    __slots__ = ("_connections", "_opening", "_shared", "_tls", "host", "port")

    def __init__(
        self, host: str, port: int, shared: Connections, tls: TlsOptions | None = None
    ) -> None:
        self.host = host
        self.port = port
        self._shared = shared
        self._tls = tls
        self._connections: list[ClientProtocol] = []
        self._opening: asyncio.Task[None] | None = None

    def take(self, now: float, *, is_repeatable: bool) -> ClientStream | None:
        """Create a stream on an open connection, or return None if all are full.

        Idle time does not matter here, because the server reports which streams it did not process.
        """
        del now, is_repeatable
        for connection in self._connections:
            if RESOLVER.has_moved(self.host, connection.ip):
                connection.drain()
                continue
            if connection.connection.outbox.window <= 0:
                # Some servers let uploads that they read slowly use up the connection's window.
                continue
            stream = connection.new_stream()
            if stream is not None:
                return stream
        return None

    async def connect(self, seconds: float) -> ClientStream:
        """Create a stream on a new connection, which concurrent callers share.

        Raises:
            OSError: The connection failed or timed out.
        """
        async with asyncio.timeout(seconds):
            while True:
                if self._opening is None:
                    self._opening = asyncio.create_task(self._open(seconds))
                    self._opening.add_done_callback(self._opened)
                await asyncio.shield(self._opening)
                stream = self.take(0.0, is_repeatable=False)
                if stream is not None:
                    return stream

    async def _open(self, seconds: float) -> None:
        async with asyncio.timeout(seconds):
            context, name = await self._tls("h2") if self._tls else (None, "")
            protocol = await create_connection(
                lambda: ClientProtocol(self, self._shared),
                (self.host, self.port),
                context,
                name,
                seconds=seconds,
            )
            await protocol.ready
        if not protocol.connection.has_room:
            protocol.abort()
            message = f"the server does not speak HTTP/2 or accepts no streams: {protocol.end}"
            raise OSError(errno.EPROTO, message)
        self._connections.append(protocol)

    def _opened(self, task: asyncio.Task[None]) -> None:
        self._opening = None
        if not task.cancelled():
            # Retrieve the exception, because all waiters may have timed out.
            task.exception()

    def forget(self, connection: ClientProtocol) -> None:
        """Remove a closed connection."""
        if connection in self._connections:
            self._connections.remove(connection)

    def close(self) -> None:
        """Close each connection after its last request."""
        for connection in list(self._connections):
            connection.drain()
