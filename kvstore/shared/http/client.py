"""An HTTP/1 client with a pool of keep-alive connections per address."""

import asyncio
import contextlib
import os
import ssl
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, Protocol, runtime_checkable

from kvstore.resolver import RESOLVER
from kvstore.shared.http.bodies import (
    CHUNKED,
    LAST_CHUNK,
    Body,
    EndlessBody,
    body_of,
    chunk,
    last_chunk,
)
from kvstore.shared.http.errors import HttpError
from kvstore.shared.http.head_parser import (
    SWITCHING,
    HeadCache,
    ResponseHead,
    head_end,
    read_response,
)
from kvstore.shared.http.liveness import VANISHED, LivenessMonitor
from kvstore.shared.http.reset import reset_on_close
from kvstore.shared.http.tls.contexts import reason
from kvstore.shared.http.tls.transport import create_connection
from kvstore.shared.http.write_coalescing import Batching

IDLE_SECONDS_SAFE: Final = 1.0
"""Half of the shortest common keep-alive timeout, which is gunicorn's."""
IDLE_CONNECTIONS_MAX: Final = 256
"""Per address. Further connections are closed after their response."""
IDLE_SECONDS_MAX: Final = 60.0
"""Many servers keep idle connections open forever, and each costs a file descriptor."""
_CONTINUE: Final = 100
_FINAL: Final = 200
_UNAUTHORIZED: Final = 401
_SERVER_ERROR: Final = 500
SUCCESSES: Final = range(200, 300)
_READ_BYTES: Final = 64 * 1024
_BEGIN: Final = b"HTTP/1."
_TLS_ALERT: Final = b"\x15\x03"


type TlsOptions = Callable[[str], Awaitable[tuple[ssl.SSLContext, str]]]
"""Returns the TLS context and the server name for an ALPN protocol."""


class UploadCutError(Exception):
    """The server sent a successful response, but closed before it had the whole request body."""

    def __init__(self) -> None:
        super().__init__("reported success, but closed before the upload was complete")


class ResponseReceiver(Protocol):
    """The callbacks that receive the response to a request."""

    def on_response(self, response: ResponseHead, first: bytes, *, is_whole: bool) -> None:
        """Receive the head and the start of the body, which is complete if ``is_whole``."""

    def on_response_body(self, data: bytes, *, is_last: bool, trailers: bytes = b"") -> None:
        """Receive body data. The last call may carry trailers, as HTTP/1 header lines."""

    def on_lost(
        self, reason: str | UploadCutError, *, response_started: bool, unread: bytes | None = None
    ) -> None:
        """Handle a connection that closed before the response was complete.

        Args:
            reason: The cause, for logs and errors.
            response_started: Whether any part of the response had arrived.
            unread: The body sent so far, if the server declared that it did not process the
                request. Such a request is always safe to retry.
        """

    def on_server_slow(self, *, is_slow: bool) -> None:
        """Pause or resume writing, depending on whether the server is reading."""


@runtime_checkable
class InterimReceiver(Protocol):
    """A ``ResponseReceiver`` that also wants interim responses."""

    def on_interim(self, response: ResponseHead) -> None:
        """Receive an interim response such as 103 Early Hints. The final response follows."""


def pass_interim(receiver: ResponseReceiver, response: ResponseHead) -> None:
    """Pass on an interim response, except 100 Continue, which this client never asks for."""
    if response.status != _CONTINUE and isinstance(receiver, InterimReceiver):
        receiver.on_interim(response)


