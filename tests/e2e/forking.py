"""Starts members by forking, because loading the modules takes most of a test cluster's CPU time.

A forked member is a child of the test process, with its own session and log, and runs the real
entry point. It differs from a new process only in its command line and environment under /proc.
"""

from __future__ import annotations

import atexit
import json
import math
import os
import signal
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from kvstore.tools.processes.process_tree import adopting_orphans

IS_SUPPORTED: Final = sys.platform == "linux"
"""Other systems cannot adopt orphans."""
SERVERS: Final = 3
"""Forks share their server's hash seed. Members must not, or the order of sets could not differ."""
POLL_SECONDS: Final = 0.005
_SERVER: Final = Path(__file__).with_name("fork_server.py")


class ForkedProcess:
    """An adopted child, with the methods of ``subprocess.Popen`` that tests use."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.returncode: int | None = None
        self._reaping = threading.Lock()

    def poll(self) -> int | None:
        """Return the exit code, or None if the process is running."""
        with self._reaping:
            if self.returncode is None:
                pid, status = os.waitpid(self.pid, os.WNOHANG)
                if pid:
                    self.returncode = os.waitstatus_to_exitcode(status)
            return self.returncode

    def wait(self, timeout: float = math.inf) -> int:
        """Wait for the process to exit, and return its exit code."""
        deadline = time.monotonic() + timeout
        while (code := self.poll()) is None:
            if time.monotonic() >= deadline:
                raise subprocess.TimeoutExpired(f"process {self.pid}", timeout)
            time.sleep(POLL_SECONDS)
        return code

    def terminate(self) -> None:
        """Send SIGTERM, unless the process has exited."""
        self._send(signal.SIGTERM)

    def kill(self) -> None:
        """Send SIGKILL, unless the process has exited."""
        self._send(signal.SIGKILL)

    def _send(self, number: signal.Signals) -> None:
        if self.poll() is None:
            os.kill(self.pid, number)


class _Server:
    """A running ``fork_server.py``, and the surroundings that its forks inherit."""

    def __init__(self, variables: Mapping[str, str]) -> None:
        self._variables = dict(variables)
        self._directory = Path.cwd()
        self._process = subprocess.Popen(
            [sys.executable, "-P", _SERVER],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=variables,
            start_new_session=True,
        )

    def is_usable_for(self, variables: Mapping[str, str]) -> bool:
        is_running = self._process.poll() is None
        return is_running and variables == self._variables and Path.cwd() == self._directory

    def fork(self, arguments: Sequence[str], log_path: Path) -> ForkedProcess:
        requests, responses = self._process.stdin, self._process.stdout
        assert requests is not None
        assert responses is not None
        with adopting_orphans():
            requests.write(json.dumps([arguments, str(log_path)]).encode() + b"\n")
            requests.flush()
            response = responses.readline()
        assert response.strip(), "the fork server failed; see its standard error"
        return ForkedProcess(int(response))

    def close(self) -> None:
        with self._process:
            self._process.kill()


class ForkServers:
    """Up to ``SERVERS`` servers, which start on demand and take turns."""

    def __init__(self) -> None:
        self._servers: deque[_Server] = deque()
        self._lock = threading.Lock()

    def fork(
        self, arguments: Sequence[str], log_path: Path, variables: Mapping[str, str]
    ) -> ForkedProcess:
        """Run ``kvstore`` with the given arguments and variables, appending to a log."""
        log_path.parent.mkdir(parents=True, exist_ok=True)
        log_path.touch()
        # pytest changes this variable for each test, which would replace the servers each time.
        variables = {
            name: text for name, text in variables.items() if name != "PYTEST_CURRENT_TEST"
        }
        with self._lock:
            server = self._next_server(variables)
            try:
                process = server.fork(arguments, log_path)
            except BaseException:
                # After a timeout, the response would reach the next request.
                server.close()
                raise
            self._servers.append(server)
        return process

    def close(self) -> None:
        """Stop the servers. Their forks keep running."""
        while self._servers:
            self._servers.pop().close()

    def _next_server(self, variables: Mapping[str, str]) -> _Server:
        if len(self._servers) == SERVERS:
            server = self._servers.popleft()
            if server.is_usable_for(variables):
                return server
            server.close()
        return _Server(variables)


FORK_SERVERS: Final = ForkServers()
atexit.register(FORK_SERVERS.close)
