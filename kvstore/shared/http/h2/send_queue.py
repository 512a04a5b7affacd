"""The send side of a connection, with outbound flow control (RFC 9113 §5.2).

Headers, trailers and control frames are sent immediately. DATA waits for the stream window, the
connection window and the socket. Ready streams alternate, one frame each.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Sequence
from typing import Final, Protocol

import msgspec

from kvstore.shared.http.h2.frames import (
    DATA,
    FRAME_BYTES_MAX,
    HEADER,
    WINDOW_BYTES_DEFAULT,
    WINDOW_BYTES_MAX,
    ConnectionFault,
    ErrorCode,
)

WRITE_BYTES: Final = 256 * 1024
"""The maximum DATA bytes per write, so that other connections are not starved."""

AHEAD_BYTES: Final = 64 * 1024
"""The bytes a streaming call may queue beyond its window, so that data is ready when the window
grows.
"""

STREAM_BYTES_MAX: Final = 32 * 1024 * 1024
"""The default limit on queued bytes, above which streaming calls pause."""

Chunk = bytes | memoryview


class Deferred(msgspec.Struct):
    """DATA that is produced only when it can be sent, so that a slow reader holds no copy."""

    size_bytes: int
    produce: Callable[[], list[bytes]]
    """Returns non-empty chunks that total ``size_bytes``."""

    def __len__(self) -> int:
        return self.size_bytes


Part = Chunk | Deferred

NOTHING: Final[deque[Part]] = deque(maxlen=0)
"""The shared empty queue. Most streams never wait, and need no queue of their own."""


class Sender(Protocol):
    """The part of a stream that the send queue uses."""

    id: int
    window_out: int
    pending: deque[Part]
    pending_bytes: int
    ending: bytes | None
    moved_at: float

    def on_room(self) -> None:
        """Handle send capacity becoming available."""

    def on_sent(self) -> None:
        """Finish the stream after its last frame is sent."""


class FrameOutbox:
    """The outgoing frames of one connection.

    Args:
        stream_bytes_max: The queued bytes above which streaming calls pause.
    """

    def __init__(self, stream_bytes_max: int = STREAM_BYTES_MAX) -> None:
        self._stream_bytes_max = stream_bytes_max
        self._waiters: OrderedDict[int, Sender] = OrderedDict()
        """Streams that are waiting for the connection's queue to shrink."""
        self._woken: set[int] = set()
        """Streams that were woken and have not claimed room yet."""
        self.claimed_bytes = 0
        """The room reserved for DATA that streaming calls are producing."""
        self._ready: OrderedDict[int, Sender] = OrderedDict()
        self.frames: list[Chunk] = []
        """The frames for the next write."""
        self.unwritten_bytes = 0
        """DATA bytes in ``frames`` that bypassed the queue."""
        self.window = self.granted = WINDOW_BYTES_DEFAULT
        """The current window, and the total granted so far."""
        self.initial_window = WINDOW_BYTES_DEFAULT
        self.is_writable = True
        self.pending_bytes = 0
        """The queued DATA bytes."""
        self.moved_at = 0.0
        """The time at which queued DATA was last sent."""
        self.data_frames = 0
        self.was_served = False
        """Whether HEADERS or DATA were sent since the client's last PING."""

    def take_room(self, stream: Sender, size: int) -> bool:
        """Reserve window for one DATA frame, if it can be sent immediately."""
        if (
            size > stream.window_out
            or size > self.window
            or size > FRAME_BYTES_MAX
            or not self.is_writable
            or stream.pending
        ):
            return False
        self.window -= size
        self.unwritten_bytes += size
        self.data_frames += 1
        self.was_served = True
        return True

    def send(self, stream: Sender, chunks: Sequence[Part], size: int, now: float) -> None:
        """Queue nonempty chunks of DATA that total ``size`` bytes."""
        if not stream.pending:
            stream.moved_at = now
            stream.pending = deque()
        stream.pending += chunks
        stream.pending_bytes += size
        self.pending_bytes += size
        if stream.window_out > 0:
            self._ready[stream.id] = stream

    def finish(self, stream: Sender, ending: bytes) -> None:
        """Send the frame that ends a stream, after its queued DATA."""
        if stream.pending:
            stream.ending = ending
        else:
            self.frames.append(ending)
            stream.on_sent()

    def claim(self, stream: Sender, bytes_max: int, bytes_min: int) -> int:
        """Reserve room for DATA that a streaming call is about to produce.

        The call gets what the client can receive, plus a small margin. A busy connection allows no
        margin, and a full one makes the stream wait in line.

        Args:
            stream: The producing stream.
            bytes_max: The maximum number of bytes that the stream produces at a time.
            bytes_min: The minimum number of bytes that it can produce.

        Returns:
            The reserved bytes, to be returned with ``waive``, or 0 to wait for ``on_room``.
        """
        is_called = stream.id in self._woken
        if is_called:
            self._woken.remove(stream.id)
        used = self.pending_bytes + self.claimed_bytes
        ahead = AHEAD_BYTES if used < self._stream_bytes_max // 2 else 0
        if stream.window_out <= 0 or stream.pending_bytes > ahead:
            return 0
        if used >= self._stream_bytes_max or (self._waiters and not is_called):
            self._waiters[stream.id] = stream
            return 0
        window = min(stream.window_out, self.window) if self.is_writable else 0
        room = max(window, 0) + ahead - stream.pending_bytes
        size = max(min(bytes_max, room, self._stream_bytes_max - used), bytes_min)
        self.claimed_bytes += size
        return size

    def waive(self, size: int) -> None:
        """Return reserved room."""
        self.claimed_bytes -= size
        self.call_next()

    def call_next(self) -> None:
        """Wake the next waiting stream if there is room. It then wakes its successor."""
        if self._waiters and self.pending_bytes + self.claimed_bytes < self._stream_bytes_max:
            number, stream = self._waiters.popitem(last=False)
            self._woken.add(number)
            stream.on_room()

    def remove_waiter(self, stream: Sender) -> None:
        """Remove a stream from the waiters, and wake the next one if there is room."""
        self._waiters.pop(stream.id, None)
        self._woken.discard(stream.id)
        self.call_next()

    def has_stalled(self, stream: Sender, now: float, seconds: float) -> bool:
        """Return whether queued DATA has received no window for ``seconds``.

        The protocol detects a stalled socket separately.
        """
        if not stream.pending or not self.is_writable:
            return False
        if stream.window_out <= 0:
            return now >= stream.moved_at + seconds
        return self.window <= 0 and now >= max(self.moved_at, stream.moved_at) + seconds

    def drop(self, stream: Sender) -> None:
        """Discard a closed stream's queued data."""
        self._ready.pop(stream.id, None)
        self.pending_bytes -= stream.pending_bytes
        stream.pending_bytes = 0
        stream.pending.clear()
        stream.ending = None
        self.call_next()

    def widen(self, stream: Sender, gain: int) -> bool:
        """Adjust a stream's window, and return False if it overflows."""
        stream.window_out += gain
        if stream.window_out > 0:
            if stream.pending:
                self._ready[stream.id] = stream
            else:
                stream.on_room()
        return stream.window_out <= WINDOW_BYTES_MAX

    def widen_all(self, streams: list[Sender], initial_window: int) -> None:
        """Apply a new SETTINGS_INITIAL_WINDOW_SIZE to all windows, which may become negative.

        Raises:
            ConnectionFault: A window overflows (RFC 9113 §6.9.2).
        """
        gain = initial_window - self.initial_window
        self.initial_window = initial_window
        for stream in streams:
            if not self.widen(stream, gain):
                raise ConnectionFault(ErrorCode.FLOW_CONTROL_ERROR, "window too large")

    @property
    def has_ready(self) -> bool:
        """Whether any stream has DATA that is blocked only by the connection window."""
        return bool(self._ready)

    def pump(self, now: float) -> bool:
        """Move sendable DATA to ``frames``, and return whether more is sendable."""
        left = WRITE_BYTES
        while self._ready and self.window > 0 and self.is_writable:
            if left <= 0:
                return True
            _, stream = self._ready.popitem(last=False)
            if stream.window_out > 0 and stream.pending:
                bytes_max = FRAME_BYTES_MAX if self._ready else left
                left -= self._send_some(stream, bytes_max, now)
        return False

    def _send_some(self, stream: Sender, bytes_max: int, now: float) -> int:
        """Move a stream's DATA to ``frames``, and return its size."""
        size = min(stream.window_out, self.window, bytes_max, stream.pending_bytes)
        pending = stream.pending
        for start in range(0, size, FRAME_BYTES_MAX):
            self._cut_frame(stream.id, pending, min(size - start, FRAME_BYTES_MAX))
        stream.window_out -= size
        self.window -= size
        stream.pending_bytes -= size
        self.pending_bytes -= size
        stream.moved_at = self.moved_at = now
        self.was_served = True
        if not pending and stream.ending is not None:
            self.frames.append(stream.ending)
            stream.on_sent()
        else:
            if pending and stream.window_out > 0:
                self._ready[stream.id] = stream
            stream.on_room()
        if self._waiters:
            self.call_next()
        return size

    def _cut_frame(self, stream_id: int, pending: deque[Part], left: int) -> None:
        frames = self.frames
        frames.append(HEADER.pack(left << 8 | DATA, 0, stream_id))
        self.data_frames += 1
        while left:
            chunk = pending.popleft()
            if isinstance(chunk, Deferred):
                pending.extendleft(reversed(chunk.produce()))
                continue
            if len(chunk) > left:
                # Use a view, so that the rest of a large response is not copied for each frame.
                view = memoryview(chunk)
                pending.appendleft(view[left:])
                chunk = view[:left]
            frames.append(chunk)
            left -= len(chunk)
