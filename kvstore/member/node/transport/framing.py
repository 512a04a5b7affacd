"""Length-prefixed frames on an upgraded connection.

    0        4
    +--------+------------------
    | length | payload ...            length: u32, little endian, of the payload
    +--------+------------------

An empty frame is a keep-alive for an idle link.
"""

import asyncio
import logging
import struct
from collections.abc import Callable
from typing import Any

from kvstore.member.node.transport.interfaces import FrameError

log = logging.getLogger("kvstore.peers")

_LENGTH = struct.Struct("<I")
_ALIVE = _LENGTH.pack(0)
_MERGED_BYTES_MAX = 4096
"""Smaller chunks of a frame are merged, so that they take little more memory than their data."""
BATCH_BYTES_MAX = 16 * 1024
"""A batch of frames is written as soon as it fills a TLS record."""

FRAME_BYTES_MAX = 64 * 1024 * 1024
UNSENT_BYTES_MAX = 4 * 1024 * 1024
"""The limit on a link's write buffer.

Further frames are dropped and Raft is notified, because heartbeats behind a long queue would arrive
too late.
"""


class FrameLink(asyncio.Protocol):
    """A framed connection to a peer.

    Args:
        on_frame: Receives each payload. Raising ``FrameError`` closes the connection.
        on_lost: Called once with the reason when the connection ends.
        clock: A monotonic clock for ``heard_at``.
    """

    def __init__(
        self,
        on_frame: Callable[[bytes], None],
        on_lost: Callable[[FrameLink, str], None],
        clock: Callable[[], float],
    ) -> None:
        self._on_frame = on_frame
        self._on_lost = on_lost
        self._clock = clock
        self._transport: Any = None
        self._prefix = b""
        """The start of an incomplete length."""
        self._parts: list[bytes | memoryview] = []
        """The chunks of an incomplete payload. Joining them at the end copies it only once."""
        self._missing_bytes = 0
        self._batch = b""
        """The frames that wait for the end of this event loop iteration."""
        self._lost = False
        self._reason = ""
        self._logged_oversize = False
        self.heard_at = clock()

    def connection_made(self, transport: Any) -> None:
        """Store the transport."""
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        """Split the stream into frames."""
        if self._reason:
            return
        self.heard_at = self._clock()
        try:
            start = self._continue_frame(data) if self._missing_bytes else 0
            if self._prefix:
                data, self._prefix = self._prefix + data, b""
            have = len(data)
            while have - start >= 4:
                (length,) = _LENGTH.unpack_from(data, start)
                if length > FRAME_BYTES_MAX:
                    self.close(f"frame of {length} bytes exceeds the limit of {FRAME_BYTES_MAX}")
                    return
                start += 4
                end = start + length
                if end > have:
                    self._parts = [memoryview(data)[start:]]
                    self._missing_bytes = end - have
                    return
                if length:
                    self._on_frame(data[start:end])
                start = end
            self._prefix = data[start:]
        except FrameError as error:
            self.close(str(error))

    def _continue_frame(self, data: bytes) -> int:
        """Add data to the incomplete frame, deliver it if complete, and return the bytes used."""
        parts = self._parts
        part = memoryview(data)[: self._missing_bytes]
        if len(parts[-1]) + len(part) <= _MERGED_BYTES_MAX:
            parts[-1] = b"".join((parts[-1], part))
        else:
            parts.append(part)
        self._missing_bytes -= len(part)
        if not self._missing_bytes:
            self._parts = []
            self._on_frame(b"".join(parts))
        return len(part)

    def send(self, frame: bytes, *, is_batched: bool = False) -> bool:
        """Queue a frame. The batched frames of one loop iteration share a write, and stay in order.

        Drop it and return False if the link is closed or congested, or if the frame exceeds the
        peer's size limit.
        """
        if len(frame) > FRAME_BYTES_MAX:
            if not self._logged_oversize:
                self._logged_oversize = True
                log.error(
                    "dropped a frame of %d bytes; the limit is %d", len(frame), FRAME_BYTES_MAX
                )
            return False
        transport = self._transport
        # A write to a closed transport raises on uvloop.
        if self._lost or transport.is_closing():
            return False
        if transport.get_write_buffer_size() > UNSENT_BYTES_MAX:
            return False
        data = self._batch + _LENGTH.pack(len(frame)) + frame
        if is_batched and len(data) < BATCH_BYTES_MAX:
            if not self._batch:
                asyncio.get_running_loop().call_soon(self._flush)
            self._batch = data
        else:
            self._batch = b""
            transport.write(data)
        return True

    def _flush(self) -> None:
        data, self._batch = self._batch, b""
        if data and not self._lost and not self._transport.is_closing():
            self._transport.write(data)

    def send_alive(self) -> None:
        """Send a keep-alive frame."""
        if not self._lost and not self._transport.is_closing():
            self._transport.write(_ALIVE)

    def close(self, reason: str) -> None:
        """Close the connection; ``on_lost`` is called afterward."""
        if not self._reason:
            self._reason = reason
        if self._transport is not None:
            self._flush()
            self._transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        """Report the closed connection once."""
        if not self._lost:
            self._lost = True
            self._on_lost(self, self._reason or (str(exc) if exc else "closed by the peer"))
