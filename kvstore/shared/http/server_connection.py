"""The server side of an HTTP/1 connection."""

import asyncio
from typing import TYPE_CHECKING, Final

from kvstore.shared.http.bodies import (
    CHUNKED,
    NO_BODY,
    UNTIL_CLOSED,
    Body,
    EndlessBody,
    body_of,
    chunk,
    last_chunk,
)
from kvstore.shared.http.errors import HttpError
from kvstore.shared.http.head_parser import HEAD_END, Request, head_end
from kvstore.shared.http.interfaces import (
    Backlog,
    BodyErrorReceiver,
    HalfCloseReceiver,
    pass_cancel_reason,
)
from kvstore.shared.http.peer import Peer, peer_of
from kvstore.shared.http.reset import reset_on_close
from kvstore.shared.http.timeouts import BACKLOG_FULL, LATE_BODY, LATE_HEAD, STALLED, ClientTimer

if TYPE_CHECKING:
    from kvstore.shared.http.interfaces import Receiver
    from kvstore.shared.http.server_state import ServerState

LINGER_SECONDS: Final = 2.0
"""How long input is still read after the final response."""
AHEAD_BYTES_MAX: Final = 64 * 1024
"""Pipelined bytes above which reading pauses."""
_CONTINUE: Final = b"HTTP/1.1 100 Continue\r\n\r\n"


