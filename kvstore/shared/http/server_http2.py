"""Adapts HTTP/2 streams to the ``Exchange`` interface that HTTP/1 connections implement."""

from typing import TYPE_CHECKING, Final

from kvstore.shared.http.bodies import NO_BODY
from kvstore.shared.http.h2.connection import Connection, Stream
from kvstore.shared.http.h2.frames import ErrorCode
from kvstore.shared.http.h2.hpack_encode import (
    WHOLE_HEAD_BYTES_MAX,
    header_frames,
    response_block,
    whole_response,
)
from kvstore.shared.http.h2.messages import Requests, read_request_fields
from kvstore.shared.http.h2.protocol import Http2Protocol
from kvstore.shared.http.h2.proxy_stream import PipedStream
from kvstore.shared.http.h2.server_connection import Http2Connection
from kvstore.shared.http.interfaces import Backlog, BodyErrorReceiver, pass_cancel_reason
from kvstore.shared.http.peer import Peer, peer_of
from kvstore.shared.http.timeouts import BACKLOG_FULL, LATE_BODY, STALLED

if TYPE_CHECKING:
    import asyncio

    from kvstore.shared.http.h2.protocol import Connections
    from kvstore.shared.http.interfaces import Handler, Receiver
    from kvstore.shared.http.server_state import ServerState

_CONTINUE: Final = b"HTTP/1.1 100 Continue"

type _Http2 = Http2Connection[Requests]


