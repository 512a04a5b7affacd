"""The system calls that make files and directories durable, on each operating system."""

import errno
import os
from typing import Final

try:
    import fcntl

    _FULL_SYNC: int | None = getattr(fcntl, "F_FULLFSYNC", None)
except ImportError:  # Windows
    _FULL_SYNC = None

_UNSUPPORTED: Final = frozenset({errno.ENOTSUP, errno.ENOTTY, errno.EINVAL})


def sync_file(descriptor: int) -> None:
    """Make a file's data and metadata durable.

    On macOS, fsync(2) leaves the data in the drive's cache, and only F_FULLFSYNC flushes it.
    """
    if _FULL_SYNC is not None:
        try:
            fcntl.fcntl(descriptor, _FULL_SYNC)
            return
        except OSError as error:
            # Some network file systems lack it. After an I/O error, fsync could report success.
            if error.errno not in _UNSUPPORTED:
                raise
    os.fsync(descriptor)


def sync_data(descriptor: int) -> None:
    """Make a file's data and size durable, skipping other metadata where that is possible."""
    if _FULL_SYNC is None and hasattr(os, "fdatasync"):
        os.fdatasync(descriptor)
    else:
        sync_file(descriptor)


def sync_directory(path: str | os.PathLike[str]) -> None:
    """Make creations, renames and removals in a directory durable. Windows has no such call."""
    if hasattr(os, "O_DIRECTORY"):
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            sync_file(descriptor)
        finally:
            os.close(descriptor)
