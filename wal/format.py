"""The on-disk format of the log: batches and their records. Integers are little-endian.

**A batch** is one write and one sync, and is recovered entirely or not at all. It starts on a
sector boundary, so a synced sector never changes (block-sized writes only repeat its bytes). Its
header fits in one sector, which disks write atomically::

    byte  0        4         6        8               16              24               32
          +--------+---------+--------+---------------+---------------+----------------+
          | "KWAL" | format  | flags  | segment       | batch         | segment size   |
          | magic  | u16     | u16    | number u64    | number u64    | in bytes u64   |
          +--------+---------+--------+---------------+---------------+----------------+
    byte 32                36              40                  44              48
          +----------------+---------------+-------------------+---------------+
          | payload length | CRC32C of the | header CRC of the | CRC32C of     |
          | u32, bytes     | body u32      | batch before u32  | bytes 0 to 43 |
          +----------------+---------------+-------------------+---------------+
    byte 48                48 + length     + one per sentinel   up to a whole sector
          +----------------+---------------+-------------------+
          | payload        | bits          | padding (0xFF)    |   the body
          +----------------+---------------+-------------------+

Flag 1 seals the segment, so the next batch starts the next segment. Future formats must keep the
magic, format and header CRC in place, so that a newer format is distinguishable from corruption.
Format 2 differs from format 1 only in that the payload is encrypted (``wal/encryption.py``).

**Sentinels distinguish torn writes from corruption.** Segments are zero-filled in advance, so a
sector lost in a power failure reads as zeros. Because clients may also store zeros, every 256th
payload byte from the second sector onward is a sentinel with its top bit forced on. The original
bits follow the payload, one byte each: 0xFF if set, 0xBF if not. These bytes and the padding also
have their top bit set, so no written body sector is all zeros or starts like a header. A batch that
fails its checksum with all sectors present was therefore corrupted later, and a sector past the end
of the log that starts with a byte from 0x01 to 0x7F is a later batch. Each sector has two
sentinels, so that one corrupt byte cannot make it look unwritten.

**The payload** is a sequence of records::

    byte  0      1         4               8
          +------+---------+---------------+--------------------+
          | kind | zeros   | length u32    | content (length)   |
          +------+---------+---------------+--------------------+

    1 metadata       cluster id u64, member id u64, incarnation u64, bootstrap
    2 hard state     term u64, voted for u64, commit index u64
    3 entries        count u32, count lengths u32, then the entries as raft.codec encoded them
    4 snapshot mark  index u64, term u64, log kept u8, configuration as raft.codec encoded it

Entries are grouped in runs of consecutive indexes, because per-entry headers would dominate the
cost. An entry with a different term than the existing one at its index replaces that entry and all
later ones. An entry with the same index and term is identical and replaces nothing (Log Matching,
Raft §5.3).

A snapshot mark records whether the log matched the snapshot's last entry, in which case later
entries are kept (Raft §7). This cannot be determined at recovery, because the segment with that
entry may have been removed.
"""

import struct
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import pairwise
from typing import Final

import google_crc32c
import msgspec

from raft.codec import (  # type: ignore[attr-defined]  # CodecError: its module is none of ours
    CodecError,
    decode_configuration,
    decode_entry,
    encode_configuration,
)
from raft.types import Entry, HardState, Index, NodeId, SnapshotMeta, Term
from wal.encryption import KEY_ID_BYTES, NO_KEYS, OVERHEAD_BYTES, Encryptor, Keyring
from wal.errors import CorruptError, FormatError
from wal.interfaces import SECTOR_BYTES

MAGIC: Final = b"KWAL"
FORMAT: Final = 1
ENCRYPTED_FORMAT: Final = 2
FLAG_SEAL: Final = 1

_HEADER: Final = struct.Struct("<4sHHQQQIII")
_CRC: Final = struct.Struct("<I")
_POSITION: Final = struct.Struct("<4sQQI")
HEADER_BYTES: Final = _HEADER.size + _CRC.size
FIRST_SENTINEL: Final = SECTOR_BYTES - HEADER_BYTES
"""The body offset at which the second sector starts."""

SENTINEL_STRIDE: Final = 256
_ZERO_SECTOR: Final = bytes(SECTOR_BYTES)
_WITH_TOP_BIT: Final = bytes(value | 0x80 for value in range(256))
_BIT: Final = bytes(0xFF if value & 0x80 else 0xBF for value in range(256))
_MASK: Final = bytes(0xFF if value == 0xFF else 0x7F for value in range(256))
"""Maps a saved-bit byte to the mask that restores its sentinel."""
_PADDING: Final = b"\xff" * SECTOR_BYTES
_PLAIN_STARTS: Final = bytes([0, *range(0x80, 0x100)])

_crc32c = google_crc32c.value


