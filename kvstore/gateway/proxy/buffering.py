"""Request buffering: the gateway reads a whole body first, so a slow client occupies no instance.

A small body stays in memory, and a large one goes to an unnamed temporary file. One thread per
space performs all file operations in order, so the event loop never waits for the disk, and a
file is never closed during a write. Spooled responses (``response_spool.py``) have their own space.
"""

import asyncio
import contextlib
import logging
import os
import tempfile
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import IO, Final

from kvstore.routes.errors import GatewayError
from kvstore.shared.http.interfaces import Exchange
from kvstore.shared.runtime.throttled_log import ThrottledLog

log = logging.getLogger("kvstore.gateway")

_MIB: Final = 1024 * 1024
SMALL_BYTES_MAX: Final = 64 * 1024
"""A longer body goes to a file. A file counts as at least this long, which limits their number."""
MEMORY_BYTES_MAX: Final = 64 * _MIB
"""For all bodies of a worker. Beyond it, small bodies go to files too."""
DISK_BYTES_MAX: Final = 1024 * _MIB
"""For all uploads of a worker, and again for its responses."""
CALLER_BYTES_MAX: Final = DISK_BYTES_MAX // 2
"""For the bodies of one caller, which must leave room for the others."""
BODY_BYTES_MAX: Final = CALLER_BYTES_MAX
READ_BYTES: Final = 256 * 1024

_LIMITS: Final = f"{DISK_BYTES_MAX // _MIB} MiB, or {CALLER_BYTES_MAX // _MIB} MiB per caller"
_ADVICE: Final = (
    "Free space in the gateway's temporary directory (bytes or inodes), or set TMPDIR to another."
)
_FULL: Final = GatewayError(
    503,
    "The gateway's request buffer is full",
    f"It holds {_LIMITS}. Try again later.",
    b"Retry-After: 1\r\n",
)
TOO_LARGE: Final = GatewayError(
    413,
    "Request body too large",
    f"A route with buffer accepts at most {BODY_BYTES_MAX // _MIB} MiB.",
)


class BufferSpace:
    """The memory, the disk space and the thread that a worker's uploads or responses share."""

    def __init__(self) -> None:
        self.memory_bytes = self.disk_bytes = 0
        self._by_caller: Counter[str] = Counter()
        self.thread = ThreadPoolExecutor(1, "request-buffer")
        self._warnings = ThrottledLog(log)

    def close(self) -> None:
        """Let the thread end after its pending work."""
        self.thread.shutdown(wait=False)

    def reserve(self, caller: str, size_bytes: int) -> bool:
        """Count more disk space, or return False if that would exceed a limit."""
        if (
            self.disk_bytes + size_bytes > DISK_BYTES_MAX
            or self._by_caller[caller] + size_bytes > CALLER_BYTES_MAX
        ):
            return False
        self.disk_bytes += size_bytes
        self._by_caller[caller] += size_bytes
        return True

    def release(self, caller: str, size_bytes: int) -> None:
        """Free reserved disk space."""
        self.disk_bytes -= size_bytes
        self._by_caller[caller] -= size_bytes
        if not self._by_caller[caller]:
            del self._by_caller[caller]

    def log_full(self, effect: str) -> None:
        """Log the effect of reaching a limit."""
        self._warnings.warn(effect, f"{effect}: no room in the gateway's buffer of {_LIMITS}")

    def log_file_error(self, content: str, error: OSError) -> None:
        """Log a failed file operation."""
        self._warnings.warn(content, f"cannot buffer a {content}: {error}. {_ADVICE}")

    def file_error(self, error: OSError) -> GatewayError:
        """Log an upload's failed file operation, and return the response, which names no path."""
        self.log_file_error("request body", error)
        cause = os.strerror(error.errno) if error.errno else "I/O error"
        return GatewayError(
            507, "The gateway cannot buffer the request body", f"{cause}. {_ADVICE}"
        )


class _TemporaryFile:
    """A file that is created on the first write. Only the space's thread calls its methods."""

    def __init__(self) -> None:
        self._file: IO[bytes] | None = None

    def write(self, offset: int, data: bytes) -> None:
        if self._file is None:
            # Without ``dir``, an unusable TMPDIR would silently fall back to another disk.
            directory = os.environ.get("TMPDIR") or None
            # Unbuffered, so that earlier data stays readable after a failed write.
            self._file = tempfile.TemporaryFile(buffering=0, dir=directory)  # noqa: SIM115 - see close
        self._file.seek(offset)
        while data:
            data = data[self._file.write(data) :]

    def read(self, offset: int, size_bytes: int) -> bytes:
        assert self._file is not None, "the body was written"
        self._file.seek(offset)
        data = self._file.read(size_bytes)
        if len(data) < size_bytes:
            raise OSError("the file is incomplete")
        return data

    def close(self) -> None:
        if self._file is not None:
            with contextlib.suppress(OSError):
                self._file.close()


