"""The write-ahead log, which persists Raft state in order, one batch at a time.

**Group commit.** Writes queued while a batch is in flight form the next batch. Batch n + 1 is
written only after batch n is synced, which lets recovery distinguish a torn tail from corruption
(``wal/recovery.py``).

**A failed write or sync is fatal.** Nothing is retried or acknowledged afterward, because the
kernel may have dropped the unwritten pages and a later successful sync would prove nothing.

**A full disk is not.** Segments are preallocated, so writes need no new space. When preallocation
fails, ``disk_full`` is set while the spare segments accept the commands that free space (alarms,
deletes, compactions). Once they are used up, the queue stalls until space is available. A lack
of file descriptors is handled in the same way.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from raft.types import Entry, HardState, Seq, SnapshotMeta
from wal.encryption import NO_KEYS, Keyring
from wal.errors import (
    DiskFullError,
    WalError,
    disk_error,
    is_out_of_descriptors,
    lost_file_error,
    wal_error,
)
from wal.format import ENTRY_OVERHEAD_BYTES, Mark, Metadata, encode_mark
from wal.interfaces import DirectoryLock, Disk, File
from wal.open import Opened, open_log, opening_records, reject_gaps
from wal.options import WalOptions
from wal.preallocation import SegmentPool
from wal.recovery import Recovered, SegmentInfo, write_clean
from wal.replay import Consumer
from wal.scrub import Written
from wal.segment import Ready, Tail, segment_numbers, segment_path
from wal.write_queue import ITEM_OVERHEAD_BYTES, LogShape, Outgoing, WriteQueue

SYNC_SECONDS_BOUNDS: Final = tuple(0.001 * 2**power for power in range(14))
"""The inclusive bucket bounds of ``Wal.sync_counts``, which has one more bucket for overflow."""


class Wal:
    """An open log. Call its methods on the event loop; only ``open`` blocks on the disk.

    Attributes:
        batches, bytes_written: Totals since the log was opened.
        last_sync_seconds: How long the disk took for the last write, which ended at ``synced_at``.
        sync_seconds, sync_counts: The sum and histogram of those times.
        slowest_sync_seconds: The longest of those times since ``reset_slowest_sync``.
        queued_bytes: The bytes that are not yet durable.
        write_started: The start time of the in-flight write, or None.
        grown_bytes: The growth of the log since the newest snapshot mark.
        metadata: The log's metadata, with the current incarnation.
        spares: The pool of preallocated segments.
        on_persisted: See ``open``.
    """

    __slots__ = (
        "_clock",
        "_closed",
        "_closing",
        "_directory",
        "_disk",
        "_durable_end",
        "_error",
        "_hard_state",
        "_held",
        "_lane",
        "_lock",
        "_mark",
        "_mark_durable",
        "_obsolete",
        "_on_failed",
        "_queue",
        "_released",
        "_segments",
        "_shape",
        "_tail",
        "_writing",
        "batches",
        "bytes_written",
        "grown_bytes",
        "last_sync_seconds",
        "metadata",
        "on_persisted",
        "queued_bytes",
        "slowest_sync_seconds",
        "spares",
        "sync_counts",
        "sync_seconds",
        "synced_at",
        "write_started",
    )

    def __init__(
        self,
        disk: Disk,
        directory: str,
        options: WalOptions,
        opened: Opened,
        lock: DirectoryLock,
        on_persisted: Callable[[Seq], None],
        on_failed: Callable[[WalError], None],
        clock: Callable[[], float],
    ) -> None:
        """Take ownership of an opened log. Use ``open`` instead."""
        recovered = opened.recovered
        entries = recovered.entries
        mark = recovered.snapshot_mark
        self._disk = disk
        self._directory = directory
        self._lock = lock
        self.on_persisted = on_persisted
        self._on_failed = on_failed
        self._clock = clock
        self._tail = opened.tail
        self._durable_end = opened.tail.offset
        self._segments = deque(opened.segments)
        self._released: set[int] = set()
        """Obsolete segments whose removal is pending."""
        self._obsolete: deque[int] = deque()
        """The same, oldest first. The I/O thread takes each one once its removal is durable."""
        self.spares = SegmentPool(
            disk,
            directory,
            options,
            opened.spares,
            self._used,
            self._on_filled,
            self._on_fill_failed,
        )
        self._shape = LogShape(mark, ())
        if entries:
            # A consumer may have taken earlier entries. A snapshot may end at the last of them.
            known = entries if recovered.consumed is None else [recovered.consumed, *entries]
            self._shape.last_index = known[0].index - 1
            self._shape.append(known)
        self._hard_state = recovered.hard_state
        self._mark = None if mark is None else Mark(mark, log_kept=True)
        self._mark_durable: int = 0 if mark is None else mark.index
        self._queue = WriteQueue(options.batch_bytes_max)
        self._writing: Outgoing | None = None
        self._held: Outgoing | None = None
        self._error: WalError | None = None
        self._closing: Callable[[WalError | None], None] | None = None
        self._closed = False
        self._lane = disk.lane("wal")
        self.metadata: Metadata = recovered.metadata
        self.batches = 0
        self.bytes_written = 0
        self.last_sync_seconds = 0.0
        self.slowest_sync_seconds = 0.0
        self.synced_at = 0.0
        self.sync_seconds = 0.0
        self.sync_counts = [0] * (len(SYNC_SECONDS_BOUNDS) + 1)
        self.write_started: float | None = None
        self.queued_bytes = 0
        self.grown_bytes = sum([len(entry.encoded) + ENTRY_OVERHEAD_BYTES for entry in entries])
        self.grown_bytes += recovered.skipped_bytes
        self._prepare()

    @classmethod
    def open(
        cls,
        disk: Disk,
        directory: str,
        options: WalOptions,
        metadata_if_new: Metadata | None,
        *,
        on_persisted: Callable[[Seq], None] = lambda _: None,
        on_failed: Callable[[WalError], None],
        clock: Callable[[], float],
        judge: Callable[[Recovered], None] = reject_gaps,
        consumer: Consumer | None = None,
        keys: Keyring = NO_KEYS,
    ) -> tuple[Wal, Recovered]:
        """Open or create the log in ``directory``. This blocks, so call it only at startup.

        Args:
            disk: The disk that holds the log.
            directory: The log directory, created if missing.
            options: Size limits.
            metadata_if_new: The metadata for a new log, or None if the log must already exist.
            on_persisted: Called on the loop with the highest durable sequence number. It may also
                be set later, before the first ``persist``.
            on_failed: Called once, on the loop, after a fatal error. Nothing more is acknowledged.
            clock: Returns monotonic time in seconds, for the metrics.
            judge: Inspects the recovered state before anything is written, and raises to abort. The
                default rejects a log with missing entries.
            consumer: Takes over the older committed entries of a long log, to save memory.
            keys: Decrypts the log, and encrypts new batches if it has a current key.

        Returns:
            The writable log and its recovered state. The incarnation is durably incremented; a new
            log starts at the given incarnation, or at least 1.

        Raises:
            LockedError: Another node is using the directory.
            NoLogError: There is no log and ``metadata_if_new`` is None.
            CorruptError: The log is corrupt.
            EncryptionKeyError: A key is missing or wrong. Nothing was written.
            FormatError: The format version is unsupported.
            DiskError: A disk operation failed.
        """
        try:
            disk.make_directory(directory)
            lock = disk.lock(directory)
            try:
                size = options.segment_bytes_for(disk.free_bytes(directory))
                opened = open_log(disk, directory, size, metadata_if_new, judge, consumer, keys)
            except BaseException:
                lock.release()
                raise
        except OSError as error:
            raise disk_error(error) from error
        wal = cls(disk, directory, options, opened, lock, on_persisted, on_failed, clock)
        return wal, opened.recovered

    @staticmethod
    def exists(disk: Disk, directory: str) -> bool:
        """Return whether ``directory`` contains a log."""
        return bool(segment_numbers(disk, directory))

    @property
    def size_bytes(self) -> int:
        """The total size of all segments on disk."""
        return sum(info.size for info in self._segments) + self.spares.size_bytes

    @property
    def disk_full(self) -> bool:
        """Whether preallocation failed for lack of space. ``spares.full`` has the error."""
        return self.spares.full is not None

    @property
    def is_stalled(self) -> bool:
        """Whether the next batch is waiting for a segment."""
        return self._held is not None

    @property
    def mark_durable_index(self) -> int:
        """The index of the newest snapshot whose mark is durable."""
        return self._mark_durable

    def can_mark(self, snapshot: SnapshotMeta, free_bytes: int) -> bool:
        """Return whether a mark that is queued now has space, even if none is freed before it."""
        if snapshot.index <= self._shape.mark_index:
            return True
        length = len(encode_mark(Mark(snapshot, log_kept=True)))
        if self.queued_bytes:
            # Later writes can join the mark's batch.
            length += self.queued_bytes + self._queue.bytes_max
        # A batch that does not fit leaves up to half of a segment unused.
        return self._tail.fits(length) or (
            2 * self.queued_bytes < self.spares.obtainable_bytes(free_bytes)
        )

    def persist(
        self,
        seq: Seq,
        hard_state: HardState | None,
        entries: Sequence[Entry],
        snapshot_mark: SnapshotMeta | None,
    ) -> None:
        """Queue a write. ``on_persisted`` is called once ``seq`` is durable.

        After a failure this does nothing.

        Args:
            seq: A sequence number that increases with each call.
            hard_state: The new hard state, if it changed.
            entries: Consecutive entries, which replace the log from their first index onward.
            snapshot_mark: A durable snapshot that precedes ``entries``. Ignored unless it is newer
                than the current mark.
        """
        if self._error is not None:
            return
        assert self._closing is None, "cannot write to a closing log"
        mark = None
        if snapshot_mark is not None and snapshot_mark.index > self._shape.mark_index:
            mark = Mark(snapshot_mark, self._shape.mark(snapshot_mark))
            self.grown_bytes = 0
        if entries:
            self._shape.append(entries)
        size = self._queue.add(seq, hard_state, entries, mark)
        self.queued_bytes += size
        self.grown_bytes += size - ITEM_OVERHEAD_BYTES
        if self._writing is None and self._held is None:
            self._flush()

    def rewrite_log(self, seq: Seq, entries: Sequence[Entry], snapshot_mark: SnapshotMeta) -> bool:
        """Rewrite the live log into a new segment, then remove the old, corrupt segments.

        Args:
            seq: The sequence number of the last ``persist`` call.
            entries: All entries passed to ``persist`` that follow the snapshot.
            snapshot_mark: The newest snapshot.

        Returns:
            Whether the rewrite started. False if the mark is outdated or the log has stopped.
        """
        if self._error is not None or self._closing is not None:
            return False
        if snapshot_mark.index != self._shape.mark_index:
            return False
        # With no entries, only the mark can record that the log ends at the snapshot.
        mark = Mark(snapshot_mark, log_kept=bool(entries))
        self.queued_bytes += self._queue.add(seq, None, entries, mark, rolls=True)
        if self._writing is None and self._held is None:
            self._flush()
        return True

    def written(self) -> list[Written]:
        """Return the segments in use, with the durable end of each."""
        *sealed, tail = [info.number for info in self._segments]
        return [*[Written(number, 0) for number in sealed], Written(tail, self._durable_end)]

    def open_segments(self) -> dict[str, File]:
        """Return the segment that is being written and the spare ones, by path."""
        segments: list[Tail | Ready] = [self._tail, *self.spares]
        return {segment_path(self._directory, each.number): each.file for each in segments}

    def abandon(self, error: WalError) -> None:
        """Fail the log as if a write had failed, so that even ``close`` writes nothing."""
        if self._error is None and not self._closed:
            self._fail(error)

    def has_file(self, number: int) -> bool:
        """Return whether a segment is in use or awaiting removal."""
        return number in self._released or any(info.number == number for info in self._segments)

    def release(self, index: int) -> None:
        """Remove the segments whose entries are all covered by ``index`` and a durable mark."""
        if self._closed or self._error is not None:
            return
        covered = min(index, self._mark_durable)
        segments = self._segments
        obsolete: list[int] = []
        # Keep the last segment. It is listed only once its opening records are durable (see
        # _on_written).
        while len(segments) > 1 and segments[0].last_index <= covered:
            obsolete.append(segments.popleft().number)
        if obsolete:
            self._released.update(obsolete)
            self._obsolete.extend(obsolete)
            job = partial(_remove, self._disk, self._directory, self._obsolete, obsolete[-1])
            self.spares.lane.submit(job, partial(self._on_removed, obsolete[-1]))
        else:
            self.retry_space()

    def retry_space(self) -> None:
        """Retry preallocation if the disk was full. Call periodically, after a snapshot attempt."""
        if self.disk_full:
            self._prepare(is_urgent=self.is_stalled)

    def close(self, done: Callable[[WalError | None], None]) -> None:
        """Flush the queue, record a clean shutdown and close the log.

        Args:
            done: Called on the loop with None, or with the error that prevented a clean shutdown.
        """
        assert self._closing is None, "a log is closed once"
        self._closing = done
        if self._error is not None:
            self._end(self._error)
        elif self._writing is None:
            if self._held is None:
                self._write_clean()
            elif not self.spares.filling:
                self._end(DiskFullError(f"{self._directory}: no space left for the queued writes"))

    # ------------------------------------------------------------------------------- writing

    def _flush(self) -> None:
        """Start writing the next batch, or hold it until a segment is available."""
        out = self._held or self._queue.assemble(self._hard_state)
        tail = self._tail
        send: Callable[[Callable[[BaseException | None], None]], None]
        if tail.fits(out.length) and not out.rolls:
            self._held = None
            send = partial(self._lane.write_and_sync, tail.file, *tail.frame(out.parts, out.length))
        elif len(self.spares):
            self._held = None
            opening = opening_records(self.metadata, self._hard_state, self._mark)
            length = out.length + sum(map(len, opening))
            self._tail, job = tail.roll(self.spares.take(), opening + out.parts, length)
            send = partial(self._lane.submit, job)
            self._prepare()
        else:
            self._held = out
            self._prepare()
            return
        if out.hard_state is not None:
            self._hard_state = out.hard_state
        if out.mark is not None:
            self._mark = Mark(out.mark.meta, log_kept=True)
        self._writing = out
        self.write_started = self._clock()
        send(self._on_written)

    def waiting_seconds(self) -> float:
        """Return how long the disk has been working on the in-flight write, or 0 if it is not."""
        started = self.write_started
        return 0.0 if started is None else self._lane.disk_seconds(self._clock() - started)

    def reset_slowest_sync(self) -> None:
        """Begin a new interval for ``slowest_sync_seconds``."""
        self.slowest_sync_seconds = 0.0

    def _on_written(self, result: BaseException | None) -> None:
        out = self._writing
        started = self.write_started
        if self._closed or self._error is not None or out is None or started is None:
            return
        self._writing = None
        self.write_started = None
        if result is not None:
            self._fail(result)
            return
        self.synced_at = self._clock()
        self._count_write(out, self._lane.disk_seconds(self.synced_at - started))
        segments = self._segments
        if segments[-1].number != self._tail.number:
            # The previous segment's opening records are needed until this point.
            segments.append(SegmentInfo(self._tail.number, self._tail.size))
        self._durable_end = self._tail.offset
        segments[-1].last_index = max(segments[-1].last_index, out.last_index)
        if out.mark is not None:
            self._mark_durable = out.mark.meta.index
        if out.rolls:
            self._release_before(segments[-1])
        # Start the next write before notifying, because all requests wait on the disk.
        if self._queue:
            self._flush()
        elif self._closing is not None:
            self._write_clean()
        if out.seq is not None:
            self.on_persisted(out.seq)

    def _release_before(self, segment: SegmentInfo) -> None:
        """Release the segments that a rewrite into ``segment`` has superseded."""
        for info in self._segments:
            if info is not segment:
                info.last_index = min(info.last_index, self._mark_durable)
        self.release(self._mark_durable)

    def _count_write(self, out: Outgoing, seconds: float) -> None:
        self.batches += 1
        self.bytes_written += out.length
        self.queued_bytes -= out.size
        self.last_sync_seconds = seconds
        self.slowest_sync_seconds = max(self.slowest_sync_seconds, seconds)
        self.sync_seconds += seconds
        self.sync_counts[bisect_left(SYNC_SECONDS_BOUNDS, seconds)] += 1

    def _fail(self, cause: BaseException) -> None:
        is_gone = isinstance(cause, FileNotFoundError)
        self._error = lost_file_error(self._directory) if is_gone else wal_error(cause)
        self._queue.clear()
        self._held = None
        self._on_failed(self._error)
        # The callback may have closed the log.
        if self._closing is not None and not self._closed:
            self._end(self._error)

    # ----------------------------------------------------------------------------- preparing

    def _prepare(self, *, is_urgent: bool = False) -> None:
        self.spares.fill(self._tail.number, is_urgent=is_urgent)

    def _used(self) -> float:
        tail = self._tail
        return 1.0 if self.is_stalled else tail.offset / tail.size

    def _on_filled(self) -> None:
        if self._error is not None:
            return
        if self._held is not None:
            self._flush()
        self._prepare()

    def _on_fill_failed(self, cause: BaseException) -> None:
        if self._error is not None:
            return
        if not isinstance(cause, DiskFullError):
            self._fail(cause)
        elif self._held is not None and self._closing is not None:
            self._end(cause)

    def _on_removed(self, last: int, result: BaseException | None) -> None:
        if self._closed or self._error is not None:
            return
        if result is None:
            self._released = {number for number in self._released if number > last}
            self.retry_space()
        elif not is_out_of_descriptors(result):
            self._fail(result)

    # ------------------------------------------------------------------------------- closing

    def _write_clean(self) -> None:
        job = partial(write_clean, self._disk, self._directory, self._tail.place())
        self._lane.submit(job, self._on_clean)

    def _on_clean(self, result: BaseException | None) -> None:
        self._end(None if result is None else wal_error(result))

    def _end(self, error: WalError | None) -> None:
        """Release all resources. The lock goes last, once no thread uses the directory."""
        self._closed = True
        self._lane.close()
        self.spares.close()
        self._tail.file.close()
        self._lock.release()
        done = self._closing
        assert done is not None, "only close ends a log"
        done(error)


def _remove(disk: Disk, directory: str, numbers: deque[int], last: int) -> None:
    """Remove the segments up to ``last``, beginning with any that an earlier job had to leave."""
    while numbers and numbers[0] <= last:
        with suppress(FileNotFoundError):
            disk.remove(segment_path(directory, numbers[0]))
        # Sync each removal, or a power failure could leave a gap that recovery would reject.
        disk.sync_directory(directory)
        numbers.popleft()