class Place(msgspec.Struct, frozen=True):
    """The position of the next batch, and the values expected in its header.

    ``chain`` is the header CRC of the previous batch, or 0 for the first.
    """

    segment: int
    segment_size: int
    offset: int
    batch: int
    chain: int


class DecodedBatch(msgspec.Struct, frozen=True):
    """A verified batch. ``size`` is its size on disk, and ``crc`` is its header CRC."""

    payload: bytes | bytearray
    sealed: bool
    size: int
    crc: int


class Unwritten(msgspec.Struct, frozen=True):
    """The absence of a batch. ``torn`` means that its header was written but not all sectors."""

    torn: bool


def sentinel_count(length: int) -> int:
    """Return the number of sentinels in a payload of ``length`` bytes."""
    return (
        (length - FIRST_SENTINEL + SENTINEL_STRIDE - 1) // SENTINEL_STRIDE
        if length > FIRST_SENTINEL
        else 0
    )


def batch_size(length: int) -> int:
    """Return the sector-aligned size on disk of a batch with a ``length``-byte payload."""
    size = HEADER_BYTES + length + sentinel_count(length)
    return size + -size % SECTOR_BYTES


def encode_batch(
    parts: Sequence[bytes],
    length: int,
    place: Place,
    flags: int = 0,
    encryptor: Encryptor | None = None,
) -> tuple[bytes, bytes, int]:
    """Frame a payload.

    Args:
        parts: The chunks of the payload.
        length: The total size of ``parts``.
        place: The position at which the batch will be written.
        flags: ``FLAG_SEAL`` or 0.
        encryptor: Encrypts the payload, which adds ``OVERHEAD_BYTES`` to it.

    Returns:
        The header, the body, and the header CRC for the next batch to chain to.
    """
    version = FORMAT
    if encryptor is not None:
        parts = encryptor.encrypt(b"".join(parts), _position(place))
        version, length = ENCRYPTED_FORMAT, length + OVERHEAD_BYTES
    count = sentinel_count(length)
    padding = -(HEADER_BYTES + length + count) % SECTOR_BYTES
    if count:
        # Join once, with space for the saved bits. A large payload is copied twice in total,
        # because the CRC function accepts only bytes.
        buffer = bytearray().join(
            (
                *parts,
                _PADDING[:count] if count <= SECTOR_BYTES else b"\xff" * count,
                _PADDING[:padding],
            )
        )
        plain = buffer[FIRST_SENTINEL:length:SENTINEL_STRIDE]
        buffer[FIRST_SENTINEL:length:SENTINEL_STRIDE] = plain.translate(_WITH_TOP_BIT)
        buffer[length : length + count] = plain.translate(_BIT)
        body = bytes(buffer)
    else:
        body = b"".join((*parts, _PADDING[:padding]))
    fields = _HEADER.pack(
        MAGIC,
        version,
        flags,
        place.segment,
        place.batch,
        place.segment_size,
        length,
        _crc32c(body),
        place.chain,
    )
    crc = _crc32c(fields)
    return fields + _CRC.pack(crc), body, crc


def _position(place: Place) -> bytes:
    return _POSITION.pack(MAGIC, place.segment, place.batch, place.chain)


def decode_batch(
    data: bytes, place: Place, file: str, keys: Keyring = NO_KEYS
) -> DecodedBatch | Unwritten:
    """Decode the batch at ``place.offset`` in a segment.

    Args:
        data: The entire segment.
        place: The position and expected header values.
        file: The segment's path, for error messages.
        keys: Decrypts the payload, if it is encrypted.

    Returns:
        The batch, or ``Unwritten`` if it was never completely written.

    Raises:
        CorruptError: The batch was corrupted after it was written.
        EncryptionKeyError: The batch is intact, but its key is missing or wrong.
        FormatError: The format version is unsupported.
    """
    offset = place.offset
    if data[offset : offset + 4] == b"\0\0\0\0":
        if data[offset : offset + SECTOR_BYTES] != _ZERO_SECTOR:
            raise CorruptError(
                file, offset, "a batch's magic number is zeroed, but its sector is not"
            )
        return Unwritten(torn=False)
    header = data[offset : offset + HEADER_BYTES]
    length, body_crc, crc, flags = decode_batch_header(header, place, len(data), file)
    size = batch_size(length)
    if offset + size > len(data):
        raise CorruptError(file, offset, "a batch extends past the end of its segment")
    start = offset + HEADER_BYTES
    body = data[start : offset + size]
    if _crc32c(body) != body_crc:
        for sector in range(offset + SECTOR_BYTES, offset + size, SECTOR_BYTES):
            # Check the first byte before comparing the whole sector.
            if not data[sector] and data[sector : sector + SECTOR_BYTES] == _ZERO_SECTOR:
                return Unwritten(torn=True)
        raise CorruptError(file, start, f"batch {place.batch} fails its checksum")
    payload = _without_sentinels(body, length)
    if header[4] == ENCRYPTED_FORMAT:
        payload = keys.decrypt(payload, _position(place), file)
    return DecodedBatch(payload, flags == FLAG_SEAL, size, crc)


