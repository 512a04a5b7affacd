"""Child processes that log to a file, and are monitored and stopped by process ID."""

import contextlib
import os
import signal
import socket
import subprocess
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

STOP_SECONDS: Final = 15.0
LOG_TAIL_BYTES: Final = 4096


class NodeProcess:
    """A child process whose output is appended to ``log_path``."""

    def __init__(
        self,
        name: str,
        arguments: Sequence[str],
        log_path: Path,
        environ: Mapping[str, str] | None = None,
    ) -> None:
        self.name = name
        self.log_path = log_path
        log_path.parent.mkdir(parents=True, exist_ok=True)
        with log_path.open("ab") as log:
            self.process = subprocess.Popen(
                arguments,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                env=environ,
                # Ctrl-C signals the whole process group. A separate session lets us stop each
                # child once, in order.
                start_new_session=True,
            )

    @property
    def pid(self) -> int:
        """The process ID."""
        return self.process.pid

    def is_alive(self) -> bool:
        """Check whether the process is running."""
        return self.process.poll() is None

    def describe_exit(self) -> str:
        """Describe how the process exited."""
        code = self.process.poll()
        if code is None:
            return "is running"
        if code < 0:
            return f"was killed by {signal.Signals(-code).name}"
        return f"exited with code {code}"

    def log_tail(self, lines: int = 5) -> str:
        """Return the last lines of the log."""
        with self.log_path.open("rb") as log:
            log.seek(max(log.seek(0, os.SEEK_END) - LOG_TAIL_BYTES, 0))
            return "\n".join(log.read().decode(errors="replace").splitlines()[-lines:])


def stop_all(children: Iterable[NodeProcess], seconds: float = STOP_SECONDS) -> list[NodeProcess]:
    """Send SIGTERM to all processes, wait, and kill the stragglers. Return those that were
    killed.
    """
    alive = [child for child in children if child.is_alive()]
    for child in alive:
        with contextlib.suppress(ProcessLookupError):
            child.process.terminate()
    deadline = time.monotonic() + seconds
    killed = []
    for child in alive:
        try:
            child.process.wait(max(deadline - time.monotonic(), 0.01))
        except subprocess.TimeoutExpired:
            killed.append(child)
            child.process.kill()
            child.process.wait()
    return killed


def port_is_free(host: str, port: int) -> bool:
    """Check whether a port can be bound."""
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError:
            return False
    return True
