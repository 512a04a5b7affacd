"""Tests that scrubbing finds all corruption and that rewriting the log repairs it."""

from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raft.types import Seq
from tests.support.memory_disk import MemoryDisk
from tests.wal.damage import WriteSequence, allow_gaps, over_segments, reopen
from tests.wal.support import DIRECTORY, Node, entries, mark, segments, state
from wal.errors import CorruptError
from wal.options import WalOptions
from wal.scrub import CHUNK_BYTES, Written, scrub_segment, scrub_snapshot
from wal.segment import segment_path
from wal.snapshot_file import SnapshotWriter


def scrub(node: Node) -> int:
    """Scrub the whole log and return the number of bytes read."""
    return sum(
        length
        for written in node.wal.written()
        for length in scrub_segment(node.disk, DIRECTORY, written)
    )


def test_intact_log_is_read_completely() -> None:
    node = over_segments()
    *sealed, tail = node.wal.written()
    assert len(sealed) > 2
    size = len(node.disk.content(segments(node.disk)[0]))
    assert scrub(node) == len(sealed) * size + tail.end
    assert tail.end == len(node.disk.content(segment_path(DIRECTORY, tail.number)).rstrip(b"\0"))


def test_batches_larger_than_a_chunk_are_read_completely() -> None:
    options = WalOptions(segment_bytes=1 << 20, batch_bytes_max=1 << 20)
    node = Node(MemoryDisk(), options=options)
    for index, size in enumerate([10, 3 * CHUNK_BYTES, 100, CHUNK_BYTES, 5 * CHUNK_BYTES], 1):
        node.write(entries(index, index, data=b"v" * size))
    (tail,) = node.wal.written()
    lengths = list(scrub_segment(node.disk, DIRECTORY, tail))
    assert sum(lengths) == tail.end
    assert len(lengths) > 4


def test_in_flight_write_is_not_scrubbed() -> None:
    node = Node(MemoryDisk())
    node.write(entries(1, 1))
    (before,) = node.wal.written()
    node.persist(entries(2, 2))
    assert node.wal.written() == [before]
    node.disk.run_pending()
    assert node.wal.written()[0].end > before.end


@settings(max_examples=2 * settings().max_examples)
@given(st.integers(0, 2**32), st.integers(1, 60), st.integers(0, 2**32))
def test_any_corrupt_byte_is_detected(seed: int, steps: int, damage: int) -> None:
    writes = WriteSequence(seed, steps)
    node = writes.node
    node.disk.run_pending()
    assert scrub(node) > 0
    rng = Random(damage)
    written = rng.choice(node.wal.written())
    path = segment_path(DIRECTORY, written.number)
    offset = rng.randrange(written.end or len(node.disk.content(path)))
    node.disk.flip(path, offset, rng.randrange(1, 256))
    with pytest.raises(CorruptError) as found:
        scrub(node)
    assert found.value.file == path


@pytest.mark.parametrize("size", [0, 10, 700, 16 * 1024 - 512])
def test_truncated_segment_is_detected(size: int) -> None:
    node = over_segments()
    node.disk.cut(segments(node.disk)[1], size)
    with pytest.raises(CorruptError):
        scrub(node)


def test_segment_may_be_removed_before_or_during_a_scrub() -> None:
    node = over_segments()
    reading = scrub_segment(node.disk, DIRECTORY, Written(1, 0))
    read = next(reading)
    node.write(None, None, mark(60))
    node.wal.release(60)
    node.disk.run_pending()
    assert segment_path(DIRECTORY, 1) not in segments(node.disk)
    assert read + sum(reading) == 16 * 1024
    assert not list(scrub_segment(node.disk, DIRECTORY, Written(1, 0)))


def test_any_corrupt_snapshot_byte_is_detected() -> None:
    disk = MemoryDisk()
    writer = SnapshotWriter(disk, "snap", mark(9))
    for chunk in (b"a" * 100, b"b" * 300):
        writer.append(chunk)
    file = writer.finish()
    assert sum(scrub_snapshot(disk, file.path)) == 400
    for offset in range(file.size_bytes):
        disk.flip(file.path, offset, 4)
        with pytest.raises(CorruptError):
            list(scrub_snapshot(disk, file.path))
        disk.flip(file.path, offset, 4)
    assert not list(scrub_snapshot(disk, "snap/gone.snap"))


