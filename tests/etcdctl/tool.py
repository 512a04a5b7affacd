"""Helpers that run etcdctl, either to completion or until interrupted."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from typing import IO, Final, NamedTuple

from tests.e2e.cluster import Cluster
from tests.e2e.processes import wait_for

ETCDCTL: Final = shutil.which("etcdctl")
ENVIRONMENT: Final = {"PATH": os.environ["PATH"], "ETCDCTL_API": "3", "XDG_STATE_HOME": os.devnull}
COMMAND_SECONDS: Final = 60.0
LINE_SECONDS: Final = 20.0
OUTPUT_BYTES_MAX: Final = 1 << 20


class Tool:
    """etcdctl with its global options.

    Args:
        system: The target cluster. All nodes are used unless a command passes ``--endpoints``.
        user: ``name:password``, unless a command passes ``--user``; "" for no user.
    """

    def __init__(self, system: Cluster, user: str = "") -> None:
        self.system = system
        self.user = user

    def command(self, *arguments: str) -> list[str]:
        """Build the full command line."""
        assert ETCDCTL is not None, "etcdctl is not installed"
        options = ["--command-timeout=20s"]
        if not any(argument.startswith("--endpoints=") for argument in arguments):
            options.append(f"--endpoints={','.join(self.system.urls)}")
        if self.user:
            options.append(f"--user={self.user}")
        tls = self.system.tls
        if tls is not None:
            files = f"--cacert={tls.ca_file}", f"--cert={tls.cert_file}", f"--key={tls.key_file}"
            options += files
        return [ETCDCTL, *options, *arguments]

    def run(
        self, *arguments: str, stdin: str = "", seconds: float = COMMAND_SECONDS
    ) -> subprocess.CompletedProcess[str]:
        """Run a command to completion."""
        return subprocess.run(
            self.command(*arguments),
            input=stdin,
            capture_output=True,
            text=True,
            errors="replace",
            env=ENVIRONMENT,
            timeout=seconds,
            check=False,
        )

    def ask(self, *arguments: str, stdin: str = "") -> str:
        """Run a command that must succeed, and return its stdout."""
        result = self.run(*arguments, stdin=stdin)
        assert result.returncode == 0, f"{self.system.name}: {result}\n{dict(self.system.logs())}"
        return result.stdout


def without_attempts(errors: str) -> str:
    """Remove the client's retry log lines from stderr."""
    return "".join(line for line in errors.splitlines(keepends=True) if not line.startswith("{"))


@contextlib.contextmanager
def running(tool: Tool, *arguments: str, stdin: str = "") -> Iterator[Running]:
    """Run a command in the background until the block exits."""
    with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as errors:
        process = subprocess.Popen(
            tool.command(*arguments),
            stdin=subprocess.PIPE,
            stdout=out,
            stderr=errors,
            env=ENVIRONMENT,
            start_new_session=True,
        )
        assert process.stdin is not None
        try:
            process.stdin.write(stdin.encode())
            process.stdin.flush()
            yield Running(process, out, errors)
        finally:
            process.kill()
            process.communicate()


class Running(NamedTuple):
    """A background command whose output goes to files."""

    process: subprocess.Popen[bytes]
    out: IO[bytes]
    errors: IO[bytes]

    def printed(self, count: int) -> str:
        """Return stdout once it has ``count`` lines or the command has exited."""

        def ready() -> bool:
            return self.process.poll() is not None or _read(self.out).count("\n") >= count

        wait_for(f"{count} lines of {self.process.args!r}", ready, LINE_SECONDS)
        return _read(self.out)

    def interrupt(self) -> str:
        """Send SIGINT, and return stdout and stderr after the command exits."""
        self.process.send_signal(signal.SIGINT)
        return self.rest()

    def rest(self) -> str:
        """Wait for the command to exit, and return stdout and stderr."""
        self.process.wait(LINE_SECONDS)
        return _read(self.out) + without_attempts(_read(self.errors))


def _read(file: IO[bytes]) -> str:
    """Read the whole file without moving the offset at which the command writes."""
    return os.pread(file.fileno(), OUTPUT_BYTES_MAX, 0).decode(errors="replace")