class ServerStream(PipedStream):
    """One request and its response. Its attributes are those of ``Exchange``.

    Args:
        protocol: The client's connection.
        connection: The state of that connection.
        stream_id: The stream ID.
        requests: The request head.
        handler: Serves the request.
        peer: The client.
    """

    __slots__ = (
        "_handler", "_heard_at", "_held_bytes", "_receiver", "_requests", "_sent_at", "_wants_body",
        "is_stream", "peer", "trailers",
    )  # fmt: skip
    is_eager = True
    is_chunked = False

    def __init__(
        self,
        protocol: Http2Protocol,
        connection: Connection,
        stream_id: int,
        requests: Requests,
        handler: Handler,
        peer: Peer,
    ) -> None:
        length = requests[0].length
        super().__init__(protocol, connection, stream_id, length if length >= 0 else None)
        self._handler = handler
        self.peer = peer
        self._requests = requests
        self._receiver: Receiver | None = None
        # As in HTTP/1, a declared length of 0 means no body, even if an empty frame follows.
        self._wants_body = length != 0
        self._heard_at = connection.now
        """The time at which body data last arrived, or reading last resumed."""
        self._held_bytes = 0
        """Body bytes received while the reader was paused."""
        self._sent_at: float | None = None
        """When the response was completely sent, if the request body was still arriving."""
        self.is_stream = False
        self.trailers = b""

    @property
    def transport(self) -> asyncio.Transport | None:
        """See ``Exchange``."""
        return self._protocol.transport

    @property
    def waited_seconds(self) -> float:
        """See ``Exchange``."""
        return self.connection.waited_seconds

    @property
    def is_open(self) -> bool:
        """See ``Exchange``."""
        return not self.is_over

    @property
    def is_slow(self) -> bool:
        """See ``Exchange``."""
        return self._is_slow

    @property
    def is_awaited(self) -> bool:
        """See ``Exchange``."""
        return self._is_slow or not (self.is_client_done or self._is_paused)

    @property
    def is_renewal(self) -> bool:
        """See ``Stream``."""
        return self._protocol.is_renewal_request(*self._requests[0].method_and_target())

    def on_open(self) -> None:
        """Pass the request to the handler."""
        if self.is_client_done and self.expected_bytes:
            # RFC 9113 §8.1.1: the request declares a body but has none.
            self.connection.reset(self, ErrorCode.PROTOCOL_ERROR)
            return
        request = self._requests[1 if self.is_client_done else 0]
        receiver = self._handler.on_request(self, request)
        if not (self.is_over or self.is_responded):
            self._receiver = receiver

    def on_head(self, head: bytes, is_last: bool) -> None:
        """Keep the request's trailers for the last call of ``on_data``."""
        del is_last
        self.trailers = head

    def on_data(self, data: bytes, start: int, end: int, is_last: bool) -> None:
        """Pass body data to the receiver."""
        self._heard_at = self.connection.now
        if self._receiver is not None and self._wants_body and not self.is_responded:
            self._receiver.on_body(data[start:end], is_last=is_last)
        if self._is_paused and not self.is_over:
            self._held_bytes += end - start
            self.connection.hold(end - start)
        elif not is_last:
            self.refill()
        if is_last and self._sent_at is not None and not self.is_over:
            self._close()

    def resume(self) -> None:
        """See ``PipedStream``."""
        if self._is_paused:
            self._release()
            super().resume()

    def _release(self) -> None:
        held, self._held_bytes = self._held_bytes, 0
        if held:
            self.connection.hold(-held)

    def _close(self) -> None:
        self._release()
        self.connection.close(self)

    def backlog(self) -> Backlog:
        """Return the bytes that wait for the client, or for the reader of its upload."""
        moved_at = self.moved_at if self.pending else self._heard_at
        return Backlog(moved_at, self.pending_bytes + self._held_bytes, self._shed)

    def _shed(self) -> None:
        pass_cancel_reason(self._receiver, BACKLOG_FULL)
        # gRPC clients report this code as RESOURCE_EXHAUSTED.
        self.connection.reset(self, ErrorCode.ENHANCE_YOUR_CALM)
        self._protocol.wake()

    def on_sent(self) -> None:
        """Close the stream, or linger during an upload: curl hides a response before a reset."""
        self._receiver = None
        if self.is_client_done or self._requests[0].is_grpc:
            self._close()
            return
        self._sent_at = self._protocol.now()
        # After an error response, a client may end its body short of the declared length.
        self.expected_bytes = None
        self.resume()

    def on_abort(self) -> None:
        """Notify the receiver that the client canceled the request or disconnected."""
        self._release()
        receiver, self._receiver = self._receiver, None
        if receiver is not None and not self.is_responded:
            receiver.on_client_lost()

    def notify_writer(self, *, is_slow: bool) -> None:
        """See ``PipedStream``."""
        if self._receiver is not None:
            self._receiver.on_client_slow(is_slow=is_slow)

    def on_tick(self, now: float) -> None:
        """Reset the stream if the response is not being read or the body has timed out."""
        limits = self._protocol.limits
        if self._sent_at is not None:
            if now >= self._sent_at + limits.linger_seconds:
                self._close()
        elif self.is_stream and not self.is_responded:
            return
        elif self.connection.outbox.has_stalled(self, now, limits.stall_seconds):
            self.connection.counters.untaken += 1
            pass_cancel_reason(self._receiver, STALLED)
            self.connection.reset(self, ErrorCode.CANCEL)
        elif (
            self.is_awaited
            and not (self._is_slow or self.is_responded)
            and now - self._heard_at >= limits.body_seconds
        ):
            if isinstance(self._receiver, BodyErrorReceiver):
                self._receiver.on_body_error(LATE_BODY)
            elif not self._requests[0].is_grpc:
                # A gRPC stream may be silent for a long time.
                pass_cancel_reason(self._receiver, str(LATE_BODY))
                self.connection.reset(self, ErrorCode.CANCEL)

    def send_continue(self) -> None:
        """Send 100 Continue if the client expects it."""
        if self._requests[0].expects_continue:
            self.send_interim(_CONTINUE)

    def send_interim(self, head: bytes) -> None:
        """See ``Exchange``."""
        if not self.is_over:
            outbox = self.connection.outbox
            outbox.frames.append(header_frames(self.id, response_block(head, 0), is_last=False))
            outbox.was_served = True
            self._protocol.wake()

    def pause_body(self) -> None:
        """See ``Exchange``."""
        if self._sent_at is None:
            self.pause()

    def resume_body(self) -> None:
        """See ``Exchange``."""
        self._heard_at = self._protocol.now()
        self.resume()

    def replace_receiver(self, receiver: Receiver) -> None:
        """See ``Exchange``."""
        self._receiver = receiver

    def discard_body(self) -> None:
        """See ``Exchange``."""
        self._wants_body = False

    def respond(self, head: bytes, body: bytes) -> None:
        """See ``Exchange``."""
        connection = self.connection
        if (
            self.is_over
            or self._held_bytes
            or not (self.is_client_done and body and len(head) <= WHOLE_HEAD_BYTES_MAX)
            or not connection.outbox.take_room(self, len(body))
        ):
            self.begin_response(head, len(body), body)
            return
        # The common case. The branch above does the same in more steps.
        self.is_responded = True
        self._receiver = None
        connection.outbox.frames.append(whole_response(self.id, head, body))
        connection.close(self)
        self._protocol.wake()

    def begin_response(self, head: bytes, length: int, first: bytes = b"") -> None:
        """See ``Exchange``."""
        if self.is_over:
            return
        outbox = self.connection.outbox
        self.has_response = outbox.was_served = True
        is_last = length in (0, NO_BODY)
        frames = header_frames(self.id, response_block(head, length), is_last=is_last)
        if is_last:
            self.is_responded = True
            outbox.finish(self, frames)
        else:
            outbox.frames.append(frames)
            if first:
                self.send_data(first, is_last=len(first) == length)
        self._protocol.wake()

    def begin_tunnel(self, head: bytes) -> None:
        """Abort, because HTTP/2 has no protocol upgrades (RFC 9113 §8.6)."""
        del head
        self.abort()

    def write(self, data: bytes) -> None:
        """Write response body data. The stream stays open, because trailers may follow."""
        if not data or self.is_over or self.is_responded:
            return
        self.send_data(data, is_last=False)
        self._protocol.wake()

    write_framed = write

    def end_response(self, trailers: bytes = b"") -> None:
        """See ``Exchange``."""
        if self.is_over or self.is_responded:
            return
        if trailers:
            self.send_trailers(trailers)
        else:
            self.send_data(b"", is_last=True)
        self._protocol.wake()

    def abort(self) -> None:
        """Reset the stream, so that a truncated response cannot look complete."""
        self._receiver = None
        self.connection.reset(self, ErrorCode.INTERNAL_ERROR)
        self._protocol.wake()


