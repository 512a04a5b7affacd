"""Log recovery: reads the segments and finds the end of the log.

Recovery is read-only. Corruption is reported with its file, offset and advice, and left in place
for inspection.

**Corruption before an intact tail** is survivable. Batches are chained, so the tail after the
corruption can be verified. If it contains a hard state and determines the end of the log, then the
latest term, vote and highest acknowledged index are all known. There are two cases:

- The tail reaches back to a snapshot mark, so nothing needed was lost (``complete``).
- Entries are missing. The member can restart mute (``raft/log_loss.py``) if the caller allows it
  (``Wal.open``). Later restarts find the same state until a snapshot that covers the end of the log
  is marked, which makes the log complete again.
"""

import struct
from contextlib import closing, suppress
from typing import Final, cast

import google_crc32c
import msgspec

from raft.types import Entry, HardState, SnapshotMeta
from wal.encryption import NO_KEYS, Keyring
from wal.errors import CorruptError, EncryptionKeyError, FormatError
from wal.format import (
    Metadata,
    Place,
    RecordError,
    Unwritten,
    check_no_later_batches,
    decode_batch,
    decode_records,
    find_batch,
    peek_place,
)
from wal.interfaces import SECTOR_BYTES, Disk, File
from wal.replay import HELD_BYTES, Consumer, Fallback, Replay
from wal.segment import is_zero, segment_path, segment_size

CLEAN_NAME: Final = "clean"
_CLEAN: Final = struct.Struct("<4sIQQQI")
_CLEAN_MAGIC: Final = b"KCLN"
_CLEAN_FORMAT: Final = 1
_WINDOW_BYTES: Final = 64 << 10


class InvalidBatchError(CorruptError):
    """A batch has a valid checksum but invalid contents, so its writer cannot be trusted."""


class Recovered(msgspec.Struct, frozen=True):
    """The durable contents of a log. ``entries`` run from ``snapshot_mark`` to ``last_index``.
    ``clean`` is true after a proper close. ``fallback`` is an older starting point, if the log
    reaches back far enough. If a consumer took over the older entries, ``entries`` start later.
    Of those that follow the mark, ``consumed`` is the last and ``skipped_bytes`` the size.

    ``damage`` is any corruption found before an intact tail. If the log is not ``complete``,
    ``entries`` is empty and ``last_index`` is the highest index that may have been acknowledged.
    """

    metadata: Metadata
    hard_state: HardState
    snapshot_mark: SnapshotMeta | None
    entries: list[Entry]
    last_index: int
    clean: bool
    fallback: Fallback | None = None
    damage: CorruptError | None = None
    complete: bool = True
    consumed: Entry | None = None
    skipped_bytes: int = 0


class SegmentInfo(msgspec.Struct):
    """A segment and the highest entry index in it, or 0 if it has no entries."""

    number: int
    size: int
    last_index: int = 0


class Found(msgspec.Struct, frozen=True):
    """The result of scanning a log. ``end`` is the position of the next batch, ``remnant_end`` the
    end offset of any torn batch, and ``last`` and ``last_size`` locate the newest batch.
    """

    recovered: Recovered
    segments: list[SegmentInfo]
    end: Place
    remnant_end: int
    spares: list[SegmentInfo]
    last: Place | None
    last_size: int


def recover(
    disk: Disk,
    directory: str,
    numbers: list[int],
    *,
    keep_covered: bool = False,
    consumer: Consumer | None = None,
    keys: Keyring = NO_KEYS,
) -> Found:
    """Read and verify the log, except for what the consumer does not need.

    Args:
        disk: The disk that holds the log.
        directory: The log's directory.
        numbers: The segment numbers in ascending order; at least one.
        keep_covered: Whether to include entries that a snapshot already covers.
        consumer: See ``Replay``. It gets no entries that follow corruption.
        keys: Decrypts the batches that are encrypted.

    Raises:
        CorruptError: The log is corrupt, and the term, vote or last index is in doubt.
        EncryptionKeyError: A key is missing or wrong.
        FormatError: The format version is unsupported.
    """
    replay = Replay(keep_covered=keep_covered, consumer=consumer)
    skipped = 0 if consumer is None else _skip_covered(disk, directory, numbers, consumer, keys)
    reader = _LogReader(disk, directory, numbers[skipped:], replay, None, keys)
    damage: CorruptError | None = None
    while True:
        try:
            reader.read()
            break
        except InvalidBatchError:
            raise
        except CorruptError as error:
            damage = damage or error
            start = reader.next_start()
            if start is None:
                raise damage from None
            if start.batch < reader.next_batch:
                # The apparent first batch was a later one, written over the real first batch.
                replay = Replay(keep_covered=keep_covered)
            else:
                replay = reader.replay.behind(start.batch - reader.next_batch)
            reader = _LogReader(disk, directory, numbers, replay, start, keys)
    recovered = _finish(reader, segment_path(directory, numbers[0]), damage)
    segments = _segments_before(disk, directory, numbers[0], reader) + reader.segments
    if not recovered.complete:
        # Their contents are unknown, so keep all segments until a snapshot covers the log.
        for info in segments:
            info.last_index = recovered.last_index
    return Found(
        recovered,
        segments,
        reader.end,
        reader.remnant_end,
        reader.spares,
        reader.last,
        reader.last_size,
    )


