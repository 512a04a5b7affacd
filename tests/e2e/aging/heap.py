"""Looks into the heaps of running processes, through ``hook/sitecustomize.py``."""

import json
import os
import signal
from pathlib import Path
from typing import Any, Final

from tests.e2e.processes import READY_SECONDS, wait_for

HOOK: Final = Path(__file__).with_name("hook")


class Heaps:
    """The heaps of the processes that were started with ``variables``."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.variables = {"PYTHONPATH": str(HOOK), "HEAP_REQUESTS": str(directory)}
        directory.mkdir()

    def run(self, pid: int, command: str) -> Any:
        """Run one of the hook's commands in a process, and return its result."""
        response = self._directory / f"{pid}.response"
        response.unlink(missing_ok=True)
        response.with_suffix(".request").write_text(command)
        os.kill(pid, signal.SIGUSR2)
        wait_for(f"{command} in process {pid}", response.exists, READY_SECONDS)
        return json.loads(response.read_text())