class ServerProtocol(Http2Protocol):
    """A client's connection.

    Args:
        server: The server that accepted the connection.
        shared: State shared by all connections.

    Attributes:
        peer: The client.
        server: The server that accepted the connection.
    """

    __slots__ = ("_idle_since", "peer", "server")

    def __init__(self, server: ServerState, shared: Connections) -> None:
        self.server = server
        self.peer = Peer()
        self._idle_since = server.deadlines.now
        connection = Http2Connection(
            read_request_fields,
            self._open_stream,
            shared.limits,
            shared.counters,
            shared.scheduler.is_spent,
            shared.now(),
        )
        super().__init__(shared, connection, self._lost)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the connection."""
        self.peer = peer_of(transport)
        self.server.connections.add(self)
        super().connection_made(transport)

    def _open_stream(self, connection: _Http2, stream_id: int, requests: Requests) -> Stream:
        if not requests[0].is_grpc:
            connection.is_grpc_only = False
        return ServerStream(self, connection, stream_id, requests, self.server.handler, self.peer)

    def close_if_idle(self) -> None:
        """Stop accepting requests, and close after the last one."""
        self.drain()

    @property
    def backlog_bytes(self) -> int:
        """The bytes that wait in memory for the client, or for the readers of its uploads."""
        return self._connection.outbox.pending_bytes + self._connection.held_bytes

    @property
    def taken_at(self) -> float:
        """When the client last took a part of its backlog, on the loop's clock."""
        return self._connection.outbox.moved_at

    def backlogs(self) -> list[Backlog]:
        """Return the backlog of each stream."""
        streams = self._connection.streams.values()
        return [each.backlog() for each in streams if isinstance(each, ServerStream)]

    def on_tick(self, now: float) -> None:
        """Drain an idle connection near the limit. The protocol's own timer checks the rest."""
        deadlines = self.server.deadlines
        if self._connection.streams:
            self._idle_since = now
        elif now - self._idle_since >= deadlines.limits.idle_seconds and deadlines.is_nearly_full():
            self.drain()

    def _lost(self) -> None:
        self.server.forget(self)
