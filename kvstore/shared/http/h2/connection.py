"""The HTTP/2 connection and stream logic (RFC 9113) that servers and clients share.

It does no I/O and reads no clock: bytes go in through ``receive`` and come out of ``take``, and
streams receive callbacks. A protocol violation resets only its stream where the RFC allows that,
and otherwise closes the connection. ``limits.py`` bounds everything that a peer can make us do.
"""

from abc import ABC, abstractmethod
from collections import OrderedDict, deque
from collections.abc import Callable, Container
from typing import Any, Final

from kvstore.shared.http.h2.frames import (
    ACK,
    CONTINUATION,
    DATA,
    ENABLE_PUSH,
    END_HEADERS,
    END_STREAM,
    FRAME_BYTES_MAX,
    GOAWAY,
    HAS_PRIORITY,
    HEADER,
    HEADER_BYTES,
    HEADERS,
    INITIAL_WINDOW_SIZE,
    MAX_FRAME_SIZE,
    NUMBER,
    PADDED,
    PING,
    PREFACE,
    PRIORITY,
    PUSH_PROMISE,
    RST_STREAM,
    SETTINGS,
    STREAM_ID_MAX,
    WINDOW_BYTES_DEFAULT,
    WINDOW_BYTES_MAX,
    WINDOW_UPDATE,
    ConnectionFault,
    ErrorCode,
    frame,
    goaway,
    read_settings,
    rst_stream,
    window_update,
)
from kvstore.shared.http.h2.header_blocks import HeaderBlocks
from kvstore.shared.http.h2.hpack_decode import Field, RequestPreview
from kvstore.shared.http.h2.keepalive import Keepalive
from kvstore.shared.http.h2.limits import (
    BYTES_PER_UPDATE,
    CONTINUATIONS_MAX,
    HEADER_LIST_BYTES_MAX,
    LATE_BYTES_MIN,
    LATE_STREAMS_MAX,
    PREMATURE_SECONDS,
    STREAMS_PER_IDLE_FRAME,
    UPDATE_BURST,
    UPDATES_PER_FRAME,
    UPDATES_PER_SECOND,
    WINDOW_IN_BYTES,
    Http2Limits,
    StreamCounters,
)
from kvstore.shared.http.h2.rate_limits import Grants, TokenBucket
from kvstore.shared.http.h2.read_scheduler import BUDGET_CHECK_BYTES
from kvstore.shared.http.h2.send_queue import NOTHING, FrameOutbox, Part
from kvstore.shared.http.h2.stream_slots import StreamSlots
from kvstore.util.cycles import copy_of

KEEPALIVE_PING: Final = b"kvalive\0"
_FRAMES_INSPECTED_MAX: Final = 8
_SETTINGS_ACK: Final = frame(SETTINGS, ACK, 0)


