"""Response spooling: the gateway stores what a slow client has not taken, to free the instance.

A spool exists only while its client is behind. Data leaves it in the order of arrival::

    instance ──▶ tail (memory) ──▶ blocks (temporary file) ──▶ client

The tail goes straight to the client if no block is ahead of it, so nothing waits for a block to
fill. Blocks that have been sent are reused. If the file cannot grow, the instance therefore
continues at the client's pace, instead of timing out while the whole file drains.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final, Protocol

from kvstore.gateway.proxy.buffering import READ_BYTES, BufferFile, BufferSpace
from kvstore.routes.headers.sse import is_event_stream
from kvstore.shared.http.head_parser import ResponseHead
from kvstore.shared.http.interfaces import Exchange

BLOCK_BYTES: Final = READ_BYTES
SPOOL_BYTES_MIN: Final = 4 * BLOCK_BYTES
"""A spool counts as at least this long, which limits their number, and so their tails' memory."""


def is_live(response: ResponseHead) -> bool:
    """Return whether a response is a stream, whose instance must notice a slow client."""
    return is_event_stream(response.headers) or (b"x-accel-buffering", b"no") in response.headers


class Source(Protocol):
    """The instance's side of a response."""

    def pause(self) -> None:
        """Stop reading the response."""

    def resume(self) -> None:
        """Read the response again."""


class ResponseSpool:
    """The part of one response that its client has not taken yet.

    Attributes:
        trailers: The trailer lines once the instance has finished, and None until then.
    """

    def __init__(self, space: BufferSpace, caller: str, source: Source, client: Exchange) -> None:
        self._space = space
        self._file = BufferFile(space, caller)
        self._source = source
        self._client = client
        self.trailers: bytes | None = None
        self._tail = bytearray()
        self._unsent: deque[int] = deque()
        """The offsets of the blocks to send, in order."""
        self._reusable: list[int] = []
        """The offsets of all other blocks in the file."""
        self._is_writable = True
        self._has_work = asyncio.Event()

    def open(self) -> bool:
        """Reserve the minimum space, or return False if there is none."""
        return self._reserve(SPOOL_BYTES_MIN)

    def add(self, data: bytes, *, is_last: bool, trailers: bytes) -> None:
        """Take the next chunk from the instance."""
        self._tail += data
        if is_last:
            self.trailers = trailers
        elif len(self._tail) >= BLOCK_BYTES:
            self._source.pause()
        self.wake()

    def wake(self) -> None:
        """Let ``drain`` continue, because there is more data or the client has room."""
        self._has_work.set()

    async def drain(self, send: Callable[[bytes], None]) -> None:
        """Pass the data to ``send`` at the client's pace, until the client has caught up.

        Raises:
            OSError: The file cannot be read.
        """
        while True:
            self._has_work.clear()
            # After the last chunk, the connection may already be serving another request.
            if self.trailers is None and len(self._tail) < BLOCK_BYTES:
                self._source.resume()
            if self._client.is_slow:
                if not await self._spill():
                    await self._has_work.wait()
            elif self._unsent:
                offset = self._unsent.popleft()
                send(await self._file.read(offset, BLOCK_BYTES))
                self._reusable.append(offset)
                # Keep the instance going while a client that has sped up empties the file.
                if self._unsent:
                    await self._spill()
            elif self._tail:
                data, self._tail = bytes(self._tail), bytearray()
                send(data)
            else:
                return

    def close(self) -> None:
        """Delete the data and free its space."""
        self._tail.clear()
        self._file.close()

    async def _spill(self) -> bool:
        """Move one block from the tail to the file, and return whether that was possible."""
        if len(self._tail) < BLOCK_BYTES or not self._is_writable:
            return False
        offset = self._reusable.pop() if self._reusable else len(self._unsent) * BLOCK_BYTES
        if not self._reserve(offset + BLOCK_BYTES):
            return False
        try:
            await self._file.write(offset, bytes(self._tail[:BLOCK_BYTES]))
        except OSError as error:
            self._is_writable = False
            self._space.log_file_error("response", error)
            return False
        del self._tail[:BLOCK_BYTES]
        self._unsent.append(offset)
        return True

    def _reserve(self, size_bytes: int) -> bool:
        has_room = self._file.reserve(size_bytes)
        if not has_room:
            self._space.log_full("a slow download keeps its instance busy")
        return has_room
