"""The disk abstraction that the log is written against, and the real file implementation.

``wal/disk.py`` implements ``Disk`` for the operating system.
"""

import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Protocol

from wal.aio import open_direct
from wal.durability import sync_data

SECTOR_BYTES = 512
"""The largest unit that every disk writes atomically."""


class ReadableFile(Protocol):
    """A file open for positional reads. Methods block, and raise ``OSError`` on failure."""

    def read(self, length: int, offset: int) -> bytes:
        """Read ``length`` bytes at ``offset``, or fewer at the end of the file."""

    def size(self) -> int:
        """Return the length of the file in bytes."""


class File(ReadableFile, Protocol):
    """A file open for positional reads and writes."""

    def write(self, parts: Sequence[bytes], offset: int) -> None:
        """Write ``parts`` consecutively at ``offset``. They are not durable until ``sync``."""

    def sync(self) -> None:
        """Make all writes durable (``fdatasync``). On failure, their state is unknown."""

    def uncache(self) -> None:
        """Evict the file from the page cache, if possible."""

    def close(self) -> None:
        """Close the file. This is idempotent."""


class DirectoryLock(Protocol):
    """A directory lock, held until ``release`` or process exit."""

    def release(self) -> None:
        """Release the lock. This is idempotent."""


class Lane(Protocol):
    """An executor that runs jobs off the event loop, one at a time and in order."""

    def submit[T](self, job: Callable[[], T], done: Callable[[T | BaseException], None]) -> None:
        """Queue ``job``. ``done`` is called on the loop with its result or exception."""

    def write_and_sync(
        self,
        file: File,
        parts: Sequence[bytes],
        offset: int,
        done: Callable[[BaseException | None], None],
    ) -> None:
        """Queue a write and its sync as one job. ``done`` is called on the loop with None or the
        exception, and the file must stay open until then.
        """

    def disk_seconds(self, elapsed_seconds: float) -> float:
        """Return how much of the time since a job was submitted was spent waiting for the disk.

        The rest was spent waiting for the event loop. This is asked while the job is in flight, or
        from its ``done``.
        """

    def close(self) -> None:
        """Wait for all submitted jobs, then shut down."""


class Disk(Protocol):
    """A file system. Names are durable only after ``sync_directory`` on their parent."""

    def make_directory(self, path: str) -> None:
        """Durably create a directory and its parents, unless it exists."""

    def list(self, path: str) -> list[str]:
        """Return the sorted names in a directory, or none if it does not exist."""

    def create(self, path: str) -> File:
        """Create and open a new file, or raise ``FileExistsError``."""

    def open(self, path: str) -> File:
        """Open an existing file for reading and writing."""

    def open_to_read(self, path: str) -> File:
        """Open an existing file read-only; it may belong to another user."""

    def is_same_file(self, path: str, file: File) -> bool:
        """Return whether ``path`` still refers to ``file``; False if the file is closed."""

    def rename(self, source: str, target: str) -> None:
        """Rename atomically. A file replaces the target; a directory requires an unused name."""

    def remove(self, path: str) -> None:
        """Remove a file. Open handles remain readable."""

    def remove_tree(self, path: str) -> None:
        """Remove a directory recursively, one file at a time."""

    def sync_directory(self, path: str) -> None:
        """Make creations, renames and removals in this directory durable."""

    def free_bytes(self, path: str) -> int:
        """Return the space available on the volume of an existing directory."""

    def rest(self, seconds: float) -> None:
        """Pause a job to yield to other I/O."""

    def lock(self, directory: str) -> DirectoryLock:
        """Lock a directory for this process, or raise ``LockedError``."""

    def lane(self, name: str) -> Lane:
        """Start an executor whose thread has the given name."""


type Job = tuple[Callable[[], Any], Callable[[Any], None]]
"""A job and its completion callback. ``Any`` stands in for the type variable of ``submit``."""


class OsFile:
    """An operating system file."""

    __slots__ = ("_descriptor", "_direct_descriptor")

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._direct_descriptor: int | None = None

    @property
    def descriptor(self) -> int:
        """The file descriptor, or -1 once closed."""
        return self._descriptor

    @property
    def direct_descriptor(self) -> int:
        """A second descriptor for direct writes, or -1 if they are unsupported."""
        if self._direct_descriptor is None:
            self._direct_descriptor = open_direct(self._descriptor)
        return self._direct_descriptor

    def read(self, length: int, offset: int) -> bytes:
        """Read ``length`` bytes at ``offset``, or fewer at the end of the file."""
        first = os.pread(self._descriptor, length, offset)
        if len(first) == length or not first:
            return first
        # One call returns at most 2 GiB, and less if interrupted by a signal.
        chunks = [first]
        read = len(first)
        while read < length:
            chunk = os.pread(self._descriptor, length - read, offset + read)
            if not chunk:
                break
            chunks.append(chunk)
            read += len(chunk)
        return b"".join(chunks)

    def write(self, parts: Sequence[bytes], offset: int) -> None:
        """Write ``parts`` consecutively at ``offset``."""
        written = os.pwritev(self._descriptor, parts, offset)
        total = sum(map(len, parts))
        if written != total:
            rest = memoryview(b"".join(parts))
            while written < total:
                written += os.pwrite(self._descriptor, rest[written:], offset + written)

    def sync(self) -> None:
        """Make all writes durable, including a change in size."""
        sync_data(self._descriptor)

    def size(self) -> int:
        """Return the length of the file in bytes."""
        return os.fstat(self._descriptor).st_size

    def uncache(self) -> None:
        """Drop the file's clean pages from the page cache, if supported."""
        with suppress(AttributeError, OSError):
            os.posix_fadvise(self._descriptor, 0, 0, os.POSIX_FADV_DONTNEED)

    def close(self) -> None:
        """Close the file."""
        for descriptor in (self._descriptor, self._direct_descriptor):
            if descriptor is not None and descriptor >= 0:
                os.close(descriptor)
        self._descriptor = self._direct_descriptor = -1


class SeekingFile(OsFile):
    """A file on Windows, which has no positional I/O. Only one thread may use it at a time."""

    __slots__ = ()

    def read(self, length: int, offset: int) -> bytes:
        """Read ``length`` bytes at ``offset``, or fewer at the end of the file."""
        with open(self.descriptor, "rb", closefd=False) as file:
            file.seek(offset)
            return file.read(length)

    def write(self, parts: Sequence[bytes], offset: int) -> None:
        """Write ``parts`` consecutively at ``offset``."""
        with open(self.descriptor, "wb", closefd=False) as file:
            file.seek(offset)
            file.writelines(parts)


def write_and_sync(file: File, parts: Sequence[bytes], offset: int) -> None:
    """Write to a file and sync it, blocking until it is durable."""
    file.write(parts, offset)
    file.sync()