class Connection(ABC):
    """The base of ``Http2Connection`` (the server side) and ``ClientHttp2``.

    Args:
        digest: Converts a decoded header list to a head.
        limits: The stream limits and timeouts.
        counters: The failure counters.
        is_spent: Returns whether to pause until ``resume_input``. Polled between frames.
        now: The current time in seconds.
    """

    __slots__ = (
        "_abandoned",
        "_block",
        "_block_flags",
        "_block_frames",
        "_block_stream",
        "_blocks",
        "_deferred",
        "_drained_at",
        "_granted_in",
        "_has_preface",
        "_held",
        "_idle_since",
        "_incomplete_since",
        "_is_client_closing",
        "_is_spent",
        "_keepalive",
        "_kept",
        "_last_id",
        "_late",
        "_limits",
        "_memo",
        "_need",
        "_only",
        "_ping_ack",
        "_ping_ack_at",
        "_preview",
        "_served",
        "_settings_acks",
        "_settings_sent",
        "_spare_updates",
        "_updates",
        "_window_in",
        "counters",
        "fault",
        "grants",
        "has_more",
        "held_bytes",
        "is_awake",
        "is_behind",
        "is_draining",
        "is_over",
        "now",
        "outbox",
        "slots",
        "streams",
        "waited_seconds",
    )  # fmt: skip

    def __init__(
        self,
        digest: Callable[[list[Field]], Any],
        limits: Http2Limits,
        counters: StreamCounters,
        is_spent: Callable[[], bool],
        now: float,
    ) -> None:
        self._limits = limits
        self.counters = counters
        self.now = now
        """The arrival time of the input being processed."""
        self.waited_seconds = 0.0
        """How long that input waited in an overloaded server."""
        self.outbox = FrameOutbox(limits.stream_unsent_bytes_max)
        self.grants = Grants()
        self.slots = StreamSlots(limits.max_streams)
        self.held_bytes = 0
        """Received bytes that streaming calls hold, excluding large messages."""
        self._window_in = self._granted_in = WINDOW_IN_BYTES
        self.streams: dict[int, Stream] = {}
        self.fault: ConnectionFault | None = None
        """The error that closed the connection, if any."""
        self.is_over = False
        """Whether to close once the pending frames are written."""
        self.is_draining = False
        self._settings_sent = 1
        self._settings_acks = 0
        self.is_awake = False
        """Whether a write is already scheduled."""
        self.is_behind = False
        """Whether input is buffered until ``resume_input`` is called."""
        self.has_more = False
        """Whether the last ``take`` left sendable data."""
        self._drained_at: float | None = None
        self._is_client_closing = False
        self._incomplete_since: float | None = now
        self._only: int | None = SETTINGS
        self._deferred: Stream | None = None
        self._last_id = 0
        self._abandoned: Container[int] = ()
        """The streams that the client had reset before its connection was opened."""
        self._late: OrderedDict[int, None] = OrderedDict()
        self._spare_updates = TokenBucket(UPDATE_BURST, UPDATES_PER_SECOND)
        self._updates = 0
        self._served = 0
        """Calls that ended normally and have not yet excused a frame."""
        self._idle_since: float = now
        self._keepalive = Keepalive(
            limits.keepalive_min_seconds,
            limits.keepalive_interval_seconds,
            limits.keepalive_timeout_seconds,
            now,
        )
        self._blocks: HeaderBlocks[Any] = HeaderBlocks(digest, HEADER_LIST_BYTES_MAX)
        self._memo = self._blocks.memo
        self._preview: RequestPreview | None = None
        """Follows the header blocks of the input that waits to be received."""
        self._is_spent = is_spent
        self._held = bytearray()
        """The start of an incomplete frame."""
        self._ping_ack = b""
        """A delayed PING acknowledgment. It follows queued DATA, or any frame once it is due."""
        self._ping_ack_at = 0.0
        self._kept = b""
        """The unprocessed input while the connection is behind."""
        self._need = HEADER_BYTES
        self._has_preface = True
        self._block = b""
        self._block_flags = self._block_frames = self._block_stream = 0

    # --- Defined by each side ---------------------------------------------------------------------

    @abstractmethod
    def drain(self, now: float) -> None:
        """Start no new streams, and close after the last one."""

    @abstractmethod
    def tick(self, now: float) -> None:
        """Check the timeouts."""

    @abstractmethod
    def _on_block(self, block: bytes, flags: int, stream_id: int) -> None:
        """Handle a complete header block."""

    @abstractmethod
    def _on_ping(self, payload: bytes, flags: int) -> None:
        """Handle a PING frame of valid length."""

    @abstractmethod
    def _count_reset(self) -> None:
        """Count a stream that the peer reset or made us reset."""

    @abstractmethod
    def _count_idle(self) -> None:
        """Count a frame without useful content."""

    def _allows(self, bucket: TokenBucket) -> bool:
        """Charge a frame to a served call or else to its bucket. Return False for a flood."""
        if self._served:
            # A long history must not pay for an unlimited burst.
            self._served = min(self._served, self._limits.max_streams) - 1
            return True
        return bucket.spend(self.now)

    def take(self, now: float) -> bytes:
        """Return the bytes to send now, and set ``has_more`` if more are ready."""
        outbox = self.outbox
        self.has_more = outbox.pump(now)
        frames = outbox.frames
        if not frames:
            return b""
        if self._ping_ack and (now >= self._ping_ack_at or outbox.moved_at == now):
            self._send_ping_ack()
        data = bytes(frames[0]) if len(frames) == 1 else b"".join(frames)
        frames.clear()
        outbox.unwritten_bytes = 0
        return data

    def _send_ping_ack(self) -> None:
        if self._ping_ack:
            self.outbox.frames.append(self._ping_ack)
            self._ping_ack = b""

    @property
    def is_in_handshake(self) -> bool:
        """Whether the peer has yet to acknowledge our settings, and appears to wait for them.

        A client that sends a request before any acknowledgment does not wait (RFC 9113 §3.4).
        """
        if not self._settings_acks:
            return not self._last_id
        return self._settings_acks < self._settings_sent

    @property
    def received_bytes(self) -> int:
        """The DATA bytes received."""
        return self._granted_in - self._window_in

    @property
    def sent_bytes(self) -> int:
        """The DATA bytes sent."""
        return self.outbox.granted - self.outbox.window

    @property
    def is_silent(self) -> bool:
        """Whether there is nothing to send and no need to close."""
        return not (self.outbox.frames or self.outbox.has_ready or self.has_more or self.is_over)

    def has_renewal(self, data: bytes, is_renewal: Callable[[bytes, bytes], bool]) -> bool:
        """Return whether unprocessed input begins with a part of a request that renews a lease.

        This is a guess, because the input may start in the middle of a frame.

        Args:
            data: The next chunk of the input that waits for ``receive``.
            is_renewal: Recognizes a request by its method and target.
        """
        position = len(PREFACE) if data.startswith(PREFACE) else 0
        for _ in range(_FRAMES_INSPECTED_MAX):
            if len(data) - position < HEADER_BYTES:
                break
            word, flags, stream_id = HEADER.unpack_from(data, position)
            kind, start = word & 255, position + HEADER_BYTES
            position = start + (word >> 8)
            stream = self.streams.get(stream_id)
            if kind == DATA and stream is not None and stream.is_renewal:
                return True
            if kind == HEADERS and is_renewal(*self._preview_request(data[start:position], flags)):
                return True
        return False

    def _preview_request(self, payload: bytes, flags: int) -> tuple[bytes, bytes]:
        """Return the method and target in a HEADERS frame. ``receive`` reports invalid frames."""
        if self._preview is None:
            self._preview = self._blocks.preview()
        try:
            start, end = _block_bounds(payload, 0, len(payload), flags)
            return self._preview.read(payload[start:end])
        except ConnectionFault, IndexError, OverflowError:
            return b"", b""

    def skip_header_values(self, names: Container[bytes]) -> None:
        """See ``HeaderBlocks.skip_values``."""
        self._blocks.skip_values(names)

    def set_writable(self, now: float, *, is_writable: bool) -> None:
        """Record whether the socket accepts data. Reading also pauses while it does not."""
        self.outbox.is_writable = is_writable
        if is_writable:
            self._keepalive.heard_at = now
            if self._incomplete_since is not None:
                self._incomplete_since = now

    def lose(self) -> None:
        """Close all streams after the transport has closed."""
        self.is_over = True
        for stream in list(self.streams.values()):
            self._drop(stream)

    def release(self) -> None:
        """Drop the references to the protocol, which will pass no more input."""
        self._blocks.release()

    # --- Stream operations ------------------------------------------------------------------------

    def refill(self, stream: Stream, window_bytes: int = WINDOW_BYTES_DEFAULT) -> None:
        """Grow a stream's receive window to ``window_bytes``, less its unconsumed bytes."""
        if stream.is_client_done or stream.is_over:
            return
        room = max(window_bytes - stream.unconsumed_bytes, stream.granted_bytes)
        gain = room - stream.window_in
        if gain > 0 and (gain >= window_bytes // 2 or stream.granted_bytes):
            stream.window_in += gain
            self.outbox.frames.append(window_update(stream.id, gain))

    def hold(self, change: int) -> None:
        """Adjust the count of received bytes that streaming calls hold."""
        self.held_bytes += change
        if change < 0 and self._window_in < WINDOW_IN_BYTES // 2 and not self.is_over:
            self._refill_all()

    def _refill_all(self) -> None:
        """Refill the connection's receive window, unless too many bytes are held.

        This cannot deadlock: each holder has a timeout or is waiting for the peer to read.
        """
        if self.held_bytes < self._limits.stream_held_bytes_max:
            gain = WINDOW_IN_BYTES - self._window_in
            self._window_in += gain
            self._granted_in += gain
            self.outbox.frames.append(window_update(0, gain))

    def ask(self, stream: Stream, size_bytes: int) -> None:
        """Request a grant for a message that is larger than a stream's window."""
        stream.has_requested_grant = True
        self.grants.ask(stream, size_bytes)

    def defer(self, stream: Stream) -> None:
        """Pause input, and let this stream process its backlog first on resuming."""
        self._deferred = stream
        self.is_behind = True

    def received(self, stream: Stream) -> None:
        """Release a stream's grant after its large message has arrived."""
        if stream.has_requested_grant:
            stream.has_requested_grant = False
            stream.granted_bytes = 0
            self.grants.release(stream)

    def close(self, stream: Stream) -> None:
        """Close a stream whose output is complete, and discard its further input."""
        del self.streams[stream.id]
        stream.is_over = True
        self._served += 1
        if not stream.is_client_done:
            # RFC 9113 §8.1: the rest of the request is not needed.
            self.outbox.frames.append(rst_stream(stream.id, ErrorCode.NO_ERROR))
            self._remember_late(stream.id)
        if stream.has_requested_grant:
            self.received(stream)
        if not self.streams:
            self._end_if_empty()

    def reset(self, stream: Stream, code: ErrorCode) -> None:
        """Reset a stream."""
        if not stream.is_over:
            self.outbox.frames.append(rst_stream(stream.id, code))
            if not stream.is_client_done:
                self._remember_late(stream.id)
            self._drop(stream)

    # --- Closing ----------------------------------------------------------------------------------

    def _drop(self, stream: Stream) -> None:
        del self.streams[stream.id]
        stream.is_over = True
        self.outbox.drop(stream)
        self.received(stream)
        stream.on_abort()
        if not self.streams:
            self._end_if_empty()

    def _end_if_empty(self) -> None:
        self._idle_since = self.now
        if self._is_client_closing or (self.is_draining and self._drained_at is None):
            self.is_over = True

    def _fail(self, fault: ConnectionFault) -> None:
        """Send GOAWAY for a connection error, and close all streams."""
        self.fault = copy_of(fault)
        self.counters.broken_connections += 1
        self.outbox.frames.append(goaway(self._last_id, fault.code, fault.message))
        self.lose()

    def _remember_late(self, stream_id: int) -> None:
        late = self._late
        late[stream_id] = None
        if len(late) > LATE_STREAMS_MAX:
            late.popitem(last=False)

    def _stream_fault(self, stream_id: int, code: ErrorCode) -> None:
        """Handle a stream error (RFC 9113 §5.4.2)."""
        self.counters.stream_faults += 1
        stream = self.streams.get(stream_id)
        if stream is None:
            self.outbox.frames.append(rst_stream(stream_id, code))
        else:
            self.reset(stream, code)
        self._count_reset()

    def _check_not_idle(self, stream_id: int) -> None:
        if not stream_id & 1 or stream_id > self._last_id:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "frame on a stream that is not open")

    # --- Input ------------------------------------------------------------------------------------

    def receive(self, data: bytes, now: float) -> None:
        """Process input, split at any point. Invalid input never raises an exception."""
        if self.is_over:
            return
        self._keepalive.heard_at = now
        if self.is_behind:
            self._kept += data
            return
        self.now = now
        held = self._held
        if held or self._need > HEADER_BYTES:
            held += data
            if len(held) < self._need:
                return
            data = bytes(held)
            held.clear()
        self._handle(data, now)

    def resume_input(self, now: float) -> None:
        """Process more of the buffered input, always making some progress."""
        data, self._kept = self._kept, b""
        stream, self._deferred = self._deferred, None
        self.is_behind = False
        if self.is_over:
            return
        self.now = now
        if stream is not None and not stream.is_over:
            stream.on_dequeued()
            if data and self._is_spent():
                self._kept = data
                self.is_behind = True
                return
        self._handle(data, now, is_first=stream is None)

    def _handle(self, data: bytes, now: float, *, is_first: bool = False) -> None:
        if self.is_over:
            return
        try:
            rest = self._read_frames(data, is_first=is_first)
        except ConnectionFault as fault:
            self._fail(fault)
            return
        if self.is_behind:
            self._kept = rest
            # The frame timeout runs only when no other input is buffered.
            self._incomplete_since = None if self._only is None else now
            return
        if rest:
            self._held += rest
            if self._incomplete_since is None or len(rest) < len(data):
                self._incomplete_since = now
        elif self._only is None:
            self._incomplete_since = None

    def _read_frames(self, data: bytes, *, is_first: bool) -> bytes:
        """Process complete frames until the budget is spent, and return the remaining input.

        With ``is_first``, the first frame is processed even if the budget is spent.
        """
        self._preview = None
        position = 0
        size = len(data)
        check_at = BUDGET_CHECK_BYTES
        if not self._has_preface:
            if not data.startswith(PREFACE):
                raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "not HTTP/2")
            self._has_preface = True
            if _SETTINGS_ACK in data:
                # The listener greeted the client, whose calls have waited in the socket since.
                self._settings_sent += 1
                self._abandoned = _reset_streams(data, len(PREFACE))
            position = len(PREFACE)
        unpack = HEADER.unpack_from
        self._need = HEADER_BYTES
        while size - position >= HEADER_BYTES:
            word, flags, stream_id = unpack(data, position)
            length = word >> 8
            kind = word & 255
            if length > FRAME_BYTES_MAX:
                raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "frame too long")
            start = position + HEADER_BYTES
            end = start + length
            if end > size:
                self._need = HEADER_BYTES + length
                break
            if end > check_at:
                if self._is_spent() and not is_first:
                    self.is_behind = True
                    break
                is_first = False
                check_at = end + BUDGET_CHECK_BYTES
            position = end
            stream_id &= STREAM_ID_MAX
            if self._only is not None and kind != self._only:
                raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "unexpected frame type")
            if kind == DATA:
                self._on_data(data, start, end, flags, stream_id)
            elif kind == HEADERS:
                if flags & (PADDED | HAS_PRIORITY | END_HEADERS) == END_HEADERS and stream_id & 1:
                    # The common case: a complete block without padding or priority.
                    self._on_block(data[start:end], flags, stream_id)
                else:
                    self._on_headers(data, start, end, flags, stream_id)
            elif kind == WINDOW_UPDATE:
                self._on_window_update(data[start:end], stream_id)
            else:
                self._on_other(kind, flags, stream_id, data[start:end])
            if self.is_over:
                return b""
            if self.is_behind:
                break
        return data[position:] if position < size else b""

    def _on_other(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        if kind == CONTINUATION:
            self._on_continuation(payload, flags, stream_id)
        elif kind == RST_STREAM:
            self._on_rst_stream(payload, stream_id)
        elif kind == PUSH_PROMISE:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "PUSH_PROMISE is not allowed")
        elif kind == PRIORITY:
            self._on_priority(payload, stream_id)
        elif kind not in (SETTINGS, PING, GOAWAY):
            # RFC 9113 §5.5: ignore unknown frames.
            self._count_idle()
        elif stream_id:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "connection frame with a stream ID")
        elif kind == SETTINGS:
            self._on_settings(payload, flags)
        elif kind == PING:
            if len(payload) != 8:
                raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "invalid PING length")
            self._on_ping(payload, flags)
        else:
            self._on_goaway(payload)

    # --- Stream frames ----------------------------------------------------------------------------

    def _on_data(self, data: bytes, start: int, end: int, flags: int, stream_id: int) -> None:
        length = end - start
        self._window_in -= length
        if self._window_in < 0:
            raise ConnectionFault(ErrorCode.FLOW_CONTROL_ERROR, "more DATA than the window allows")
        if self._window_in < WINDOW_IN_BYTES // 2:
            self._refill_all()
        stream = self.streams.get(stream_id)
        if stream is None:
            self._on_late(stream_id, flags, length)
            return
        if stream.is_client_done:
            self._stream_fault(stream_id, ErrorCode.STREAM_CLOSED)
            return
        stream.window_in -= length
        if stream.window_in < 0:
            self._stream_fault(stream_id, ErrorCode.FLOW_CONTROL_ERROR)
            return
        if flags & PADDED:
            start, end = _unpadded(data, start, end)
            length = end - start
        is_last = flags & END_STREAM != 0
        if start == end and not is_last:
            self._count_idle()
        expected = stream.expected_bytes
        if (expected is None or (is_last and expected == length)) and not stream.granted_bytes:
            # The common case of ``_deliver``, inlined.
            stream.is_client_done = is_last
            stream.on_data(data, start, end, is_last)
        else:
            self._deliver(stream, data, start, end, is_last)

    def _deliver(self, stream: Stream, data: bytes, start: int, end: int, is_last: bool) -> None:
        stream.is_client_done = is_last
        if stream.granted_bytes:
            stream.granted_bytes = max(stream.granted_bytes - (end - start), 0)
        expected = stream.expected_bytes
        if expected is not None:
            stream.expected_bytes = expected = expected - (end - start)
            if expected < 0 or (is_last and expected):
                # RFC 9113 §8.1.1: the body does not match content-length.
                self._stream_fault(stream.id, ErrorCode.PROTOCOL_ERROR)
                return
        stream.on_data(data, start, end, is_last)

    def _on_late(self, stream_id: int, flags: int, length: int = 0) -> None:
        """Handle DATA or trailers on a closed or unknown stream.

        A client whose request was rejected early still sends its body, which is not a flood.
        """
        if stream_id > self._last_id or not stream_id & 1:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "DATA on a stream that is not open")
        if stream_id not in self._late:
            self._count_idle()
            self._stream_fault(stream_id, ErrorCode.STREAM_CLOSED)
        elif flags & END_STREAM:
            del self._late[stream_id]
        elif length < LATE_BYTES_MIN:
            self._count_idle()

    def _on_headers(self, data: bytes, start: int, end: int, flags: int, stream_id: int) -> None:
        if flags & (PADDED | HAS_PRIORITY):
            start, end = _block_bounds(data, start, end, flags)
        if not stream_id & 1:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "HEADERS with an even stream ID")
        if flags & END_HEADERS:
            self._on_block(data[start:end], flags, stream_id)
            return
        self._block = data[start:end]
        self._block_flags = flags
        self._block_stream = stream_id
        self._block_frames = 1
        self._incomplete_since = self.now
        self._only = CONTINUATION

    def _on_continuation(self, payload: bytes, flags: int, stream_id: int) -> None:
        if self._only != CONTINUATION or stream_id != self._block_stream:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "unexpected CONTINUATION")
        self._block += payload
        self._block_frames += 1
        if len(self._block) > HEADER_LIST_BYTES_MAX or self._block_frames > CONTINUATIONS_MAX:
            self.counters.floods += 1
            raise ConnectionFault(ErrorCode.ENHANCE_YOUR_CALM, "header block too long")
        if flags & END_HEADERS:
            block, self._block = self._block, b""
            self._block_frames = 0
            self._only = None
            self._on_block(block, self._block_flags, stream_id)

    def _on_rst_stream(self, payload: bytes, stream_id: int) -> None:
        if len(payload) != 4:
            raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "invalid RST_STREAM length")
        self._check_not_idle(stream_id)
        stream = self.streams.get(stream_id)
        if stream is None:
            if stream_id in self._late:
                # The reset was in flight when we closed the stream.
                del self._late[stream_id]
            else:
                self._count_idle()
            return
        stream.is_client_done = True
        self.counters.client_resets += 1
        is_premature = (
            not (stream.has_response or stream.is_responded)
            and self.now < stream.opened_at + PREMATURE_SECONDS
        )
        self._drop(stream)
        if is_premature:
            self._count_reset()
        else:
            self._served += 1

    # --- Control frames ---------------------------------------------------------------------------

    def _on_window_update(self, payload: bytes, stream_id: int) -> None:
        if len(payload) != 4:
            raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "invalid WINDOW_UPDATE length")
        gain = NUMBER.unpack(payload)[0] & WINDOW_BYTES_MAX
        outbox = self.outbox
        unearned = self._updates - UPDATES_PER_FRAME * outbox.data_frames
        if unearned < 0 or unearned < self.sent_bytes // BYTES_PER_UPDATE:
            self._updates += 1
        elif stream_id in self.streams and not self.streams[stream_id].has_update:
            self.streams[stream_id].has_update = True
        elif not self._allows(self._spare_updates):
            self.counters.floods += 1
            raise ConnectionFault(ErrorCode.ENHANCE_YOUR_CALM, "too many WINDOW_UPDATEs")
        if stream_id == 0:
            outbox.window += gain
            outbox.granted += gain
            if not gain:
                raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "WINDOW_UPDATE of zero")
            if outbox.window > WINDOW_BYTES_MAX:
                raise ConnectionFault(ErrorCode.FLOW_CONTROL_ERROR, "window too large")
            return
        stream = self.streams.get(stream_id)
        if stream is None:
            # The peer's last updates may have been in flight when we closed the stream.
            self._check_not_idle(stream_id)
        elif not gain:
            self._stream_fault(stream_id, ErrorCode.PROTOCOL_ERROR)
        elif not outbox.widen(stream, gain):
            self._stream_fault(stream_id, ErrorCode.FLOW_CONTROL_ERROR)

    def _on_settings(self, payload: bytes, flags: int) -> None:
        if flags & ACK:
            if payload:
                raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "SETTINGS ACK with a payload")
            self._settings_acks += 1
            self._count_idle()
            return
        if len(payload) % 6:
            raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "invalid SETTINGS length")
        if self._only is not None:
            self._only = None
        else:
            self._count_idle()
        initial_window = self.outbox.initial_window
        for name, value in read_settings(payload):
            if name == INITIAL_WINDOW_SIZE:
                if value > WINDOW_BYTES_MAX:
                    raise ConnectionFault(ErrorCode.FLOW_CONTROL_ERROR, "window too large")
                initial_window = value
            elif name == ENABLE_PUSH and value > 1:
                raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "ENABLE_PUSH must be 0 or 1")
            elif name == MAX_FRAME_SIZE and not FRAME_BYTES_MAX <= value < 1 << 24:
                raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "MAX_FRAME_SIZE out of range")
        if initial_window != self.outbox.initial_window:
            # Apply it once per frame, even if repeated, because it visits every stream.
            for _ in range(len(self.streams) // STREAMS_PER_IDLE_FRAME):
                self._count_idle()
            self.outbox.widen_all(list(self.streams.values()), initial_window)
        self.outbox.frames.append(frame(SETTINGS, ACK, 0))

    def _on_priority(self, payload: bytes, stream_id: int) -> None:
        """Validate and ignore PRIORITY, which is deprecated (RFC 9113 §5.3.2)."""
        self._count_idle()
        if not stream_id:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "PRIORITY on stream 0")
        if len(payload) != 5:
            raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "invalid PRIORITY length")

    def _on_goaway(self, payload: bytes) -> None:
        if len(payload) < 8:
            raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "GOAWAY too short")
        self._count_idle()
        self._is_client_closing = True
        if not self.streams:
            self._end_if_empty()


