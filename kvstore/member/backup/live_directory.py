"""Reads a data directory whose member may be running, without locking or changing it."""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from kvstore.errors import KvstoreError
from kvstore.member.backup.quorum_recovery import Survivor, examine, recover_administration
from kvstore.store.apply import StateMachine
from kvstore.store.apply.snapshot_excerpt import Excerpt
from wal.encryption import Keyring
from wal.errors import WalError
from wal.interfaces import Disk

READ_ERRORS: Final = (KvstoreError, WalError, OSError)
READS_MAX: Final = 3
"""A running member may write or delete a file while it is read, which looks like corruption."""


def read_with_retries[T](read: Callable[[], T]) -> T:
    """Return the result of the first read that succeeds, or raise the last one's error."""
    for _ in range(READS_MAX - 1):
        with suppress(*READ_ERRORS):
            return read()
    return read()


def read_administration(
    disk: Disk, data_dir: str, keys: Keyring, excerpt: Excerpt | None = None
) -> tuple[Survivor, StateMachine]:
    """Return the log, and the state without its keys, which only fill any excerpt.

    Raises one of ``READ_ERRORS``.
    """

    def read() -> tuple[Survivor, StateMachine]:
        if excerpt is not None:
            excerpt.records.clear()
        survivor = examine(disk, data_dir, keys)
        if not survivor.recovered.complete and survivor.recovered.damage is not None:
            raise survivor.recovered.damage
        return survivor, recover_administration(disk, survivor, keys, excerpt)

    return read_with_retries(read)