def _skip_covered(
    disk: Disk, directory: str, numbers: list[int], consumer: Consumer, keys: Keyring
) -> int:
    """Return how many leading segments to leave unread, as if they had been released.

    A segment that starts with a covered entry supersedes all later entries in earlier segments.
    Those are only a fallback, which the scrubber checks.
    """
    index = consumer.skip_index()
    count = size_bytes = skipped_bytes = 0
    for position, number in enumerate(numbers if index else ()):
        path = segment_path(directory, number)
        try:
            with closing(disk.open_to_read(path)) as file:
                data = cast("bytes", _SegmentView(file, path))
                first = _first_index(data, number, path, keys)
        except CorruptError, EncryptionKeyError, FormatError, RecordError:
            break
        if first > index:
            break
        if first:
            count, skipped_bytes = position, size_bytes
        size_bytes += len(data)
    if skipped_bytes < HELD_BYTES:
        return 0
    consumer.on_skipped()
    return count


def _first_index(data: bytes, number: int, path: str, keys: Keyring) -> int:
    """Return the index of the first entry in a segment's first batch, or 0 if it has none."""
    place = Place(number, len(data), 0, *peek_place(data[:SECTOR_BYTES]))
    batch = decode_batch(data, place, path, keys)
    records = () if isinstance(batch, Unwritten) else decode_records(batch.payload)
    return next((run[0].index for run in records if isinstance(run, list) and run), 0)


def write_clean(disk: Disk, directory: str, end: Place) -> None:
    """Record a clean shutdown at ``end``, so that a missing tail is detected as corruption."""
    path = f"{directory}/{CLEAN_NAME}"
    fields = _CLEAN.pack(_CLEAN_MAGIC, _CLEAN_FORMAT, end.segment, end.offset, end.batch, end.chain)
    with suppress(FileNotFoundError):
        disk.remove(f"{path}.new")
    file = disk.create(f"{path}.new")
    file.write((fields, struct.pack("<I", google_crc32c.value(fields))), 0)
    file.sync()
    file.close()
    disk.rename(f"{path}.new", path)
    disk.sync_directory(directory)


def remove_clean(disk: Disk, directory: str) -> None:
    """Durably remove the clean shutdown marker before writing to the log."""
    with suppress(FileNotFoundError):
        disk.remove(f"{directory}/{CLEAN_NAME}")
        disk.sync_directory(directory)


def _read_segment(disk: Disk, path: str) -> bytes:
    file = disk.open_to_read(path)
    try:
        size = segment_size(file, path)
        return file.read(size, 0)
    finally:
        file.close()


