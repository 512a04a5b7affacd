"""Real node processes that tests can start, stop, pause and kill."""

import atexit
import os
import re
import shutil
import signal
import tempfile
import time
from collections.abc import Callable, Sequence
from functools import cache, partial
from pathlib import Path
from typing import Final
from urllib.error import HTTPError
from urllib.request import urlopen

from kvstore.cli.serve.cluster_nodes import LocalNode, serve_arguments
from kvstore.client import Client, Tls
from kvstore.types import StatusResponse
from tests.e2e.forking import ROOT
from tests.e2e.launcher import Process, launch, parse

ETCD: Final = shutil.which("etcd")
READY_LINE: Final = b"ready to serve client requests"
"""Matches both kvstore and etcd."""
FORMAT_LINE: Final = "the cluster uses state format"
UNLINKED_LINE: Final = "do not stop another member until /readyz passes"
"""Precedes ``READY_LINE`` if a member has stopped waiting for its links."""
READY_SECONDS: Final = 60.0
"""Generous, because the machine may be busy."""
STOP_SECONDS: Final = 25.0
POLL_SECONDS: Final = 0.02
LOG_TAIL_LINES: Final = 40
SEGMENT_BYTES: Final = 8 << 20
"""By default, each member would write and sync 128 MiB of spare log segments."""


def stores(directory: Path, text: str) -> bool:
    """Return whether a file in the data directory contains the text. Its member may be running."""

    def read_all() -> list[bytes] | None:
        try:
            return [path.read_bytes() for path in directory.rglob("*") if path.is_file()]
        except FileNotFoundError:
            # The member renamed or removed a file. Start over, so that none is missed.
            return None

    contents = wait_for(f"the files in {directory} are read", read_all, READY_SECONDS)
    return any(text.encode() in each for each in contents)


def wait_for[T](
    what: str, poll: Callable[[], T | None], seconds: float, *, interval: float = POLL_SECONDS
) -> T:
    """Poll until the callback returns a result, and return it. Use this instead of sleeping.

    Raises:
        AssertionError: There was no result within ``seconds``.
    """
    deadline = time.monotonic() + seconds
    while True:
        result = poll()
        if result:
            return result
        assert time.monotonic() < deadline, f"timed out after {seconds} s waiting for: {what}"
        time.sleep(interval)


def read_url(url: str, seconds: float = READY_SECONDS) -> bytes:
    """Return the body of a successful GET.

    Raises:
        OSError: The request failed. An error response is closed, so callers may discard it.
    """
    try:
        with urlopen(url, timeout=seconds) as response:
            return bytes(response.read())
    except HTTPError as error:
        error.close()
        raise


@cache
def _temporary_state() -> str:
    """Keep the commands of a scenario that runs without pytest out of the home directory."""
    path = tempfile.mkdtemp(prefix="kvstore-state-")
    atexit.register(shutil.rmtree, path, ignore_errors=True)
    return path


def environment() -> dict[str, str]:
    """Return this process's environment without the variables that configure a node."""
    variables = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("KVSTORE_", "ETCD_")) or name == "KVSTORE_ENDPOINT_ORDER"
    }
    if "XDG_STATE_HOME" not in variables:
        variables["XDG_STATE_HOME"] = _temporary_state()
    # No test trusts a public CA, and loading them all takes a sixth of a node's start.
    return variables | {"SSL_CERT_FILE": os.devnull}


