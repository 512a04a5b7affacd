"""SIGHUP, which servers survive and other commands do not.

Closed terminals, log rotation scripts and ``systemctl reload`` all send it. A process blocks it
until it knows which command it runs, so that a server is also safe while its modules load.
"""

import signal
from collections.abc import Iterator
from contextlib import contextmanager
lazy import logging


def block_hangup() -> None:
    """Keep SIGHUP pending until ``unblock_hangup`` or ``surviving_hangup``."""
    if hasattr(signal, "SIGHUP"):
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGHUP])


def unblock_hangup() -> None:
    """Let SIGHUP have its usual effect, also on child processes, which inherit the signal mask."""
    if hasattr(signal, "SIGHUP"):
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGHUP])


@contextmanager
def surviving_hangup() -> Iterator[None]:
    """Log each SIGHUP and keep running, in this process and in those that it forks."""
    log = logging.getLogger("kvstore.signals")

    def report(*_: object) -> None:
        log.info(
            "ignoring SIGHUP: certificates are reloaded and rotated logs are reopened "
            "automatically; to change other settings, restart the process"
        )

    previous = signal.signal(signal.SIGHUP, report)
    mask = signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGHUP])
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        signal.signal(signal.SIGHUP, previous)