class _SegmentView:
    """An open segment that is sliced like ``bytes``, but read on demand."""

    def __init__(self, file: File, path: str) -> None:
        self._file = file
        self._size = segment_size(file, path)
        self._start = 0
        self._window = b""

    def __len__(self) -> int:
        return self._size

    def __getitem__(self, where: int | slice) -> int | bytes:
        if isinstance(where, int):
            return self._read(where, where + 1)[0]
        start, stop, step = where.indices(self._size)
        if step == 1:
            return self._read(start, stop)
        stride = step * (_WINDOW_BYTES // step)
        return b"".join(
            [self._read(at, min(at + stride, stop))[::step] for at in range(start, stop, stride)]
        )

    def written_end(self, start: int) -> int:
        """Return the offset after the last nonzero byte, or ``start`` if none follows it."""
        zeros = bytes(_WINDOW_BYTES)
        for at in reversed(range(start, self._size, _WINDOW_BYTES)):
            chunk = self._read(at, min(at + _WINDOW_BYTES, self._size))
            if not zeros.startswith(chunk):
                return at + len(chunk.rstrip(b"\0"))
        return start

    def _read(self, start: int, stop: int) -> bytes:
        if stop - start >= _WINDOW_BYTES:
            return self._file.read(stop - start, start)
        if not self._start <= start <= stop <= self._start + len(self._window):
            self._start, self._window = start, self._file.read(_WINDOW_BYTES, start)
        return self._window[start - self._start : stop - self._start]


class _LogReader:
    """Reads a log to its end, from the start or from a given batch.

    Args:
        replay: Receives the records.
        start: The first batch to read, or None for the start of the log.
    """

    def __init__(
        self,
        disk: Disk,
        directory: str,
        numbers: list[int],
        replay: Replay,
        start: Place | None,
        keys: Keyring,
    ) -> None:
        self._keys = keys
        self._disk = disk
        self._directory = directory
        self._numbers = numbers
        self._place = start
        self.replay = replay
        self.grown_bytes = 0
        """The size of the batches since the newest snapshot mark."""
        self.number = numbers[0] if start is None else start.segment
        self.next_batch = 1 if start is None else start.batch
        """The number of the first batch not yet read intact."""
        self._is_confirmed = True
        """Whether a neighboring batch confirms the position of the latest one."""
        self.segments: list[SegmentInfo] = []
        self.remnant_end = 0
        self.last: Place | None = None
        self.last_size = 0
        self.spares: list[SegmentInfo] = []
        self.clean = False

    @property
    def end(self) -> Place:
        """The current read position."""
        assert self._place is not None, "there is at least one segment"
        return self._place

    def read(self) -> None:
        """Read to the end of the log.

        Raises:
            CorruptError: The log is corrupt. ``next_start`` returns where to resume.
        """
        while not self._read_segment():
            self.number += 1
        later = range(self.number + 1, self._numbers[-1] + 1)
        self.spares = _spares(self._disk, self._directory, later, self.end)
        self.clean = _read_clean(self._disk, self._directory, self.end)

    def next_start(self) -> Place | None:
        """Return the first batch with a valid header after the corruption, or None."""
        place = self._place
        newer_than = self.next_batch if self._is_confirmed else 0
        offset = 0
        if place is not None and place.segment == self.number:
            offset = place.offset + SECTOR_BYTES
        for number in range(self.number, self._numbers[-1] + 1):
            data = b""
            with suppress(CorruptError):
                data = _read_segment(self._disk, segment_path(self._directory, number))
            batch = find_batch(data, offset if number == self.number else 0, number, newer_than)
            if batch is not None:
                return batch
        return None

    def _read_segment(self) -> bool:
        """Read the next segment; return whether the log ends in it."""
        path = segment_path(self._directory, self.number)
        if self.number > self._numbers[-1]:
            reason = "the segment is missing, but the previous one is sealed"
            raise CorruptError(path, 0, reason)
        with closing(self._disk.open_to_read(path)) as file:
            view = _SegmentView(file, path)
            # The decoders only slice it.
            is_last = self._read_batches(cast("bytes", view), path)
            if is_last:
                self.remnant_end = view.written_end(self.end.offset)
            return is_last

    def _read_batches(self, data: bytes, path: str) -> bool:
        number, place = self.number, self._place
        info = SegmentInfo(number, len(data))
        self.segments.append(info)
        if place is None:
            # Earlier segments may have been removed, so take the chain from the first header.
            batch, chain = (1, 0) if number == 1 else peek_place(data[:SECTOR_BYTES])
            self._is_confirmed = number == 1
            self._place = Place(number, len(data), 0, batch, chain)
        elif place.segment != number:
            self._place = Place(number, len(data), 0, place.batch, place.chain)
        while self.end.offset < len(data):
            place = self.end
            batch_read = decode_batch(data, place, path, self._keys)
            if isinstance(batch_read, Unwritten):
                if self.replay.metadata is None:
                    raise CorruptError(path, place.offset, "the log's first batch is missing")
                check_no_later_batches(data, place.offset, path)
                return True
            self._feed(batch_read.payload, place, path, info)
            self._is_confirmed = self._is_confirmed or self.last is not None
            self.last, self.last_size = place, batch_read.size
            end = place.offset + batch_read.size
            self.next_batch = place.batch + 1
            self._place = Place(number, len(data), end, place.batch + 1, batch_read.crc)
            if batch_read.sealed:
                check_no_later_batches(data, end - SECTOR_BYTES, path)
                return False
        raise CorruptError(path, self.end.offset, "the segment is full but not sealed")

    def _feed(self, payload: bytes | bytearray, place: Place, path: str, info: SegmentInfo) -> None:
        mark = self.replay.mark
        try:
            for record in decode_records(payload):
                self.replay.feed(record)
                if isinstance(record, list) and record:
                    info.last_index = max(info.last_index, record[-1].index)
        except RecordError as error:
            reason = f"batch {place.batch} has invalid contents: {error}"
            raise InvalidBatchError(path, place.offset, reason) from error
        self.grown_bytes = len(payload) + (self.grown_bytes if self.replay.mark is mark else 0)
        self.replay.end_batch()


def _segments_before(
    disk: Disk, directory: str, first: int, reader: _LogReader
) -> list[SegmentInfo]:
    """Return the segments before the intact tail, which are skipped or not trusted."""
    mark = reader.replay.mark
    segments = []
    for number in range(first, reader.segments[0].number):
        file = disk.open_to_read(segment_path(directory, number))
        try:
            segments.append(SegmentInfo(number, file.size(), 0 if mark is None else mark.index))
        finally:
            file.close()
    return segments


def _spares(disk: Disk, directory: str, numbers: range, end: Place) -> list[SegmentInfo]:
    spares = []
    for number in numbers:
        path = segment_path(directory, number)
        file = disk.open_to_read(path)
        try:
            size = segment_size(file, path)
            if not is_zero(file, size):
                reason = f"the log ends in segment {end.segment}, but this later one is not empty"
                raise CorruptError(path, 0, reason)
        finally:
            file.close()
        spares.append(SegmentInfo(number, size))
    return spares


def _read_clean(disk: Disk, directory: str, end: Place) -> bool:
    path = f"{directory}/{CLEAN_NAME}"
    try:
        file = disk.open_to_read(path)
    except FileNotFoundError:
        return False
    try:
        data = file.read(_CLEAN.size + 5, 0)
    finally:
        file.close()
    fields = data[: _CLEAN.size]
    if (
        data != fields + struct.pack("<I", google_crc32c.value(fields))
        or fields[:4] != _CLEAN_MAGIC
    ):
        raise CorruptError(path, 0, "the clean shutdown marker fails its checksum")
    _, version, segment, offset, batch, chain = _CLEAN.unpack(fields)
    if version != _CLEAN_FORMAT:
        raise FormatError(path, version, _CLEAN_FORMAT)
    if (segment, offset, batch, chain) != (end.segment, end.offset, end.batch, end.chain):
        reason = (
            f"the log was closed at byte {offset} of segment {segment}, batch {batch}, "
            f"but ends at byte {end.offset} of segment {end.segment}, batch {end.batch}"
        )
        raise CorruptError(segment_path(directory, end.segment), end.offset, reason)
    return True


def _finish(reader: _LogReader, first_path: str, damage: CorruptError | None) -> Recovered:
    replay = reader.replay
    metadata = replay.metadata
    if metadata is None:
        raise damage or CorruptError(first_path, 0, "the log has no metadata record")
    if damage is not None and not (replay.state_known and replay.end_known):
        # The latest vote or the last acknowledged entry may have been lost.
        raise damage
    after = replay.mark.index if replay.mark is not None else 0
    complete = replay.gapless
    if not complete and damage is None:
        reason = f"entries {after + 1} to {replay.entries[0].index - 1} are missing"
        damage = CorruptError(first_path, 0, reason)
    commit_index, last_index = replay.hard_state.commit_index, replay.last_index()
    if commit_index > last_index:
        # A commit index is never written before the entries that it covers.
        reason = f"the log ends at {last_index}, but its commit index is {commit_index}"
        raise damage or CorruptError(first_path, 0, reason)
    consumed, skipped_bytes = None, 0
    if replay.base_index > after:
        held_bytes = sum([len(entry.encoded) for entry in replay.entries])
        consumed, skipped_bytes = replay.consumed, max(0, reader.grown_bytes - held_bytes)
    return Recovered(
        metadata,
        replay.hard_state,
        replay.mark,
        replay.entries if complete else [],
        last_index,
        reader.clean,
        replay.fallback if complete else None,
        damage,
        complete,
        consumed,
        skipped_bytes,
    )
