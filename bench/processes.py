"""Memory and CPU usage of a process."""

import os
import signal
import time
from pathlib import Path
from typing import Final

import msgspec

from bench.figures import BenchError
from bench.load import cpu_seconds

QUIET_CPU_SHARE: Final = 0.1
"""A server that uses less than this fraction of a core counts as idle."""
QUIET_WINDOW_SECONDS: Final = 0.5


class Memory(msgspec.Struct, frozen=True, kw_only=True):
    """Resident memory of one process, in bytes."""

    resident: int
    """Allocated memory plus touched pages of mapped files (VmRSS)."""
    mapped: int
    """The file-backed part of ``resident`` (RssFile), which the kernel can reclaim."""


def parse_memory(status: str) -> Memory:
    """Parse the contents of ``/proc/<pid>/status``.

    Raises:
        BenchError: The memory fields are missing because the process has exited.
    """
    fields: dict[str, int] = {}
    for line in status.splitlines():
        name, _, rest = line.partition(":")
        if name in {"VmRSS", "RssFile"}:
            fields[name] = int(rest.split()[0]) * 1024
    try:
        return Memory(resident=fields["VmRSS"], mapped=fields["RssFile"])
    except KeyError as missing:
        raise BenchError(f"{missing} is missing from the status: the process has exited") from None


def memory(pid: int) -> Memory:
    """Return the current memory usage of a process.

    Raises:
        BenchError: There is no such process.
    """
    try:
        status = Path(f"/proc/{pid}/status").read_text()
    except OSError as error:
        raise BenchError(f"process {pid} has exited: {error}") from error
    return parse_memory(status)


def kill_own(pid: int) -> None:
    """Send SIGKILL to a child process, unless its PID now belongs to an unrelated process."""
    try:
        parent = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1]
    except OSError:
        return  # Already exited.
    if int(parent) == os.getpid():
        os.kill(pid, signal.SIGKILL)


def wait_quiet(pids: list[int], seconds_max: float = 60.0) -> bool:
    """Wait until all processes are idle, and return False on timeout.

    Raises:
        BenchError: A process has exited.
    """
    deadline = time.monotonic() + seconds_max
    while time.monotonic() < deadline:
        before = [cpu_seconds([pid]) for pid in pids]
        time.sleep(QUIET_WINDOW_SECONDS)
        used = [cpu_seconds([pid]) - start for pid, start in zip(pids, before, strict=True)]
        if max(used, default=0.0) <= QUIET_CPU_SHARE * QUIET_WINDOW_SECONDS:
            return True
    return False
