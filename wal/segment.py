"""Segment files: naming, zero-filling and appending to the tail.

A log is a directory of segments named ``0000000000000001.wal``, ``…2.wal`` and so on. Each is
zero-filled, synced and renamed before use, so that ``fdatasync`` has no metadata to write. Segments
are not recycled, because torn write detection relies on zeros after the end of the log (see
``wal/format.py``). Each segment starts with the current metadata, hard state and snapshot mark, so
earlier segments can be removed once a snapshot covers their entries.
"""

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import pairwise
from typing import Final

import msgspec

from wal.encryption import NO_KEYS, OVERHEAD_BYTES, Encryptor, Keyring
from wal.errors import CorruptError, ForeignError
from wal.etcd_files import is_etcd_segment
from wal.format import FLAG_SEAL, Place, batch_size, encode_batch
from wal.interfaces import SECTOR_BYTES, Disk, File, OsFile, write_and_sync

SUFFIX: Final = ".wal"
TEMPORARY_SUFFIX: Final = ".new"
_DIGITS: Final = 16
_NAME: Final = re.compile(rf"(?!0{{{_DIGITS}}})[0-9a-f]{{{_DIGITS}}}{re.escape(SUFFIX)}")
_FILL: Final = bytes(1 << 19)
"""The unit of zero-filling and syncing. The log's own syncs wait for at most one."""
_FIRST_BYTES_MAX: Final = 8 << 20


class AbandonedError(Exception):
    """Preallocation stopped because the log is closing."""


def segment_path(directory: str, number: int) -> str:
    """Return the path of segment ``number``."""
    return f"{directory}/{number:0{_DIGITS}x}{SUFFIX}"


def is_segment(name: str) -> bool:
    """Return whether ``name`` is a segment file name."""
    return _NAME.fullmatch(name) is not None


def segment_numbers(disk: Disk, directory: str) -> list[int]:
    """Return the segment numbers in a directory, in ascending order.

    Files of other programs are ignored.

    Raises:
        ForeignError: A file looks like a renamed segment.
        CorruptError: The sequence has a gap.
    """
    numbers = []
    for name in disk.list(directory):
        if is_segment(name):
            numbers.append(int(name[:_DIGITS], 16))
        elif name.endswith(SUFFIX) and not is_etcd_segment(name):
            raise ForeignError(
                f"{directory}/{name}: log segments have names like {segment_path('', 1)[1:]}. If "
                "this file was renamed, restore its name; if it is a copy or belongs to another "
                "program, move it to another directory"
            )
    for before, after in pairwise(numbers):
        if after != before + 1:
            missing = segment_path(directory, before + 1)
            raise CorruptError(missing, 0, "the segment is missing, but a later one exists")
    return numbers


def prepare(
    disk: Disk,
    directory: str,
    number: int,
    size: int,
    keep_going: Callable[[int], bool] | None = None,
    first_batch: Sequence[bytes] = (),
) -> File:
    """Durably create a zero-filled segment.

    Args:
        disk: The disk that holds the log.
        directory: The log's directory.
        number: The segment number.
        size: The size in bytes, a multiple of the sector size.
        keep_going: See ``fill``.
        first_batch: Data to write before the segment gets its final name.

    Returns:
        The open segment.
    """
    path = segment_path(directory, number)
    temporary = path + TEMPORARY_SUFFIX
    with suppress(FileNotFoundError):
        disk.remove(temporary)
    file = disk.create(temporary)
    try:
        fill(file, 0, size, keep_going)
        if first_batch:
            write_and_sync(file, first_batch, 0)
        disk.rename(temporary, path)
        disk.sync_directory(directory)
    except BaseException:
        file.close()
        # A partial segment would waste space that may already be scarce.
        with suppress(OSError):
            disk.remove(temporary)
        raise
    return file


def fill(file: File, start: int, end: int, keep_going: Callable[[int], bool] | None = None) -> None:
    """Write and sync zeros in ``[start, end)``.

    Args:
        file: The segment.
        start: The first offset.
        end: The exclusive end offset.
        keep_going: Called with the offset of each chunk; a false result raises ``AbandonedError``.
            Each chunk is then synced separately, so as not to delay the log. Pass None if the log
            is waiting, to sync only once.
    """
    # Direct writes do not need the zeros cached, and reusing pages is cheaper than allocating them.
    # Buffered writes do, or they would first read each page from disk.
    is_direct = isinstance(file, OsFile) and file.direct_descriptor >= 0
    while start < end:
        if keep_going is not None and not keep_going(start):
            raise AbandonedError
        length = min(len(_FILL), end - start)
        file.write((_FILL[:length],), start)
        start += length
        if keep_going is not None or start == end:
            file.sync()
            if is_direct:
                file.uncache()


