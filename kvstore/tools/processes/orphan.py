"""Stops a command that has outlived the process that started it."""

import os
import signal
import time
from collections.abc import Iterable
from typing import Final

from kvstore.tools.processes.process_tree import (
    KILL_SECONDS,
    ProcessId,
    descendants_of,
    running_processes,
    signal_all,
)

POLL_SECONDS: Final = 0.05


def stop_orphan(
    command: ProcessId, stop_signal: int, stop_seconds: float, descendants: Iterable[ProcessId] = ()
) -> bool:
    """Stop a command, then the descendants that outlive it, and kill them on timeout.

    ``descendants`` are those that were seen earlier, and may have lost their parent since.

    Returns:
        Whether all of them have exited.
    """
    kill_at = time.monotonic() + stop_seconds
    running, signaled = {command, *descendants}, set[ProcessId]()
    while running := survivors(running):
        now = time.monotonic()
        if now >= kill_at + KILL_SECONDS:
            return False
        if now >= kill_at:
            signal_all(sorted(running), signal.SIGKILL)
        elif signaled <= {command}:
            # A process that appears after this may be part of a shutdown.
            targets = {command} if command in running else running
            signal_all(sorted(targets - signaled), stop_signal)
            signaled |= targets
        time.sleep(POLL_SECONDS)
    return True


def survivors(known: set[ProcessId]) -> set[ProcessId]:
    """Return the known processes that still run, and their descendants except our own branch.

    This process is such a descendant if its user has logged in through an orphaned sshd.
    """
    table = running_processes()
    running = known.intersection(table)
    by_pid = {each.pid: each for each in table}
    pid = os.getpid()
    while pid in by_pid:
        pid = table.pop(by_pid.pop(pid))
    return running | descendants_of(table, [each.pid for each in running])
