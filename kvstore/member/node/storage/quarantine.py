"""A marker file that keeps a diverged member from restarting.

data-dir/member/diverged     the reason, as UTF-8 text; only its presence matters

Without it, a restarted member would serve wrong data until the next hash comparison. Replacing the
member removes the file along with the directory.
"""

import logging
import os
from contextlib import closing
from typing import Final

from kvstore.errors import DivergedError
from wal.interfaces import Disk
from wal.segment import TEMPORARY_SUFFIX

log = logging.getLogger("kvstore.server")

NAME: Final = "diverged"
REASON_BYTES_MAX: Final = 4096


def write_marker(disk: Disk, directory: str, reason: str) -> None:
    """Durably write the marker and the reason, which is reported on restart. Blocks."""
    path = os.path.join(directory, NAME)
    temporary = path + TEMPORARY_SUFFIX
    try:
        if os.path.basename(temporary) in disk.list(directory):
            disk.remove(temporary)
        with closing(disk.create(temporary)) as file:
            file.write([reason.encode()[:REASON_BYTES_MAX]], 0)
            file.sync()
        disk.rename(temporary, path)
        disk.sync_directory(directory)
    except OSError as error:
        log.critical(
            "cannot write the divergence marker (%s); do not restart this member on this "
            "directory, or it will serve wrong data until the next hash comparison",
            error,
        )


def check(disk: Disk, directory: str) -> None:
    """Raise ``DivergedError`` if the member directory has the marker."""
    if NAME not in disk.list(directory):
        return
    file = disk.open(os.path.join(directory, NAME))
    reason = file.read(min(file.size(), REASON_BYTES_MAX), 0)
    file.close()
    raise DivergedError(reason.decode(errors="replace"))
