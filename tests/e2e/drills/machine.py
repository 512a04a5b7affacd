"""A machine with its own files, and a stand-in for systemd that follows the shipped unit."""

import re
import shlex
import shutil
import subprocess
import sys
import threading
from pathlib import Path
from typing import Final

from tests.e2e.processes import READY_LINE, Program

ROOT: Final = Path(__file__).resolve().parents[3]
UNIT: Final = dict(
    re.findall(r"^(\w+)=(.*)$", (ROOT / "deploy/systemd/kvstore.service").read_text(), re.MULTILINE)
)
_ABSOLUTE_PATH: Final = re.compile(r"(?<![^\s=\"'>])/")


class Machine:
    """The machine ``nN`` at 10.0.0.N, whose /var is a small volume.

    Attributes:
        failures: How often the unit's process has failed.
    """

    def __init__(self, directory: Path, number: int) -> None:
        self.name, self.host = f"n{number}", f"10.0.0.{number}"
        self.root = directory / self.host
        self.data_dir = self.root / "var/lib" / UNIT["StateDirectory"]
        self.failures = 0
        self._log_path = directory / f"{self.name}.log"
        self._program = Program(self.name, (), self._log_path)
        self._script = self.root / "opt/kvstore/bin/kvstore"
        self._installed: list[str] = []
        self._stopping = threading.Event()
        self._supervisor = threading.Thread()
        (self.root / "var").mkdir(parents=True)
        subprocess.run(["mount", "-ttmpfs", "-osize=128m", "var", self.root / "var"], check=True)
        subprocess.run(["ip", "address", "add", f"{self.host}/32", "dev", "lo"], check=True)
        for path in ("etc/default", "etc/kvstore", "opt/kvstore/bin", "var/lib", "var/tmp"):
            (self.root / path).mkdir(parents=True)
        guide = (ROOT / "docs/operations/deployment.md").read_text("utf-8")
        [variables] = re.findall(r"\$ cat /etc/default/kvstore\n([^`]+)", guide)
        (self.root / "etc/default/kvstore").write_text(variables)

    @property
    def program(self) -> Program:
        """The unit's latest process."""
        return self._program

    @property
    def pid(self) -> int:
        """The ID of the unit's latest process."""
        return self._program.pid

    def localize(self, text: str) -> str:
        """Move every absolute path in a command below this machine's root."""
        return _ABSOLUTE_PATH.sub(f"{self.root}/", text)

    def install(self, source: Path) -> None:
        """Install the version in a source tree."""
        self._installed = ["env", f"PYTHONPATH={source}", sys.executable, "-P", "-m", "kvstore.cli"]
        self._script.write_text(f'#!/bin/sh\nexec {shlex.join(self._installed)} "$@"\n')
        self._script.chmod(0o755)

    def systemctl(self, *arguments: str) -> None:
        """Start, stop or restart the unit. A start waits for readiness, as with ``Type=notify``."""
        ignored = ("kvstore", "'kvstore-backup*'", "--no-block")
        verb = " ".join(each for each in arguments if each not in ignored)
        stops, starts = ("stop", "disable --now", "restart"), ("start", "enable --now", "restart")
        assert verb in stops + starts, f"unsupported: systemctl {verb}"
        if verb in stops:
            self._end_supervision()
            if self._program.is_running:
                self._program.process.terminate()
                self._program.wait_end()
        if self._supervisor.is_alive() and self._program.process.poll() == 0:
            # 'kvstore recover' has just stopped the member.
            self._end_supervision()
        if verb in starts and not self._supervisor.is_alive():
            self._stopping.clear()
            self._launch()
            self._supervisor = threading.Thread(target=self._supervise, daemon=True)
            self._supervisor.start()
        if verb in starts and "--no-block" not in arguments:
            self._program.wait_output(READY_LINE.decode())

    def unit_command(self) -> str:
        """Return the unit's command, with its variables."""
        variables = UNIT["Environment"].replace("%H", "hostname").replace("%S", "/var/lib")
        overrides = Path(self.localize(UNIT["EnvironmentFile"].removeprefix("-"))).read_text()
        variables = " ".join([variables, *overrides.split()])
        return self.localize(f"env --chdir=/ {variables} {UNIT['ExecStart']}")

    def boot(self) -> None:
        """Start the unit without waiting for it."""
        self.systemctl("start", "--no-block")

    def cut_power(self) -> None:
        """Kill the process, and do not restart it."""
        self._end_supervision()
        self._program.discard()

    def lose_disk(self) -> None:
        """Cut the power, and lose the data but not the configuration."""
        self.cut_power()
        shutil.rmtree(self.data_dir)

    def output(self) -> str:
        """Return the output of the unit's latest process."""
        return self._program.output()

    def journal(self) -> str:
        """Return the end of the unit's output."""
        return self._program.log()

    def _end_supervision(self) -> None:
        self._stopping.set()
        if self._supervisor.is_alive():
            self._supervisor.join()

    def _launch(self) -> None:
        self.data_dir.mkdir(exist_ok=True)
        # The launcher can fork the script's command, but not the script.
        before, after = self.unit_command().split(f" {self._script} ")
        command = [*before.split(), *self._installed, *after.split()]
        program = Program(self.name, command, self._log_path)
        program.start()
        self._program = program

    def _supervise(self) -> None:
        assert UNIT["Restart"] == "on-failure"
        while not self._stopping.wait(0.05):
            code = self._program.process.poll()
            if code in (0, int(UNIT["RestartPreventExitStatus"])):
                return
            if code is not None:
                self.failures += 1
                if not self._stopping.wait(float(UNIT["RestartSec"])):
                    self._launch()
