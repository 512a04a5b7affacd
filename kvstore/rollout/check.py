"""The ``--check`` command of a rollout, run without blocking the driver."""

from __future__ import annotations

import subprocess
import sys
from typing import Protocol

from kvstore.runtime.portable import kill_group


class Check(Protocol):
    """A health check, of which at most one run is in progress."""

    def start(self) -> None:
        """Start a run."""

    def poll(self) -> str | None:
        """Return None while it runs, an empty string if it passed, or how it failed."""

    def stop(self) -> None:
        """End the run, if there is one."""


class ShellCheck:
    """A shell command that passes if it exits with status 0. Its output goes to standard error."""

    def __init__(self, command: str) -> None:
        self._command = command
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start the command in its own process group."""
        self._process = subprocess.Popen(  # noqa: S602  # the user's own command line
            self._command,
            shell=True,
            stdin=subprocess.DEVNULL,
            stdout=sys.__stderr__,
            process_group=0,
        )

    def poll(self) -> str | None:
        """Return None while it runs, an empty string if it passed, or how it failed."""
        assert self._process is not None, "the check was not started"
        status = self._process.poll()
        if status is None:
            return None
        if status < 0:
            return f"was killed by signal {-status}"
        return f"exited with status {status}" if status else ""

    def stop(self) -> None:
        """Kill the command and its children, if it is still running."""
        process, self._process = self._process, None
        if process is not None and process.poll() is None:
            kill_group(process)
