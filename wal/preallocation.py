"""Preallocation of spare segments.

Segments have the configured size, or less on a small or nearly full volume. Space for the next
snapshot (``reserve_bytes``) is kept free, because only a snapshot lets the log shrink::

    free space     | reserve_bytes |  a segment | … at least SHARES of them …  |

The reserve is used for a small segment only when the log is stalled, because the deletes and
compactions that free space must also go through the log.
"""

import sys
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final

import msgspec

from wal.errors import DiskFullError, is_out_of_descriptors, wal_error
from wal.interfaces import Disk, Lane
from wal.options import SHARES, WalOptions
from wal.segment import Ready, prepare

REST_SECONDS: Final = 0.02
"""The pause between chunks of a non-urgent segment, which limits the rate to 25 MB/s."""

_MIB: Final = 1 << 20


class _Filled(msgspec.Struct, frozen=True):
    """The result of preallocating a segment, and the free space beforehand."""

    free_bytes: int
    result: Ready | DiskFullError


class SegmentPool:
    """A pool of preallocated segments.

    Args:
        disk: The disk that holds the log.
        directory: The log's directory.
        options: The number and size of the segments.
        ready: Existing spare segments.
        used: Returns the written fraction of the current segment, or 1 if the log is stalled.
            Called on the I/O thread.
        on_filled: Called on the loop when a segment is ready.
        on_failed: Called on the loop with a disk-full error or a fatal error.

    Attributes:
        full: The error that prevents preallocation, or None.
        free_bytes: The volume's free space at the last attempt.
        reserve_bytes: The space to keep free, set by the owner.
        before_fill: Lets the owner update ``reserve_bytes``, which a burst of writes outdates.
        burst_bytes_max: How much of the pending writes the spare segments can absorb if the disk
            fills up, as of the last attempt.
        lane: The I/O thread that fills new segments and removes old ones.
    """

    __slots__ = (
        "_directory",
        "_disk",
        "_on_failed",
        "_on_filled",
        "_options",
        "_ready",
        "_used",
        "before_fill",
        "burst_bytes_max",
        "closed",
        "filling",
        "free_bytes",
        "full",
        "lane",
        "reserve_bytes",
    )

    def __init__(
        self,
        disk: Disk,
        directory: str,
        options: WalOptions,
        ready: Sequence[Ready],
        used: Callable[[], float],
        on_filled: Callable[[], None],
        on_failed: Callable[[BaseException], None],
    ) -> None:
        self._disk = disk
        self._directory = directory
        self._options = options
        self._ready = deque(ready)
        self._used = used
        self._on_filled = on_filled
        self._on_failed = on_failed
        self.lane: Lane = disk.lane("wal-prepare")
        self.filling = False
        self.closed = False
        self.full: DiskFullError | None = None
        self.free_bytes = sys.maxsize
        self.reserve_bytes = 0
        self.before_fill: Callable[[], None] = lambda: None
        self.burst_bytes_max = sys.maxsize

    def __len__(self) -> int:
        """Return the number of ready segments."""
        return len(self._ready)

    def __iter__(self) -> Iterator[Ready]:
        """Iterate over the segments that are ready."""
        return iter(self._ready)

    @property
    def size_bytes(self) -> int:
        """The total size of the ready segments."""
        return sum(ready.size for ready in self._ready)

    def obtainable_bytes(self, free_bytes: int) -> int:
        """Return the total size of the ready segments and of those that fit in ``free_bytes``."""
        return self.size_bytes + free_bytes - free_bytes % self._options.segment_bytes_for(0)

    def take(self) -> Ready:
        """Remove and return the next segment."""
        return self._ready.popleft()

    def fill(self, tail_number: int, *, is_urgent: bool) -> None:
        """Start preallocating a segment if the pool is low and none is in progress.

        Args:
            tail_number: The number of the segment being written.
            is_urgent: Whether to use the reserve, because the log is stalled on a full disk.
        """
        if self.filling or self.closed or len(self._ready) >= self._options.spare_segments:
            return
        number = (self._ready[-1].number if self._ready else tail_number) + 1
        self.filling = True
        self.before_fill()
        reserve = 0 if is_urgent else self.reserve_bytes
        job = partial(self._fill, number, reserve, is_urgent)
        self.lane.submit(job, partial(self._on_done, is_urgent))

    def close(self) -> None:
        """Close the segments, leaving their files for the next open."""
        self.closed = True
        self.lane.close()
        for ready in self._ready:
            ready.file.close()

    def _fill(self, number: int, reserve_bytes: int, is_urgent: bool) -> _Filled:
        """Run on the I/O thread."""
        free = self._disk.free_bytes(self._directory)
        size = self._options.segment_bytes_for(0 if is_urgent else free - reserve_bytes)
        if free < size + reserve_bytes:
            message = (
                f"the volume of {self._directory} has {free / _MIB:.1f} MiB free, and "
                f"{(size + reserve_bytes) / _MIB:.1f} MiB are needed: {size / _MIB:.1f} for the "
                f"log, {reserve_bytes / _MIB:.1f} for the next snapshot"
            )
            return _Filled(free, DiskFullError(message))
        try:
            keep_going = partial(self._keep_going, size)
            file = prepare(self._disk, self._directory, number, size, keep_going)
        except OSError as error:
            if is_out_of_descriptors(error):
                message = (
                    f"no log segment can be created in {self._directory}: {error.strerror} (raise "
                    "the open file limit; until then, the disk is treated as full)"
                )
                return _Filled(free, DiskFullError(message))
            if not isinstance(wal_error(error), DiskFullError):
                raise
            message = (
                f"no log segment can be created in {self._directory}: {error.strerror}, although "
                f"the volume had {free / _MIB:.1f} MiB free (check its inodes with 'df -i', and "
                "any disk quota or file size limit)"
            )
            return _Filled(free, DiskFullError(message))
        return _Filled(free, Ready(number, size, file))

    def _keep_going(self, size: int, filled_bytes: int) -> bool:
        """Throttle between chunks, and return whether the segment is still needed.

        Each chunk delays the log's syncs, so pause unless there is no spare and the current segment
        is filling faster than this one.
        """
        if self._ready or filled_bytes >= self._used() * size:
            self._disk.rest(REST_SECONDS)
        return not self.closed

    def _on_done(self, was_urgent: bool, filled: _Filled | BaseException) -> None:
        self.filling = False
        result: Ready | BaseException
        if isinstance(filled, _Filled):
            self.free_bytes, result = filled.free_bytes, filled.result
            share = (self.free_bytes - self.reserve_bytes) // SHARES
            self.burst_bytes_max = max(share, self._options.segment_bytes_for(0) // 2)
        else:
            result = filled
        if isinstance(result, Ready):
            if self.closed:
                result.file.close()
                return
            self._ready.append(result)
            if not was_urgent:
                self.full = None
            self._on_filled()
        elif not self.closed:
            if isinstance(result, DiskFullError):
                self.full = result
            self._on_failed(result)
