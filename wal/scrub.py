"""Scrubbing: rereads log and snapshot files to find corruption while it can still be repaired.

A bad sector goes unnoticed until it is read, and the log is otherwise read only at startup,
possibly just when another member's disk has also failed. Each file is therefore reread
periodically, in chunks, bypassing the page cache.

These functions block, so run them on an I/O thread.
"""

from collections.abc import Iterator
from typing import Final

import google_crc32c
import msgspec

from wal.errors import CorruptError, disk_error
from wal.format import FLAG_SEAL, HEADER_BYTES, Place, batch_size, decode_batch_header, peek_place
from wal.interfaces import Disk, File
from wal.segment import segment_path, segment_size
from wal.snapshot_file import walk_stored

CHUNK_BYTES: Final = 64 * 1024
"""The read size, unless a batch or section is larger."""


class Written(msgspec.Struct, frozen=True):
    """A segment number and its durable end offset, which is 0 if the segment is sealed."""

    number: int
    end: int


def scrub_segment(disk: Disk, directory: str, written: Written) -> Iterator[int]:
    """Verify a segment's checksums and batch chain, yielding the bytes read per step.

    A segment that has already been removed is skipped. One removed during the scrub is read to the
    end.

    Raises:
        CorruptError: The segment is corrupt.
        DiskError: A read failed.
    """
    path = segment_path(directory, written.number)
    try:
        file = disk.open(path)
    except FileNotFoundError:
        return
    try:
        yield from _check_batches(file, path, written)
    except OSError as error:
        raise disk_error(error) from error
    finally:
        file.close()


def _check_batches(file: File, path: str, written: Written) -> Iterator[int]:
    size = segment_size(file, path)
    file.uncache()
    start, needed = 0, HEADER_BYTES
    place: Place | None = None
    while True:
        chunk = file.read(max(CHUNK_BYTES, needed), start)
        if len(chunk) < needed:
            raise CorruptError(path, start + len(chunk), "the segment is truncated")
        if place is None:
            place = Place(written.number, size, 0, *peek_place(chunk))
        while True:
            if written.end and place.offset >= written.end:
                yield place.offset - start
                return
            at = place.offset - start
            header = chunk[at : at + HEADER_BYTES]
            needed = HEADER_BYTES
            if len(header) < HEADER_BYTES:
                break
            length, body_crc, crc, flags = decode_batch_header(header, place, size, path)
            needed = batch_size(length)
            if at + needed > len(chunk):
                break
            if google_crc32c.value(chunk[at + HEADER_BYTES : at + needed]) != body_crc:
                reason = f"batch {place.batch} fails its checksum"
                raise CorruptError(path, place.offset + HEADER_BYTES, reason)
            end = place.offset + needed
            if flags == FLAG_SEAL:
                yield end - start
                yield from _check_zeros(file, path, end, size)
                return
            place = Place(written.number, size, end, place.batch + 1, crc)
        yield place.offset - start
        start = place.offset


def _check_zeros(file: File, path: str, start: int, size: int) -> Iterator[int]:
    """Check for zeros after the seal, since recovery would mistake other data for a batch."""
    for offset in range(start, size, CHUNK_BYTES):
        chunk = file.read(min(CHUNK_BYTES, size - offset), offset)
        if len(chunk) < min(CHUNK_BYTES, size - offset) or any(chunk):
            raise CorruptError(path, offset, "unexpected data after the end of the segment")
        yield len(chunk)


def scrub_snapshot(disk: Disk, path: str) -> Iterator[int]:
    """Verify a snapshot file, yielding the bytes read per section.

    Raises:
        CorruptError: The snapshot is corrupt.
        DiskError: A read failed.
    """
    try:
        file = disk.open(path)
    except FileNotFoundError:
        # A newer snapshot has replaced it.
        return
    try:
        file.uncache()
        for chunk in walk_stored(file, path):
            yield len(chunk)
    except OSError as error:
        raise disk_error(error) from error
    finally:
        file.close()
