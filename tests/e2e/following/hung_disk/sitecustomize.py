"""A startup hook that makes a member's syncs hang while the file ``HUNG_DISK_FILE`` exists."""

import os
import time
from pathlib import Path

from wal import aio

_file = Path(os.environ["HUNG_DISK_FILE"])


def _sync(_: object) -> None:
    while _file.exists():
        time.sleep(0.05)


os.fsync = os.fdatasync = _sync  # type: ignore[assignment]
# Without asynchronous I/O, every sync is one of those calls.
aio._syscall_numbers = lambda: None