def decode_batch_header(
    header: bytes, place: Place, size: int, file: str
) -> tuple[int, int, int, int]:
    """Decode and verify a batch header.

    Args:
        header: The header bytes.
        place: The position and expected header values.
        size: The actual segment size in bytes.
        file: The segment's path, for error messages.

    Returns:
        The payload length, body CRC, header CRC and flags.

    Raises:
        CorruptError: The header is corrupt or out of place.
        FormatError: The format version is unsupported.
    """
    offset = place.offset
    magic, version, flags, segment, batch, segment_size, length, body_crc, chain = (
        _HEADER.unpack_from(header)
    )
    (crc,) = _CRC.unpack_from(header, _HEADER.size)
    if magic != MAGIC or crc != _crc32c(header[: _HEADER.size]):
        raise CorruptError(file, offset, "a batch's header fails its checksum")
    if version not in (FORMAT, ENCRYPTED_FORMAT):
        raise FormatError(file, version, ENCRYPTED_FORMAT)
    if segment_size != size:
        reason = (
            f"the segment had {segment_size} bytes when the batch was written, but now has {size}"
        )
        raise CorruptError(file, min(segment_size, size), reason)
    if (segment, batch, chain) != (place.segment, place.batch, place.chain):
        reason = (
            f"found batch {batch} of segment {segment}, "
            f"expected batch {place.batch} of segment {place.segment}"
            if (segment, batch) != (place.segment, place.batch)
            else f"batch {batch} does not chain to the previous batch"
        )
        raise CorruptError(file, offset, reason)
    return length, body_crc, crc, flags


def peek_place(data: bytes) -> tuple[int, int]:
    """Return the batch number and chain from a segment's first header, without verifying it."""
    fields = _HEADER.unpack_from(data)
    return fields[4], fields[8]


def peek_key_id(data: bytes) -> bytes | None:
    """Return the ID of the key of a segment, from its first sector and without verifying it.

    All batches of a segment have the same key. The result is empty if they are not encrypted, and
    None if the segment is unused.
    """
    if not any(data):
        return None
    is_encrypted = data[4:5] == bytes([ENCRYPTED_FORMAT])
    return data[HEADER_BYTES : HEADER_BYTES + KEY_ID_BYTES] if is_encrypted else b""


def find_batch(data: bytes, offset: int, number: int, newer_than: int) -> Place | None:
    """Scan a segment for a batch with a valid header.

    Args:
        data: The entire segment.
        offset: The sector-aligned offset to start at.
        number: The segment number.
        newer_than: Skip batches with this number or lower.

    Returns:
        The position of the first match, or None. The body is not verified.
    """
    for start in range(offset, len(data) - HEADER_BYTES, SECTOR_BYTES):
        if data[start : start + 4] != MAGIC:
            continue
        fields = _HEADER.unpack_from(data, start)
        place = Place(number, len(data), start, fields[4], fields[8])
        with suppress(CorruptError, FormatError):
            decode_batch_header(data[start : start + HEADER_BYTES], place, len(data), "")
            if place.batch > newer_than:
                return place
    return None


def check_no_later_batches(data: bytes, offset: int, file: str) -> None:
    """Check that no batch follows the end of the log at ``offset``.

    A batch is written only after the previous one is synced. Remnants of one torn batch are
    expected, but the start of a later batch proves that the missing one was once durable.

    Raises:
        CorruptError: A later batch exists.
    """
    starts = data[offset + SECTOR_BYTES :: SECTOR_BYTES]
    if starts.translate(None, _PLAIN_STARTS):
        sector = next(i for i, byte in enumerate(starts) if 0 < byte < 0x80)
        later_offset = offset + (sector + 1) * SECTOR_BYTES
        reason = f"the batch at byte {offset} is missing, but this one was written after it"
        raise CorruptError(file, later_offset, reason)


def _without_sentinels(body: bytes, length: int) -> bytes | bytearray:
    count = sentinel_count(length)
    if not count:
        return body[:length]
    buffer = bytearray(memoryview(body)[:length])
    sentinels = int.from_bytes(buffer[FIRST_SENTINEL::SENTINEL_STRIDE], "little")
    mask = int.from_bytes(body[length : length + count].translate(_MASK), "little")
    buffer[FIRST_SENTINEL::SENTINEL_STRIDE] = (sentinels & mask).to_bytes(count, "little")
    return buffer


_METADATA: Final = 1
_HARD_STATE: Final = 2
_ENTRIES: Final = 3
_SNAPSHOT_MARK: Final = 4

