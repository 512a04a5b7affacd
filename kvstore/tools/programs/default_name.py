"""The name that ``run`` and ``render`` report under if they are given none.

``HOST-PID`` is not unique among containers: those with the host's network, or in one pod, share a
host name, and each counts its processes from 1. They also share Linux's abstract socket addresses
(unix(7)), so a process claims its name by binding one. The kernel releases the claim even after a
crash. A restarted container therefore usually gets its name again, and replaces its old report.
"""

import contextlib
import errno
import hashlib
import os
import socket
import sys
from collections.abc import Iterator
from typing import Final

from kvstore.shared.runtime.first_process import started_pid
from kvstore.tools.errors import ToolError
from kvstore.tools.programs.feed import log

NAMESAKES_MAX: Final = 10_000


@contextlib.contextmanager
def default_name() -> Iterator[str]:
    """Claim ``HOST-PID`` for the block, or the first free one of ``HOST-PID.2`` and so on.

    Raises:
        ToolError: Every such name is in use.
    """
    base = f"{socket.gethostname()[:100]}-{started_pid()}"
    with contextlib.ExitStack() as stack:
        name = base
        if sys.platform == "linux" and hasattr(socket, "AF_UNIX"):
            # A sandbox may forbid Unix sockets, as systemd's RestrictAddressFamilies does.
            with contextlib.suppress(OSError):
                name = _bind_free_name(stack.enter_context(socket.socket(socket.AF_UNIX)), base)
        if name != base:
            log(f"reporting as {name}, because another process is {base}")
        yield name


def _bind_free_name(claim: socket.socket, base: str) -> str:
    """Bind a socket to the address of the first name that no other process has, and return it."""
    for number in range(1, NAMESAKES_MAX + 1):
        name = base if number == 1 else f"{base}.{number}"
        # An address has at most 108 bytes.
        digest = hashlib.blake2b(os.fsencode(name), digest_size=16).hexdigest()
        try:
            claim.bind(f"\0kvstore/instance/{digest}")
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
        else:
            return name
    raise ToolError(f"{NAMESAKES_MAX} processes already report as {base}; pass --instance")