class Program:
    """A program that can be killed, paused, stopped and restarted, appending to one log.

    A kvstore command is forked (see ``launcher.py``), unless ``is_cold`` asks for a real startup.
    """

    def __init__(
        self, name: str, arguments: Sequence[str], log_path: Path, *, is_cold: bool = False
    ) -> None:
        self.name = name
        self.log_path = log_path
        self._arguments = list(arguments)
        self._process: Process | None = None
        self._log_start = 0
        self._is_cold = is_cold

    @property
    def source(self) -> Path | None:
        """The source tree of the kvstore release that it runs, if its command shows that."""
        invocation = parse(self._arguments, environment())
        return None if invocation is None else invocation.source

    @property
    def arguments(self) -> Sequence[str]:
        """The command line."""
        return self._arguments

    @property
    def process(self) -> Process:
        """The most recent process."""
        assert self._process is not None, f"{self.name} was never started"
        return self._process

    @property
    def pid(self) -> int:
        """The process ID."""
        return self.process.pid

    @property
    def is_running(self) -> bool:
        """Whether the process exists, even if paused."""
        return self._process is not None and self._process.poll() is None

    def start(self) -> None:
        """Start a process."""
        assert not self.is_running, f"{self.name} is already running"
        self._log_start = self.log_path.stat().st_size if self.log_path.exists() else 0
        self._process = self._launch()

    def _launch(self) -> Process:
        return launch(self._arguments, self.log_path, environment(), is_cold=self._is_cold)

    def end(self, number: signal.Signals) -> int:
        """Send a terminating signal, wait for the process to exit, and return its exit code."""
        self.send_signal(number)
        return self.wait_end()

    def kill(self) -> None:
        """Send SIGKILL."""
        self.end(signal.SIGKILL)

    def stop(self) -> int:
        """Send SIGTERM and return the exit code."""
        return self.end(signal.SIGTERM)

    def pause(self) -> None:
        """Send SIGSTOP. The process's sockets stay open but unresponsive."""
        self.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        """Send SIGCONT."""
        self.send_signal(signal.SIGCONT)

    def discard(self) -> None:
        """Terminate the process in any state, including paused."""
        if self.is_running:
            self.kill()

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal to the process."""
        assert self.is_running, f"{self.name} is not running: cannot send {number.name}"
        os.kill(self.pid, number)

    def wait_end(self) -> int:
        """Wait for the process to exit and return its exit code."""
        return self.process.wait(STOP_SECONDS)

    def output(self) -> str:
        """Return the output of the most recent process so far."""
        return self.log_path.read_bytes()[self._log_start :].decode(errors="replace")

    def wait_output(self, text: str, seconds: float = READY_SECONDS) -> None:
        """Wait until the most recent process prints the given text."""

        def poll() -> bool:
            code = self.process.poll()
            is_printed = text in self.output()
            assert is_printed or code is None, f"{self.name} exited with {code}:\n{self.log()}"
            return is_printed

        wait_for(f"{self.name} prints {text!r}", poll, seconds)

    def log(self, lines: int = LOG_TAIL_LINES) -> str:
        """Return the tail of the log, across restarts."""
        if not self.log_path.exists():
            return ""
        return "\n".join(self.log_path.read_text(errors="replace").splitlines()[-lines:])


class Member(Program):
    """A cluster member, running or stopped. Its data persists across restarts.

    ``tracer`` is a command prefix that must keep the node's process ID. ``tls`` holds the client
    TLS settings for an https URL. With ``etcd``, the member runs etcd with the same flags.
    """

    def __init__(
        self,
        node: LocalNode,
        nodes: Sequence[LocalNode],
        flags: Sequence[str] = (),
        tracer: Sequence[str] = (),
        tls: Tls | None = None,
        *,
        etcd: bool = False,
    ) -> None:
        own = serve_arguments(node, nodes)
        if etcd:
            assert ETCD is not None, "etcd is not installed"
            own[: own.index("serve") + 1] = [ETCD]
        elif not tracer:
            own.append(f"--wal-segment-bytes={SEGMENT_BYTES}")
        super().__init__(node.name, [*tracer, *own, *flags], node.log_path)
        self.node = node
        self.client_url = node.client_url
        self.data_dir = node.data_dir
        self.tls = tls
        self.is_etcd = etcd

    def _launch(self) -> Process:
        is_first = self._process is None
        return launch(self._arguments, self.log_path, environment(), is_immediate=is_first)

    def segments(self) -> list[Path]:
        """Return the log segments that contain data, oldest first."""
        files = sorted((self.data_dir / "member" / "wal").glob("*.wal"))
        return [path for path in files if path.read_bytes().strip(b"\0")]

    def corrupt_tail(self) -> None:
        """Corrupt the last byte of the newest batch."""
        path = self.segments()[-1]
        content = bytearray(path.read_bytes())
        content[len(content.rstrip(b"\0")) - 1] ^= 0x55
        path.write_bytes(content)

    def wait_ready(self, seconds: float = READY_SECONDS) -> None:
        """Wait until the most recent process reports that it is ready."""
        self.wait_output(READY_LINE.decode(), seconds)

    def client(self, seconds: float = 10.0) -> Client:
        """Return a client with only this member as its endpoint."""
        return Client([self.client_url], seconds, tls=self.tls)

    def status(self) -> StatusResponse:
        """Return the member's status."""
        with self.client(2.0) as client:
            return client.status()

    def member_id(self) -> int:
        """Return the member ID, which changes when the member is replaced."""
        header = self.status().header
        assert header is not None
        return header.member_id

    def metrics(self) -> dict[str, float]:
        """Return the /metrics values, keyed by name and labels."""
        context = self.tls.context() if self.tls is not None else None
        with urlopen(f"{self.client_url}/metrics", timeout=5, context=context) as response:
            text = response.read().decode()
        samples = re.findall(r"^([^#\s]\S*(?:\{[^\n]*\})?) (\S+)$", text, re.MULTILINE)
        return {name: float(value) for name, value in samples}


def start_all(members: Sequence[Member]) -> None:
    """Start all stopped members and wait until they are ready, which they can be under faults."""
    for member in members:
        if not member.is_running:
            member.start()
    for member in members:
        member.wait_ready()


def wait_settled(members: Sequence[Program]) -> None:
    """Wait until running members have a leader, links to each other, and the state format.

    This reads the logs where they suffice, because requests change metrics that tests count. A
    member logs that it is ready once it has a leader and, in this release, its links.
    """
    for member in members:
        member.wait_output(READY_LINE.decode())
    for member in members:
        if isinstance(member, Member) and member.is_etcd:
            continue
        source = member.source or ROOT
        if source == ROOT or _logs_state_format(source):
            member.wait_output(FORMAT_LINE)
        may_lack_links = len(members) > 1 and (source != ROOT or UNLINKED_LINE in member.output())
        if may_lack_links and isinstance(member, Member):
            is_linked = partial(_has_links, member, len(members) - 1)
            wait_for(f"{member.name} is linked with its peers", is_linked, READY_SECONDS)


@cache
def _logs_state_format(source: Path) -> bool:
    files = source.glob("kvstore/**/cluster_version.py")
    return any(FORMAT_LINE in file.read_text("utf-8") for file in files)


def _has_links(member: Member, count: int) -> bool:
    links = [value for name, value in member.metrics().items() if "network_active_peers" in name]
    # The oldest releases do not report their links.
    return not links or sum(links) >= count


def is_alive(pid: int) -> bool:
    """Return whether a process exists and is not a zombie."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False
