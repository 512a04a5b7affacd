"""A fake member that serves watches over a WebSocket on a socket pair."""

import asyncio
import base64
import hashlib
import json
import queue
import re
import socket
from typing import Any, BinaryIO

WAIT_SECONDS = 10


def accepted(opening: bytes) -> bytes:
    """Build the response that accepts a WebSocket handshake."""
    key = re.search(rb"Sec-WebSocket-Key: (\S+)", opening)
    assert key is not None
    digest = hashlib.sha1(key[1] + b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11").digest()
    accept = base64.b64encode(digest)
    return b"HTTP/1.1 101 X\r\nupgrade: websocket\r\nsec-websocket-accept: %b\r\n\r\n" % accept


def server_frame(payload: bytes, code: int = 1, *, is_last: bool = True) -> bytes:
    size = len(payload)
    length = bytes([size]) if size < 126 else b"\x7f" + size.to_bytes(8, "big")
    if 126 <= size < 65536:
        length = b"\x7e" + size.to_bytes(2, "big")
    return bytes([0x80 * is_last | code]) + length + payload


def read_frame(reader: BinaryIO | Any) -> tuple[int, bytes] | None:
    """Return the opcode and payload of the client's next frame, or None at end of stream."""
    head = reader.read(2)
    if len(head) < 2:
        return None
    size = head[1] & 0x7F
    if size > 125:
        size = int.from_bytes(reader.read(2 if size == 126 else 8), "big")
    mask = reader.read(4)
    return head[0] & 0x0F, bytes(b ^ mask[at % 4] for at, b in enumerate(reader.read(size)))


class SharedMember:
    """A ``Script`` step that serves one WebSocket, optionally rejecting all watches."""

    def __init__(self, rejection: str = "") -> None:
        self._rejection = rejection
        self.opening = b""
        self._created: queue.Queue[dict[str, Any]] = queue.Queue()
        self._canceled: queue.Queue[int] = queue.Queue()
        self._far: socket.socket | None = None

    def serve(self, far: socket.socket, reader: BinaryIO) -> None:
        while not self.opening.endswith(b"\r\n\r\n"):
            self.opening += reader.readline()
        far.sendall(accepted(self.opening))
        self._far = far
        next_id = 0
        while (frame := read_frame(reader)) is not None:
            request = json.loads(frame[1] or "{}")
            if "create_request" in request and self._rejection:
                self.say(watch_id="-1", created=True, canceled=True, cancel_reason=self._rejection)
            elif "create_request" in request:
                self.say(watch_id=str(next_id), created=True)
                next_id += 1
                self._created.put(request["create_request"])
            elif "cancel_request" in request:
                self._canceled.put(request["cancel_request"].get("watch_id", 0))

    async def created(self) -> dict[str, Any]:
        """Wait for the next create request."""
        return await asyncio.to_thread(self._created.get, timeout=WAIT_SECONDS)

    async def canceled(self) -> int:
        """Wait for the next cancel request and return its watch ID."""
        return await asyncio.to_thread(self._canceled.get, timeout=WAIT_SECONDS)

    def say(self, **result: Any) -> None:
        """Send a watch response."""
        assert self._far is not None, "nothing is connected"
        line = json.dumps({"result": {"header": {"revision": "4"}, **result}})
        self._far.sendall(server_frame(line.encode()))

    def change(self, watch_id: int, revision: int, value: str = "") -> None:
        """Send an event to one watch."""
        encoded = base64.b64encode(value.encode()).decode()
        kv = {"key": "aw==", "mod_revision": str(revision), "version": "1", "value": encoded}
        self.say(watch_id=str(watch_id), events=[{"kv": kv}])

    def drop(self) -> None:
        """Close the connection."""
        assert self._far is not None, "nothing is connected"
        self._far.shutdown(socket.SHUT_RDWR)