class ServerConnection(asyncio.Protocol):
    """A client's connection.

    Args:
        server: State shared by all connections.

    Attributes:
        peer: The client.
        is_busy: Whether a request is in flight.

    The other attributes are those of ``Exchange``.
    """

    def __init__(self, server: ServerState) -> None:
        self._server = server
        self._intake = server.intake
        self.waited_seconds = 0.0
        self.transport: asyncio.Transport | None = None
        self.peer = Peer()
        self.is_busy = self.is_slow = self.is_stream = False
        self.trailers = b""
        self._ahead = b""
        """Buffered input for requests that have not started."""
        self._request: Request | None = None
        self._receiver: Receiver | None = None
        self._body: Body | None = None
        """The reader of the request body, or None once it is complete."""
        self._framing = 0
        """The body length of the response being written."""
        self._has_begun = False
        """Whether the response head has been written."""
        self._is_complete = False
        self._keeps_alive = True
        self._may_keep_alive = True
        self._is_paused = False
        self._timer = ClientTimer(server.deadlines.now)

    # --- asyncio.Protocol -------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the connection and start its timer."""
        # uvloop's transports are not subclasses of asyncio's, so this cannot be checked.
        stream: asyncio.Transport = transport  # type: ignore[assignment]
        self.transport = stream
        self.peer = peer_of(stream)
        self._server.connections.add(self)
        self._server.deadlines.begin()
        self._timer.since = self._server.deadlines.now

    def data_received(self, data: bytes) -> None:
        """Process input now or in a later pass."""
        if self._intake is None or not self._intake.postpones(self, data):
            self.read(data, 0.0)

    def read(self, data: bytes, waited_seconds: float) -> None:
        """Feed the request body, or start the next request."""
        self.waited_seconds = waited_seconds
        if self._body is not None:
            self._take_body(data)
        elif self.is_busy or (self.is_slow and self._keeps_alive):
            self._ahead += data
            if len(self._ahead) > AHEAD_BYTES_MAX:
                self.pause_body()
        elif self._keeps_alive:
            self._begin(self._ahead + data if self._ahead else data)

    def eof_received(self) -> bool:
        """Return whether the transport stays open, as only a tunnel's may.

        Elsewhere, a half-close is indistinguishable from a disconnect.
        """
        if self._intake is not None:
            self._intake.on_eof(self)
            return False
        if isinstance(self._body, EndlessBody) and isinstance(self._receiver, HalfCloseReceiver):
            return self._receiver.on_client_eof()
        return False

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        """Clean up now or in a later pass."""
        self.transport = None
        if self._intake is None:
            self._clean_up()
        else:
            self._intake.close(self, self._clean_up)

    def _clean_up(self) -> None:
        """Notify the receiver of a request in flight."""
        self._server.forget(self)
        receiver, self._receiver = self._receiver, None
        if receiver is not None and self.is_busy:
            receiver.on_client_lost()

    def pause_writing(self) -> None:
        """Notify the receiver that the client is not keeping up."""
        self.is_slow = True
        if self._receiver is not None:
            self._receiver.on_client_slow(is_slow=True)

    def resume_writing(self) -> None:
        """Resume the response, or start the next request."""
        self.is_slow = False
        if self._receiver is not None:
            self._receiver.on_client_slow(is_slow=False)
        elif not self.is_busy and self._keeps_alive:
            self._await_next()

    # --- The intake's Reader ----------------------------------------------------------------------

    @property
    def address(self) -> str:
        """See ``Reader``."""
        return self.peer.address.decode()

    def is_renewal(self, data: bytes) -> bool:
        """See ``Reader``."""
        if self._intake is None:
            return False
        if self._body is not None and self._request is not None:
            # Many clients send the head and the body separately.
            return self._intake.is_renewal_request(*self._request.method_and_target())
        return self._intake.is_http_renewal(data)

    def hold_input(self, *, is_held: bool) -> None:
        """See ``Reader``."""
        transport = self.transport
        if transport is None or transport.is_closing():
            return
        if is_held:
            transport.pause_reading()
        elif not self._is_paused:
            transport.resume_reading()

    # --- Requests ---------------------------------------------------------------------------------

    def _begin(self, data: bytes) -> None:
        """Start the request at the beginning of the data, once its head is complete."""
        server = self._server
        end = data.find(HEAD_END) + len(HEAD_END)
        request = server.known(data[:end])
        if request is None:
            # The head is new or incomplete.
            request = self._read_head(data)
            if request is None:
                return
        self.is_busy = True
        self._timer.since = server.deadlines.now
        self._request = request
        self._keeps_alive = request.keeps_alive and self._may_keep_alive
        length = request.length
        self._ahead = b""
        # Most bodies arrive in the same read as their head.
        if len(data) != end + length:
            if length:
                self._body = body_of(length)
            else:
                self._ahead = data[end:]
        receiver = server.handler.on_request(self, request)
        if self.is_busy:
            self._receiver = receiver
            if self._body is not None:
                if end < len(data):
                    self._take_body(data[end:])
            elif length and receiver is not None:
                receiver.on_body(data[end:], is_last=True)

    def _read_head(self, data: bytes) -> Request | None:
        """Parse a request head. Return None if it is incomplete, rejected or handed over."""
        server = self._server
        try:
            end = head_end(data)
            if end:
                return server.heads.read(data[:end])
        except HttpError as error:
            successor = server.successor(data) if self._request is None else None
            if successor is not None:
                self.hand_over(successor, data)
            elif (repaired := server.heads.repair(data)) != data:
                self._begin(repaired)
            else:
                self._reject(error)
            return None
        if not self._ahead:
            self._timer.since = server.deadlines.now
        # RFC 9112 §2.2: some clients send an empty line after a body.
        self._ahead = b"" if data == b"\r\n" else data
        return None

    def hand_over(self, successor: asyncio.Protocol, data: bytes) -> None:
        """Transfer the transport to another protocol, which first receives ``data``."""
        transport = self.transport
        if transport is not None:
            if self._intake is not None:
                data += self._intake.take(self)
            self.resume_body()
            self._server.batching.flush()
            self.transport = self._receiver = None
            self._server.release(self)
            transport.set_protocol(successor)
            successor.connection_made(transport)
            successor.data_received(data)

    def _take_body(self, data: bytes) -> None:
        body = self._body
        assert body is not None, "a body is being received"
        self._timer.since = self._server.deadlines.now
        try:
            chunk, rest = body.take(data)
        except HttpError as error:
            self._fail_body(error)
            return
        if rest is not None:
            self._body = None
            self._ahead = rest
            self.trailers = body.trailers
        if self._receiver is not None and (chunk or rest is not None):
            self._receiver.on_body(chunk, is_last=rest is not None)
        self.trailers = b""
        if rest is not None and self.is_busy:
            self._advance()

    def _fail_body(self, error: HttpError) -> None:
        receiver = self._receiver
        if isinstance(receiver, BodyErrorReceiver):
            self.discard_body()
            receiver.on_body_error(error)
            return
        self._receiver = None
        if receiver is not None:
            pass_cancel_reason(receiver, str(error))
            receiver.on_client_lost()
        self._reject(error)

    def _reject(self, error: HttpError) -> None:
        """Reject an invalid request and close, because the next request's start is unknown."""
        self._keeps_alive = False
        if self._has_begun:
            # A response has already started.
            self.abort()
        elif self.transport is not None and not self.transport.is_closing():
            self._server.heads.on_rejected(error, self.peer)
            self._server.batching.flush()
            self.transport.write(self._server.handler.error_response(error))
            self._close_gracefully(self.transport)

    def _advance(self) -> None:
        """Move to the next request once the current body and response are complete."""
        if self.is_busy and (not self._is_complete or self._body is not None):
            return
        self.is_busy = self.is_stream = self._has_begun = self._is_complete = False
        self._timer.since = self._server.deadlines.now
        self._receiver = None
        transport = self.transport
        if transport is None or transport.is_closing():
            return
        if not self._keeps_alive or self._server.is_draining:
            self._close_gracefully(transport)
        elif self._ahead or self._is_paused or self.is_slow:
            self._await_next()

    def _await_next(self) -> None:
        """Read the next request, unless earlier responses are still unread."""
        if self.is_slow:
            return
        if len(self._ahead) > AHEAD_BYTES_MAX:
            self.pause_body()
        elif self._is_paused:
            self.resume_body()
        if self._ahead:
            # Defer it, because many pipelined requests would overflow the stack.
            asyncio.get_running_loop().call_soon(self._begin_buffered)

    def _begin_buffered(self) -> None:
        if not self.is_busy and self._ahead and self._keeps_alive:
            data, self._ahead = self._ahead, b""
            self.resume_body()
            self._begin(data)

    def _close_gracefully(self, transport: asyncio.Transport) -> None:
        """Close the connection, but keep reading for a while: closing a socket with unread bytes
        would reset it and discard the response.
        """
        self._keeps_alive = False
        self._body = None
        self._ahead = b""
        self._server.batching.flush()
        if not transport.can_write_eof():
            transport.close()
            return
        transport.write_eof()
        self.resume_body()
        asyncio.get_running_loop().call_later(LINGER_SECONDS, self._linger)

    def _linger(self) -> None:
        """Abort once the response is sent. A stalled client is aborted by its timeout."""
        if self.transport is not None and self.transport.get_write_buffer_size():
            asyncio.get_running_loop().call_later(LINGER_SECONDS, self._linger)
        else:
            self.abort()

    @property
    def receiver(self) -> Receiver | None:
        """The handler of the request in flight."""
        return self._receiver

    def close_after_response(self) -> None:
        """Close after the current or next response. Unlike an idle close, this fails no request."""
        self._may_keep_alive = False
        if self.is_busy:
            self._keeps_alive = False

    def close_if_idle(self) -> None:
        """Close the connection unless a request is in flight."""
        if self.transport is not None and not self.is_busy:
            self.transport.close()

    @property
    def backlog_bytes(self) -> int:
        """The bytes that wait in memory for the client to read them."""
        return 0 if self.transport is None else self.transport.get_write_buffer_size()

    @property
    def taken_at(self) -> float:
        """When the client last took a part of its backlog, on the loop's clock."""
        return self._timer.taken_at

    def backlogs(self) -> list[Backlog]:
        """Return the backlog of the current response."""
        return [Backlog(self._timer.taken_at, self.backlog_bytes, self._shed)]

    def _shed(self) -> None:
        pass_cancel_reason(self._receiver, BACKLOG_FULL)
        self.abort()

    def on_tick(self, now: float) -> None:
        """See ``Timed``."""
        transport = self.transport
        if transport is None or transport.is_closing() or self.is_stream:
            return
        if self._intake is not None and self._intake.has_input(self):
            return
        deadlines = self._server.deadlines
        limits = deadlines.limits
        if self._timer.has_stalled(transport.get_write_buffer_size(), now, limits.stall_seconds):
            pass_cancel_reason(self._receiver, STALLED)
            self.abort()
            return
        waited = now - self._timer.since
        if self.is_busy:
            if self.is_awaited and not self.is_slow and waited >= limits.body_seconds:
                self._fail_body(LATE_BODY)
        elif not self._keeps_alive or self.is_slow:
            # The connection is lingering, or its next request has to wait.
            return
        elif self._ahead and waited >= limits.head_seconds:
            self._reject(LATE_HEAD)
        elif deadlines.is_nearly_full() and waited >= (
            limits.head_seconds if self._request is None else limits.idle_seconds
        ):
            # Below the connection limit, clients may keep idle connections open.
            transport.close()

    @property
    def is_awaited(self) -> bool:
        """See ``Exchange``."""
        owes_body = self._body is not None and not isinstance(self._body, EndlessBody)
        return self.is_slow or (owes_body and not self._is_paused)

    @property
    def is_open(self) -> bool:
        """See ``Exchange``."""
        return self.transport is not None and not self.transport.is_closing()

    @property
    def is_chunked(self) -> bool:
        """See ``Exchange``."""
        return self._framing == CHUNKED

    def send_continue(self) -> None:
        """See ``Exchange``."""
        request = self._request
        if request is not None and request.expects_continue and self.transport is not None:
            self._server.batching.flush()
            self.transport.write(_CONTINUE)

    def send_interim(self, head: bytes) -> None:
        """See ``Exchange``."""
        if self._request is not None and self._request.head.minor and self.transport is not None:
            self._server.batching.flush()
            self.transport.write(head + b"\r\n")

    def pause_body(self) -> None:
        """See ``Exchange``."""
        if self.transport is not None and not self._is_paused:
            self._is_paused = True
            self.transport.pause_reading()

    def resume_body(self) -> None:
        """See ``Exchange``."""
        if self.transport is not None and self._is_paused:
            self._is_paused = False
            self._timer.since = self._server.deadlines.now
            self.transport.resume_reading()

    def respond(self, head: bytes, body: bytes) -> None:
        """See ``Exchange``."""
        server, transport, request = self._server, self.transport, self._request
        if (
            transport is None
            or request is None
            or self._body is not None
            or self._ahead
            or self._is_paused
            or self.is_slow
            or not (self._keeps_alive and request.head.minor)
            or server.is_draining
        ):
            self.begin_response(head, len(body), body)
            self.end_response()
            return
        # The common case. The branch above does the same in more steps.
        data = b"%bContent-Length: %d\r\n\r\n%b" % (head, len(body), body)
        server.batching.write(transport, data)
        self.is_busy = False
        self._receiver = None
        self._timer.since = server.deadlines.now

    def begin_response(self, head: bytes, length: int, first: bytes = b"") -> None:
        """See ``Exchange``."""
        transport = self.transport
        request = self._request
        if transport is None or request is None:
            return
        self._has_begun = True
        if length in (CHUNKED, UNTIL_CLOSED):
            length = CHUNKED if request.head.minor else UNTIL_CLOSED
            if length == UNTIL_CLOSED:
                # A normal close would complete the response, even if this process is killed.
                reset_on_close(transport, is_enabled=True)
        is_early = self._body is not None and length == len(first)
        if length == UNTIL_CLOSED or is_early:
            # The response may end before the request does; do not wait for the rest.
            self._keeps_alive = False
        self._framing = length
        lines = b"Transfer-Encoding: chunked\r\n" if length == CHUNKED else b""
        if length >= 0:
            lines = b"Content-Length: %d\r\n" % length
        if not self._keeps_alive or self._server.is_draining:
            self._keeps_alive = False
            lines += b"" if head.startswith(b"HTTP/1.0") else b"Connection: close\r\n"
        elif not request.head.minor:
            lines += b"Connection: keep-alive\r\n"
        body = chunk(first) if length == CHUNKED else first
        data = b"%b%b\r\n%b" % (head, lines, body)
        if length in (len(first), NO_BODY):
            self._server.batching.write(transport, data)
        else:
            self._server.batching.flush()
            transport.write(data)

    def replace_receiver(self, receiver: Receiver) -> None:
        """See ``Exchange``."""
        self._receiver = receiver

    def discard_body(self) -> None:
        """See ``Exchange``."""
        self._keeps_alive = False
        self._body = None

    def begin_tunnel(self, head: bytes) -> None:
        """See ``Exchange``."""
        if self.transport is not None:
            self._server.batching.flush()
            self.transport.write(head + b"\r\n")
            self._has_begun = True
            self._keeps_alive = False
            self._framing = UNTIL_CLOSED
            self._body = EndlessBody()
            ahead, self._ahead = self._ahead, b""
            if ahead:
                self.resume_body()
                self._take_body(ahead)

    def write(self, data: bytes) -> None:
        """See ``Exchange``."""
        if self.transport is not None and data:
            self.transport.write(chunk(data) if self._framing == CHUNKED else data)

    def write_framed(self, data: bytes) -> None:
        """See ``Exchange``."""
        if self.transport is not None:
            self.transport.write(data)

    def end_response(self, trailers: bytes = b"") -> None:
        """See ``Exchange``."""
        if self._framing == CHUNKED and self.transport is not None:
            self.transport.write(last_chunk(trailers))
        elif self._framing == UNTIL_CLOSED and self.transport is not None:
            reset_on_close(self.transport, is_enabled=False)
        self._is_complete = True
        if self._body is not None:
            self._keeps_alive = False
            self._body = None
        self._advance()

    def abort(self) -> None:
        """Abort the connection, so that a truncated response cannot look complete."""
        if self.transport is not None:
            if self._framing == UNTIL_CLOSED and self.transport.get_write_buffer_size():
                # The response may have ended, but its last bytes are about to be discarded.
                reset_on_close(self.transport, is_enabled=True)
            self.transport.abort()
