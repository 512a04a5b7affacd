"""Reassembly of length-prefixed gRPC messages from DATA frames.

+----------------+---------------------------+
| compressed (8) |        length (32)        |
+----------------+---------------------------+
|                 message ...                |
+--------------------------------------------+
"""

import zlib
from collections import deque
from typing import Final, NamedTuple

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.rpc.request_size import RECEIVE_HINT, not_received
from kvstore.member.server.grpc.responses import PREFIX, PREFIX_BYTES

_GZIP: Final = 16 + zlib.MAX_WBITS
FREE_CHUNKS: Final = 64
CHUNK_BYTES: Final = 256
"""A message may arrive in ``FREE_CHUNKS`` chunks, plus one for every this many bytes.

Each chunk has a fixed cost, so a message sent byte by byte would cost a thousand times more than
one sent whole.
"""


class Message(NamedTuple):
    """A received message, possibly still compressed."""

    body: bytes
    is_compressed: bool


class MessageBuffer:
    """The reassembly buffer for one call's messages."""

    __slots__ = ("_bytes_max", "_chunks", "_part", "messages", "wanted_bytes")

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._part = bytearray()
        self._chunks = 0
        self.messages: deque[Message] = deque()
        """Complete messages that have not been consumed."""
        self.wanted_bytes = 0
        """The size of the incoming message including its prefix, or 0 if not yet known."""

    @property
    def part_bytes(self) -> int:
        """The bytes received so far of the incoming message."""
        return len(self._part)

    def feed(self, data: bytes, start: int, end: int) -> bool:
        """Add ``data[start:end]``, and return whether that completed a message.

        Raises:
            KvError: The message is malformed or too large.
        """
        part = self._part
        count = len(self.messages)
        if part:
            taken = min(max(self.wanted_bytes, PREFIX_BYTES) - len(part), end - start)
            part += memoryview(data)[start : start + taken]
            start += taken
            if not self.wanted_bytes and len(part) == PREFIX_BYTES:
                self.wanted_bytes = self._size(part, 0)
                taken = min(self.wanted_bytes - PREFIX_BYTES, end - start)
                part += data[start : start + taken]
                start += taken
            if len(part) != self.wanted_bytes:
                self._count_chunk()
                return False
            self.messages.append(Message(bytes(memoryview(part)[PREFIX_BYTES:]), part[0] == 1))
            part.clear()
            self._chunks = self.wanted_bytes = 0
        while end - start >= PREFIX_BYTES:
            size = self._size(data, start)
            if start + size > end:
                self.wanted_bytes = size
                break
            is_compressed = data[start] == 1
            self.messages.append(Message(data[start + PREFIX_BYTES : start + size], is_compressed))
            start += size
        part += data[start:end]
        return len(self.messages) > count

    def drop_part(self) -> None:
        """Discard the partly received message."""
        self._part = bytearray()
        self._chunks = self.wanted_bytes = 0

    @property
    def whole_bytes(self) -> int:
        """The total size of the unconsumed complete messages, including prefixes."""
        return sum([PREFIX_BYTES + len(message.body) for message in self.messages])

    def _count_chunk(self) -> None:
        self._chunks += 1
        if self._chunks > FREE_CHUNKS + len(self._part) // CHUNK_BYTES:
            raise KvError(Code.RESOURCE_EXHAUSTED, "kvstore: message split into too many chunks")

    def _size(self, data: bytes | bytearray, start: int) -> int:
        flag, length = PREFIX.unpack_from(data, start)
        if flag > 1:
            raise KvError(Code.INTERNAL, f"grpc: received unexpected payload format {flag}")
        if length > self._bytes_max:
            raise not_received(length, self._bytes_max)
        return PREFIX_BYTES + int(length)


def decompress(message: Message, bytes_max: int, *, is_gzip: bool) -> bytes:
    """Return a message's body, decompressing it if necessary.

    Args:
        message: The received message.
        bytes_max: Maximum size after decompression.
        is_gzip: Whether the call's ``grpc-encoding`` is gzip.

    Raises:
        KvError: Decompression failed, or the result is too large.
    """
    if not message.is_compressed:
        return message.body
    if not is_gzip:
        reason = "grpc: compressed flag set with identity or empty encoding"
        raise KvError(Code.INTERNAL, reason)
    decompressor = zlib.decompressobj(_GZIP)
    try:
        body = decompressor.decompress(message.body, bytes_max + 1)
    except zlib.error as error:
        reason = f"grpc: failed to decompress the received message: {error}"
        raise KvError(Code.INTERNAL, reason) from None
    if len(body) > bytes_max:
        reason = f"grpc: received message after decompression larger than max {bytes_max}"
        raise ErrorKind.MESSAGE_TOO_LARGE.detailed(reason, hint=RECEIVE_HINT)
    if not decompressor.eof or decompressor.unused_data:
        reason = "grpc: failed to decompress the received message: expected a single gzip stream"
        raise KvError(Code.INTERNAL, reason)
    return body
