"""The dialog that editing a key and editing a prefix share."""

import sys
from collections.abc import Callable
from typing import Final

import click

from kvstore.cli.common.diff import difference, shortened
from kvstore.cli.common.escaping import write_lines
from kvstore.cli.keys.editor import Draft
from kvstore.cli.keys.merge import YOURS, is_marked, merge
from kvstore.client import attributed
from kvstore.errors import ErrorKind, KvError
from kvstore.util.quoting import command

QUICK_SECONDS: Final = 1.0
"""An editor that exits this quickly may have left a window open."""
DIFFERENCE_LINES_MAX: Final = 40


class EditSession:
    """The state that outlasts one run of the editor. ``name`` is the escaped key or prefix."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._has_marks = False
        self._prompted_message = ""

    def with_message[T](self, save: Callable[[], T]) -> T:
        """Save, and prompt for a message if a policy requires one."""
        while True:
            try:
                with attributed(self._prompted_message):
                    return save()
            except KvError as error:
                is_missing = ErrorKind.MESSAGE_REQUIRED.matches(error)
                if not is_missing or self._prompted_message or not sys.stdin.isatty():
                    raise
            report(f"the policy for {self._name} requires a message")
            self._prompted_message = click.prompt("Reason for the change", err=True).strip()

    def show_conflict(
        self,
        event: str,
        old: bytes | None,
        yours: bytes,
        theirs: bytes | None,
        *,
        masked: bool,
        reveal: bool = False,
    ) -> None:
        """Print someone else's change, and the user's."""
        report(
            f"{self._name} was {event} while you edited it, so nothing was written",
            "their changes:",
            *shortened(difference(old, theirs, masked=masked, reveal=reveal), DIFFERENCE_LINES_MAX),
            "your changes:",
            *shortened(difference(old, yours, masked=masked, reveal=reveal), DIFFERENCE_LINES_MAX),
        )

    def merged(self, old: bytes, yours: bytes, theirs: bytes) -> bytes:
        """Merge two edits, and mark their conflicts."""
        text, conflicts = merge(old, yours, theirs)
        self._has_marks = conflicts > 0
        if conflicts:
            report(f"the changes conflict: look for {YOURS.decode()}")
        return text

    def check_resolved(self, text: bytes) -> None:
        """Raise ``ValueError`` if a conflict from ``merged`` remains."""
        if self._has_marks and is_marked(text):
            raise ValueError(f"the text still has conflict markers such as {YOURS.decode()}")


def edit_until(is_done: Callable[[Draft], bool], file_name: str, text: bytes) -> None:
    """Repeat an edit until it is done. After an error, the edited text is kept in a file."""
    with Draft(file_name, text) as draft:
        try:
            while not is_done(draft):
                pass
        except BaseException:
            if draft.path.exists() and draft.read() != text:
                draft.kept = True
                report(f"your text is kept in {command(str(draft.path))}")
            raise


def report_unchanged(seconds: float) -> None:
    """Report that an editor that ran for some time has changed nothing."""
    report("no changes; nothing was written")
    if seconds < QUICK_SECONDS:
        report(
            "if the editor is still open, it needs an option to wait until the file is "
            "closed, such as EDITOR='code --wait'"
        )


def confirm_retry(reason: str) -> None:
    """Ask whether to edit again.

    Raises:
        click.ClickException: The user declined, or there is no terminal.
    """
    if sys.stdin.isatty():
        report(reason)
        if click.confirm("Edit it again?", default=True, err=True):
            return
    raise click.ClickException(f"nothing was written: {reason}")


def report(*lines: str) -> None:
    """Print lines to standard error."""
    write_lines(*lines, stream=sys.stderr)