_RECORD: Final = struct.Struct("<BxxxI")
_COUNT: Final = struct.Struct("<I")
_METADATA_BODY: Final = struct.Struct("<QQQ")
_HARD_STATE_BODY: Final = struct.Struct("<QQQ")
_MARK_BODY: Final = struct.Struct("<QQ?")

ENTRY_OVERHEAD_BYTES: Final = 4
"""The per-entry overhead in a run."""


class Metadata(msgspec.Struct, frozen=True):
    """The log's owner. ``incarnation`` counts how often it was opened; ``bootstrap`` is opaque."""

    cluster_id: int
    member_id: int
    incarnation: int = 0
    bootstrap: bytes = b""


class Mark(msgspec.Struct, frozen=True):
    """A marker for a durable snapshot. ``log_kept`` is true if later entries are kept."""

    meta: SnapshotMeta
    log_kept: bool


type Record = Metadata | HardState | Mark | list[Entry]
"""A decoded record. A list is a run of entries."""


class RecordError(Exception):
    """A payload passed its checksum but is malformed. The reader adds the file and offset."""


def encode_metadata(metadata: Metadata) -> bytes:
    """Encode a metadata record."""
    body = (
        _METADATA_BODY.pack(metadata.cluster_id, metadata.member_id, metadata.incarnation)
        + metadata.bootstrap
    )
    return _RECORD.pack(_METADATA, len(body)) + body


def encode_hard_state(state: HardState) -> bytes:
    """Encode a hard state record."""
    return _RECORD.pack(_HARD_STATE, _HARD_STATE_BODY.size) + _HARD_STATE_BODY.pack(
        state.term, state.voted_for, state.commit_index
    )


def encode_mark(mark: Mark) -> bytes:
    """Encode a snapshot mark record."""
    meta = mark.meta
    body = _MARK_BODY.pack(meta.index, meta.term, mark.log_kept) + encode_configuration(
        meta.configuration
    )
    return _RECORD.pack(_SNAPSHOT_MARK, len(body)) + body


def encode_run_header(encoded: Sequence[bytes]) -> bytes:
    """Encode the header that precedes a run of encoded entries."""
    lengths = [*map(len, encoded)]
    count = len(lengths)
    content = _COUNT.size * (count + 1) + sum(lengths)
    return struct.pack(f"<BxxxII{count}I", _ENTRIES, content, count, *lengths)


def decode_records(payload: bytes | bytearray) -> Iterator[Record]:
    """Yield the records of a payload in order.

    Raises:
        RecordError: A record is truncated, unknown or invalid.
    """
    offset = 0
    end = len(payload)
    view = memoryview(payload)
    while offset < end:
        if end - offset < _RECORD.size:
            raise RecordError("a record's header is truncated")
        kind, length = _RECORD.unpack_from(payload, offset)
        start = offset + _RECORD.size
        offset = start + length
        if offset > end:
            raise RecordError("a record extends past the end of its batch")
        content = view[start:offset]
        try:
            yield (
                _decode_run(content) if kind == _ENTRIES else _decode_content(kind, bytes(content))
            )
        except struct.error as error:
            raise RecordError(f"a record of kind {kind} is truncated") from error
        except CodecError as error:
            raise RecordError(str(error)) from error


def _decode_content(kind: int, content: bytes) -> Record:
    if kind == _HARD_STATE:
        term, voted_for, commit_index = _HARD_STATE_BODY.unpack(content)
        return HardState(Term(term), NodeId(voted_for), Index(commit_index))
    if kind == _SNAPSHOT_MARK:
        index, term, log_kept = _MARK_BODY.unpack_from(content)
        configuration = decode_configuration(content[_MARK_BODY.size :])
        return Mark(SnapshotMeta(Index(index), Term(term), configuration), log_kept)
    if kind == _METADATA:
        cluster_id, member_id, incarnation = _METADATA_BODY.unpack_from(content)
        return Metadata(cluster_id, member_id, incarnation, content[_METADATA_BODY.size :])
    # New record kinds require a new format number, so this cannot come from a newer version.
    raise RecordError(f"unknown record kind {kind}")


def _decode_run(content: memoryview) -> list[Entry]:
    (count,) = _COUNT.unpack_from(content)
    lengths = struct.unpack_from(f"<{count}I", content, _COUNT.size)
    offset = _COUNT.size * (count + 1)
    if offset + sum(lengths) != len(content):
        raise RecordError("a run's lengths do not add up")
    entries = []
    for length in lengths:
        entries.append(decode_entry(bytes(content[offset : offset + length])))
        offset += length
    if any(after.index != before.index + 1 for before, after in pairwise(entries)):
        raise RecordError("a run's entries are not consecutive")
    return entries
