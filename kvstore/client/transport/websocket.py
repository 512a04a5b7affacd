"""A sans-I/O WebSocket client (RFC 6455)."""

import base64
import hashlib
import os
from typing import Final

from kvstore.client.transport.liveness import REQUIRE_LEADER

CLOSE: Final = 8
PING: Final = 9
PONG: Final = 10
FINAL: Final = 0x80
MASKED: Final = 0x80
HEAD_BYTES_MAX: Final = 64 * 1024
MESSAGE_BYTES_MAX: Final = 256 * 1024 * 1024
GATEWAY_ERRORS: Final = ("502", "503", "504")
"""The statuses that a proxy returns while the member behind it is down."""

_ACCEPT_SUFFIX: Final = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"


class NoWebsocketError(ConnectionError):
    """The server, or a proxy in front of it, does not support WebSockets."""


def text_frame(message: bytes) -> bytes:
    """Encode a text frame."""
    return _frame(1, message)


def ping_frame() -> bytes:
    """Encode a ping frame."""
    return _frame(PING, b"")


def _frame(code: int, payload: bytes) -> bytes:
    size = len(payload)
    if size < 126:
        length = bytes((MASKED | size,))
    elif size < 1 << 16:
        length = bytes((MASKED | 126,)) + size.to_bytes(2, "big")
    else:
        length = bytes((MASKED | 127,)) + size.to_bytes(8, "big")
    # Client frames are masked, so that no proxy mistakes them for a request (RFC 6455 §10.3).
    mask = os.urandom(4)
    masks = int.from_bytes((mask * (size // 4 + 1))[:size], "big")
    masked = (int.from_bytes(payload, "big") ^ masks).to_bytes(size, "big")
    return bytes((FINAL | code,)) + length + mask + masked


class Websocket:
    """The client side of the handshake, and a parser for the server's frames.

    Args:
        host: The value of the Host header.
        path: The request path.
        token: The user's token, or "" if none is needed.

    Attributes:
        opening: The handshake request. Send frames only once ``is_open`` is set.
        is_open: Whether the server has accepted the handshake.
        replies: Frames to send; the caller empties the list.
    """

    def __init__(self, host: str, path: str, token: str) -> None:
        self._buffer = bytearray()
        self._parts: list[bytes] = []
        self._key = base64.b64encode(os.urandom(16))
        # etcd's gateway reads a WebSocket's token only from this header.
        bearer = f"Sec-WebSocket-Protocol: Bearer, {token}\r\n" if token else ""
        leader = "".join(f"{name}: {value}\r\n" for name, value in REQUIRE_LEADER.items())
        self.opening = (
            f"GET {path} HTTP/1.1\r\nHost: {host}\r\n{bearer}{leader}"
            "Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
            f"Sec-WebSocket-Key: {self._key.decode()}\r\n\r\n"
        ).encode("latin-1")
        self.is_open = False
        self.replies: list[bytes] = []

    def receive(self, data: bytes) -> list[bytes]:
        """Parse received bytes and return the messages that they complete.

        Raises:
            NoWebsocketError: The server rejected the upgrade.
            ConnectionError: The server closed the WebSocket or violated the protocol.
        """
        self._buffer += data
        if not self.is_open and not self._read_head():
            return []
        messages = []
        while (frame := self._next_frame()) is not None:
            first, payload = frame
            code = first & 0x0F
            if code == CLOSE:
                raise ConnectionError("the server closed the websocket")
            if code == PING:
                self.replies.append(_frame(PONG, payload))
            elif code != PONG:
                self._parts.append(payload)
                if first & FINAL:
                    messages.append(b"".join(self._parts))
                    self._parts.clear()
        return messages

    def _read_head(self) -> bool:
        """Parse the handshake response, and return whether it is complete."""
        head, end, rest = self._buffer.partition(b"\r\n\r\n")
        if not end:
            if len(head) > HEAD_BYTES_MAX:
                raise ConnectionError("response headers are too large")
            return False
        first, *lines = head.decode("latin-1").split("\r\n")
        version, _, status = first.partition(" ")
        if not version.startswith("HTTP/1."):
            raise ConnectionError("the response is not HTTP")
        if not status.startswith("101"):
            kind = ConnectionError if status.startswith(GATEWAY_ERRORS) else NoWebsocketError
            raise kind(f"HTTP status {status}")
        digest = hashlib.sha1(self._key + _ACCEPT_SUFFIX, usedforsecurity=False).digest()
        accept = f"sec-websocket-accept:{base64.b64encode(digest).decode()}"
        fields = [line.partition(":") for line in lines]
        headers = {f"{name.lower()}:{text.strip()}" for name, _, text in fields}
        if accept not in headers:
            raise NoWebsocketError("missing or invalid Sec-WebSocket-Accept header")
        self._buffer = rest
        self.is_open = True
        return True

    def _next_frame(self) -> tuple[int, bytes] | None:
        """Return the next complete frame's first byte and payload, or None."""
        buffer = self._buffer
        if len(buffer) < 2:
            return None
        size, start = buffer[1], 2
        if size >= 126:
            start = 4 if size == 126 else 10
            if len(buffer) < start:
                return None
            size = int.from_bytes(buffer[2:start], "big")
        if size + sum(map(len, self._parts)) > MESSAGE_BYTES_MAX:
            raise ConnectionError(f"a message of {size} bytes is too long")
        if len(buffer) < start + size:
            return None
        payload = bytes(buffer[start : start + size])
        first = buffer[0]
        del buffer[: start + size]
        return first, payload
