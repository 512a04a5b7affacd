"""Detects files that disappear from the data directory of a running member.

Writes to an open file still succeed after it is deleted, moved, replaced or unmounted, but a
restart would not find them. The paths are checked periodically off the event loop, which adds no
overhead to writes.
"""

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Final

from kvstore.errors import KvError
from kvstore.member.node.sliced_task import cancel_task, in_lane
from kvstore.member.node.snapshots.manager import SnapshotManager
from kvstore.member.node.storage.bootstrap import Layout
from kvstore.member.node.storage.rebuild import Rebuild
from kvstore.member.node.storage.scrub import Scrub
from wal.errors import CorruptError, WalError, is_out_of_descriptors, lost_file_error
from wal.interfaces import Disk, Lane
from wal.segment import segment_path
from wal.wal import Wal

log = logging.getLogger("kvstore.server")

CHECK_SECONDS: Final = 1.0

_MISSING: Final = "the file is missing"


class DirectoryWatch:
    """Stops the member if an open segment is missing, and rewrites other missing files.

    Args:
        lane: Runs the checks.
        scrub: Rewrites a file's content from memory.
    """

    def __init__(
        self,
        *,
        disk: Disk,
        lane: Lane,
        layout: Layout,
        wal: Wal,
        snapshots: SnapshotManager,
        rebuild: Rebuild,
        scrub: Scrub,
    ) -> None:
        self._disk = disk
        self._lane = lane
        self._layout = layout
        self._wal = wal
        self._snapshots = snapshots
        self._rebuild = rebuild
        self._scrub = scrub
        self._task: asyncio.Task[None] | None = None
        self._replaced_segment = 0
        """The missing segment that triggered the current log rewrite."""

    def start(self, on_no_descriptors: Callable[[], None]) -> None:
        """Start checking. The callback runs after each check that lacked a file descriptor."""
        self._task = asyncio.get_running_loop().create_task(self._run(on_no_descriptors))

    async def stop(self) -> None:
        """Stop checking."""
        await cancel_task(self._task)

    async def _run(self, on_no_descriptors: Callable[[], None]) -> None:
        logged = ""
        while True:
            await asyncio.sleep(CHECK_SECONDS)
            try:
                if path := await self._lost_open_segment():
                    self._wal.abandon(lost_file_error(path))
                    return
                if not self._rebuild.active:
                    await self._check_snapshot()
                    await self._check_sealed_segments()
            except (OSError, WalError, KvError) as error:
                if str(error) != logged:
                    logged = str(error)
                    log.warning("cannot check the data directory: %s", error)
                if is_out_of_descriptors(error):
                    on_no_descriptors()

    async def _lost_open_segment(self) -> str:
        for path, file in self._wal.open_segments().items():
            is_there = await in_lane(self._lane, partial(self._disk.is_same_file, path, file))
            # The log may have sealed and closed it in the meantime.
            if not is_there and path in self._wal.open_segments():
                return path
        return ""

    async def _check_snapshot(self) -> None:
        latest = self._snapshots.latest
        if latest is None:
            return
        directory, _, name = latest.path.rpartition("/")
        names = await in_lane(self._lane, partial(self._disk.list, directory))
        if name not in names and latest is self._snapshots.latest:
            await self._scrub.replace_snapshot(name, CorruptError(latest.path, 0, _MISSING))

    async def _check_sealed_segments(self) -> None:
        if self._wal.has_file(self._replaced_segment):
            return
        directory, sealed = self._layout.wal, self._wal.written()[:-1]
        names = await in_lane(self._lane, partial(self._disk.list, directory))
        for segment in sealed:
            path = segment_path(directory, segment.number)
            if path.rpartition("/")[2] not in names and segment in self._wal.written():
                if await self._scrub.replace_segment(segment, CorruptError(path, 0, _MISSING)):
                    self._replaced_segment = segment.number
                return
