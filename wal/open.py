"""Creates a new log, or recovers an existing one and prepares it for writing.

These functions block, so use them only at startup.
"""

from collections.abc import Callable
from contextlib import suppress

import msgspec

from raft.types import HardState, Index, NodeId, SnapshotMeta, Term
from wal.encryption import NO_KEYS, Keyring
from wal.errors import NoLogError, disk_error
from wal.format import Mark, Metadata, encode_hard_state, encode_mark, encode_metadata, peek_key_id
from wal.interfaces import SECTOR_BYTES, Disk, write_and_sync
from wal.recovery import Found, Recovered, SegmentInfo, recover, remove_clean
from wal.replay import Consumer
from wal.segment import (
    TEMPORARY_SUFFIX,
    Ready,
    Tail,
    begin,
    fill,
    prepare,
    segment_numbers,
    segment_path,
)

NO_STATE = HardState(Term(0), NodeId(0), Index(0))


class Opened(msgspec.Struct, frozen=True):
    """A log that is ready for writing. ``segments`` are those in use, ending with the tail."""

    recovered: Recovered
    tail: Tail
    segments: list[SegmentInfo]
    spares: list[Ready]


def open_log(
    disk: Disk,
    directory: str,
    segment_bytes: int,
    metadata_if_new: Metadata | None,
    judge: Callable[[Recovered], None],
    consumer: Consumer | None = None,
    keys: Keyring = NO_KEYS,
) -> Opened:
    """Open the log in an existing, locked directory. See ``Wal.open``."""
    numbers = segment_numbers(disk, directory)
    for name in disk.list(directory):
        if name.endswith(TEMPORARY_SUFFIX):
            with suppress(FileNotFoundError):
                disk.remove(f"{directory}/{name}")
    if numbers:
        scan = recover(disk, directory, numbers, consumer=consumer, keys=keys)
        judge(scan.recovered)
        return _reopen(disk, directory, segment_bytes, scan, keys)
    if metadata_if_new is None:
        raise NoLogError(f"{directory}: no log found")
    first = max(1, metadata_if_new.incarnation)
    metadata = msgspec.structs.replace(metadata_if_new, incarnation=first)
    recovered = Recovered(metadata, NO_STATE, None, [], 0, clean=True)
    judge(recovered)
    tail = begin(disk, directory, segment_bytes, opening_records(metadata, NO_STATE, None), keys)
    return Opened(recovered, tail, [SegmentInfo(1, tail.size)], [])


def create_after_snapshot(
    disk: Disk,
    directory: str,
    segment_bytes: int,
    metadata: Metadata,
    snapshot: SnapshotMeta,
    keys: Keyring = NO_KEYS,
) -> None:
    """Durably create a log that starts after a snapshot, in a locked directory.

    The log has the snapshot's term and no vote.

    Raises:
        DiskError: A disk operation failed.
    """
    state = HardState(snapshot.term, NodeId(0), snapshot.index)
    records = opening_records(metadata, state, Mark(snapshot, log_kept=False))
    try:
        begin(disk, directory, segment_bytes, records, keys).file.close()
    except OSError as error:
        raise disk_error(error) from error


def reject_gaps(recovered: Recovered) -> None:
    """Reject a log that is missing entries.

    Raises:
        CorruptError: The log is incomplete.
    """
    if recovered.damage is not None and not recovered.complete:
        raise recovered.damage


def opening_records(metadata: Metadata, state: HardState, mark: Mark | None) -> list[bytes]:
    """Return the records written at the start of each segment and on each open."""
    records = [encode_metadata(metadata), encode_hard_state(state)]
    if mark is not None:
        records.append(encode_mark(mark))
    return records


def _resync_tail(disk: Disk, directory: str, scan: Found) -> None:
    """Sync the directory and rewrite the last batch, so that everything recovered is durable.

    A killed process can leave data that is readable but not on disk. After a failed sync, the pages
    are even marked clean, so no later sync writes them. A member could then acknowledge entries and
    lose them in a power failure. Only the last batch is at risk, because each is synced before the
    next is written (D2).
    """
    disk.sync_directory(directory)
    last = scan.last
    if last is not None:
        file = disk.open(segment_path(directory, last.segment))
        try:
            file.write((file.read(scan.last_size, last.offset),), last.offset)
            file.sync()
        finally:
            file.close()


def _reopen(disk: Disk, directory: str, segment_bytes: int, scan: Found, keys: Keyring) -> Opened:
    """Erase any torn batch at the end of the log, and record the next incarnation."""
    if not scan.recovered.clean:
        _resync_tail(disk, directory, scan)
    remove_clean(disk, directory)
    end = scan.end
    recovered = scan.recovered
    metadata = msgspec.structs.replace(
        recovered.metadata, incarnation=recovered.metadata.incarnation + 1
    )
    recovered = msgspec.structs.replace(recovered, metadata=metadata)
    mark = None if recovered.snapshot_mark is None else Mark(recovered.snapshot_mark, log_kept=True)
    parts = opening_records(metadata, recovered.hard_state, mark)
    length = sum(map(len, parts))

    tail = Tail(disk.open(segment_path(directory, end.segment)), end, keys)
    if scan.remnant_end > end.offset:
        # Do this first: remnants after a new batch would look like a later batch.
        fill(tail.file, end.offset, scan.remnant_end)
    spares = [
        Ready(info.number, info.size, disk.open(segment_path(directory, info.number)))
        for info in scan.spares
    ]
    segments = scan.segments
    # A segment has only one key, so its first sector shows whether it is outdated.
    has_same_key = peek_key_id(tail.file.read(SECTOR_BYTES, 0)) in (None, keys.current_id)
    if tail.fits(length) and has_same_key:
        write_and_sync(tail.file, *tail.frame(parts, length))
    else:
        if not spares:
            number = tail.number + 1
            file = prepare(disk, directory, number, segment_bytes)
            spares.append(Ready(number, segment_bytes, file))
        tail, job = tail.roll(spares.pop(0), parts, length)
        job()
        segments.append(SegmentInfo(tail.number, tail.size))
    return Opened(recovered, tail, segments, spares)