# ------------------------------------------------------------------------------- --- rewriting


@pytest.mark.parametrize("segment", [0, 2, -1])
@pytest.mark.parametrize("behind", [0, 1, 20])
def test_rewrite_removes_the_corrupt_segment_and_earlier_ones(segment: int, behind: int) -> None:
    node = over_segments()
    in_use = [segment_path(DIRECTORY, each.number) for each in node.wal.written()]
    damaged = in_use[segment]
    node.disk.flip(damaged, 700, 1)
    node.write(None, None, mark(60 - behind))
    kept = entries(61 - behind, 60, data=b"v" * 900)
    assert node.wal.rewrite_log(Seq(node.seq), kept, mark(60 - behind))
    node.disk.run_pending()
    assert not set(in_use) & set(segments(node.disk))
    assert scrub(node) > 0
    assert node.wal.queued_bytes == 0
    recovered = reopen(node.disk)
    assert recovered.damage is None
    assert (recovered.snapshot_mark, recovered.entries) == (mark(60 - behind), kept)
    assert recovered.hard_state == state(1, commit_index=56)


@pytest.mark.parametrize("behind", [0, 3])
def test_log_is_complete_once_the_rewrite_is_durable(behind: int) -> None:
    node = over_segments()
    damaged = segment_path(DIRECTORY, node.wal.written()[-1].number)
    # Corrupt the newest entries, so that the segment no longer determines the log's end.
    node.disk.flip(damaged, node.disk.content(damaged).rindex(b"v" * 100), 1)
    node.write(None, None, mark(60 - behind))
    kept = entries(61 - behind, 60, data=b"v" * 900)
    assert node.wal.rewrite_log(Seq(node.seq), kept, mark(60 - behind))
    node.disk.run_next("wal")
    assert damaged in segments(node.disk)
    node.disk.crash(Random(3))
    recovered = Node(node.disk, metadata=None).recovered
    assert recovered.damage is not None
    assert (recovered.entries, recovered.last_index) == (kept, 60)


def test_writes_continue_during_a_rewrite() -> None:
    node = over_segments()
    node.persist(None, None, mark(55))
    node.persist(entries(61, 62), state(2))
    kept = entries(56, 60, data=b"v" * 900) + entries(61, 62)
    assert node.wal.rewrite_log(Seq(node.seq), kept, mark(55))
    node.persist(entries(63, 64, 2), state(2, 1, 61))
    node.disk.run_pending()
    assert node.persisted[-1] == node.seq
    recovered = reopen(node.disk)
    assert recovered.entries == kept + entries(63, 64, 2)
    assert len(node.wal.written()) == 1


def test_rewrite_requires_the_newest_mark() -> None:
    node = over_segments()
    node.write(None, None, mark(55))
    assert not node.wal.rewrite_log(Seq(node.seq), entries(51, 60), mark(50))
    node.close()
    assert not node.wal.rewrite_log(Seq(node.seq), entries(56, 60), mark(55))


@settings(max_examples=2 * settings().max_examples)
@given(st.integers(0, 2**32), st.integers(0, 12), st.sampled_from([0, 3, 30]))
def test_power_failure_during_a_rewrite_leaves_the_old_or_new_log(
    seed: int, jobs: int, behind: int
) -> None:
    rng = Random(seed)
    node = over_segments()
    # Except in the last segment, this corruption leaves the term, vote and end known.
    damaged = rng.choice(node.wal.written())
    node.disk.flip(segment_path(DIRECTORY, damaged.number), 700, 1)
    node.persist(None, state(2), mark(60 - behind))
    kept = entries(61 - behind, 60, data=b"v" * 900)
    assert node.wal.rewrite_log(Seq(node.seq), kept, mark(60 - behind))
    for _ in range(jobs):
        busy = [lane for lane in node.disk.lanes if lane.jobs]
        if busy:
            rng.choice(busy).run_next()
    whole = len(node.wal.written()) == 1
    node.disk.crash(rng)
    try:
        recovered = Node(node.disk, metadata=None, judge=allow_gaps).recovered
    except CorruptError:
        assert not whole, "what is durable came to nothing"
        return
    assert recovered.last_index == 60
    assert recovered.complete or not whole
    if recovered.complete:
        marked = 0 if recovered.snapshot_mark is None else recovered.snapshot_mark.index
        assert [entry.index for entry in recovered.entries] == list(range(marked + 1, 61))