def segment_size(file: File, path: str) -> int:
    """Return a segment's size, rounded down to whole sectors.

    A segment is named only after it is filled and synced, but a power failure while it grows for a
    huge batch can leave any length. That batch was not yet written.

    Raises:
        CorruptError: The segment is empty.
    """
    size = file.size()
    size -= size % SECTOR_BYTES
    if not size:
        raise CorruptError(path, 0, "the segment is empty")
    return size


def is_zero(file: File, size: int) -> bool:
    """Return whether a segment contains only zeros."""
    for offset in range(0, size, len(_FILL)):
        chunk = file.read(min(len(_FILL), size - offset), offset)
        if chunk != _FILL[: len(chunk)]:
            return False
    return True


class Ready(msgspec.Struct):
    """A preallocated, unused segment."""

    number: int
    size: int
    file: File


class Tail:
    """The end of the log: the current segment and the position of the next batch."""

    __slots__ = ("_batch", "_chain", "_encryptor", "_keys", "file", "number", "offset", "size")

    def __init__(self, file: File, place: Place, keys: Keyring = NO_KEYS) -> None:
        self._keys = keys
        self._encryptor = keys.new_encryptor()
        self.file = file
        self.number = place.segment
        self.size = place.segment_size
        self.offset = place.offset
        self._batch = place.batch
        self._chain = place.chain

    def place(self) -> Place:
        """Return the position of the next batch."""
        return Place(self.number, self.size, self.offset, self._batch, self._chain)

    def fits(self, length: int) -> bool:
        """Return whether a payload of ``length`` bytes fits, leaving a sector for the seal."""
        return self.offset + _room(length, self._encryptor) <= self.size

    def frame(self, parts: Sequence[bytes], length: int, flags: int = 0) -> Framed:
        """Frame a payload as the next batch. The caller must write it at the returned offset."""
        # A seal has no payload to protect.
        encryptor = None if flags else self._encryptor
        header, body, crc = encode_batch(parts, length, self.place(), flags, encryptor)
        offset = self.offset
        self.offset = offset + len(header) + len(body)
        self._batch += 1
        self._chain = crc
        room = 0 if flags else SECTOR_BYTES
        assert self.offset + room <= self.size, "a segment keeps a sector for its seal"
        return (header, body), offset

    def roll(
        self, ready: Ready, parts: list[bytes], length: int
    ) -> tuple[Tail, Callable[[], None]]:
        """Seal this segment and frame a payload as the first batch of the next, which may grow.

        Returns:
            The new tail, and the job that writes and syncs both batches.
        """
        seal = self.frame((), 0, FLAG_SEAL)
        size = max(ready.size, _room(length, self._encryptor))
        tail = Tail(ready.file, Place(ready.number, size, 0, self._batch, self._chain), self._keys)
        return tail, partial(_roll, self.file, seal, ready, size, tail.frame(parts, length))


type Framed = tuple[tuple[bytes, bytes], int]
"""A batch's bytes, and its offset in the segment."""


def _room(length: int, encryptor: Encryptor | None) -> int:
    """Return the space that a payload and a seal after it need."""
    return batch_size(length if encryptor is None else length + OVERHEAD_BYTES) + SECTOR_BYTES


def _roll(old: File, seal: Framed, ready: Ready, size: int, first: Framed) -> None:
    # Sync the seal first: a batch in the new segment implies that all earlier ones are durable.
    write_and_sync(old, *seal)
    old.close()
    if size > ready.size:
        fill(ready.file, ready.size, size)
    write_and_sync(ready.file, *first)


def begin(
    disk: Disk, directory: str, size: int, parts: list[bytes], keys: Keyring = NO_KEYS
) -> Tail:
    """Atomically create a log's first segment, including its first batch.

    The segment is small because startup waits for it. Later ones are filled in the background.
    """
    length = sum(map(len, parts))
    encryptor = keys.new_encryptor()
    size = max(min(size, _FIRST_BYTES_MAX), _room(length, encryptor))
    header, body, crc = encode_batch(parts, length, Place(1, size, 0, 1, 0), 0, encryptor)
    file = prepare(disk, directory, 1, size, first_batch=(header, body))
    return Tail(file, Place(1, size, len(header) + len(body), 2, crc), keys)
