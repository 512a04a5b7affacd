"""Tests for the encoding of batches and records, and for corruption detection."""

import struct

import google_crc32c
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raft.types import Entry, Seq
from tests.wal.support import entries, mark, state
from wal.errors import CorruptError, FormatError
from wal.format import (
    FIRST_SENTINEL,
    FLAG_SEAL,
    HEADER_BYTES,
    SENTINEL_STRIDE,
    DecodedBatch,
    Mark,
    Metadata,
    Place,
    Record,
    RecordError,
    Unwritten,
    batch_size,
    check_no_later_batches,
    decode_batch,
    decode_records,
    encode_batch,
    encode_hard_state,
    encode_mark,
    encode_metadata,
    encode_run_header,
)
from wal.interfaces import SECTOR_BYTES
from wal.replay import Replay
from wal.write_queue import WriteQueue

SEGMENT_BYTES = 16 * 1024
PLACE = Place(segment=3, segment_size=SEGMENT_BYTES, offset=1024, batch=7, chain=0xDEADBEEF)

# Payloads with lengths near sentinel and sector boundaries, including zeros.
payloads = st.one_of(
    st.binary(max_size=2000),
    st.integers(0, 4096).map(bytes),
    st.builds(
        lambda before, zeros, after: before + bytes(zeros) + after,
        st.binary(max_size=600),
        st.integers(0, 3000),
        st.binary(max_size=600),
    ),
    st.sampled_from(
        [FIRST_SENTINEL - 1, FIRST_SENTINEL, FIRST_SENTINEL + 1, FIRST_SENTINEL + SENTINEL_STRIDE]
    ).map(lambda length: b"\x80" * length),
    # The payload ends just before, at or just after a sector boundary.
    st.builds(
        lambda sectors, more: bytes(sectors * SECTOR_BYTES - HEADER_BYTES + more),
        st.integers(1, 8),
        st.integers(-20, 1),
    ),
)


def _on_disk(payload: bytes, place: Place = PLACE, flags: int = 0) -> bytearray:
    header, body, _crc = encode_batch([payload], len(payload), place, flags)
    segment = bytearray(place.segment_size)
    segment[place.offset : place.offset + len(header) + len(body)] = header + body
    return segment


def test_golden_bytes_of_a_short_batch() -> None:
    header, body, crc = encode_batch([b"abc", b"def"], 6, PLACE)
    fields = bytes.fromhex(
        "4b57414c"  # "KWAL"
        "0100 0000"  # format 1, no flags
        "0300000000000000"  # segment 3
        "0700000000000000"  # batch 7
        "0040000000000000"  # of 16 KiB
        "06000000"  # 6 bytes of payload
    )
    assert body == b"abcdef" + b"\xff" * (SECTOR_BYTES - HEADER_BYTES - 6)
    fields += struct.pack("<II", google_crc32c.value(body), 0xDEADBEEF)
    assert header == fields + struct.pack("<I", google_crc32c.value(fields))
    assert crc == google_crc32c.value(fields)
    assert header.hex() == (
        "4b57414c01000000030000000000000007000000000000000040000000000000"
        "0600000035fe9bc1efbeadde6bbef2e1"
    )


def test_golden_bytes_of_sentinels() -> None:
    # From the second sector on, every 256th byte has its top bit set and saved after the payload.
    payload = bytes(FIRST_SENTINEL) + b"\x01" + bytes(255) + b"\x81" + bytes(99)
    _header, body, _crc = encode_batch([payload], len(payload), PLACE)
    marked = bytes(FIRST_SENTINEL) + b"\x81" + bytes(255) + b"\x81" + bytes(99)
    assert body == marked + b"\xbf\xff" + b"\xff" * (512 - 356 - 2)


@given(payloads, st.sampled_from([0, FLAG_SEAL]))
def test_a_batch_reads_back(payload: bytes, flags: int) -> None:
    segment = _on_disk(payload, flags=flags)
    size = batch_size(len(payload))
    crc = encode_batch([payload], len(payload), PLACE, flags)[2]
    assert decode_batch(bytes(segment), PLACE, "f") == DecodedBatch(
        payload, flags == FLAG_SEAL, size, crc
    )
    assert not any(segment[PLACE.offset + size :])


@given(payloads)
def test_no_sector_is_zero_and_only_the_first_looks_like_a_header(
    payload: bytes,
) -> None:
    segment = _on_disk(payload)
    end = PLACE.offset + batch_size(len(payload))
    for start in range(PLACE.offset + SECTOR_BYTES, end, SECTOR_BYTES):
        # Two sentinels, so that one corrupt byte cannot make a sector look unwritten.
        assert segment[start] >= 0x80
        assert segment[start + SENTINEL_STRIDE] >= 0x80


@given(payloads, st.data())
def test_a_lost_sector_is_torn_and_any_other_damage_is_corruption(
    payload: bytes, data: st.DataObject
) -> None:
    segment = _on_disk(payload)
    sectors = batch_size(len(payload)) // SECTOR_BYTES
    sector = data.draw(st.integers(0, sectors - 1))
    start = PLACE.offset + sector * SECTOR_BYTES
    if data.draw(st.booleans()):
        segment[start : start + SECTOR_BYTES] = bytes(SECTOR_BYTES)
        assert decode_batch(bytes(segment), PLACE, "f") == Unwritten(torn=sector > 0)
    else:
        segment[start + data.draw(st.integers(0, SECTOR_BYTES - 1))] ^= data.draw(
            st.integers(1, 255)
        )
        with pytest.raises(CorruptError) as caught:
            decode_batch(bytes(segment), PLACE, "f")
        assert caught.value.file == "f"
        assert PLACE.offset <= caught.value.offset < PLACE.offset + sectors * SECTOR_BYTES
        assert caught.value.advice in str(caught.value)


