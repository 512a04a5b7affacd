"""The ``--check`` of ``run`` and ``render``."""

import contextlib
import shlex
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from kvstore.shared.runtime.portable import is_posix
from kvstore.tools.processes.shell_command import ShellCommand
from kvstore.tools.programs.feed import Rejected

PLACEHOLDER: Final = "{}"


@dataclass(frozen=True)
class CheckCommand:
    """A shell command that validates files. ``limit_option`` names the option of ``seconds``."""

    command: str
    seconds: float
    limit_option: str

    @property
    def is_in_place(self) -> bool:
        """Whether the command reads the real files, because it has no placeholder."""
        return PLACEHOLDER not in self.command

    def start(self, path: Path) -> ShellCommand:
        """Start checking a file or folder."""
        quoted = shlex.quote(str(path)) if is_posix() else f'"{path}"'
        command = self.command.replace(PLACEHOLDER, quoted)
        return ShellCommand(command, {}, self.seconds, self.limit_option)

    def run(self, path: Path) -> None:
        """Check a file or folder, and raise ``Rejected`` if the command fails."""
        _require_success(self.start(path).wait())


class RunningCheck:
    """One run of a check, which does not block its caller.

    Args:
        files: Provides the path until the check ends, and receives its ``Rejected``.
    """

    def __init__(self, check: CheckCommand, files: contextlib.AbstractContextManager[Path]) -> None:
        with contextlib.ExitStack() as stack:
            self._command = check.start(stack.enter_context(files))
            self._files = stack.pop_all()

    def poll(self) -> bool:
        """Return whether the check has passed, and raise ``Rejected`` once it has failed."""
        if (problem := self._command.poll()) is None:
            return False
        with self._files:
            _require_success(problem)
        return True

    def cancel(self) -> None:
        """Kill the command if it is still running, and treat its files as rejected."""
        self._command.cancel()
        with contextlib.suppress(Rejected), self._files:
            raise Rejected("the check command was interrupted")


def _require_success(problem: str) -> None:
    if problem:
        raise Rejected(f"the check command {problem}")
