"""Tests that corrupt logs are rejected and torn tails truncated, without losing
acknowledged data.
"""

from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raft.types import Entry
from tests.support.memory_disk import MemoryDisk
from tests.wal.support import DIRECTORY, Node, entries, entry, mark, segments, state
from wal.errors import CorruptError, ForeignError, FormatError
from wal.interfaces import SECTOR_BYTES
from wal.options import WalOptions
from wal.recovery import Recovered
from wal.segment import segment_path

# The entry count and data of each batch, including zeros.
batches = st.lists(
    st.tuples(
        st.integers(1, 4),
        st.sampled_from([b"", b"v" * 300, bytes(600), bytes(1500), b"\x80" + bytes(1200)]),
    ),
    min_size=1,
    max_size=12,
)
damages = st.sampled_from(["flip", "zero", "garble", "cut"])


class _Log:
    """A log written batch by batch, and the location of its last batch."""

    def __init__(self, shape: list[tuple[int, bytes]], *, clean: bool) -> None:
        self.disk = MemoryDisk()
        # Large enough that each write is one batch on disk.
        self.node = Node(
            self.disk, options=WalOptions(segment_bytes=16 << 10, batch_bytes_max=8 << 10)
        )
        self.entries: list[Entry] = []
        self.before_last = 0
        before: dict[str, bytes] = {}
        for count, data in shape:
            before = {path: self.disk.content(path) for path in segments(self.disk)}
            self.before_last = len(self.entries)
            first = self.before_last + 1
            added = entries(first, first + count - 1, data=data)
            self.node.write(added, state(1, commit_index=self.before_last))
            self.entries += added
        self.last_batch = {
            (path, sector)
            for path in segments(self.disk)
            for sector in range(len(self.disk.content(path)) // SECTOR_BYTES)
            if _sector(self.disk.content(path), sector) != _sector(before.get(path, b""), sector)
            and any(_sector(self.disk.content(path), sector))
        }
        if clean:
            self.node.close()
        self.disk.crash(Random(0))


def _sector(content: bytes, sector: int) -> bytes:
    return content[sector * SECTOR_BYTES : (sector + 1) * SECTOR_BYTES]


def _damage(log: _Log, kind: str, data: st.DataObject) -> tuple[str, int]:
    """Corrupt one sector of one segment and return its location."""
    disk = log.disk
    path = data.draw(st.sampled_from(segments(disk)))
    size = len(disk.content(path))
    used = len(disk.content(path).rstrip(b"\0")) // SECTOR_BYTES
    sector = data.draw(st.integers(0, min(used + 2, size // SECTOR_BYTES - 1)))
    start = sector * SECTOR_BYTES
    if kind == "flip":
        offset = start + data.draw(st.integers(0, SECTOR_BYTES - 1))
        disk.flip(path, offset, data.draw(st.integers(1, 255)))
    elif kind == "zero":
        disk.overwrite(path, start, bytes(SECTOR_BYTES))
    elif kind == "garble":
        seed = data.draw(st.integers(0, 255))
        disk.overwrite(path, start, Random(seed).randbytes(SECTOR_BYTES))
    else:
        disk.cut(path, start + data.draw(st.integers(0, SECTOR_BYTES - 1)))
    return path, sector


def _open(disk: MemoryDisk) -> tuple[Recovered | None, CorruptError | None]:
    try:
        return Node(disk, metadata=None).recovered, None
    except CorruptError as rejection:
        return None, rejection


@settings(max_examples=4 * settings().max_examples)
@given(batches, damages, st.booleans(), st.data())
def test_one_corrupt_sector_is_detected_or_harmless(
    shape: list[tuple[int, bytes]], kind: str, clean: bool, data: st.DataObject
) -> None:
    log = _Log(shape, clean=clean)
    place = _damage(log, kind, data)
    recovered, rejection = _open(log.disk)
    if rejection is not None:
        assert rejection.file.startswith(DIRECTORY)
        assert 0 <= rejection.offset <= 4 * 16 * 1024
        assert rejection.advice
        return
    assert recovered is not None
    if recovered.entries != log.entries:
        # A zeroed sector in the last batch looks like a torn write, unless the log was closed
        # cleanly.
        assert kind == "zero"
        assert place in log.last_batch
        assert not clean
        assert recovered.entries == log.entries[: log.before_last]


@settings(max_examples=3 * settings().max_examples)
@given(batches, st.data())
def test_torn_batch_is_dropped_and_earlier_ones_are_kept(
    shape: list[tuple[int, bytes]], data: st.DataObject
) -> None:
    log = _Log(shape, clean=False)
    # Only in the newest segment, because a seal is synced before any later write.
    newest = max(path for path, _sector in log.last_batch)
    last = sorted(place for place in log.last_batch if place[0] == newest)
    lost = data.draw(st.lists(st.sampled_from(last), min_size=1, unique=True))
    for path, sector in lost:
        log.disk.overwrite(path, sector * SECTOR_BYTES, bytes(SECTOR_BYTES))
    node = Node(log.disk, metadata=None)
    assert node.recovered.entries == log.entries[: log.before_last]
    # The log continues from there, with no remnant of the torn batch.
    more = entries(log.before_last + 1, log.before_last + 3, term=2)
    node.write(more, state(2))
    log.disk.crash(Random(0))
    again = Node(log.disk, metadata=None).recovered
    assert again.entries == log.entries[: log.before_last] + more


def test_a_missing_batch_before_a_later_one_is_corruption() -> None:
    log = _Log([(1, b"a"), (1, b"b"), (1, b"c")], clean=False)
    path = segments(log.disk)[0]
    (sector,) = {sector for _path, sector in log.last_batch}
    log.disk.overwrite(path, (sector - 1) * SECTOR_BYTES, bytes(SECTOR_BYTES))
    with pytest.raises(CorruptError, match="was written after it") as caught:
        Node(log.disk)
    assert (caught.value.file, caught.value.offset) == (path, sector * SECTOR_BYTES)


def test_missing_tail_after_a_clean_shutdown_is_corruption() -> None:
    log = _Log([(1, b"a"), (1, b"b")], clean=True)
    ((path, sector),) = log.last_batch
    log.disk.overwrite(path, sector * SECTOR_BYTES, bytes(SECTOR_BYTES))
    with pytest.raises(CorruptError, match="the log was closed at") as caught:
        Node(log.disk)
    assert caught.value.file == path


@pytest.mark.parametrize("offset", range(40))
def test_corrupt_clean_shutdown_marker_is_rejected(offset: int) -> None:
    log = _Log([(1, b"a")], clean=True)
    log.disk.flip(f"{DIRECTORY}/clean", offset, 0x10)
    with pytest.raises((CorruptError, FormatError)):
        Node(log.disk)


def test_header_with_only_its_magic_zeroed_is_corruption() -> None:
    log = _Log([(1, b"a"), (1, b"b")], clean=False)
    ((path, sector),) = log.last_batch
    log.disk.overwrite(path, sector * SECTOR_BYTES, bytes(4))
    with pytest.raises(CorruptError, match="magic number is zeroed"):
        Node(log.disk)


def test_data_in_a_segment_after_the_end_is_corruption() -> None:
    log = _Log([(1, b"a")], clean=False)
    spare = segments(log.disk)[-1]
    log.disk.flip(spare, 5000, 0x80)
    with pytest.raises(CorruptError, match="the log ends in segment 1") as caught:
        Node(log.disk)
    assert caught.value.file == spare


def test_batch_after_a_seal_is_corruption() -> None:
    log = _Log([(4, bytes(1500))] * 4, clean=False)
    first = segments(log.disk)[0]
    end = len(log.disk.content(first).rstrip(b"\0"))
    assert end < len(log.disk.content(first))
    log.disk.overwrite(first, end, b"K")
    with pytest.raises(CorruptError) as caught:
        Node(log.disk)
    assert (caught.value.file, caught.value.offset) == (first, end)


def test_missing_segment_is_corruption() -> None:
    shape = [(4, b"v" * 900)] * 12
    count = len(segments(_Log(shape, clean=False).disk))
    rejected = 0
    for gone in range(1, count + 1):
        log = _Log(shape, clean=False)
        log.disk.remove(segment_path(DIRECTORY, gone))
        recovered, rejection = _open(log.disk)
        if recovered is not None:
            assert recovered.entries == log.entries
        if rejection is not None:
            rejected += 1
            # A missing first segment shows only through its missing entries.
            assert rejection.file == segment_path(DIRECTORY, 2 if gone == 1 else gone)
    # The last one was a spare.
    assert rejected == count - 1


@pytest.mark.parametrize(
    "name", ["backup.wal", "000000000000000A.wal", "1.wal", "0000000000000000.wal"]
)
def test_possibly_renamed_segment_is_rejected(name: str) -> None:
    disk = MemoryDisk()
    Node(disk).close()
    disk.create(f"{DIRECTORY}/{name}").close()
    with pytest.raises(ForeignError, match="If this file was renamed, restore its name"):
        Node(disk)


def test_unrelated_files_are_ignored() -> None:
    disk = MemoryDisk()
    Node(disk).close()
    for name in (
        "0000000000000000-0000000000000000.wal",
        ".0000000000000001.wal.swp",
        "0000000000000001.wal~",
        ".DS_Store",
        "lost+found/#12",
    ):
        disk.create(f"{DIRECTORY}/{name}").close()
    before = disk.list(DIRECTORY)
    assert Node(disk).recovered.clean
    assert {*before} - {*disk.list(DIRECTORY)} == {"clean"}


def test_corrupt_entry_in_an_intact_batch_is_rejected() -> None:
    # The entry was corrupted in memory, so only its own checksum detects it.
    disk = MemoryDisk()
    node = Node(disk)
    broken = entry(1)
    node.write([Entry(broken.index, broken.term, broken.kind, broken.encoded[:-1] + b"?")])
    disk.crash(Random(0))
    with pytest.raises(CorruptError, match="has invalid contents"):
        Node(disk)


def test_commit_index_beyond_the_end_is_rejected() -> None:
    disk = MemoryDisk()
    node = Node(disk)
    node.write(entries(1, 3), state(1, commit_index=4))
    disk.crash(Random(0))
    with pytest.raises(CorruptError, match="commit index is 4"):
        Node(disk)


def test_missing_first_segment_matters_only_if_no_snapshot_covers_it() -> None:
    disk = MemoryDisk()
    node = Node(disk)
    for first in range(1, 40, 4):
        node.write(entries(first, first + 3, data=b"v" * 900))
    node.write(snapshot_mark=mark(20))
    disk.remove(segment_path(DIRECTORY, 1))
    node.close()
    node = Node(disk)
    assert [found.index for found in node.recovered.entries] == list(range(21, 41))
    node.close()
    for path in segments(disk)[:2]:
        disk.remove(path)
    with pytest.raises(CorruptError, match="entries 21 to 36 are missing"):
        Node(disk)