class ClientConnection(asyncio.Protocol):
    """A connection to a server.

    A server may report success before it has read the request body. The upload then continues, and
    the end of the response is held until the body is sent, because many clients stop there.

    Args:
        pool: The pool that takes it back when it is idle.
    """

    def __init__(self, pool: Pool) -> None:
        self._pool = pool
        self.transport: asyncio.Transport | None = None
        self.ip = ""
        self.idle_since = 0.0
        """The loop time at which its last response completed."""
        self.owner: object = None
        """The client that has begun to log in on this connection, which no other may then use."""
        self._receiver: ResponseReceiver | None = None
        self._method = b""
        self._head = b""
        """The part of the response head received so far."""
        self._body: Body | None = None
        self._is_chunked = False
        self._is_sent = False
        """Whether the whole request has been written."""
        self._is_plain = True
        """Whether the request took one write, and reading its response never paused."""
        self._status = 0
        self._held: tuple[ResponseReceiver, Callable[[], None]] | None = None
        """The receiver of an early success, and the call that passes on its end."""
        self._abandoned: asyncio.Event | None = None
        """Set when the connection has closed after ``abandon``."""
        self._keeps_alive = True
        self._tls: ssl.SSLObject | None = None
        """The TLS session, while a response is delimited by the close."""
        self._is_paused = self._was_paused = False
        self._monitor: LivenessMonitor | None = None

    # --- asyncio.Protocol -------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Store the transport."""
        # uvloop's transports are not subclasses of asyncio's, so this cannot be checked.
        self.transport = transport  # type: ignore[assignment]
        self.ip = peer_ip(transport)
        self._monitor = LivenessMonitor(transport, self._on_vanished)

    def data_received(self, data: bytes) -> None:
        """Parse response data, and abort on unsolicited data."""
        receiver = self._receiver
        if receiver is None:
            # It must not be mistaken for the response to the next request.
            if self.transport is not None:
                self.transport.abort()
            return
        body = self._body
        try:
            if body is None:
                self._take_head(receiver, self._head + data if self._head else data)
                return
            chunk, rest = body.take(data)
        except HttpError as error:
            self._lose(str(error))
            self.abort()
            return
        if rest is None:
            if chunk:
                receiver.on_response_body(chunk, is_last=False)
        elif self._finish(rest):
            receiver.on_response_body(chunk, is_last=True, trailers=body.trailers)
        else:
            ending = partial(receiver.on_response_body, chunk, is_last=True, trailers=body.trailers)
            self._hold(receiver, ending)

    def connection_lost(self, exc: Exception | None) -> None:
        """Fail the request, or complete a response that is delimited by the close."""
        transport, self.transport = self.transport, None
        if self._monitor is not None:
            self._monitor.close()
        if exc is not None and transport is not None and self._receiver is not None:
            # A server may respond and close before reading the whole request. The write then fails
            # while the response is still unread.
            with contextlib.suppress(OSError):
                while data := _unread(transport):
                    self.data_received(data)
        self._pool.forget(self)
        if self._abandoned is not None:
            self._abandoned.set()
        if self._held is not None:
            (waiting, ending), self._held = self._held, None
            if self._keeps_alive:
                waiting.on_lost(UploadCutError(), response_started=True)
            else:
                # It announced the close, so it does not want the rest (RFC 9112 §9.5).
                ending()
            return
        receiver = self._receiver
        if receiver is None or exc is not None or not isinstance(self._body, EndlessBody):
            self._lose(reason(exc) if exc else "the connection was closed")
        elif self._tls is not None and not _has_close_notify(self._tls):
            self._lose("the connection was closed without a TLS close_notify alert")
        else:
            self._receiver = None
            receiver.on_response_body(b"", is_last=True)

    def pause_writing(self) -> None:
        """Notify the receiver that the server is not keeping up."""
        if self._receiver is not None:
            self._receiver.on_server_slow(is_slow=True)
        elif self._held is not None:
            self._held[0].on_server_slow(is_slow=True)

    def resume_writing(self) -> None:
        """Notify the receiver that the server has caught up."""
        if self._receiver is not None:
            self._receiver.on_server_slow(is_slow=False)
        elif self._held is not None:
            self._held[0].on_server_slow(is_slow=False)
            self._end_if_uploaded()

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
        """Send a request head and the start of its body.

        Args:
            receiver: Receives the response.
            method: The request method.
            head: The request line and headers, without framing headers.
            length: The body length in bytes, or ``CHUNKED`` if unknown.
            first: The start of the body.
            is_whole: Whether ``first`` is the whole body.
        """
        assert self.transport is not None, "only an open connection is used"
        self._receiver = receiver
        self._method = method
        self._is_sent = self._is_plain = is_whole
        self._is_chunked = length == CHUNKED
        lines = b""
        if self._is_chunked:
            lines = b"Transfer-Encoding: chunked\r\n"
            first = chunk(first) + (LAST_CHUNK if is_whole else b"")
        elif length:
            lines = b"Content-Length: %d\r\n" % length
        data = b"%b%b\r\n%b" % (head, lines, first)
        if is_whole:
            self._pool.batching.write(self.transport, data)
        else:
            # The rest of the body must not overtake a held head.
            self.transport.write(data)

    def write(self, data: bytes, *, is_last: bool, trailers: bytes = b"") -> None:
        """Send more of the request body. Trailers are dropped unless the body is chunked."""
        self._is_sent = is_last
        if self._is_chunked:
            data = chunk(data) + (last_chunk(trailers) if is_last else b"")
        if self.transport is not None and data:
            self.transport.write(data)
        if self._held is not None:
            self._end_if_uploaded()

    def pause(self) -> None:
        """Pause reading, unless the response is complete and the connection is back in the pool."""
        if self.transport is not None and self._receiver is not None and not self._is_paused:
            self._is_paused = self._was_paused = True
            self._is_plain = False
            self.transport.pause_reading()

    def resume(self) -> None:
        """Resume reading."""
        if self.transport is not None and self._is_paused:
            self._is_paused = False
            self.transport.resume_reading()

    def abort(self) -> None:
        """Abort the connection without notifying the receiver."""
        self._drop_receiver()
        if self.transport is not None:
            self.transport.abort()

    @property
    def awaits_response(self) -> bool:
        """Whether the server has the whole request, and its response has not begun."""
        return self._receiver is not None and self._body is None and self._is_uploaded()

    def abandon(self) -> asyncio.Event:
        """Give up on the response, and return an event that is set once the server is done.

        Only the sending side closes, if the transport can do that. A server that cancels requests
        then closes the connection. Others finish their work and respond, which aborts it.
        """
        assert self.transport is not None, "the connection awaits a response"
        self._drop_receiver()
        self._abandoned = asyncio.Event()
        self.half_close()
        return self._abandoned

    def half_close(self) -> bool:
        """Close only the sending side, and return whether the transport can do that."""
        self._pool.batching.flush()
        transport = self.transport
        if transport is None or transport.is_closing() or not transport.can_write_eof():
            return False
        # After a reset, the next read fails too, and closes the connection.
        with contextlib.suppress(OSError):
            transport.write_eof()
        return True

    def _drop_receiver(self) -> None:
        if self._receiver is not None and self._body is None:
            # The server may be frozen, and would still accept the next connection.
            RESOLVER.report_failure(self._pool.host, self._pool.port, self.ip)
        self._receiver = self._held = None

    def reset(self) -> None:
        """Close without leaving a port in TIME_WAIT, so that errors cannot use up the ports."""
        if self.transport is not None:
            reset_on_close(self.transport, is_enabled=True)
        self.abort()

    def _take_head(self, receiver: ResponseReceiver, data: bytes) -> None:
        while True:
            end = head_end(data)
            if not end:
                _check_begun(data)
                self._head = data
                return
            response = self._pool.read(data[:end], self._method)
            self._head = b""
            if response.status >= _FINAL or response.status == SWITCHING:
                break
            pass_interim(receiver, response)
            data = data[end:]
        if response.status == SWITCHING:
            if self._is_chunked and not self._is_sent:
                raise HttpError("it switched protocols in the middle of a chunked request", 502)
            self._body = EndlessBody()
            self._keeps_alive = self._is_chunked = False
            receiver.on_response(response, data[end:], is_whole=False)
            return
        self._keeps_alive = response.keeps_alive
        self._status = response.status
        if len(data) - end == response.length and self._finish(b""):
            # Most responses arrive in one read.
            receiver.on_response(response, data[end:], is_whole=True)
            return
        self._body = body = body_of(response.length)
        if isinstance(body, EndlessBody) and self.transport is not None:
            self._tls = self.transport.get_extra_info("ssl_object")
        first, rest = body.take(data[end:])
        if rest is None:
            receiver.on_response(response, first, is_whole=False)
        elif self._finish(rest):
            _pass_whole(receiver, response, first, body.trailers)
        else:
            self._hold(receiver, partial(_pass_whole, receiver, response, first, body.trailers))

    def _finish(self, rest: bytes) -> bool:
        """Return the connection to the pool after a complete response, or close it.

        Returns:
            False if the response is a success, and the upload has to complete first.
        """
        self._receiver = None
        self._body = None
        is_reusable = self._keeps_alive and not rest
        if is_reusable and self._is_plain and self._status < _SERVER_ERROR and self.owner is None:
            self._pool.release(self)
            return True
        self.resume()
        was_paused, self._was_paused = self._was_paused, False
        is_uploaded = self._is_uploaded()
        if not is_uploaded and self._status in SUCCESSES:
            return False
        if not (is_uploaded and is_reusable):
            self.abort()
        elif self.owner is not None and self._status == _UNAUTHORIZED:
            self._pool.reserve(self)
        elif self.owner is not None:
            # The login is complete. Even its owner may be a proxy that has several users.
            self.reset()
        elif self._status == _SERVER_ERROR:
            # uvicorn closes the connection shortly after an unhandled exception, without notice.
            self.reset()
        elif was_paused or self._status > _SERVER_ERROR:
            # The server has been idle for a while, or an exception handler chose the status.
            self._pool.release_doubtful(self)
        else:
            self._pool.release(self)
        return True

    def _is_uploaded(self) -> bool:
        transport = self.transport
        return self._is_sent and not (transport is not None and transport.get_write_buffer_size())

    def _hold(self, receiver: ResponseReceiver, ending: Callable[[], None]) -> None:
        self._held = receiver, ending
        self._end_if_uploaded()

    def _end_if_uploaded(self) -> None:
        """Pass on a held response once the whole request has reached the socket."""
        if self._held is None or self.transport is None or not self._is_sent:
            return
        if self._is_uploaded():
            _, ending = self._held
            # The server is still reading, so another request would have to wait.
            self.abort()
            ending()
        else:
            # This makes the transport call ``resume_writing`` when its buffer is empty.
            self.transport.set_write_buffer_limits(0)

    def _on_vanished(self) -> None:
        # Fail first, because the close would complete a response without a length.
        self._lose(VANISHED)
        if self.transport is not None:
            self.transport.abort()

    def _lose(self, cause: str) -> None:
        receiver, self._receiver = self._receiver, None
        if receiver is not None:
            receiver.on_lost(cause, response_started=bool(self._head) or self._body is not None)


