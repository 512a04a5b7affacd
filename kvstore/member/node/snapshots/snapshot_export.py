"""Streams a snapshot of the current state to a client, from memory.

An export writes nothing to disk. It pins the versions that it has not sent yet, so a compaction
frees them only afterward. The state is encoded twice, because each response includes the number of
remaining bytes.

The file is padded with zeros to whole sectors (``member/backup/file.py``), because etcdctl accepts
only that length plus a SHA-256.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, closing
from typing import Final

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.node.sliced_task import PAUSE_SECONDS
from kvstore.member.node.snapshots.manager import SnapshotManager
from kvstore.store.apply import Capture
from kvstore.util.time_slicing import ClockBudget
from wal.interfaces import SECTOR_BYTES
from wal.snapshot_file import FOOT_BYTES, SECTION_HEADER_BYTES, SnapshotEncoder

EXPORTS_MAX: Final = 4
"""The limit on concurrent exports; further requests get a retryable error."""
STALL_SECONDS_MAX: Final = 120.0
"""An export ends if its client reads nothing for this long, because it blocks compaction."""
CHUNK_BYTES: Final = 256 * 1024
SLICE_SECONDS: Final = 0.001


def padded(size_bytes: int) -> int:
    """Return the size of a snapshot file after padding."""
    return -(-size_bytes // SECTOR_BYTES) * SECTOR_BYTES


class SnapshotExports:
    """Serves and counts snapshot downloads."""

    def __init__(self, snapshots: SnapshotManager, clock: Callable[[], float]) -> None:
        self._snapshots = snapshots
        self._clock = clock
        self.open = 0
        self.exported_total = 0
        self.rejected_total = 0

    async def stream(self) -> AsyncGenerator[tuple[bytes, int]]:
        """Yield a current snapshot in chunks, each with the number of bytes remaining.

        Raises:
            KvError: There are too many exports, or the client stopped reading.
        """
        if self.open >= EXPORTS_MAX:
            self.rejected_total += 1
            raise ErrorKind.TOO_MANY_REQUESTS.error()
        self.open += 1
        loop = asyncio.get_running_loop()
        try:
            machine, meta = await self._snapshots.settled_state()
            encoder = SnapshotEncoder(meta)
            with closing(machine.capture()) as measured, closing(machine.capture()) as capture:
                size = len(encoder.head) + await self._size(measured) + FOOT_BYTES
                remaining = padded(size)
                async with aclosing(self._file(capture, encoder, remaining - size)) as chunks:
                    async for chunk in chunks:
                        remaining -= len(chunk)
                        timer = loop.call_later(STALL_SECONDS_MAX, capture.abandon)
                        try:
                            yield chunk, remaining
                        finally:
                            timer.cancel()
            assert not remaining, "equal states produce equal streams"
            self.exported_total += 1
        finally:
            self.open -= 1

    async def _size(self, capture: Capture) -> int:
        size = 0
        async with aclosing(self._sections(capture)) as sections:
            async for section in sections:
                size += SECTION_HEADER_BYTES + len(section)
        return size

    async def _file(
        self, capture: Capture, encoder: SnapshotEncoder, padding_bytes: int
    ) -> AsyncGenerator[bytes]:
        """Yield the padded file in chunks of ``CHUNK_BYTES``, except for the last."""
        parts, size = [encoder.head], len(encoder.head)
        async with aclosing(self._sections(capture)) as sections:
            async for section in sections:
                parts += encoder.section(section)
                size += SECTION_HEADER_BYTES + len(section)
                while size >= CHUNK_BYTES:
                    data = b"".join(parts)
                    parts, size = [data[CHUNK_BYTES:]], size - CHUNK_BYTES
                    yield data[:CHUNK_BYTES]
        yield b"".join([*parts, encoder.foot(), bytes(padding_bytes)])

    async def _sections(self, capture: Capture) -> AsyncGenerator[bytes]:
        """Yield the captured state, pausing so that other requests are served."""
        budget = ClockBudget(self._clock, SLICE_SECONDS)
        commands = self._snapshots.commands_total
        for chunk in capture.chunks():
            if chunk:
                yield chunk
            if budget.spent():
                # Only writes need the I/O threads, which a pause lets run.
                before, commands = commands, self._snapshots.commands_total
                await asyncio.sleep(0 if commands == before else PAUSE_SECONDS)
                budget.renew()
            if capture.is_abandoned:
                raise KvError(
                    Code.UNAVAILABLE,
                    f"kvstore: the snapshot was not read for {STALL_SECONDS_MAX:.0f} s; try again",
                    retryable=True,
                )
