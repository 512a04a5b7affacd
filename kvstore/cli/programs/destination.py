"""The file that ``kvstore render`` maintains, with its check and reload commands."""

from __future__ import annotations

import os
import shlex
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from kvstore.cli.programs.feed import Rejected
from kvstore.cli.programs.files import file_errors, replace_file
from kvstore.runtime.portable import is_posix, kill_group

PLACEHOLDER: Final = "{}"
OUTPUT_BYTES_MAX: Final = 4096
"""How much of a failed command's output is reported."""


@dataclass(frozen=True)
class Destination:
    """A generated file.

    Attributes:
        path: The file. If it is a symbolic link, its target is replaced.
        check: A shell command that validates the file, or an empty string.
        reload: A shell command that makes the program read the file, or an empty string.
        timeout_seconds: The time limit of each command.
    """

    path: Path
    check: str = ""
    reload: str = ""
    timeout_seconds: float = 30.0

    def update(self, content: bytes, *, is_private: bool = False) -> bool:
        """Check, install and reload new content, and return whether there was anything to do.

        Raises:
            Rejected: A step failed. The file has its previous content.
        """
        path = Path(os.path.realpath(self.path))
        # The marker exists while the program may not have loaded the file. Without it, a crash
        # before the reload would leave a file that looks up to date.
        marker = path.with_name(f".{path.name}.kvstore-pending")
        checks_in_place = bool(self.check) and PLACEHOLDER not in self.check

        def before_replace(temporary: Path) -> None:
            if PLACEHOLDER in self.check:
                quoted = shlex.quote(str(temporary)) if is_posix() else f'"{temporary}"'
                self._run("check", self.check.replace(PLACEHOLDER, quoted))
            if self.reload or checks_in_place:
                marker.touch()

        with file_errors(path):
            old, was_pending = _read(path), marker.exists()
            if content == old and not was_pending:
                return False
            replace_file(path, content, is_private=is_private, before_replace=before_replace)
            needs_reload = False
            try:
                if checks_in_place:
                    self._run("check", self.check)
                if self.reload:
                    needs_reload = True
                    self._run("reload", self.reload)
            except Rejected:
                if old is None:
                    path.unlink()
                    marker.unlink(missing_ok=True)
                elif old != content:
                    replace_file(path, old, is_private=is_private)
                    if self._reloads() if needs_reload else not was_pending:
                        marker.unlink(missing_ok=True)
                raise
            marker.unlink(missing_ok=True)
        return True

    def _reloads(self) -> bool:
        """Reload the restored file, because the failed reload may have stopped the program."""
        try:
            self._run("reload", self.reload)
        except Rejected:
            return False
        return True

    def _run(self, step: str, command: str) -> None:
        # A file instead of a pipe, which a daemon started by the command would hold open.
        with tempfile.TemporaryFile() as output:
            process = subprocess.Popen(  # noqa: S602  # the user's own command line
                command,
                shell=True,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
            try:
                if process.wait(self.timeout_seconds) == 0:
                    return
                outcome = f"exited with code {process.returncode}"
            except subprocess.TimeoutExpired:
                kill_group(process)
                outcome = f"did not finish within {self.timeout_seconds:g}s (--exec-timeout)"
            output.seek(0)
            text = output.read(OUTPUT_BYTES_MAX).decode(errors="replace").strip()
        raise Rejected(f"the {step} command {outcome}" + (f": {text}" if text else ""))


def _read(path: Path) -> bytes | None:
    if not path.exists():
        return None
    if not path.is_file():
        raise Rejected(f"{path} is not a regular file; name a file, or use - for standard output")
    return path.read_bytes()
