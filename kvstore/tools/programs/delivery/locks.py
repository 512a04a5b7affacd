"""The locks through which the processes that use one folder notice each other."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from typing import Final

from kvstore.shared.runtime.portable import is_posix, try_lock
from kvstore.tools.programs.file_tree import FileTree

WAIT_SECONDS: Final = 10.0
"""How long to wait for another installation. A frozen process must not stop this one."""
POLL_SECONDS: Final = 0.02


@contextlib.contextmanager
def installation_lock(tree: FileTree) -> Iterator[bool]:
    """Try to exclude other installations for the block, and provide whether that succeeded."""
    with contextlib.ExitStack() as stack:
        is_locked = False
        with contextlib.suppress(OSError):  # Not every system can lock a folder.
            descriptor = stack.enter_context(tree.open(""))
            deadline = time.monotonic() + WAIT_SECONDS
            while not (is_locked := try_lock(descriptor)) and time.monotonic() < deadline:
                time.sleep(POLL_SECONDS)
        yield is_locked and is_posix()


def has_other_holders(lock: int) -> bool:
    """Take a share of a lock file, and return whether another process has one.

    The test drops this process's share for a moment, so it needs the installation lock.
    """
    with contextlib.suppress(OSError):  # Some file systems have no locks.
        is_alone = try_lock(lock)
        try_lock(lock, is_shared=True)
        return not is_alone
    return False
