"""The locks through which the processes that use one folder notice each other."""

import contextlib
import os
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Final

import msgspec

from kvstore.shared.runtime.portable import is_posix, try_lock
from kvstore.tools.programs.feed import log
from kvstore.tools.programs.file_tree import FileTree

WAIT_SECONDS: Final = 10.0
"""How long to wait for another installation. A frozen process must not stop this one."""
BRIEF_SECONDS: Final = 0.2
"""How long to wait before asking whether the holder can be another ``run`` at all."""
POLL_SECONDS: Final = 0.02
RECORD_BYTES_MAX: Final = 65_536


class InstallationLock:
    """Keeps two processes from installing files in one folder at the same time.

    It locks the folder itself. So can the user, as with ``flock DIR kvstore run``, and then waiting
    is useless.

    Args:
        is_shared: Returns whether another ``run`` may be using the folder.
    """

    def __init__(self, is_shared: Callable[[], bool]) -> None:
        self._is_shared = is_shared
        self._has_given_up = False
        """Whether the last attempt failed. Its holder is not waited for again."""

    @contextlib.contextmanager
    def held(self, tree: FileTree) -> Iterator[bool]:
        """Try to exclude other installations for the block, and provide whether that succeeded."""
        with contextlib.ExitStack() as stack:
            is_locked = False
            with contextlib.suppress(OSError):  # Not every system can lock a folder.
                is_locked = self._acquire(stack.enter_context(tree.open("")), tree)
                self._has_given_up = not is_locked
            yield is_locked and is_posix()

    def _acquire(self, descriptor: int, tree: FileTree) -> bool:
        if self._has_given_up:
            return try_lock(descriptor)
        if _lock_within(descriptor, BRIEF_SECONDS):
            return True
        if not self._is_shared():
            return False
        log(f"waiting up to {WAIT_SECONDS:g}s for another process to unlock {tree.root}")
        return _lock_within(descriptor, WAIT_SECONDS)


def _lock_within(descriptor: int, seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    while not (is_locked := try_lock(descriptor)) and time.monotonic() < deadline:
        time.sleep(POLL_SECONDS)
    return is_locked


def take_share(lock: int) -> None:
    """Take a share of a lock file, so that other processes notice this one."""
    with contextlib.suppress(OSError):  # Some file systems have no locks.
        try_lock(lock, is_shared=True)


def has_other_holders(lock: int) -> bool:
    """Take a share of a lock file, and return whether another process has one.

    The test drops this process's share for a moment, so two tests at the same moment can miss each
    other. The installation lock prevents that.
    """
    with contextlib.suppress(OSError):
        is_alone = try_lock(lock)
        take_share(lock)
        return not is_alone
    return False


def recorded_prefixes(lock: int) -> list[str]:
    """Return the prefixes of a lock file's first holder, or none if it did not record them."""
    with contextlib.suppress(OSError, ValueError, RecursionError):
        os.lseek(lock, 0, os.SEEK_SET)
        return msgspec.json.decode(os.read(lock, RECORD_BYTES_MAX), type=list[str])
    return []


def record_prefixes(lock: int, prefixes: Sequence[str]) -> None:
    """Record the prefixes of a lock file's only holder, if the disk has room."""
    with contextlib.suppress(OSError):
        # Through a hard link, the folder's owner could make root overwrite another file.
        if recorded_prefixes(lock) != list(prefixes) and os.fstat(lock).st_nlink == 1:
            os.ftruncate(lock, 0)
            os.lseek(lock, 0, os.SEEK_SET)
            os.write(lock, msgspec.json.encode(prefixes))
