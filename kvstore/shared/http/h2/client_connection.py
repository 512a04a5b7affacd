"""The client side of an HTTP/2 connection, without I/O."""

from collections.abc import Callable
from typing import Final

from kvstore.shared.http.h2.connection import KEEPALIVE_PING, Connection, Stream
from kvstore.shared.http.h2.frames import (
    ACK,
    ENABLE_PUSH,
    END_STREAM,
    MAX_CONCURRENT_STREAMS,
    MAX_HEADER_LIST_SIZE,
    NUMBER,
    PING,
    PREFACE,
    STREAM_ID_MAX,
    WINDOW_BYTES_DEFAULT,
    ConnectionFault,
    ErrorCode,
    frame,
    read_settings,
    settings,
    window_update,
)
from kvstore.shared.http.h2.header_blocks import MalformedHeaders
from kvstore.shared.http.h2.limits import (
    HEADER_LIST_BYTES_MAX,
    WINDOW_IN_BYTES,
    Http2Limits,
    StreamCounters,
)
from kvstore.shared.http.h2.messages import read_response_fields

STREAMS_MAX: Final = 1000
"""Our own limit on concurrent requests per connection."""
_NAMES: Final = {code.value: code.name for code in ErrorCode}


class ClientHttp2(Connection):
    """A connection that opens streams. The arguments are as for ``Connection``.

    Attributes:
        reasons: The close reason of each stream that is being closed, by stream ID.
        unprocessed: The IDs of closing streams whose requests the server did not process.
        declined: The ID of a closing stream whose remaining request the server does not want
            (RFC 9113 §8.1), or 0.
    """

    __slots__ = ("_streams_max", "declined", "reasons", "unprocessed")

    def __init__(
        self,
        limits: Http2Limits,
        counters: StreamCounters,
        is_spent: Callable[[], bool],
        now: float,
    ) -> None:
        super().__init__(read_response_fields, limits, counters, is_spent, now)
        self._streams_max = STREAMS_MAX
        self.reasons: dict[int, str] = {}
        self.unprocessed: set[int] = set()
        self.declined = 0
        own_settings = {ENABLE_PUSH: 0, MAX_HEADER_LIST_SIZE: HEADER_LIST_BYTES_MAX}
        self.outbox.frames += (
            PREFACE,
            settings(own_settings),
            window_update(0, WINDOW_IN_BYTES - WINDOW_BYTES_DEFAULT),
        )

    @property
    def has_settings(self) -> bool:
        """Whether the server's settings have arrived."""
        return self._only is None

    @property
    def has_room(self) -> bool:
        """Whether another stream can be opened now."""
        return (
            len(self.streams) < self._streams_max
            and self._only is None
            and not (self.is_over or self.is_draining or self._is_client_closing)
            and self._last_id < STREAM_ID_MAX - 1
        )

    def start(self, stream: Stream) -> None:
        """Assign a stream its ID. Its HEADERS must be the next frame sent."""
        self._last_id = stream.id = self._last_id + 2 if self._last_id else 1
        self.streams[stream.id] = stream

    def _on_block(self, block: bytes, flags: int, stream_id: int) -> None:
        head = self._memo.get(block)
        if head is None:
            head = self._blocks.read(block)
        is_last = flags & END_STREAM != 0
        stream = self.streams.get(stream_id)
        if stream is None:
            self._on_late(stream_id, flags)
        elif stream.is_client_done:
            self._stream_fault(stream_id, ErrorCode.STREAM_CLOSED)
        elif isinstance(head, MalformedHeaders):
            self._stream_fault(stream_id, ErrorCode.PROTOCOL_ERROR)
        else:
            stream.is_client_done = is_last
            stream.on_head(head, is_last)

    def _on_settings(self, payload: bytes, flags: int) -> None:
        super()._on_settings(payload, flags)
        if not flags & ACK:
            for name, value in read_settings(payload):
                if name == MAX_CONCURRENT_STREAMS:
                    self._streams_max = min(value, STREAMS_MAX)

    def _on_rst_stream(self, payload: bytes, stream_id: int) -> None:
        if len(payload) == NUMBER.size and stream_id in self.streams:
            code = NUMBER.unpack(payload)[0]
            self.reasons[stream_id] = f"the server reset the stream ({_NAMES.get(code, code)})"
            if code == ErrorCode.REFUSED_STREAM:
                self.unprocessed.add(stream_id)
            elif code == ErrorCode.NO_ERROR:
                self.declined = stream_id
        super()._on_rst_stream(payload, stream_id)
        self.reasons.clear()
        self.unprocessed.clear()

    def _stream_fault(self, stream_id: int, code: ErrorCode) -> None:
        self.reasons[stream_id] = f"the response violates HTTP/2 ({code.name})"
        super()._stream_fault(stream_id, code)
        self.reasons.clear()
        self.unprocessed.clear()

    def _on_ping(self, payload: bytes, flags: int) -> None:
        """Acknowledge a PING. There is no rate limit, because servers ping to estimate
        bandwidth.
        """
        if not flags & ACK:
            self.outbox.frames.append(frame(PING, ACK, 0, payload))

    def _on_goaway(self, payload: bytes) -> None:
        """Close the streams that the server will not process."""
        super()._on_goaway(payload)
        last_id = NUMBER.unpack_from(payload)[0] & STREAM_ID_MAX
        for stream in [each for each in self.streams.values() if each.id > last_id]:
            self.reasons[stream.id] = "the server is closing the connection"
            self.unprocessed.add(stream.id)
            self._drop(stream)
        self.reasons.clear()
        self.unprocessed.clear()

    def _count_reset(self) -> None:
        """Allow any number of resets, because the operator chose this server."""

    def _count_idle(self) -> None:
        """Allow any number of empty frames, for the same reason."""

    def drain(self, now: float) -> None:
        """Start no new streams, and close after the last one."""
        del now
        if not (self.is_draining or self.is_over):
            self.is_draining = True
            if not self.streams:
                self.is_over = True

    def tick(self, now: float) -> None:
        """Ping a silent server, and close an idle connection.

        Pings are sent only while streams are open, because gRPC servers reject them otherwise.
        """
        if self._keepalive.is_lost(now):
            self.fault = ConnectionFault(ErrorCode.NO_ERROR, "ping timed out")
            self.is_over = True
            self.lose()
        elif self.streams:
            self._idle_since = now
            if self._keepalive.wants_ping(now):
                self.outbox.frames.append(frame(PING, 0, 0, KEEPALIVE_PING))
        elif now >= self._idle_since + self._limits.idle_connection_seconds:
            self.drain(now)
