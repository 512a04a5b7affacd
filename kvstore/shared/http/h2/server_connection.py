"""The server side of an HTTP/2 connection, without I/O."""

from collections.abc import Callable
from typing import Final

from kvstore.shared.http.h2.connection import KEEPALIVE_PING, Connection, Stream
from kvstore.shared.http.h2.frames import (
    ACK,
    END_STREAM,
    MAX_CONCURRENT_STREAMS,
    MAX_HEADER_LIST_SIZE,
    PING,
    PREFACE,
    STREAM_ID_MAX,
    WINDOW_BYTES_DEFAULT,
    ConnectionFault,
    ErrorCode,
    frame,
    goaway,
    settings,
    window_update,
)
from kvstore.shared.http.h2.header_blocks import MalformedHeaders
from kvstore.shared.http.h2.hpack_decode import Field
from kvstore.shared.http.h2.limits import (
    HEADER_LIST_BYTES_MAX,
    IDLE_BURST,
    IDLE_PER_SECOND,
    RESET_BURST,
    RESETS_PER_SECOND,
    WINDOW_IN_BYTES,
    Http2Limits,
    StreamCounters,
)
from kvstore.shared.http.h2.rate_limits import TokenBucket
from kvstore.util.cycles import released

TOO_MANY_PINGS: Final = "too_many_pings"
"""The GOAWAY message after which gRPC clients ping less often."""
DRAIN_PING: Final = b"kvdrain\0"
BDP_PING: Final = bytes((2, 4, 16, 16, 9, 14, 7, 7))
"""The PING with which grpc-go estimates the bandwidth-delay product.

It sends one on receiving DATA unless one is outstanding, and never times out on it. An immediate
acknowledgment would cost both sides another write and read for nearly every small response, so it
waits for a later write. The estimate matters only for DATA that had to queue, which ends the wait.
"""
BDP_ACK_DELAY_SECONDS: Final = 0.1
_DRAIN_SECONDS: Final = 1.0
_BDP_ACK: Final = frame(PING, ACK, 0, BDP_PING)
_NOT_REQUESTS: Final = (MalformedHeaders, bytes)


