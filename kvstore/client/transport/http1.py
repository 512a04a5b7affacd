"""A minimal HTTP/1.1 client, shared by the synchronous and asyncio transports."""

import contextlib
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager
from typing import Any, Final

from kvstore.client.transport.error_text import describe_error

HEAD_LINES_MAX: Final = 100
INTERIM_RESPONSES_MAX: Final = 10
LINE_BYTES_MAX: Final = 64 * 1024
CHUNK_BYTES: Final = 64 * 1024


class HttpConnection(ABC):
    """An HTTP/1.1 connection that carries one request at a time. Subclasses provide the I/O.

    Args:
        host: The value of the Host header.

    Attributes:
        kept: Whether the server keeps the connection open after this response.
        ip: The server's IP address.
        awaited_path: The path of the request that was sent, until its response begins.
        idle_since: When it was last returned to a pool.
    """

    def __init__(self, host: str) -> None:
        self._host = host
        self._seconds: float | None = None
        self._received = bytearray()
        """Received bytes that have not been parsed."""
        self._lines = bytearray()
        """Body bytes that have not been returned."""
        self._is_chunked = False
        self._is_after_chunk = False
        self._remaining: int | None = 0
        """The bytes remaining in the body or chunk, or None to read until end of stream."""
        self.kept = True
        self.ip = ""
        self.awaited_path = ""
        self.idle_since = 0.0

    @abstractmethod
    async def _send(self, data: bytes) -> None:
        """Send all of the data."""

    @abstractmethod
    async def _receive(self) -> bytes:
        """Return the next bytes, or empty bytes at end of stream."""

    @abstractmethod
    def _limit(self, seconds: float | None) -> AbstractAsyncContextManager[Any]:
        """Return a context manager that applies a timeout to its block."""

    def allow(self, seconds: float | None) -> None:
        """Set the timeout of each following operation; None disables it."""
        self._seconds = seconds

    async def send(self, path: str, body: bytes, headers: dict[str, str]) -> None:
        """Send a POST request."""
        lines = [f"POST {path} HTTP/1.1", f"Host: {self._host}", f"Content-Length: {len(body)}"]
        lines += [f"{name}: {value}" for name, value in headers.items()]
        async with self._step():
            # A single write takes one system call, and one packet if the request is small.
            await self._send("\r\n".join([*lines, "", ""]).encode("latin-1") + body)
        self.awaited_path = path

    async def status(self) -> int:
        """Read the response head and return the status code."""
        async with self._step():
            version, status, fields = await self._head()
            self._is_chunked = fields.get(b"transfer-encoding", b"").lower() == b"chunked"
            length = fields.get(b"content-length")
            self._remaining = 0 if self._is_chunked else None if length is None else int(length)
            closes = fields.get(b"connection", b"").lower() == b"close"
            self.kept = version == b"HTTP/1.1" and not closes
            self.kept = self.kept and (self._is_chunked or length is not None)
            return status

    async def skip_response(self, seconds: float) -> bool:
        """Read and discard a late response, and return whether the connection can be reused."""
        self.allow(seconds)
        try:
            await self.status()
            await self.read()
        except OSError:
            return False
        return self.kept

    async def final_head(self, request: bytes) -> tuple[int, dict[bytes, bytes]]:
        """Send an encoded request, and return the final status and headers, ignoring the body."""
        async with self._step():
            await self._send(request)
            for _ in range(INTERIM_RESPONSES_MAX + 1):
                _, status, fields = await self._head()
                if status >= 200:
                    return status, fields
            raise ValueError("too many interim responses")

    async def _head(self) -> tuple[bytes, int, dict[bytes, bytes]]:
        """Read the version, the status and the headers by lowercase name."""
        parts = (await self._head_line()).split(None, 2)
        self.awaited_path = ""
        if len(parts) < 2 or not parts[0].startswith(b"HTTP/") or not parts[1].isdigit():
            raise ValueError("the response is not HTTP")
        fields: dict[bytes, bytes] = {}
        for _ in range(HEAD_LINES_MAX):
            line = await self._head_line()
            if not line:
                return parts[0], int(parts[1]), fields
            name, _, value = line.partition(b":")
            fields[name.strip().lower()] = value.strip()
        raise ValueError("too many response headers")

    async def read(self) -> bytes:
        """Read the rest of the response body."""
        async with self._step():
            while chunk := await self._read_chunk():
                self._lines += chunk
            return _pop_front(self._lines, len(self._lines))

    async def line(self, size_max: int) -> bytes:
        """Read the next line of the body. It lacks a newline only at the end of the body."""
        scanned = 0
        while (end := self._lines.find(b"\n", scanned)) < 0 and len(self._lines) < size_max:
            scanned = len(self._lines)
            # The timeout applies per read, because a long line takes time on a slow network.
            async with self._step():
                chunk = await self._read_chunk()
            if not chunk:
                return _pop_front(self._lines, scanned)
            self._lines += chunk
        return _pop_front(self._lines, end + 1 or size_max)

    @contextlib.asynccontextmanager
    async def _step(self) -> AsyncIterator[None]:
        """Apply the timeout, and convert the errors of a malformed response to ``OSError``."""
        try:
            async with self._limit(self._seconds):
                yield
        except TimeoutError as error:
            raise TimeoutError("timed out") from error
        except (ValueError, EOFError) as error:
            raise ConnectionError(describe_error(error)) from error

    async def _head_line(self) -> bytes:
        while (end := self._received.find(b"\n")) < 0:
            if len(self._received) > LINE_BYTES_MAX:
                raise ValueError("response header line is too long")
            more = await self._receive()
            if not more:
                raise ConnectionError("Remote end closed connection without response")
            self._received += more
        return _pop_front(self._received, end + 1).strip()

    async def _read_chunk(self) -> bytes:
        """Return the next part of the body, or empty bytes at its end."""
        if self._is_chunked and not self._remaining:
            if self._is_after_chunk:
                # Read the chunk's CRLF only now, so that a cancellation cannot lose the chunk.
                await self._head_line()
                self._is_after_chunk = False
            self._remaining = int((await self._head_line()).partition(b";")[0], 16)
            if not self._remaining:
                self._is_chunked = False
                while await self._head_line():
                    pass
        if self._remaining == 0:
            return b""
        if not self._received:
            self._received += await self._receive()
        chunk = _pop_front(self._received, self._remaining or len(self._received))
        if self._remaining is not None:
            if not chunk:
                raise EOFError("the response ended unexpectedly")
            self._remaining -= len(chunk)
            self._is_after_chunk = self._is_chunked
        return chunk


def _pop_front(buffer: bytearray, size: int) -> bytes:
    taken = bytes(buffer[:size])
    del buffer[:size]
    return taken
