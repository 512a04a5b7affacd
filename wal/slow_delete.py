"""Gradual deletion of large files, to avoid stalling the log's syncs.

With the ``discard`` mount option, common on cloud machines, syncs wait while freed blocks are
trimmed. Deleting a 170 MB snapshot blocks all writes for 60 to 90 ms; truncating it in chunks
causes occasional 10 ms delays instead.
"""

import os
import threading
from time import sleep
from typing import Final
lazy import fcntl

from wal.durability import sync_file

CHUNK_BYTES: Final = 4 << 20
PAUSE_SECONDS: Final = 0.05
"""The pause between chunks, which limits the rate to 80 MB/s."""
SCARCE_BYTES: Final = 1 << 30
"""With less free space than this, files are freed immediately."""

_reclaim_lock = threading.Lock()


def can_free_slowly(descriptor: int) -> bool:
    """Return whether an unlinked file is large and unused, and space is plentiful."""
    status = os.fstat(descriptor)
    if status.st_size <= CHUNK_BYTES or status.st_nlink:
        # Another hard link may be a backup.
        return False
    return not _is_scarce(descriptor) and _is_sole_opener(descriptor)


def _is_scarce(descriptor: int) -> bool:
    system = os.fstatvfs(descriptor)
    return system.f_bavail * system.f_frsize < SCARCE_BYTES


def _is_sole_opener(descriptor: int) -> bool:
    """Return whether no other descriptor has the file open, such as for a snapshot transfer."""
    try:
        # The kernel grants a write lease only to a file's sole opener.
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_UNLCK)
    except AttributeError, OSError:
        return False
    return True


def free_slowly(descriptor: int) -> None:
    """Truncate a file in chunks on a background thread and close it, one file at a time.

    The file is already unlinked, so nothing remains if the process exits early.
    """
    thread = threading.Thread(
        target=_truncate_slowly, args=(descriptor,), name="reclaim", daemon=True
    )
    try:
        thread.start()
    except RuntimeError:
        # No thread is available, so free the file immediately.
        os.close(descriptor)


def _truncate_slowly(descriptor: int) -> None:
    try:
        with _reclaim_lock:
            size = os.fstat(descriptor).st_size
            while size > CHUNK_BYTES and not _is_scarce(descriptor):
                size -= CHUNK_BYTES
                os.ftruncate(descriptor, size)
                # Otherwise the file system would coalesce the chunks and free them together.
                sync_file(descriptor)
                sleep(PAUSE_SECONDS)
    finally:
        os.close(descriptor)
