"""Helpers that run the ``kvstore`` command, to completion or as a long-running process."""

import io
import os
import re
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final
from unittest import mock

from kvstore.cli.main import main
from tests.e2e.processes import Program, environment
from wal.disk import OsDisk
from wal.recovery import recover
from wal.segment import segment_numbers

KVSTORE: Final = (sys.executable, "-m", "kvstore.cli")
START_SECONDS: Final = 40.0
STOP_SECONDS: Final = 25.0


def kvstore(
    *arguments: str, environ: Mapping[str, str] | None = None, stdin: bytes = b""
) -> subprocess.CompletedProcess[bytes]:
    """Run ``kvstore`` in this process, because spawning one takes longer than most commands."""
    buffers = io.BytesIO(stdin), io.BytesIO(), io.BytesIO()
    streams = [io.TextIOWrapper(buffer, "utf-8") for buffer in buffers]
    with (
        mock.patch.dict(os.environ, environment() | dict(environ or {}), clear=True),
        mock.patch.multiple(sys, stdin=streams[0], stdout=streams[1], stderr=streams[2]),
    ):
        code = main(list(arguments))
    for stream in streams:
        stream.flush()
    return subprocess.CompletedProcess(arguments, code, *(each.getvalue() for each in buffers[1:]))


def log_is_clean(data_dir: Path) -> bool:
    """Return whether a stopped member's log was closed cleanly."""
    disk = OsDisk(lambda *_: None)
    directory = str(data_dir / "member" / "wal")
    return recover(disk, directory, segment_numbers(disk, directory)).recovered.clean


class Foreground(Program):
    """A command that runs until it receives a signal."""

    def __init__(
        self,
        arguments: Sequence[str],
        output: Path,
        *,
        cwd: Path | None = None,
        environ: Mapping[str, str] | None = None,
        is_cold: bool = False,
    ) -> None:
        before = [f"--chdir={cwd}"] if cwd else []
        before += [f"{name}={value}" for name, value in (environ or {}).items()]
        command = ["env", *before, *KVSTORE, *arguments]
        super().__init__(arguments[0], command, output, is_cold=is_cold)
        self.start()

    def discard(self) -> None:
        """Terminate the command and any nodes it reported starting."""
        if self.is_running:
            try:
                self.stop()
            except subprocess.TimeoutExpired:
                for pid in {str(self.pid), *re.findall(r"pid (\d+)", self.output())}:
                    os.kill(int(pid), signal.SIGKILL)
                self.wait_end()