class Http2Connection[H](Connection):
    """A connection that accepts streams, and limits how much work its client can cause.

    ``open_stream`` creates the stream for a request from the connection, the stream ID and the head
    that ``digest`` returned. If ``digest`` returns trailers as bytes, the stream receives them. The
    other arguments are as for ``Connection``.

    Attributes:
        is_grpc_only: Whether gRPC's ping policy applies. Browsers and proxies do not follow it, so
            their pings count as frames without content.
    """

    __slots__ = ("_idle_frames", "_open_stream", "_resets", "is_grpc_only")

    def __init__(
        self,
        digest: Callable[[list[Field]], H | bytes | MalformedHeaders],
        open_stream: Callable[[Http2Connection[H], int, H], Stream],
        limits: Http2Limits,
        counters: StreamCounters,
        is_spent: Callable[[], bool],
        now: float,
    ) -> None:
        super().__init__(digest, limits, counters, is_spent, now)
        self._open_stream = open_stream
        self.is_grpc_only = True
        self._resets = TokenBucket(RESET_BURST, RESETS_PER_SECOND)
        self._idle_frames = TokenBucket(IDLE_BURST, IDLE_PER_SECOND)
        self._need = len(PREFACE)
        self._has_preface = False
        own_settings = {
            MAX_CONCURRENT_STREAMS: min(self._limits.max_streams, STREAM_ID_MAX),
            MAX_HEADER_LIST_SIZE: HEADER_LIST_BYTES_MAX,
        }
        self.outbox.frames += (
            settings(own_settings),
            window_update(0, WINDOW_IN_BYTES - WINDOW_BYTES_DEFAULT),
        )

    def release(self) -> None:
        """See ``Connection``."""
        super().release()
        self._open_stream = released

    def drain(self, now: float) -> None:
        """Let calls in flight finish, and accept no more (RFC 9113 §6.8).

        A first GOAWAY announces the shutdown, and a second one sets the last stream after the
        client has seen the first. Calls sent in between are still accepted.
        """
        if self.is_draining or self.is_over:
            return
        self.is_draining = True
        self._drained_at = now
        self.outbox.frames += (
            goaway(STREAM_ID_MAX, ErrorCode.NO_ERROR),
            frame(PING, 0, 0, DRAIN_PING),
        )

    def tick(self, now: float) -> None:
        """Check the timeouts."""
        limits = self._limits
        self._send_ping_ack()
        drained_at = self._drained_at
        if drained_at is not None and now >= drained_at + _DRAIN_SECONDS and not self.is_behind:
            self._send_final_goaway()
        for stream in list(self.streams.values()):
            stream.on_tick(now)
        since = self._incomplete_since
        if not self.outbox.is_writable or self.is_behind:
            # Reading is paused, so the client's frames may be waiting in the socket or the buffer.
            return
        if since is not None and now >= since + limits.head_seconds:
            self._fail(ConnectionFault(ErrorCode.ENHANCE_YOUR_CALM, "frame timed out"))
        elif self._keepalive.is_lost(now):
            self.fault = ConnectionFault(ErrorCode.NO_ERROR, "ping timed out")
            self.is_over = True
        elif self.streams:
            self._idle_since = now
        elif now >= self._idle_since + limits.idle_connection_seconds:
            self.drain(now)
        if not self.is_over and self._keepalive.wants_ping(now):
            self.outbox.frames.append(frame(PING, 0, 0, KEEPALIVE_PING))

    def _send_final_goaway(self) -> None:
        """Send the final GOAWAY, which names the last accepted stream."""
        if self._drained_at is not None:
            self._drained_at = None
            self.outbox.frames.append(goaway(self._last_id, ErrorCode.NO_ERROR))
            if not self.streams:
                self._end_if_empty()

    def _on_block(self, block: bytes, flags: int, stream_id: int) -> None:
        head = self._memo.get(block)
        if head is None:
            head = self._blocks.read(block)
        is_last = flags & END_STREAM != 0
        if stream_id <= self._last_id:
            self._on_trailers(head, is_last, stream_id)
            return
        self._last_id = stream_id
        if self.is_draining and self._drained_at is None:
            # RFC 9113 §6.8: ignore streams opened after the final GOAWAY.
            self._remember_late(stream_id)
            self._count_idle()
        elif stream_id in self._abandoned:
            self._remember_late(stream_id)
        elif len(self.streams) >= self._limits.max_streams:
            self.counters.refused_streams += 1
            self._reject(stream_id, is_last, ErrorCode.REFUSED_STREAM)
        elif isinstance(head, _NOT_REQUESTS):
            self._reject(stream_id, is_last, ErrorCode.PROTOCOL_ERROR)
        else:
            stream = self._open_stream(self, stream_id, head)
            self.streams[stream_id] = stream
            if stream.is_eager:
                stream.is_client_done = is_last
                stream.on_open()
            elif is_last:
                self._deliver(stream, b"", 0, 0, is_last)

    def _reject(self, stream_id: int, is_last: bool, code: ErrorCode) -> None:
        if not is_last:
            self._remember_late(stream_id)
        self._stream_fault(stream_id, code)

    def _on_trailers(self, head: object, is_last: bool, stream_id: int) -> None:
        """Handle a second header block, which must be trailers (RFC 9113 §8.1)."""
        stream = self.streams.get(stream_id)
        if stream is None:
            if stream_id not in self._late:
                raise ConnectionFault(ErrorCode.STREAM_CLOSED, "HEADERS on a closed stream")
            self._on_late(stream_id, END_STREAM if is_last else 0)
        elif stream.is_client_done:
            self._stream_fault(stream_id, ErrorCode.STREAM_CLOSED)
        elif not (is_last and (head is MalformedHeaders.TRAILERS or isinstance(head, bytes))):
            self._stream_fault(stream_id, ErrorCode.PROTOCOL_ERROR)
        else:
            if isinstance(head, bytes):
                stream.on_head(head, is_last)
            self._deliver(stream, b"", 0, 0, is_last)

    def _on_ping(self, payload: bytes, flags: int) -> None:
        if flags & ACK:
            self._count_idle()
            if payload == DRAIN_PING:
                self._send_final_goaway()
            return
        outbox = self.outbox
        was_served, outbox.was_served = outbox.was_served, False
        self._send_ping_ack()
        if payload == BDP_PING:
            self._ping_ack = _BDP_ACK
            self._ping_ack_at = self.now + BDP_ACK_DELAY_SECONDS
        else:
            outbox.frames.append(frame(PING, ACK, 0, payload))
        if not self.is_grpc_only:
            if not was_served:
                self._count_idle()
            return
        has_streams = bool(self.streams)
        heard_at = self._keepalive.heard_at
        if not self._keepalive.on_ping(heard_at, has_streams=has_streams, was_served=was_served):
            self.counters.floods += 1
            raise ConnectionFault(ErrorCode.ENHANCE_YOUR_CALM, TOO_MANY_PINGS)

    def _count_reset(self) -> None:
        if not self._allows(self._resets):
            self.counters.floods += 1
            raise ConnectionFault(ErrorCode.ENHANCE_YOUR_CALM, "too many streams reset")

    def _count_idle(self) -> None:
        if not self._allows(self._idle_frames):
            self.counters.floods += 1
            raise ConnectionFault(ErrorCode.ENHANCE_YOUR_CALM, "too many frames without content")
