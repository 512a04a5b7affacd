"""The check that decides when a program has started, and whether it still responds."""

import os
import re
import threading
import time
from collections.abc import Mapping
from typing import Final
from urllib.parse import SplitResult, quote, urlsplit

from kvstore.client.discovery.probe import Probe, ProbeResult, run_probe, send_blocking
from kvstore.client.lowlevel import describe_error, run
from kvstore.shared.runtime.portable import is_posix
from kvstore.tools.processes.shell_command import ShellCommand

ATTEMPT_SECONDS: Final = 10.0
PAUSE_SECONDS: Final = 0.25
MONITOR_SECONDS: Final = 1.0
LIVENESS_PATH: Final = "/kvstore-livez"
"""A path that no program handles, so that its response waits for no database."""
LIVENESS_SECONDS: Final = 3.0
SHELL: Final = "/bin/sh"
FAILURES_MAX: Final = 3
"""The consecutive failures after which a program that has started is no longer ready."""
_URL: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://")
_ADDRESS: Final = re.compile(r"[\w.\[\]:-]*:\d+(/\S*)?")
_URL_PUNCTUATION: Final = "%/:?@!$&'()*+,;=[]"


class Readiness:
    """Repeats a check, without blocking the caller.

    Args:
        target: An ``http``, ``https`` or ``tcp`` URL, or a shell command.
        host: The ``Host`` header, if not the URL's host.

    Attributes:
        problem: Why the program is not ready.
        is_passing: Whether the last attempt passed.
        is_http: Whether the target is an ``http`` or ``https`` URL.

    Raises:
        ValueError: The target is empty, an invalid URL, or a command on a system without a shell.
    """

    def __init__(self, target: str, host: str = "") -> None:
        self._host = host
        self._target = target
        self._url = _parse(target.strip())
        self._attempt: ShellCommand | _Request | None = None
        self._next_at = 0.0
        self.problem = ""
        self.is_passing = False
        self.is_http = self._url is not None and self._url.scheme != "tcp"
        self._is_responding = True
        self._needs_liveness_request = False
        self._liveness_request: _Request | None = None
        self._failures = 0
        self.reset()

    def poll(self, variables: Mapping[str, str], pause_seconds: float = PAUSE_SECONDS) -> bool:
        """Advance the check, and return whether it just passed. A command gets the variables."""
        if self._attempt is None:
            if time.monotonic() < self._next_at:
                return False
            if self._url is None:
                self._attempt = ShellCommand(self._target, variables, ATTEMPT_SECONDS)
            else:
                self._attempt = _Request(self._url, self._host, ATTEMPT_SECONDS)
        if (problem := self._attempt.poll()) is None:
            return False
        self.is_passing = not problem
        if isinstance(self._attempt, ShellCommand):
            self._set_liveness(is_responding=not self._attempt.has_timed_out)
        elif self.is_http and not self._attempt.has_status:
            self._needs_liveness_request = True
        else:
            self._set_liveness(is_responding=self.is_passing or self._attempt.has_status)
        self._attempt, self._next_at = None, time.monotonic() + pause_seconds
        self.problem = f"the --ready command {problem}" if self._url is None else problem
        self._failures = self._failures + 1 if problem else 0
        return not problem

    def monitor(self, variables: Mapping[str, str]) -> str:
        """Advance the check of a program that has started, and return why it keeps failing."""
        self.poll(variables, MONITOR_SECONDS)
        return self.problem if self._failures >= FAILURES_MAX else ""

    def poll_liveness(self) -> bool:
        """Return False once the program gives no HTTP status, connection or exit code.

        This follows the attempts of ``poll``. A readiness URL may wait for a database, as with
        HikariCP's defaults, so an attempt without a status is followed by one on another path.
        """
        if (request := self._liveness_request) is not None:
            if request.poll() is not None:
                self._set_liveness(is_responding=request.has_status)
        elif self._needs_liveness_request and self._url is not None:
            url = self._url._replace(path=LIVENESS_PATH, query="")
            self._liveness_request = _Request(url, self._host, LIVENESS_SECONDS)
        return self._is_responding

    def _set_liveness(self, *, is_responding: bool) -> None:
        self._is_responding = is_responding
        self._needs_liveness_request, self._liveness_request = False, None

    def reset(self) -> None:
        """Abandon the attempt in progress, whose result would describe an earlier program."""
        if isinstance(self._attempt, ShellCommand):
            self._attempt.cancel()
        self._attempt, self._next_at, self._failures = None, 0.0, 0
        self.problem = "the check has not finished"
        self._set_liveness(is_responding=True)


class _Request:
    """One attempt to reach a URL, on its own thread."""

    def __init__(self, url: SplitResult, host: str, seconds: float) -> None:
        self._seconds = seconds
        self._host = host
        self._url = url
        self._problem: str | None = None
        self.has_status = False
        threading.Thread(target=self._send, daemon=True).start()

    def poll(self) -> str | None:
        return self._problem

    def _send(self) -> None:
        try:
            result = _request(self._url, self._host, self._seconds)
            self.has_status = bool(result.status)
            problem = f"status {result.status}" if result.fault and result.status else result.fault
        except OSError as error:
            problem = describe_error(error)
        self._problem = problem and f"{self._url._replace(query='').geturl()}: {problem}"


def _request(url: SplitResult, host: str, seconds: float) -> ProbeResult:
    is_secure = url.scheme == "https"
    probe = Probe(url.hostname or "", url.port or (443 if is_secure else 80), seconds)
    if url.scheme != "tcp":
        path = (url.path or "/") + (f"?{url.query}" if url.query else "")
        probe = probe._replace(
            path=quote(path, _URL_PUNCTUATION),
            headers=[("Host", host or url.netloc)],
            tls_name=probe.host if is_secure else "",
        )
    return run(run_probe(probe, send_blocking))


def _parse(target: str) -> SplitResult | None:
    """Return the URL, or None for a command."""
    if not target:
        raise ValueError("expected a URL or a command")
    if _ADDRESS.fullmatch(target):
        raise ValueError(f"{target!r} has no scheme; add http:// or tcp://")
    if not _URL.match(target):
        if is_posix() and not os.path.exists(SHELL):
            raise ValueError(
                f"a command needs {SHELL}, which does not exist; "
                "use http://HOST:PORT/PATH or tcp://HOST:PORT"
            )
        return None
    url = urlsplit(target)
    has_port = url.port is not None or url.scheme != "tcp"
    if url.scheme not in ("http", "https", "tcp") or not url.hostname or not has_port:
        raise ValueError("expected http://HOST/PATH, https://HOST/PATH or tcp://HOST:PORT")
    if url.username is not None:
        raise ValueError("a URL cannot have credentials; use a command such as curl")
    return url
