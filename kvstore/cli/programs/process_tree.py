"""A child process that is stopped together with its descendants."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple


class ProcessId(NamedTuple):
    """A process ID, with the start time that distinguishes it from a later reuse."""

    pid: int
    started: bytes


class ProcessTree:
    """A running command.

    A wrapper script that does not ``exec`` exits on SIGTERM and leaves its server running with the
    old values. A process group would reach the server, but would detach the command from the
    terminal and from signals to our own group. So descendants are found in ``/proc``, if it exists.
    """

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self.process = process
        self._descendants: set[ProcessId] = set()

    def find_descendants(self) -> None:
        """Remember the current descendants, which cannot be found once the command has exited."""
        if self.process.poll() is not None:
            return
        children = defaultdict(list)
        for entry in Path("/proc").glob("[0-9]*"):
            if status := _status(int(entry.name)):
                children[status[0]].append(status[1])
        parents = [self.process.pid]
        while parents:
            for child in children.pop(parents.pop(), ()):
                self._descendants.add(child)
                parents.append(child.pid)

    def signal_descendants(self, number: int) -> bool:
        """Signal the descendants that are still running, and return whether there are any."""
        running = [
            each for each in self._descendants if (now := _status(each.pid)) and now[1] == each
        ]
        for each in running:
            with contextlib.suppress(OSError):
                os.kill(each.pid, number)
        return bool(running)

    def kill(self) -> None:
        """Kill the command and its descendants."""
        self.find_descendants()
        self.process.kill()
        self.signal_descendants(signal.SIGKILL)
        self.process.wait()


def _status(pid: int) -> tuple[int, ProcessId] | None:
    """Return the parent and identity of a running process (proc_pid_stat(5))."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
        return None if fields[0] == b"Z" else (int(fields[1]), ProcessId(pid, fields[19]))
    except (OSError, IndexError):
        return None
