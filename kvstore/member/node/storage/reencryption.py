"""Replaces the files that were written with an earlier key, or without one.

It takes a snapshot and rewrites the log after it, as the repair of a corrupt segment does. Nothing
is recorded: after a restart, the files themselves show what is left to do.
"""

import asyncio
import logging
import os
from contextlib import closing
from typing import Final

from kvstore.errors import KvError
from kvstore.member.node.sliced_task import cancel_task, in_lane
from kvstore.member.node.snapshots.manager import SnapshotManager
from kvstore.member.node.storage.archive import member_directories
from kvstore.member.node.storage.bootstrap import layout, layout_of
from wal.encryption import NO_KEYS, Keyring
from wal.errors import WalError
from wal.format import peek_key_id
from wal.interfaces import SECTOR_BYTES, Disk, Lane
from wal.segment import is_segment
from wal.snapshot_file import SUFFIX, prune, snapshot_key_id

log = logging.getLogger("kvstore.server")

CHECK_SECONDS: Final = 1.0
RETRY_SECONDS: Final = 30.0


def outdated_files(disk: Disk, data_dir: str, key_id: bytes) -> list[str]:
    """Return the segments and snapshots, including archived ones, that lack this key. Blocks."""
    paths = []
    for member in member_directories(disk, data_dir):
        where = layout_of(member)
        paths += [f"{where.wal}/{name}" for name in disk.list(where.wal) if is_segment(name)]
        names = disk.list(where.snapshots)
        paths += [f"{where.snapshots}/{name}" for name in names if SUFFIX in name]
    return [path for path in paths if _key_id(disk, path) not in (None, key_id)]


def _key_id(disk: Disk, path: str) -> bytes | None:
    """Return the ID of a file's key, which is empty for none, or None if it holds no data."""
    try:
        with closing(disk.open_to_read(path)) as file:
            if is_segment(os.path.basename(path)):
                return peek_key_id(file.read(SECTOR_BYTES, 0))
            return snapshot_key_id(file, path) if file.size() else None
    except FileNotFoundError:
        return None
    except WalError:
        return b"unknown"


class Reencryption:
    """Brings a member's files to its current key, if it has a key file.

    Args:
        lane: The lane of the snapshots, so that no file is removed twice.
        ready: Set once the member has caught up, and can therefore take a snapshot.

    Attributes:
        key_id: The ID of the current key in hexadecimal, or empty.
        outdated: The files that lack the current key, or None until they have been examined.
    """

    def __init__(
        self,
        disk: Disk,
        data_dir: str,
        keys: Keyring,
        snapshots: SnapshotManager,
        lane: Lane,
        ready: asyncio.Event,
    ) -> None:
        self._disk = disk
        self._data_dir = data_dir
        self._keys = keys
        self._snapshots = snapshots
        self._lane = lane
        self._ready = ready
        self._task: asyncio.Task[None] | None = None
        self.key_id = keys.current_id.hex()
        self.outdated: tuple[str, ...] | None = () if keys is NO_KEYS else None

    def start(self) -> None:
        """Start examining and replacing the files."""
        if self.outdated is None:
            self._task = asyncio.get_running_loop().create_task(self._run())

    async def stop(self) -> None:
        """Stop the work in progress."""
        await cancel_task(self._task)

    async def _run(self) -> None:
        loop, retry_at = asyncio.get_running_loop(), 0.0
        while True:
            try:
                if not await self._examine():
                    break
                if self._is_replaceable() and self._ready.is_set() and loop.time() >= retry_at:
                    await self._replace()
                    retry_at = loop.time() + RETRY_SECONDS
            except (WalError, OSError, KvError) as error:
                log.warning("cannot replace the files with an earlier key, will retry: %s", error)
                await asyncio.sleep(RETRY_SECONDS)
            await asyncio.sleep(CHECK_SECONDS)
        state = f"encrypted with key {self.key_id}" if self.key_id else "unencrypted"
        log.info("all log segments and snapshots are %s", state)

    async def _examine(self) -> bool:
        disk, key_id = self._disk, self._keys.current_id
        paths = await in_lane(self._lane, lambda: outdated_files(disk, self._data_dir, key_id))
        self.outdated = tuple(paths)
        return bool(paths)

    def _is_replaceable(self) -> bool:
        """Return whether a file is in use. The others are kept for the operator to inspect."""
        active = os.path.join(layout(self._data_dir).member, "")
        return any(
            path.startswith(active) and not path.endswith(".corrupt")
            for path in self.outdated or ()
        )

    async def _replace(self) -> None:
        snapshots = self._snapshots
        if not await snapshots.rewrite_log():
            return
        log.warning(
            "the key change discards the earlier log: take a new backup, because point-in-time "
            "recovery cannot continue an earlier one with this member's log"
        )
        while not snapshots.has_durable():  # noqa: ASYNC110 - the log has no event for it
            await asyncio.sleep(CHECK_SECONDS / 10)
        latest, directory = snapshots.latest, layout(self._data_dir).snapshots
        assert latest is not None, "it is durable"
        await in_lane(self._lane, lambda: prune(self._disk, directory, latest, 1))
