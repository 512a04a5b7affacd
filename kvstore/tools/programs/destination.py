"""The file that ``kvstore render`` maintains, with the commands that load it."""

import os
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from kvstore.tools.processes.shell_command import ShellCommand
from kvstore.tools.programs.check_command import CheckCommand
from kvstore.tools.programs.feed import Rejected
from kvstore.tools.programs.files import (
    file_errors,
    hidden_sibling,
    read_file,
    replace_file,
    restrict_file,
    write_file,
)
from kvstore.tools.programs.permissions import DiskFile

VERIFY_SECONDS: Final = 5.0
"""How long a failing verify command is repeated, because a reload usually finishes later."""
VERIFY_PAUSE_SECONDS: Final = 0.25


class ReloadFailed(Rejected):
    """The program did not load the new file, but reloaded the old one."""


class ProgramDown(Rejected):
    """The program reloaded neither the new file nor the old one, so it is probably stopped."""


@dataclass(frozen=True)
class Destination:
    """A generated file.

    Attributes:
        path: The file. If it is a symbolic link, its target is replaced.
        check: A shell command that validates the file, or an empty string.
        reload: A shell command that makes the program read the file, or an empty string.
        verify: A shell command that succeeds once the program uses the file, or an empty string.
        timeout_seconds: The time limit of each command.
    """

    path: Path
    check: str = ""
    reload: str = ""
    verify: str = ""
    timeout_seconds: float = 30.0

    def sibling(self, purpose: str) -> Path:
        """Return the path of a hidden file that keeps state beside this one."""
        return hidden_sibling(Path(os.path.realpath(self.path)), purpose)

    def undo_unchecked(self) -> bool:
        """Undo a replacement whose check was interrupted, and return whether there was one."""
        path, backup = Path(os.path.realpath(self.path)), self.sibling("previous")
        with file_errors(path):
            if (old := _read(backup)) is None:
                return False
            if old.content:
                replace_file(path, old.content, is_private=False)
            else:
                path.unlink(missing_ok=True)
            backup.unlink()
        return True

    def update(
        self,
        content: bytes,
        *,
        is_private: bool = False,
        has_secret: bool = False,
        checksum: str = "",
        is_rollback: bool = False,
    ) -> bool:
        """Check, install, reload and verify content, and return whether there was anything to do.

        Raises:
            Rejected: A step failed. The file has its previous content, except if the reload failed
                and the program needs the new file to start. That holds for a first file that passed
                its check, and for a rollback, whose candidates may have crashed the program.
        """
        path = Path(os.path.realpath(self.path))
        # The marker exists while the program may not have loaded the file. Without it, a crash
        # before the reload would leave a file that looks up to date.
        marker, backup = self.sibling("pending"), self.sibling("previous")
        check = CheckCommand(self.check, self.timeout_seconds, "--exec-timeout")
        checks_in_place = bool(self.check) and check.is_in_place

        def before_replace(temporary: Path) -> None:
            if not check.is_in_place:
                check.run(temporary)
            if (self.reload or self.verify or checks_in_place) and not os.path.lexists(marker):
                marker.touch(exist_ok=False)  # This follows no link.
            if checks_in_place and old is None:
                replace_file(backup, b"", is_private=True)
            elif checks_in_place and old is not None:
                write_file(backup, old.private_copy())

        with file_errors(path):
            old, was_pending = _read(path), marker.exists()
            if old is not None and old.content == content and not was_pending:
                if has_secret:
                    restrict_file(path, old)
                return False
            replace_file(
                path,
                content,
                is_private=is_private,
                has_secret=has_secret,
                before_replace=before_replace,
            )
            is_first = old is None or not old.content
            is_checked = is_reloaded = False
            try:
                if checks_in_place:
                    check.run(path)
                    backup.unlink(missing_ok=True)
                is_checked = True
                self._reload()
                is_reloaded = True
                self._verify({"KVSTORE_CHECKSUM": checksum})
            except Rejected as error:
                if is_first and self.check and is_checked and not is_reloaded:
                    raise ProgramDown(error.message) from error
                if is_rollback and is_checked and self._problem(self.reload):
                    raise ProgramDown(error.message) from error
                is_restored = old is None
                if old is None:
                    path.unlink()
                elif old.content != content:
                    write_file(path, old)
                    # The failed reload may have stopped the program.
                    is_restored = not self._problem(self.reload) if is_checked else not was_pending
                backup.unlink(missing_ok=True)
                if is_restored:
                    marker.unlink(missing_ok=True)
                if not is_checked:
                    raise
                raise (ReloadFailed if is_restored else ProgramDown)(error.message) from error
            marker.unlink(missing_ok=True)
        return True

    def _verify(self, variables: Mapping[str, str]) -> None:
        deadline = time.monotonic() + min(VERIFY_SECONDS, self.timeout_seconds)
        while problem := self._problem(self.verify, variables):
            if time.monotonic() >= deadline:
                raise Rejected(f"the verify command {problem}")
            time.sleep(VERIFY_PAUSE_SECONDS)

    def _reload(self) -> None:
        if problem := self._problem(self.reload):
            raise Rejected(f"the reload command {problem}")

    def _problem(self, command: str, variables: Mapping[str, str] | None = None) -> str:
        if not command:
            return ""
        return ShellCommand(command, variables or {}, self.timeout_seconds, "--exec-timeout").wait()


def _read(path: Path) -> DiskFile | None:
    file = read_file(path)
    if file is None and os.path.lexists(path):
        raise Rejected(f"{path} is not a regular file; name a file, or use - for standard output")
    return file
