"""Temporary files that the user edits in an external editor."""

import os
import re
import shlex
import shutil
import tempfile
import time
from pathlib import Path
from typing import Final, Self

import click

from kvstore.shared.runtime.portable import is_posix
from kvstore.tools.errors import ToolError
from kvstore.tools.processes.child_process import ChildProcess

EDITORS: Final = ("VISUAL", "EDITOR")
WAITING: Final = {
    **dict.fromkeys(
        ("atom", "code", "code-insiders", "codium", "cursor", "gedit", "mate", "subl", "zed"),
        ("--wait", "-w"),
    ),
    **dict.fromkeys(("gvim", "mvim"), ("--nofork", "-f")),
    "kate": ("--block", "-b"),
}
"""The wait option (long and short form) of each GUI editor that otherwise returns immediately."""
_NAME_MAX: Final = 80


class Draft:
    """A private temporary file that is deleted when the block exits.

    Args:
        name: The preferred file name. Editors choose a syntax by its extension.
        text: The initial content.

    Attributes:
        path: The file's path.
        kept: Whether to keep the file, because it holds an unsaved edit.
    """

    def __init__(self, name: str, text: bytes) -> None:
        # A private directory also covers the editor's swap and backup files.
        name = re.sub(r"[^\w.+-]", "_", name)[-_NAME_MAX:].lstrip("-.") or "value"
        self.path = Path(tempfile.mkdtemp(prefix="kvstore-edit-"), name)
        self.kept = False
        self.write(text)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if not self.kept:
            shutil.rmtree(self.path.parent, ignore_errors=True)

    def write(self, text: bytes) -> None:
        """Replace the content."""
        descriptor = os.open(self.path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        with open(descriptor, "wb") as file:
            file.write(text)

    def read(self) -> bytes:
        """Return the current content.

        Raises:
            click.ClickException: The file cannot be read.
        """
        try:
            return self.path.read_bytes()
        except OSError as error:
            raise click.ClickException(f"{self.path}: {error.strerror}") from error

    def edit(self) -> float:
        """Run the editor, and return how many seconds it ran.

        Raises:
            click.ClickException: The editor failed, or cannot be started.
        """
        default = "vi" if is_posix() else "notepad"
        editor = next(filter(str.strip, (os.environ.get(name, "") for name in EDITORS)), default)
        try:
            command = [*command_of(editor), str(self.path)]
            begun = time.monotonic()
            # A graphical editor's window may be a descendant, with other files open.
            with ChildProcess(owns_descendants=False) as child:
                child.start(command, {})
                code = child.finish()
        except (ValueError, ToolError) as error:
            raise click.ClickException(
                f"cannot start the editor; set VISUAL or EDITOR: {error}"
            ) from error
        if code:
            raise click.ClickException(f"the editor {editor} exited with code {code}")
        return time.monotonic() - begun


def command_of(editor: str) -> list[str]:
    """Split an editor command, and add the option that makes it wait for the file to close.

    Raises:
        ValueError: A quote is not closed.
    """
    # On Windows, a backslash separates directories and escapes nothing.
    command = shlex.split(editor if is_posix() else editor.replace("\\", "\\\\"))
    if not command or Path(command[0]).name not in WAITING:
        return command
    long_option, short_option = WAITING[Path(command[0]).name]
    if long_option in command or short_option in command:
        return command
    return [*command, long_option]