class Stream:
    """A client-initiated stream. Subclasses override the callbacks that they need.

    Args:
        connection: The connection that carries it.
        stream_id: Its ID.
        expected_bytes: The declared ``content-length``, if any.
    """

    __slots__ = (
        "connection", "ending", "expected_bytes", "granted_bytes", "has_requested_grant",
        "has_response", "has_update", "id", "is_client_done", "is_over", "is_responded",
        "moved_at", "opened_at", "pending", "pending_bytes", "unconsumed_bytes", "window_in",
        "window_out",
    )  # fmt: skip

    def __init__(
        self, connection: Connection, stream_id: int, expected_bytes: int | None = None
    ) -> None:
        self.connection = connection
        self.id = stream_id
        self.expected_bytes = expected_bytes
        self.window_in = WINDOW_BYTES_DEFAULT
        self.window_out = connection.outbox.initial_window
        self.unconsumed_bytes = 0
        """Received bytes that are still held, which reduce the peer's window."""
        self.granted_bytes = 0
        """The remaining bytes of a granted large message."""
        self.has_requested_grant = False
        self.pending: deque[Part] = NOTHING
        self.pending_bytes = 0
        self.ending: bytes | None = None
        self.moved_at = 0.0
        """The time at which DATA was first queued or last sent."""
        self.opened_at = connection.now
        self.has_response = False
        """Whether the head of a streamed response has been sent."""
        self.has_update = False
        """Whether the stream has used its free WINDOW_UPDATE."""
        self.is_client_done = False
        self.is_responded = False
        """Whether our side has ended, although its frames may still be queued."""
        self.is_over = False
        """Whether the stream is closed in both directions."""

    is_eager = False
    """Whether ``on_open`` is called, which may close the stream immediately."""

    @property
    def is_renewal(self) -> bool:
        """Whether the stream's messages renew leases."""
        return False

    def on_open(self) -> None:
        """Handle the opening of an eager stream."""

    def on_head(self, head: Any, is_last: bool) -> None:
        """Handle a header block from the server, or the trailers of a request."""

    def on_data(self, data: bytes, start: int, end: int, is_last: bool) -> None:
        """Handle ``data[start:end]``, which ends the peer's side if ``is_last``."""

    def on_dequeued(self) -> None:
        """Process the backlog after ``defer``."""

    def on_abort(self) -> None:
        """Handle a reset, a stream error or the loss of the connection."""

    def on_room(self) -> None:
        """Handle send capacity becoming available."""

    def on_tick(self, now: float) -> None:
        """Check the timeouts."""

    def on_sent(self) -> None:
        """Close the stream after its last frame was sent."""
        self.connection.close(self)

    def on_grant(self, size_bytes: int) -> None:
        """Accept a large message of ``size_bytes``."""


def _reset_streams(data: bytes, position: int) -> set[int]:
    """Return the streams that the first frames from a position reset."""
    streams = set()
    while len(data) - position >= HEADER_BYTES and position < BUDGET_CHECK_BYTES:
        word, _, stream_id = HEADER.unpack_from(data, position)
        if word & 255 == RST_STREAM:
            streams.add(stream_id)
        position += HEADER_BYTES + (word >> 8)
    return streams


def _block_bounds(data: bytes, start: int, end: int, flags: int) -> tuple[int, int]:
    """Return the bounds of the header block in a HEADERS frame (RFC 9113 §6.2)."""
    if flags & PADDED:
        start, end = _unpadded(data, start, end)
    if flags & HAS_PRIORITY:
        start += 5
        if start > end:
            raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "HEADERS too short")
    return start, end


def _unpadded(data: bytes, start: int, end: int) -> tuple[int, int]:
    """Return the bounds of a padded frame's content (RFC 9113 §6.1)."""
    if start == end:
        raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "missing padding length")
    start, end = start + 1, end - data[start]
    if end < start:
        raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "padding longer than its frame")
    return start, end
