"""A stream that relays a body with backpressure.

Its window is large, for the benefit of distant clients, unless the connection has many streams. A
paused reader closes only its own stream's window, because other callers may share the connection.
"""

from typing import TYPE_CHECKING, Final

from kvstore.shared.http.h2.connection import Stream
from kvstore.shared.http.h2.frames import DATA, END_STREAM, WINDOW_BYTES_DEFAULT, frame
from kvstore.shared.http.h2.hpack_encode import header_frames, trailer_block

if TYPE_CHECKING:
    from kvstore.shared.http.h2.connection import Connection
    from kvstore.shared.http.h2.protocol import Http2Protocol

WINDOW_BYTES: Final = 512 * 1024
"""The stream's receive window."""
FULL_WINDOWS_MAX: Final = 32
"""More streams on a connection divide this many windows among them, down to the default size."""
SLOW_BYTES: Final = 64 * 1024
"""Unsent bytes on a stream above which its writer is paused."""
SLOW_BYTES_TOTAL: Final = 8 * 1024 * 1024
"""The same limit for all streams of a connection together."""


class PipedStream(Stream):
    """One side of a proxied request."""

    __slots__ = ("_is_paused", "_is_slow", "_protocol")

    def __init__(
        self,
        protocol: Http2Protocol,
        connection: Connection,
        stream_id: int,
        expected_bytes: int | None = None,
    ) -> None:
        super().__init__(connection, stream_id, expected_bytes)
        self._protocol = protocol
        self._is_paused = False
        self._is_slow = False
        """Whether the writer is paused."""

    # --- Input ------------------------------------------------------------------------------------

    def refill(self) -> None:
        """Refill the peer's window, unless the reader is paused."""
        if self._is_paused or self.is_client_done:
            return
        connection = self.connection
        count = len(connection.streams)
        if count <= FULL_WINDOWS_MAX:
            connection.refill(self, WINDOW_BYTES)
        else:
            share = WINDOW_BYTES * FULL_WINDOWS_MAX // count
            connection.refill(self, max(share, WINDOW_BYTES_DEFAULT))

    def pause(self) -> None:
        """Stop refilling the peer's window."""
        self._is_paused = True

    def resume(self) -> None:
        """Refill the peer's window again."""
        if self._is_paused:
            self._is_paused = False
            self.refill()
            self._protocol.wake()

    # --- Output -----------------------------------------------------------------------------------

    def notify_writer(self, *, is_slow: bool) -> None:
        """Pause or resume the writer."""

    def on_room(self) -> None:
        """Resume the writer once enough has been sent."""
        if self._is_slow and self.pending_bytes < SLOW_BYTES // 2:
            self._is_slow = False
            self.notify_writer(is_slow=False)

    def send_trailers(self, lines: bytes) -> None:
        """End the stream with trailers, after the queued body data."""
        self.is_responded = True
        ending = header_frames(self.id, trailer_block(lines), is_last=True)
        self.connection.outbox.finish(self, ending)

    def send_data(self, data: bytes, *, is_last: bool) -> None:
        """Send body data, or queue it until the window has room.

        Args:
            data: The data, which may be empty only in the last call.
            is_last: Whether this ends the stream, without trailers.
        """
        outbox = self.connection.outbox
        self.is_responded = is_last
        size = len(data)
        if size and outbox.take_room(self, size):
            # The common case.
            self.window_out -= size
            outbox.frames.append(frame(DATA, END_STREAM if is_last else 0, self.id, data))
            if is_last:
                self.on_sent()
            return
        if size:
            outbox.send(self, (data,), size, self._protocol.now())
        if is_last:
            outbox.finish(self, frame(DATA, END_STREAM, self.id))
        elif not self._is_slow and (
            self.pending_bytes > SLOW_BYTES or outbox.pending_bytes > SLOW_BYTES_TOTAL
        ):
            self._is_slow = True
            self.notify_writer(is_slow=True)