def _pass_whole(
    receiver: ResponseReceiver, response: ResponseHead, body: bytes, trailers: bytes
) -> None:
    receiver.on_response(response, body, is_whole=not trailers)
    if trailers:
        receiver.on_response_body(b"", is_last=True, trailers=trailers)


def peer_ip(transport: asyncio.BaseTransport) -> str:
    """Return the IP address that a transport is connected to, or "" if it has none."""
    peer = transport.get_extra_info("peername")
    return peer[0] if isinstance(peer, tuple) else ""


def _check_begun(head: bytes) -> None:
    """Reject an invalid response head early, instead of waiting for its end.

    Raises:
        HttpError: The data cannot start a response.
    """
    if head.startswith(_TLS_ALERT):
        raise HttpError("the instance requires TLS; register it as https://HOST:PORT", 502)
    if not head.startswith(_BEGIN[: len(head)]):
        raise HttpError(f"the response is not HTTP/1.1; it starts with {head[:20]!r}", 502)


def _has_close_notify(tls: ssl.SSLObject) -> bool:
    """Return whether the server ended the TLS session. Otherwise, data may be missing.

    Transports report both kinds of close in the same way (RFC 9112 §9.8).
    """
    try:
        return not tls.read(1)
    except ssl.SSLError as error:
        return isinstance(error, ssl.SSLZeroReturnError)


