"""Graceful WebSocket shutdown, which inserts a close frame at a frame boundary.

The layout of a server frame (RFC 6455 §5.2)::

    byte 0   FIN, three reserved bits, opcode (4 bits; 8: close)
    byte 1   mask (1 bit; servers set none), length (7 bits)
             length 126: the next 2 bytes have it; 127: the next 8
    …        payload
"""

from typing import Final

SERVICE_RESTART: Final = b"\x88\x02" + (1012).to_bytes(2, "big")
"""A close frame with code 1012 (Service Restart), which invites the client to reconnect."""
POLICY_VIOLATION: Final = b"\x88\x02" + (1008).to_bytes(2, "big")
"""The close frame for a client whose access has ended."""

_CLOSE: Final = 8
_OPCODE: Final = 0x0F
_LENGTH: Final = 0x7F
_MASK: Final = 0x80
_WIDE: Final = {126: 2, 127: 8}
_HEAD_BYTES_MAX: Final = 14


class Frames:
    """Tracks frame boundaries in the data that a server sends.

    Attributes:
        is_ending: Whether a close frame has been sent, or will follow the current frame.
    """

    __slots__ = ("_head", "_is_close_sent", "_is_server_closing", "_remaining", "is_ending")

    def __init__(self) -> None:
        self._head = b""
        """The partial header of a frame whose length is not yet known."""
        self._remaining = 0
        """The bytes remaining in the current frame."""
        self._is_server_closing = False
        """Whether the server's own close frame has started. No other may follow it."""
        self._is_close_sent = False
        self.is_ending = False

    def end(self) -> bytes:
        """Return a close frame, or nothing if it must wait for the current frame to end."""
        self.is_ending = True
        return self._close_frame()

    @property
    def can_close(self) -> bool:
        """Whether a close frame may be sent right now."""
        return not (self._is_close_sent or self._is_server_closing or self._remaining or self._head)

    def forward(self, data: bytes) -> bytes:
        """Return the part of the server's data to forward to the client."""
        if self._is_close_sent:
            return b""
        at = 0
        while at < len(data):
            if not self._remaining:
                at = self._begin(data, at)
                continue
            step = min(self._remaining, len(data) - at)
            self._remaining -= step
            at += step
            if self.is_ending and not self._remaining and not self._is_server_closing:
                return data[:at] + self._close_frame()
        return data

    def _begin(self, data: bytes, at: int) -> int:
        """Parse a frame header. Return the frame's offset, or the data's end if it is
        incomplete.
        """
        known = len(self._head)
        head = self._head + data[at : at + _HEAD_BYTES_MAX - known]
        size = _frame_size(head)
        if not size:
            self._head = head
            return len(data)
        self._head = b""
        self._remaining = size - known
        self._is_server_closing = self._is_server_closing or head[0] & _OPCODE == _CLOSE
        return at

    def _close_frame(self) -> bytes:
        if self._is_server_closing or self._remaining or self._head:
            return b""
        self._is_close_sent = True
        return SERVICE_RESTART


def _frame_size(head: bytes) -> int:
    """Return the size of the whole frame, or 0 if the header is incomplete."""
    if len(head) < 2:
        return 0
    length = head[1] & _LENGTH
    start = 2 + _WIDE.get(length, 0)
    if len(head) < start:
        return 0
    if start > 2:
        length = int.from_bytes(head[2:start], "big")
    return start + (4 if head[1] & _MASK else 0) + length