class BufferFile:
    """A temporary file and its part of the space.

    Args:
        space: The worker's space.
        caller: The consumer, or the address of an anonymous client.

    Attributes:
        reserved_bytes: The length to which the file may grow.
    """

    def __init__(self, space: BufferSpace, caller: str) -> None:
        self._space = space
        self._caller = caller
        self._file = _TemporaryFile()
        self.reserved_bytes = 0

    def reserve(self, size_bytes: int) -> bool:
        """Let the file grow to a length, or return False if that exceeds a limit."""
        missing = size_bytes - self.reserved_bytes
        if missing > 0 and self._space.reserve(self._caller, missing):
            self.reserved_bytes = size_bytes
        return size_bytes <= self.reserved_bytes

    async def write(self, offset: int, data: bytes) -> None:
        """Write data, or raise ``OSError``."""
        await asyncio.wrap_future(self._space.thread.submit(self._file.write, offset, data))

    async def read(self, offset: int, size_bytes: int) -> bytes:
        """Read exactly this many bytes, or raise ``OSError``."""
        reading = self._space.thread.submit(self._file.read, offset, size_bytes)
        return await asyncio.wrap_future(reading)

    def close(self) -> None:
        """Delete the file and free its space."""
        if not self.reserved_bytes:
            return
        self._space.release(self._caller, self.reserved_bytes)
        self.reserved_bytes = 0
        try:
            self._space.thread.submit(self._file.close)
        except RuntimeError:
            # The worker has shut down, and the thread with it.
            self._file.close()


class BufferedBody:
    """One request body: ``add`` and ``collect`` store it, and ``send`` reads it from its file.

    Attributes:
        size_bytes: The bytes received so far.
    """

    def __init__(self, space: BufferSpace, caller: str, client: Exchange) -> None:
        self._space = space
        self._client = client
        self.size_bytes = 0
        self._unwritten = bytearray()
        self._file = BufferFile(space, caller)
        self._memory_bytes = 0
        """This body's part of the space's memory."""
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
        if not self._file.reserved_bytes and size <= SMALL_BYTES_MAX and has_memory:
            self._occupy_memory(size)
        elif self._file.reserve(max(size, SMALL_BYTES_MAX)):
            self._occupy_memory(0)
        else:
            space.log_full("rejected an upload")
            return _FULL
        self._unwritten += data
        self._is_complete = is_last
        if len(self._unwritten) > SMALL_BYTES_MAX:
            self._client.pause_body()
        if is_last or self._file.reserved_bytes:
            self._can_continue.set()
        return None

    async def collect(self) -> bytes | None:
        """Wait for the whole body. Return it if it is in memory, or None if it is in the file.

        Raises:
            OSError: The file cannot be written.
        """
        while True:
            await self._can_continue.wait()
            self._can_continue.clear()
            if not self._file.reserved_bytes:
                return bytes(self._unwritten)
            data, is_last = bytes(self._unwritten), self._is_complete
            self._unwritten.clear()
            await self._file.write(self.size_bytes - len(data), data)
            self._client.resume_body()
            if is_last:
                return None

    async def send(self, write: Callable[[bytes, bool], None]) -> None:
        """Pass the file to ``write`` in chunks, each with whether it is the last.

        Raises:
            OSError: The file cannot be read.
        """
        assert self._file.reserved_bytes, "a body in memory is sent in one write"
        self._can_continue.set()
        for offset in range(0, self.size_bytes, READ_BYTES):
            await self._can_continue.wait()
            data = await self._file.read(offset, min(READ_BYTES, self.size_bytes - offset))
            write(data, offset + READ_BYTES >= self.size_bytes)

    def on_server_slow(self, *, is_slow: bool) -> None:
        """Apply the instance's backpressure to ``send``."""
        if is_slow:
            self._can_continue.clear()
        else:
            self._can_continue.set()

    def close(self) -> None:
        """Delete the body and free its space."""
        self._occupy_memory(0)
        self._unwritten.clear()
        self._file.close()

    def _occupy_memory(self, size_bytes: int) -> None:
        self._space.memory_bytes += size_bytes - self._memory_bytes
        self._memory_bytes = size_bytes
