"""The operating system implementation of ``Disk``."""

import errno
import os
import shutil
import sys
from collections.abc import Callable
from contextlib import suppress
from time import sleep

from wal.aio import KernelSync, Readers, SystemCalls
from wal.durability import sync_directory
from wal.interfaces import DirectoryLock, File, Lane, OsFile, SeekingFile
from wal.io_thread import OsLane
from wal.lock import OsLock
from wal.slow_delete import can_free_slowly, free_slowly


def _open(path: str, flags: int) -> OsFile:
    descriptor = os.open(path, flags, 0o600)
    return OsFile(descriptor) if hasattr(os, "pread") else SeekingFile(descriptor)


class OsDisk:
    """The real file system. ``call_soon_threadsafe`` schedules completions on the event loop.

    Pass the event loop as ``readers`` to enable AIO syncs (``wal/aio.py``). ``new_calls`` creates
    the system call wrappers for them.
    """

    __slots__ = ("_call_soon_threadsafe", "_new_calls", "_readers")

    def __init__(
        self,
        call_soon_threadsafe: Callable[..., object],
        readers: Readers | None = None,
        new_calls: Callable[[], SystemCalls] = SystemCalls,
    ) -> None:
        self._call_soon_threadsafe = call_soon_threadsafe
        self._readers = readers
        self._new_calls = new_calls

    def make_directory(self, path: str) -> None:
        """Durably create a directory and its parents, accessible only to the owner."""
        missing: list[str] = []
        current = os.path.abspath(path)
        while not os.path.isdir(current):
            missing.append(current)
            current = os.path.dirname(current)
        for directory in reversed(missing):
            with suppress(FileExistsError):
                os.mkdir(directory, 0o700)
            self.sync_directory(os.path.dirname(directory))

    def list(self, path: str) -> list[str]:
        """Return the sorted names in a directory, or none if it does not exist."""
        try:
            return sorted(os.listdir(path))
        except FileNotFoundError:
            return []

    def create(self, path: str) -> File:
        """Create and open a new file."""
        return _open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL)

    def open(self, path: str) -> File:
        """Open an existing file for reading and writing."""
        return _open(path, os.O_RDWR)

    def open_to_read(self, path: str) -> File:
        """Open an existing file for reading."""
        return _open(path, os.O_RDONLY)

    def is_same_file(self, path: str, file: File) -> bool:
        """Return whether ``path`` still refers to ``file``; False if the file is closed."""
        assert isinstance(file, OsFile), "this disk opened it"
        try:
            return os.path.samestat(os.stat(path), os.fstat(file.descriptor))
        except OSError as error:
            if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ESTALE, errno.EBADF):
                return False
            raise

    def rename(self, source: str, target: str) -> None:
        """Rename a file atomically, replacing the target."""
        os.replace(source, target)

    def remove(self, path: str) -> None:
        """Remove a file. Large files are freed gradually unless space is low
        (``wal/slow_delete.py``).
        """
        if not hasattr(os, "fstatvfs"):
            # Windows cannot remove an open file.
            os.unlink(path)
            return
        descriptor = os.open(path, os.O_RDWR)
        try:
            os.unlink(path)
            if can_free_slowly(descriptor):
                # Make the removal durable first, so that a crash cannot restore a truncated file.
                self.sync_directory(os.path.dirname(path) or ".")
                free_slowly(os.dup(descriptor))
        finally:
            os.close(descriptor)

    def remove_tree(self, path: str) -> None:
        """Remove a directory recursively."""
        shutil.rmtree(path)

    def sync_directory(self, path: str) -> None:
        """Make creations, renames and removals in this directory durable."""
        sync_directory(path)

    def free_bytes(self, path: str) -> int:
        """Return the space available to this user, or no limit if it is not reported."""
        usage = shutil.disk_usage(path)
        return usage.free if usage.total else sys.maxsize

    def rest(self, seconds: float) -> None:
        """Pause a job to yield to other I/O."""
        sleep(seconds)

    def lock(self, directory: str) -> DirectoryLock:
        """Lock a directory for this process, or raise ``LockedError``."""
        return OsLock(directory)

    def lane(self, name: str) -> Lane:
        """Start an I/O thread."""
        readers, new_calls = self._readers, self._new_calls
        if readers is None:
            return OsLane(name, self._call_soon_threadsafe)
        return OsLane(name, self._call_soon_threadsafe, lambda: KernelSync(readers, new_calls()))
