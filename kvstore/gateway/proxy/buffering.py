"""Request buffering: the gateway reads a whole body first, so a slow client occupies no instance.

A small body stays in memory, and a large one goes to an unnamed temporary file. One thread per
worker performs all file operations in order, so the event loop never waits for the disk, and a
file is never closed during a write.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import IO, Final

from kvstore.gateway.errors import GatewayError
from kvstore.shared.http.interfaces import Exchange
from kvstore.shared.runtime.throttled_log import ThrottledLog

log = logging.getLogger("kvstore.gateway")

_MIB: Final = 1024 * 1024
SMALL_BYTES_MAX: Final = 64 * 1024
"""A longer body goes to a file. A file counts as at least this long, which limits their number."""
MEMORY_BYTES_MAX: Final = 64 * _MIB
"""For all bodies of a worker. Beyond it, small bodies go to files too."""
DISK_BYTES_MAX: Final = 1024 * _MIB
"""For all bodies of a worker."""
BODY_BYTES_MAX: Final = DISK_BYTES_MAX // 2
"""For one body, which must leave room for the others."""
READ_BYTES: Final = 256 * 1024

_FULL: Final = GatewayError(
    503,
    "The gateway's request buffer is full",
    f"Other uploads occupy its {DISK_BYTES_MAX // _MIB} MiB. Try again later.",
    b"Retry-After: 1\r\n",
)
TOO_LARGE: Final = GatewayError(
    413,
    "Request body too large",
    f"A route with buffer accepts at most {BODY_BYTES_MAX // _MIB} MiB.",
)


class BufferSpace:
    """The memory, the disk space and the thread that a worker's buffered bodies share."""

    def __init__(self) -> None:
        self.memory_bytes = self.disk_bytes = 0
        self.thread = ThreadPoolExecutor(1, "request-buffer")
        self._warnings = ThrottledLog(log)

    def close(self) -> None:
        """Let the thread end after its pending work."""
        self.thread.shutdown(wait=False)

    def full_error(self) -> GatewayError:
        """Log that the limit is reached, and return the response."""
        self._warnings.warn("full", f"rejected an upload: {_FULL.title.lower()}")
        return _FULL

    def file_error(self, error: OSError) -> GatewayError:
        """Log a failed file operation, and return the response, which names no path."""
        advice = "Free space in the gateway's temporary directory, or set TMPDIR to another."
        self._warnings.warn("file", f"cannot buffer a request body: {error}. {advice}")
        cause = os.strerror(error.errno) if error.errno else "I/O error"
        return GatewayError(507, "The gateway cannot buffer the request body", f"{cause}. {advice}")


class _TemporaryFile:
    """A file that is created on the first write. Only the space's thread calls its methods."""

    def __init__(self) -> None:
        self._file: IO[bytes] | None = None

    def append(self, data: bytes) -> None:
        if self._file is None:
            # Without ``dir``, an unusable TMPDIR would silently fall back to another disk.
            directory = os.environ.get("TMPDIR") or None
            self._file = tempfile.TemporaryFile(dir=directory)  # noqa: SIM115 - see close
        self._file.write(data)
        self._file.flush()

    def read(self, offset: int) -> bytes:
        assert self._file is not None, "the body was written"
        self._file.seek(offset)
        return self._file.read(READ_BYTES)

    def close(self) -> None:
        if self._file is not None:
            # After a failed write, closing tries to flush again.
            with contextlib.suppress(OSError):
                self._file.close()


class BufferedBody:
    """One request body: ``add`` and ``collect`` store it, and ``send`` reads it from its file.

    Attributes:
        size_bytes: The bytes received so far.
    """

    def __init__(self, space: BufferSpace, client: Exchange) -> None:
        self._space = space
        self._client = client
        self.size_bytes = 0
        self._unwritten = bytearray()
        self._file: _TemporaryFile | None = None
        self._memory_bytes = self._disk_bytes = 0
        """This body's part of the space."""
        self._is_complete = False
        self._can_continue = asyncio.Event()
        """Set when ``collect`` has more data, and later while the instance accepts more."""

    def add(self, data: bytes, *, is_last: bool) -> GatewayError | None:
        """Take the next chunk, or return an error if it exceeds a limit."""
        space = self._space
        self.size_bytes = size = self.size_bytes + len(data)
        if size > BODY_BYTES_MAX:
            return TOO_LARGE
        has_memory = not data or space.memory_bytes + len(data) <= MEMORY_BYTES_MAX
        if self._file is None and size <= SMALL_BYTES_MAX and has_memory:
            self._occupy(size, 0)
        else:
            disk_bytes = max(size, SMALL_BYTES_MAX)
            if space.disk_bytes - self._disk_bytes + disk_bytes > DISK_BYTES_MAX:
                return space.full_error()
            self._occupy(0, disk_bytes)
            self._file = self._file or _TemporaryFile()
        self._unwritten += data
        self._is_complete = is_last
        if len(self._unwritten) > SMALL_BYTES_MAX:
            self._client.pause_body()
        if is_last or self._file is not None:
            self._can_continue.set()
        return None

    async def collect(self) -> bytes | None:
        """Wait for the whole body. Return it if it is in memory, or None if it is in the file.

        Raises:
            OSError: The file cannot be written.
        """
        run = asyncio.get_running_loop().run_in_executor
        while True:
            await self._can_continue.wait()
            self._can_continue.clear()
            if self._file is None:
                return bytes(self._unwritten)
            data, is_last = bytes(self._unwritten), self._is_complete
            self._unwritten.clear()
            await run(self._space.thread, self._file.append, data)
            self._client.resume_body()
            if is_last:
                return None

    async def send(self, write: Callable[[bytes, bool], None]) -> None:
        """Pass the file to ``write`` in chunks, each with whether it is the last.

        Raises:
            OSError: The file cannot be read.
        """
        assert self._file is not None, "a body in memory is sent in one write"
        run = asyncio.get_running_loop().run_in_executor
        self._can_continue.set()
        for offset in range(0, self.size_bytes, READ_BYTES):
            await self._can_continue.wait()
            data = await run(self._space.thread, self._file.read, offset)
            write(data, offset + READ_BYTES >= self.size_bytes)

    def on_server_slow(self, *, is_slow: bool) -> None:
        """Apply the instance's backpressure to ``send``."""
        if is_slow:
            self._can_continue.clear()
        else:
            self._can_continue.set()

    def close(self) -> None:
        """Delete the body and free its space."""
        self._occupy(0, 0)
        self._unwritten.clear()
        file, self._file = self._file, None
        if file is not None:
            try:
                self._space.thread.submit(file.close)
            except RuntimeError:
                # The worker has shut down, and the thread with it.
                file.close()

    def _occupy(self, memory_bytes: int, disk_bytes: int) -> None:
        self._space.memory_bytes += memory_bytes - self._memory_bytes
        self._space.disk_bytes += disk_bytes - self._disk_bytes
        self._memory_bytes, self._disk_bytes = memory_bytes, disk_bytes
