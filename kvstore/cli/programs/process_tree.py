"""A child process that is stopped together with its descendants."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path
from typing import Final, NamedTuple

from kvstore.runtime.portable import is_posix, kill_group

_PROC: Final = Path("/proc")
_PS: Final = ("ps", "-A", "-o", "pid=", "-o", "ppid=", "-o", "stat=", "-o", "lstart=")


class ProcessId(NamedTuple):
    """A process ID, with the start time that distinguishes it from a later reuse."""

    pid: int
    started: bytes


class ProcessTree:
    """A running command.

    A wrapper script that does not ``exec`` exits on SIGTERM and leaves its server running with the
    old values. A process group would reach the server, but would detach the command from the
    terminal and from signals to our own group. So descendants are found in the process table.
    """

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self.process = process
        self._descendants: set[ProcessId] = set()

    def find_descendants(self) -> None:
        """Remember the current descendants, which cannot be found once the command has exited."""
        if self.process.poll() is not None:
            return
        children = defaultdict(list)
        for each, parent in _parents().items():
            children[parent].append(each)
        parents = [self.process.pid]
        while parents:
            for child in children.pop(parents.pop(), ()):
                self._descendants.add(child)
                parents.append(child.pid)

    def signal_descendants(self, number: int) -> bool:
        """Signal the descendants that are still running, and return whether there are any."""
        if not self._descendants:
            return False
        running = self._descendants.intersection(_parents(each.pid for each in self._descendants))
        for each in running:
            with contextlib.suppress(OSError):
                os.kill(each.pid, number)
        return bool(running)

    def stop(self, number: int) -> None:
        """Signal the command to exit. Windows has no such signal, so there it is killed."""
        if is_posix():
            self.find_descendants()
            self.process.send_signal(number)
        else:
            self.kill()

    def kill(self) -> None:
        """Kill the command and its descendants."""
        if not is_posix():
            kill_group(self.process)
            return
        self.find_descendants()
        self.process.kill()
        self.signal_descendants(signal.SIGKILL)
        self.process.wait()


def _parents(pids: Iterable[int] | None = None) -> dict[ProcessId, int]:
    """Return the parent of each running process, or at least of those in ``pids``."""
    if not is_posix():
        return {}
    if not (_PROC / "self" / "stat").exists():
        return _parents_from_ps()
    if pids is None:
        pids = (int(entry.name) for entry in _PROC.glob("[0-9]*"))
    return dict(status for pid in pids if (status := _status(pid)))


def _parents_from_ps() -> dict[ProcessId, int]:
    """Read the process table on macOS, which has no ``/proc``."""
    try:
        table = subprocess.run(_PS, capture_output=True, check=False).stdout
    except OSError:
        return {}
    rows = (line.split(maxsplit=3) for line in table.splitlines())
    return {
        ProcessId(int(pid), started): int(parent)
        for pid, parent, state, started in (row for row in rows if len(row) == 4)
        if not state.startswith(b"Z")
    }


def _status(pid: int) -> tuple[ProcessId, int] | None:
    """Return the identity and parent of a running process (proc_pid_stat(5))."""
    try:
        fields = (_PROC / f"{pid}/stat").read_bytes().rpartition(b")")[2].split()
        return None if fields[0] == b"Z" else (ProcessId(pid, fields[19]), int(fields[1]))
    except (OSError, IndexError):
        return None
