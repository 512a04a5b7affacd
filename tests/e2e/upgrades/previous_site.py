"""One member and the programs around it, which all start on the previous release."""

import json
import shlex
import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from tests.e2e.cluster import Cluster
from tests.e2e.commands import kvstore
from tests.e2e.processes import Member, Program, environment
from tests.e2e.versions import PREVIOUS_RELEASE, START_SECONDS, source_of

_RUN_ALL: Final = """
import json, sys
from kvstore.cli.main import main
for arguments in json.loads(sys.argv[1]):
    assert main(arguments) == 0, arguments
"""


class PreviousSite(ExitStack):
    """Stops its processes on exit.

    Attributes:
        variables: The environment of every command.
    """

    def __init__(self, directory: Path, *flags: str) -> None:
        super().__init__()
        self.directory = directory
        source = source_of(PREVIOUS_RELEASE, directory / "former")
        self._previous = ["env", "PYTHONSAFEPATH=1", f"PYTHONPATH={source}"]
        self._flags = flags
        cluster = Cluster(directory / "nodes", size=1, flags=flags, trace=lambda _: self._previous)
        (self.member,) = cluster.members
        self.variables = {"KVSTORE_ENDPOINTS": self.member.client_url}
        self.callback(self._discard_member)

    def _discard_member(self) -> None:
        self.member.discard()

    def start_member(self, *flags: str, is_upgraded: bool = False) -> None:
        """Start or restart the member, with further flags."""
        if self.member.is_running:
            assert self.member.stop() == 0
        node, prefix = self.member.node, [] if is_upgraded else self._previous
        self.member = Member(node, [node], [*self._flags, *flags], prefix)
        self.member.start()
        self.member.wait_ready(START_SECONDS)

    def start(self, name: str, arguments: str, *, is_upgraded: bool = False) -> Program:
        """Start a long-running command."""
        variables = [f"{each}={value}" for each, value in self.variables.items()]
        command = [*(["env"] if is_upgraded else self._previous), *variables, sys.executable]
        command += ["-m", "kvstore", *shlex.split(arguments)]
        program = Program(name, command, self.directory / f"{name}.log")
        program.start()
        self.callback(_end, program)
        return program

    def run_previous(self, commands: Sequence[Sequence[str]]) -> None:
        """Run commands of the previous release, all in one process."""
        done = subprocess.run(
            [*self._previous, sys.executable, "-c", _RUN_ALL, json.dumps(commands)],
            env=environment() | self.variables,
            cwd=self.directory,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stderr

    def run(self, *arguments: str, code: int = 0) -> str:
        """Run a command of this release, and return all of its output."""
        done = kvstore(*arguments, environ=self.variables)
        output = (done.stdout + done.stderr).decode()
        assert done.returncode == code, output
        return output


def _end(program: Program) -> None:
    if program.is_running:
        program.stop()  # A kill would leave its children running.
    program.discard()
