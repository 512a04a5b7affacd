"""The shell commands of ``--check``, ``--reload``, ``--verify`` and ``--ready``."""

import contextlib
import os
import subprocess
import tempfile
import time
from collections.abc import Mapping
from typing import IO, Final

from kvstore.shared.runtime.portable import kill_group
from kvstore.tools.errors import ToolError
from kvstore.tools.processes import child_process

OUTPUT_BYTES_MAX: Final = 4096
"""How much of a failed command's output is reported."""


def _anonymous_file() -> IO[bytes]:
    try:
        return tempfile.TemporaryFile()
    except OSError:
        # A container with a read-only root has no temporary directory.
        if not hasattr(os, "memfd_create"):
            raise
        return open(os.memfd_create("output"), "w+b")


class ShellCommand:
    """One run of a shell command, with a time limit. ``limit_option`` names the limit's option."""

    def __init__(
        self, command: str, variables: Mapping[str, str], seconds: float, limit_option: str = ""
    ) -> None:
        self._seconds = seconds
        self._limit_option = limit_option
        self._deadline = time.monotonic() + seconds
        self._process: subprocess.Popen[bytes] | None = None
        self._problem = ""
        self.has_timed_out = False
        self._files = contextlib.ExitStack()
        try:
            # A file instead of a pipe, which a daemon started by the command would hold open.
            self._output = self._files.enter_context(_anonymous_file())
            streams = {"stdin": subprocess.DEVNULL, "stdout": self._output, "stderr": self._output}
            self._process = child_process.start(
                command, variables, start_new_session=True, **streams
            )
        except (OSError, ToolError) as error:
            self._problem = f"cannot be started: {error}"
            self.cancel()

    def poll(self) -> str | None:
        """Return None while it runs, an empty string if it succeeded, or how it failed."""
        if self._process is None:
            return self._problem
        code = self._process.poll()
        if code is None and time.monotonic() < self._deadline:
            return None
        if code != 0:
            self._problem = f"exited with code {code}"
            if code is None:
                self.has_timed_out = True
                option = f" ({self._limit_option})" if self._limit_option else ""
                self._problem = f"did not finish within {self._seconds:g}s{option}"
            self._output.seek(0)
            if text := self._output.read(OUTPUT_BYTES_MAX).decode(errors="replace").strip():
                self._problem += f": {text}"
        self.cancel()
        return self._problem

    def wait(self) -> str:
        """Return an empty string once it has succeeded, or how it failed."""
        while (problem := self.poll()) is None:
            assert self._process is not None, "a finished command has a result"
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._process.wait(self._deadline - time.monotonic())
        return problem

    def cancel(self) -> None:
        """Kill the command and its children, if it is still running."""
        process, self._process = self._process, None
        if process is not None and process.poll() is None:
            kill_group(process)
        self._files.close()
