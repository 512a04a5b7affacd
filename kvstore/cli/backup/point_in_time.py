"""The options that replay a log on top of a backup, for ``snapshot restore`` and ``recover``."""

import os
import sys
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

import click

from kvstore.cli.common.param_types import option_group
lazy from kvstore.member.backup.point_in_time import PointInTimeReader
lazy from kvstore.member.backup.replay import ReplayBound
lazy from wal.lock import lock_to_read

if TYPE_CHECKING:
    from kvstore.member.backup.file import Backup, Summary
    from wal.encryption import Keyring
    from wal.interfaces import Disk

point_in_time_options: Final = option_group(
    click.option(
        "--log",
        "log_of",
        metavar="DIR",
        default="",
        help="Also replay the log in this data directory of an old member, or in a copy of it.",
    ),
    click.option(
        "--revision",
        metavar="N",
        type=click.IntRange(min=1),
        default=None,
        help="With --log, stop at this revision.",
    ),
    click.option(
        "--time",
        "moment",
        metavar="TIME",
        help="With --log, stop at this time, such as 2026-12-21T23:00:00Z.",
    ),
)


class BackupReader:
    """A ``StateFileReader`` for a path or a URL that applies ``point_in_time_options``."""

    def __init__(
        self, identities: Sequence[Any], log_of: str, revision: int | None, moment: str | None
    ) -> None:
        until = ReplayBound(revision or 0, 0 if moment is None else _milliseconds(moment))
        self.identities = identities
        self._log_of = log_of
        self._has_target = bool(log_of or revision or moment)
        self._read = PointInTimeReader(log_of, until, identities)

    @property
    def replays_log(self) -> bool:
        """Whether the restored state may be newer than the backup."""
        return bool(self._log_of)

    def __call__(self, disk: Disk, path: str, *, check_hash: bool, keys: Keyring) -> Backup:
        """Return the state, while no member can start on the log."""
        with self._lock_log():
            return self._read(disk, path, check_hash=check_hash, keys=keys)

    def check(self, disk: Disk, path: str, summary: Summary, keys: Keyring, data_dir: str) -> str:
        """Raise the errors that a read would, once the member in ``data_dir`` has stopped.

        Returns:
            A sentence about how far the log will be replayed, or "" without a log.
        """
        with nullcontext() if self._is_log_in(data_dir) else self._lock_log():
            return self._read.check(disk, path, summary, keys)

    def _is_log_in(self, data_dir: str) -> bool:
        try:
            return os.path.samefile(self._log_of, data_dir)
        except OSError:
            return False

    def _lock_log(self) -> AbstractContextManager[None]:
        return lock_to_read(f"{self._log_of}/member/wal") if self._log_of else nullcontext()

    def print_notes(self) -> None:
        """Print where the restored state ends, if any of the options was given."""
        if self._has_target:
            print(*self._read.notes, sep="\n", file=sys.stderr)


def _milliseconds(text: str) -> int:
    """Convert an ISO 8601 time to Unix milliseconds."""
    try:
        moment = datetime.fromisoformat(text)
    except ValueError as error:
        raise click.UsageError(
            f"--time: {text!r} is not of the form 2026-12-21T23:00:00Z"
        ) from error
    if moment.tzinfo is None:
        raise click.UsageError(
            f"--time: {text!r} has no time zone: add Z, or an offset like +01:00"
        )
    return round(moment.timestamp() * 1000)