@pytest.mark.parametrize(
    "other",
    [
        Place(4, SEGMENT_BYTES, 1024, 7, 0xDEADBEEF),
        Place(3, SEGMENT_BYTES, 1024, 8, 0xDEADBEEF),
        Place(3, SEGMENT_BYTES, 1024, 7, 0xDEADBEE0),
    ],
    ids=["segment", "batch", "chain"],
)
def test_misplaced_batch_is_corruption(other: Place) -> None:
    with pytest.raises(CorruptError):
        decode_batch(bytes(_on_disk(b"payload")), other, "f")


def test_truncated_segment_is_corruption() -> None:
    segment = _on_disk(b"payload")
    del segment[-SECTOR_BYTES:]
    with pytest.raises(CorruptError, match="had 16384 bytes"):
        decode_batch(bytes(segment), PLACE, "f")


def test_newer_format_is_distinguished_from_corruption() -> None:
    segment = _on_disk(b"payload")
    segment[PLACE.offset + 4] = 3
    with pytest.raises(CorruptError):
        decode_batch(bytes(segment), PLACE, "f")
    fields = bytes(segment[PLACE.offset : PLACE.offset + HEADER_BYTES - 4])
    struct.pack_into("<I", segment, PLACE.offset + HEADER_BYTES - 4, google_crc32c.value(fields))
    with pytest.raises(FormatError) as caught:
        decode_batch(bytes(segment), PLACE, "f")
    assert (caught.value.found, caught.value.supported) == (3, 2)


@given(payloads)
def test_remnants_of_a_torn_batch_pass_and_a_later_batch_does_not(payload: bytes) -> None:
    torn = _on_disk(payload)
    torn[PLACE.offset : PLACE.offset + SECTOR_BYTES] = bytes(SECTOR_BYTES)
    check_no_later_batches(bytes(torn), PLACE.offset, "f")
    after = PLACE.offset + batch_size(len(payload))
    later = Place(PLACE.segment, SEGMENT_BYTES, after, PLACE.batch + 1, 0)
    torn[after:] = _on_disk(b"later", later)[after:]
    with pytest.raises(CorruptError) as caught:
        check_no_later_batches(bytes(torn), PLACE.offset, "f")
    assert caught.value.offset == after


WHOLE: list[Record] = [
    Metadata(1, 2, 3, b"bootstrap"),
    state(4, 5, 6),
    entries(7, 9, term=4),
    Mark(mark(8, 4), log_kept=True),
    Mark(mark(9, 5), log_kept=False),
]


def _encode(record: Record) -> bytes:
    if isinstance(record, list):
        encoded = [each.encoded for each in record]
        return encode_run_header(encoded) + b"".join(encoded)
    if isinstance(record, Metadata):
        return encode_metadata(record)
    return encode_mark(record) if isinstance(record, Mark) else encode_hard_state(record)


def test_records_read_back() -> None:
    payload = b"".join(map(_encode, WHOLE))
    assert list(decode_records(payload)) == WHOLE
    assert list(decode_records(b"")) == []


@pytest.mark.parametrize("record", WHOLE, ids=["metadata", "state", "entries", "mark", "reset"])
def test_truncated_record_is_rejected(record: Record) -> None:
    payload = _encode(record)
    for length in range(1, len(payload)):
        with pytest.raises(RecordError):
            list(decode_records(payload[:length]))


@given(st.binary(max_size=80), st.integers(0, 255))
def test_malformed_record_raises_record_error(content: bytes, kind: int) -> None:
    payload = struct.pack("<BxxxI", kind, len(content)) + content
    try:
        (record,) = decode_records(payload)
    except RecordError:
        return
    assert _encode(record) == payload


def test_non_consecutive_run_is_rejected() -> None:
    gap = entries(1, 2) + entries(4, 4)
    with pytest.raises(RecordError, match="are not consecutive"):
        list(decode_records(_encode(gap)))


@pytest.mark.parametrize(
    ("records", "reason"),
    [
        ([entries(1, 2), entries(4, 4)], "entry 4 follows entry 2"),
        ([Mark(mark(5), log_kept=False), entries(5, 5)], "after a snapshot that covers 5"),
        ([Mark(mark(5), log_kept=False), Mark(mark(4), log_kept=True)], "marked after one at 5"),
    ],
    ids=["gap", "covered", "older"],
)
def test_inconsistent_records_are_rejected(records: list[Record], reason: str) -> None:
    replay = Replay()
    *good, bad = records
    for record in good:
        replay.feed(record)
    with pytest.raises(RecordError, match=reason):
        replay.feed(bad)


@pytest.mark.parametrize("bytes_max", [1, 100, 160, 200, 10_000])
def test_queue_preserves_order_for_any_batch_size(bytes_max: int) -> None:
    queue = WriteQueue(bytes_max)
    counted = 0
    for seq, first in enumerate(range(1, 13, 3), start=1):
        counted += queue.add(Seq(seq), state(1, 1, first), entries(first, first + 2), None)
    out: list[Entry] = []
    seqs: list[int | None] = []
    while queue:
        batch = queue.assemble(state(0, 0))
        assert batch.length == sum(map(len, batch.parts))
        for record in decode_records(b"".join(batch.parts)):
            if isinstance(record, list):
                out += record
        seqs.append(batch.seq)
        counted -= batch.size
    assert out == entries(1, 12)
    assert [seq for seq in seqs if seq is not None][-1] == 4
    assert counted == 0
