"""Rereads the member's files in the background and repairs corruption.

A running member holds all its data in memory, so corruption that is detected early causes no data
loss. A corrupt snapshot is renamed and a new one is taken. A corrupt log segment, even the active
one, becomes obsolete once a snapshot is taken and the entries after it are rewritten to a new
segment.
"""

import asyncio
import logging
from collections.abc import Callable, Iterator
from functools import partial

from kvstore.errors import KvError
from kvstore.member.node.sliced_task import cancel_task, in_lane
from kvstore.member.node.snapshots.manager import SnapshotManager
from kvstore.member.node.storage.bootstrap import Layout
from kvstore.member.node.storage.rebuild import Rebuild
from wal.errors import CorruptError, WalError
from wal.interfaces import Disk, Lane
from wal.scrub import Written, scrub_segment, scrub_snapshot
from wal.snapshot_file import snapshot_names
from wal.wal import Wal

log = logging.getLogger("kvstore.scrub")

PAUSE_SECONDS = 60.0
"""The delay before each pass; startup or the previous pass has just read everything."""
ATTEMPTS_MAX = 3
"""The number of attempts to repair a segment per pass. The next pass tries again."""


class Scrub:
    """Periodically verifies and repairs the log and the snapshots.

    Args:
        bytes_per_second: The read rate; 0 disables scrubbing.
    """

    def __init__(
        self,
        *,
        disk: Disk,
        layout: Layout,
        wal: Wal,
        snapshots: SnapshotManager,
        rebuild: Rebuild,
        bytes_per_second: int,
    ) -> None:
        self._disk = disk
        self._layout = layout
        self._wal = wal
        self._snapshots = snapshots
        self._rebuild = rebuild
        self._bytes_per_second = bytes_per_second
        self._task: asyncio.Task[None] | None = None
        self._lane: Lane
        self.bytes_total = 0
        self.passes_total = 0
        self.damaged_total = 0
        self._repaired = 0
        self._repairs: list[Callable[[], bool]] = []
        # For each repair in progress, a function that returns whether it is durable.

    @property
    def repaired_total(self) -> int:
        """The number of corrupt files whose replacement is durable."""
        pending = [is_durable for is_durable in self._repairs if not is_durable()]
        self._repaired += len(self._repairs) - len(pending)
        self._repairs = pending
        return self._repaired

    def start(self) -> None:
        """Start scrubbing, if it is enabled."""
        if self._bytes_per_second:
            self._lane = self._disk.lane("scrub")
            self._task = asyncio.get_running_loop().create_task(self._run())

    async def stop(self) -> None:
        """Stop scrubbing."""
        await cancel_task(self._task)

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(PAUSE_SECONDS)
            if self._rebuild.active:
                # The corruption is known, and the rebuild replaces those files.
                continue
            try:
                await self._pass()
            except (WalError, OSError, KvError) as error:
                log.warning("scrub failed: %s", error)

    async def _pass(self) -> None:
        before = self.bytes_total, self.damaged_total
        for written in self._wal.written():
            damage = await self._read(scrub_segment(self._disk, self._layout.wal, written))
            if damage is not None and self._is_in_use(written):
                await self.replace_segment(written, damage)
        directory = self._layout.snapshots
        for name in await in_lane(self._lane, lambda: snapshot_names(self._disk, directory)):
            damage = await self._read(scrub_snapshot(self._disk, f"{directory}/{name}"))
            if damage is not None:
                await self.replace_snapshot(name, damage)
        self.passes_total += 1
        read, damaged = self.bytes_total - before[0], self.damaged_total - before[1]
        log.debug("scrubbed %d bytes and found %d corrupt files", read, damaged)

    async def _read(self, chunks: Iterator[int]) -> WalError | None:
        """Read a file at the configured rate, and return its error, if any."""
        try:
            while (length := await in_lane(self._lane, lambda: next(chunks, None))) is not None:
                self.bytes_total += length
                await asyncio.sleep(length / self._bytes_per_second)
        except WalError as error:
            return error
        return None

    def _is_in_use(self, written: Written) -> bool:
        return any(each.number == written.number for each in self._wal.written())

    def _is_removed(self, number: int) -> bool:
        return not self._wal.has_file(number)

    def _report(self, damage: WalError) -> None:
        self.damaged_total += 1
        summary = damage.summary if isinstance(damage, CorruptError) else str(damage)
        log.error("repairing disk corruption: %s", summary)

    async def replace_snapshot(self, name: str, damage: WalError) -> None:
        """Discard a corrupt or missing snapshot, and schedule a new one."""
        self._report(damage)
        await self._snapshots.discard(name)
        self._repairs.append(self._snapshots.has_durable)

    async def replace_segment(self, written: Written, damage: WalError) -> bool:
        """Start rewriting the log without a corrupt or missing segment; return whether it began."""
        self._report(damage)
        for _ in range(ATTEMPTS_MAX):
            if await self._snapshots.rewrite_log():
                self._repairs.append(partial(self._is_removed, written.number))
                return True
        log.error("cannot rewrite the log yet; the next pass will retry")
        return False
