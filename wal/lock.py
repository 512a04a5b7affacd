"""Directory locks that keep two nodes from sharing a data directory."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final
lazy import fcntl

from wal.errors import LockedError

LOCK_NAME: Final = "lock"


class OsLock:
    """An ``flock(2)`` lock on a file in the directory, released by the kernel on process exit."""

    __slots__ = ("_descriptor",)

    def __init__(self, directory: str) -> None:
        self._descriptor = -1
        descriptor = os.open(
            os.path.join(directory, LOCK_NAME), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600
        )
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            error = _locked(directory, descriptor)
            os.close(descriptor)
            raise error from None
        # The process ID is only for error messages, so tolerate a full disk.
        with suppress(OSError):
            os.ftruncate(descriptor, 0)
            os.pwrite(descriptor, b"%d" % os.getpid(), 0)
        self._descriptor = descriptor

    def release(self) -> None:
        """Release the lock."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1


@contextmanager
def lock_to_read(directory: str) -> Iterator[None]:
    """Hold a shared lock so that no node starts on a directory while it is being read.

    Raises:
        LockedError: A node is using the directory.
        OSError: The lock file cannot be read.
    """
    try:
        descriptor = os.open(os.path.join(directory, LOCK_NAME), os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        # No node has run here: the directory is a copy or was restored.
        yield
        return
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            raise _locked(directory, descriptor) from None
        yield
    finally:
        os.close(descriptor)


def _locked(directory: str, descriptor: int) -> LockedError:
    written = os.pread(descriptor, 20, 0)
    return LockedError(directory, int(written) if written.isdigit() else 0)
