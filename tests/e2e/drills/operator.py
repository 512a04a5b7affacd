"""An operator who types the commands of the documentation.

A command marked ``# on n2`` runs on that machine, and any other on the operator's. All machines
have one user, so the options that change the user or the owner are dropped. They have no
release archive, so ``install.sh`` selects this source tree; ``test_install_script.py`` tests it.
They run only members, so copies for other units are skipped; ``test_archive.py`` makes those.

``rsync`` ignores timestamps here, as if every file had changed within a second of its last copy.
"""

import os
import re
import subprocess
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from tests.e2e.drills.machine import ROOT, Machine
from tests.e2e.processes import READY_SECONDS, environment, wait_for

_COMMAND: Final = re.compile(r"^ *\$ (.*)$", re.MULTILINE)
_OTHER_USER: Final = re.compile(
    "runuser -u kvstore -- |(?<=-r)og(?= )|-og |--chown=[a-z:-]+ |-[og] kvstore "
)
_REMOTE_PATH: Final = re.compile(r"root@([^:]+):")
_OTHER_UNIT: Final = re.compile(r"root@\S+:/etc/kvstore-")
_WAITING: Final = re.compile(r"waiting for member \w+ to start")


def blocks(page: str, heading: str) -> list[list[str]]:
    """Return the commands of each console block in a section of a page."""
    text = (ROOT / "docs" / page).read_text("utf-8").replace("\\\n", "")
    section = text.split(f"## {heading}\n")[1].split("\n## ")[0]
    return [_COMMAND.findall(it) for it in re.findall("```console(.*?)```", section, re.DOTALL)]


class Terminal:
    """One running command, whose prompt is confirmed."""

    def __init__(self, command: str, output: Path) -> None:
        self._output = output
        self._keyboard, terminal = os.openpty()
        os.write(self._keyboard, b"y\n")
        variables = {
            "KVSTORE_CONFIG": "prod/admin.yaml",
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        }
        with output.open("wb") as sink:
            self._process = subprocess.Popen(
                ["bash", "-euo", "pipefail", "-c", command],
                stdin=terminal,
                stdout=sink,
                stderr=sink,
                cwd=output.parent,
                env=environment() | variables,
            )
        os.close(terminal)

    def waits_for_member(self) -> bool:
        """Wait until the command exits or waits for a member, and return whether it waits."""
        wait_for(
            "the command exits or waits",
            lambda: self._process.poll() is not None or _WAITING.search(self._output.read_text()),
            READY_SECONDS,
        )
        return self._process.poll() is None

    def finish(self) -> str:
        """Wait for the command to succeed, and return its output."""
        code = self._process.wait(READY_SECONDS)
        os.close(self._keyboard)
        output = self._output.read_text()
        sys.stdout.write(output)
        assert code == 0, f"exit code {code} of {self._process.args!r}"
        return output


class Operator:
    """Runs commands in the directory that has ``prod`` and the machines' roots."""

    def __init__(self, directory: Path, machines: Mapping[str, Machine]) -> None:
        self._directory = directory
        self._machines = machines
        self._terminals = 0

    def follow(self, page: str, heading: str) -> str:
        """Run every console block of a section, and return the output."""
        return "".join(self.run(block) for block in blocks(page, heading))

    def run(self, lines: Iterable[str]) -> str:
        """Run commands in order. One that waits for a new member keeps its own terminal."""
        waiting, output = [], ""
        for line in lines:
            if _OTHER_UNIT.search(line):
                continue
            sys.stdout.write(f"$ {line}\n")
            command, _, place = _OTHER_USER.sub("", line).partition("# on ")
            machines = [self._machines[name] for name in re.findall(r"n\d", place)]
            if command.startswith("/opt/kvstore/dry-run.sh && "):
                command = command.partition(" && ")[2]
                for machine in machines:
                    output += self._open(f"{machine.unit_command()} --dry-run").finish()
            if command.startswith("systemctl "):
                assert machines, f"the docs do not say where to run: {line}"
                for machine in machines:
                    machine.systemctl(*command.split()[1:])
                continue
            if "/install.sh " in command:
                for machine in machines:
                    machine.install(ROOT)
                continue
            for each in [it.localize(command) for it in machines] or [self._local(command)]:
                terminal = self._open(each)
                if terminal.waits_for_member():
                    waiting.append(terminal)
                else:
                    output += terminal.finish()
        return output + "".join(terminal.finish() for terminal in waiting)

    def _open(self, command: str) -> Terminal:
        self._terminals += 1
        return Terminal(command, self._directory / f"terminal-{self._terminals}")

    def _local(self, command: str) -> str:
        """Adapt a command on the operator's machine. A loop covers the current members."""
        assert " /" not in command, f"the docs do not say where to run: {command}"
        numbers = sorted(path.name[1:] for path in self._directory.glob("prod/n?"))
        command = command.replace("for n in 1 2 3;", f"for n in {' '.join(numbers)};")
        command = command.replace("rsync ", "rsync --size-only ")
        return _REMOTE_PATH.sub(r"./\1", command)
