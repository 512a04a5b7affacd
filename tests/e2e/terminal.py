"""A pseudo-terminal for testing interactive programs."""

import contextlib
import os
import pty
import re
import subprocess
import termios
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, Self

from tests.e2e.processes import environment, wait_for

SECONDS: Final = 30.0
_CONTROLS: Final = re.compile(r"\x1b\[[0-9;?]*[a-zA-Z]|\x1b\][^\x07]*\x07|\x1b[=>]|[\x07\r]")


class Terminal:
    """A command running in a pseudo-terminal.

    Args:
        command: The program and its arguments.
        environ: Variables to add to this process's environment.
    """

    def __init__(self, command: Sequence[str], environ: Mapping[str, str]) -> None:
        self._parent_fd, self._child_fd = pty.openpty()
        os.set_blocking(self._parent_fd, False)
        self.resize(50, 160)
        self._before = termios.tcgetattr(self._child_fd)
        self._printed = b""
        # setsid makes this the controlling terminal, for /dev/tty and signals.
        self.process = subprocess.Popen(
            ["setsid", "--ctty", *command],
            stdin=self._child_fd,
            stdout=self._child_fd,
            stderr=self._child_fd,
            env=environment() | {"TERM": "xterm", "LC_ALL": "C.UTF-8"} | dict(environ),
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self._parent_fd)
        os.close(self._child_fd)

    def resize(self, rows: int, columns: int) -> None:
        """Resize the window."""
        termios.tcsetwinsize(self._parent_fd, (rows, columns))

    def text(self) -> str:
        """Return the visible text printed so far."""
        with contextlib.suppress(BlockingIOError):
            while True:
                self._printed += os.read(self._parent_fd, 65536)
        return _CONTROLS.sub("", self._printed.decode(errors="replace"))

    def type(self, text: str, response: str) -> str:
        """Type ``text``, then wait for ``response`` as ``wait`` does."""
        begin = len(self.text())
        os.write(self._parent_fd, text.encode())
        return self.wait(response, begin)

    def wait(self, expected: str, begin: int = 0) -> str:
        """Wait for text to appear after offset ``begin``, and return all output from that
        offset.
        """
        try:
            wait_for(f"{expected!r} is printed", lambda: expected in self.text()[begin:], SECONDS)
        except AssertionError as error:
            raise AssertionError(f"{error}; the output is {self.text()[begin:]!r}") from error
        return self.text()[begin:]

    def wait_until_asleep(self) -> None:
        """Wait until the program blocks. Python misses a signal that comes just before a read."""
        status = Path(f"/proc/{self.process.pid}/status")
        wait_for("the program blocks", lambda: "(sleeping)" in status.read_text(), SECONDS)

    def end(self) -> int:
        """Wait for exit, check that the terminal settings were restored, and return the
        exit code.
        """
        # A program cannot exit until its remaining output is read.
        wait_for(
            "the program exits", lambda: self.text() and self.process.poll() is not None, SECONDS
        )
        assert termios.tcgetattr(self._child_fd) == self._before, (
            "terminal settings were not restored"
        )
        return self.process.returncode