def _unread(transport: asyncio.Transport) -> bytes:
    if transport.get_extra_info("sslcontext") is not None:
        return b""  # The remaining bytes are encrypted.
    return os.read(transport.get_extra_info("socket").fileno(), _READ_BYTES)


class Pool:
    """A pool of connections to one address.

    Args:
        host: A host name or IP address.
        port: The port.
        heads: A cache of parsed response heads, shared between pools.
        batching: Sends the complete requests of one loop iteration together, for all pools.
        tls: The TLS options, or None for plain connections.
    """

    def __init__(
        self,
        host: str,
        port: int,
        heads: HeadCache[ResponseHead],
        batching: Batching,
        tls: TlsOptions | None = None,
    ) -> None:
        self.host = host
        self.port = port
        self.batching = batching
        self._idle: list[ClientConnection] = []
        self._reserved: list[ClientConnection] = []
        """The idle connections that await the next step of their owners' logins, oldest first."""
        self._heads = heads
        self._tls = tls
        self._now = asyncio.get_running_loop().time

    def take(self, now: float, *, is_repeatable: bool) -> ClientConnection | None:
        """Take the most recently used idle connection, if there is a suitable one.

        Some servers close idle connections after two seconds, and a request that races with the
        close may or may not arrive. A request that is unsafe to repeat therefore gets only a
        connection that was used very recently.
        """
        while self._idle:
            connection = self._idle[-1]
            if not is_repeatable and now - connection.idle_since > IDLE_SECONDS_SAFE:
                return None
            self._idle.pop()
            if RESOLVER.has_moved(self.host, connection.ip):
                connection.abort()
            elif connection.transport is not None and not connection.transport.is_closing():
                return connection
        return None

    async def connect(self, seconds: float) -> ClientConnection:
        """Open a new connection.

        Raises:
            OSError: The connection failed or timed out.
        """
        async with asyncio.timeout(seconds):
            context, name = await self._tls("http/1.1") if self._tls else (None, "")
            address = self.host, self.port
            return await create_connection(
                lambda: ClientConnection(self), address, context, name, seconds=seconds
            )

    def release_doubtful(self, connection: ClientConnection) -> None:
        """Return a connection that may close soon. Repeatable requests get it as a last resort."""
        connection.idle_since = self._now() - 2 * IDLE_SECONDS_SAFE
        if len(self._idle) < IDLE_CONNECTIONS_MAX:
            self._idle.insert(0, connection)
        else:
            connection.reset()

    def release(self, connection: ClientConnection) -> None:
        """Return a connection to the pool."""
        connection.idle_since = self._now()
        if len(self._idle) < IDLE_CONNECTIONS_MAX:
            self._idle.append(connection)
        else:
            connection.abort()

    def reserve(self, connection: ClientConnection) -> None:
        """Keep a connection for its owner, who must respond to the server's challenge on it."""
        connection.idle_since = self._now()
        self._reserved.append(connection)
        if len(self._reserved) > IDLE_CONNECTIONS_MAX:
            self._reserved.pop(0).reset()

    def take_reserved(self, owner: object) -> ClientConnection | None:
        """Take the connection on which a client has begun to log in, if there is one."""
        for connection in self._reserved:
            transport = connection.transport
            if connection.owner is owner and transport is not None and not transport.is_closing():
                self._reserved.remove(connection)
                return connection
        return None

    def read(self, raw: bytes, method: bytes) -> ResponseHead:
        """Parse a response head.

        Raises:
            HttpError: The head is invalid.
        """
        if method == b"HEAD":
            # A HEAD response has no body even if its head is identical, so bypass the cache.
            return read_response(raw, method)
        return self._heads.known(raw) or self._heads.keep(raw, read_response(raw, method))

    def forget(self, connection: ClientConnection) -> None:
        """Remove a closed connection."""
        idle = self._idle if connection.owner is None else self._reserved
        if connection in idle:
            idle.remove(connection)

    def close_expired(self, now: float) -> None:
        """Close connections that have been idle for too long."""
        for idle in (self._idle, self._reserved):
            while idle and now - idle[0].idle_since > IDLE_SECONDS_MAX:
                idle.pop(0).abort()

    def close(self) -> None:
        """Close all idle connections."""
        for connection in (*self._idle, *self._reserved):
            connection.abort()
