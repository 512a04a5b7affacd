"""Tests for snapshot marks, segment removal, and failing or full disks."""

import errno
import os
from random import Random

import pytest

from tests.support.memory_disk import MemoryDisk
from tests.wal.support import (
    DIRECTORY,
    METADATA,
    OPTIONS,
    Node,
    entries,
    entry,
    mark,
    reopened,
    segments,
    state,
)
from wal.errors import DiskError, DiskFullError
from wal.format import Metadata
from wal.options import WalOptions
from wal.scrub import scrub_segment

EIO = OSError(errno.EIO, "input/output error")
EMFILE = OSError(errno.EMFILE, "Too many open files")


class _Shared(MemoryDisk):
    """A memory disk that counts pauses."""

    def __init__(self) -> None:
        super().__init__()
        self.rests = 0

    def rest(self, seconds: float) -> None:
        self.rests += 1


@pytest.mark.parametrize(
    ("written_bytes", "rests"),
    [
        pytest.param(0, 3, id="little is written"),
        pytest.param(1100 << 10, 1, id="half of the segment in use is written"),
        pytest.param(3 << 20, 0, id="a batch waits for the next segment"),
    ],
)
def test_preallocation_is_throttled_unless_the_segment_is_needed_soon(
    written_bytes: int, rests: int
) -> None:
    disk = _Shared()
    node = Node(disk, options=WalOptions(segment_bytes=2 << 20))
    node.persist(entries(1, 1, data=bytes(written_bytes)))
    disk.run_next("wal-prepare")
    # The segment has four chunks.
    assert disk.rests == rests
    disk.run_pending()
    assert node.persisted == [1]


def test_preallocation_is_throttled_while_a_spare_is_ready() -> None:
    disk = _Shared()
    node = Node(disk, options=WalOptions(segment_bytes=2 << 20))
    disk.run_next("wal-prepare")
    disk.rests = 0
    node.persist(entries(1, 1, data=bytes(1100 << 10)))
    disk.run_next("wal-prepare")
    assert disk.rests == 4
    assert len(segments(disk)) == 3


# ---------------------------------------------------------------------- snapshots and segments


def test_raft_s7_matching_snapshot_keeps_later_entries() -> None:
    node = Node(MemoryDisk())
    node.write(entries(1, 10), state(1, 1, 10))
    node.write(snapshot_mark=mark(6, 1))
    recovered = reopened(node).recovered
    assert recovered.snapshot_mark == mark(6, 1)
    assert recovered.entries == entries(7, 10)


@pytest.mark.parametrize("index", [6, 10, 15])
def test_raft_s7_conflicting_snapshot_discards_the_log(index: int) -> None:
    node = Node(MemoryDisk())
    node.write(entries(1, 10))
    node.write(entries(index + 1, index + 2, term=2), state(2, 1, index), mark(index, 2))
    recovered = reopened(node).recovered
    assert recovered.snapshot_mark == mark(index, 2)
    assert recovered.entries == entries(index + 1, index + 2, term=2)


def test_discarded_entries_stay_discarded_after_segment_removal() -> None:
    # A snapshot at 6 conflicts with entries 1 to 12. Once the segment with entry 6 is removed, only
    # the mark records that 7 to 12 were discarded.
    node = Node(MemoryDisk())
    for index in range(1, 25):
        node.write(entries(index, index, data=b"v" * 1500))
    node.write(hard_state=state(2, 1, 6), snapshot_mark=mark(6, 2))
    before = len(segments(node.disk))
    node.wal.release(6)
    node.disk.run_pending()
    assert len(segments(node.disk)) <= before
    recovered = reopened(node).recovered
    assert (recovered.snapshot_mark, recovered.entries) == (mark(6, 2), [])


def test_outdated_mark_is_ignored() -> None:
    node = Node(MemoryDisk())
    node.write(entries(1, 10))
    node.write(snapshot_mark=mark(8))
    assert node.wal.grown_bytes == 0
    node.write(snapshot_mark=mark(5))
    assert node.persisted == [1, 2, 3]
    recovered = reopened(node).recovered
    assert (recovered.snapshot_mark, recovered.entries) == (mark(8), entries(9, 10))


def test_growth_counts_from_the_newest_mark_also_after_a_restart() -> None:
    node = Node(MemoryDisk())
    node.write(entries(1, 10, data=b"v" * 100))
    node.write(snapshot_mark=mark(6))
    node.write(entries(11, 12, data=b"v" * 100))
    assert node.wal.grown_bytes == 2 * 128
    node = reopened(node)
    assert node.wal.grown_bytes == 6 * 128


@pytest.mark.parametrize("grown_bytes", [1, 511, 512, 2819, 20_000])
def test_partially_grown_segment_is_recovered(grown_bytes: int) -> None:
    node = Node(MemoryDisk())
    node.write(entries(1, 3))
    # The power fails while the segment grows for a huge batch, which can leave any file size.
    spare = node.disk.open(segments(node.disk)[-1])
    spare.write((bytes(grown_bytes),), spare.size())
    spare.sync()
    spare.close()
    node = reopened(node)
    for index in range(4, 30):
        node.write([entry(index, data=b"v" * 3_000)])
    for written in node.wal.written():
        assert sum(scrub_segment(node.disk, DIRECTORY, written)) > 0
    node.write([entry(30, data=b"v" * 40_000)])
    node = reopened(node)
    node.write(entries(31, 32))
    node.close()
    assert reopened(node).recovered.last_index == 32


def _long_log() -> Node:
    node = Node(MemoryDisk())
    for index in range(1, 61):
        node.write(entries(index, index, data=b"v" * 1000), state(1, 1, index))
    assert len(segments(node.disk)) >= 6
    return node


def test_release_removes_only_segments_covered_by_a_durable_mark() -> None:
    node = _long_log()
    before = segments(node.disk)
    node.wal.release(60)
    node.disk.run_pending()
    # Without a mark nothing is covered, regardless of the requested index.
    assert segments(node.disk) == before
    node.persist(snapshot_mark=mark(40))
    node.wal.release(40)
    # The mark is not durable yet.
    node.disk.run_pending()
    assert segments(node.disk) == before
    oldest = node.wal.written()[0].number
    node.wal.release(40)
    assert oldest not in [each.number for each in node.wal.written()]
    assert node.wal.has_file(oldest)
    node.disk.run_pending()
    assert not node.wal.has_file(oldest)
    assert len(segments(node.disk)) < len(before)
    node = reopened(node)
    assert [found.index for found in node.recovered.entries] == list(range(41, 61))
    assert node.recovered.hard_state == state(1, 1, 60)
    assert node.recovered.snapshot_mark == mark(40)
    assert node.recovered.metadata.incarnation == 2


def test_releasing_everything_keeps_metadata_state_and_mark() -> None:
    node = _long_log()
    node.write(snapshot_mark=mark(60))
    node.wal.release(60)
    node.disk.run_pending()
    # The one in use, the next, and the spare one.
    assert len(segments(node.disk)) == 3
    node = reopened(node)
    assert node.recovered.entries == []
    assert (node.recovered.snapshot_mark, node.recovered.hard_state) == (mark(60), state(1, 1, 60))
    assert node.recovered.metadata == Metadata(0xC1, 0x42, 2, METADATA.bootstrap)


def test_segment_is_kept_until_the_next_has_its_opening_records() -> None:
    node = Node(MemoryDisk())
    index = 0
    while node.wal._tail.fits(2500):
        index += 1
        node.write(entries(index, index, data=b"v" * 1000), state(7, 1, index))
    node.write(snapshot_mark=mark(index))
    assert len(node.wal._segments) == 1
    # This batch starts the next segment. Until it is durable, only the first segment has the
    # metadata, state and mark.
    node.persist(entries(index + 1, index + 1, data=b"v" * 3000))
    node.wal.release(index)
    node.disk.run_next("wal-prepare")
    node.disk.crash(Random(0))
    node = Node(node.disk, metadata=None)
    assert node.recovered.snapshot_mark == mark(index)
    assert node.recovered.hard_state == state(7, 1, index)


# ------------------------------------------------------------------------------------ failures


@pytest.mark.parametrize("step", ["write", "sync"])
def test_failed_write_or_sync_stops_the_log(step: str) -> None:
    disk = MemoryDisk()
    node = Node(disk)
    node.write(entries(1, 1))
    disk.run_pending()
    node.persist(entries(2, 2))
    node.persist(entries(3, 3))
    disk.failures[step] = EIO
    disk.run_pending()
    assert node.persisted == [1]
    assert [type(error) for error in node.failures] == [DiskError]
    # Nothing more is written or acknowledged, and the failure is reported once.
    syncs = disk.syncs
    node.persist(entries(4, 4))
    node.wal.release(1)
    disk.run_pending()
    assert (disk.syncs, node.persisted, len(node.failures)) == (syncs, [1], 1)
    node.close()
    assert node.closed == node.failures
    # The directory is unlocked and holds at least the acknowledged writes.
    disk.crash(Random(1))
    assert Node(disk).recovered.entries[:1] == entries(1, 1)


@pytest.mark.parametrize("when", ["before", "on the spot"])
def test_failure_during_close_is_reported_once(when: str) -> None:
    disk = MemoryDisk()
    node = Node(disk)
    disk.run_pending()
    node.persist(entries(1, 1))
    if when == "before":
        node.wal.close(node.closed.append)
    else:
        node.wal._on_failed = lambda _error: node.wal.close(node.closed.append)
    disk.failures["sync"] = EIO
    disk.run_pending()
    assert [type(error) for error in node.closed] == [DiskError]
    assert not Node(disk).recovered.clean


def test_failed_preallocation_stops_the_log_unless_the_disk_is_full() -> None:
    disk = MemoryDisk()
    node = Node(disk)
    disk.failures["sync"] = EIO
    disk.run_next("wal-prepare")
    assert [type(error) for error in node.failures] == [DiskError]


def test_full_disk_is_reported_while_spares_still_accept_writes() -> None:
    disk = MemoryDisk()
    node = Node(disk)
    disk.run_pending()
    disk.capacity_bytes = disk.used_bytes()
    index = 0
    while not node.wal.disk_full:
        index += 1
        node.write(entries(index, index, data=b"v" * 1000))
    assert node.persisted[-1] == index
    full_at = index
    for index in range(full_at + 1, full_at + 60):
        node.write(entries(index, index, data=b"v" * 1000))
    # A whole segment was written after the report. The log then stalls without failing.
    assert node.persisted[-1] - full_at >= 12
    stalled = node.persisted[-1]
    assert stalled < index
    assert node.failures == []
    assert node.wal.queued_bytes > 0
    node.wal.retry_space()
    disk.run_pending()
    assert (node.persisted[-1], node.wal.disk_full) == (stalled, True)
    # Once space is freed, the writes resume in order.
    disk.capacity_bytes = None
    node.wal.retry_space()
    disk.run_pending()
    assert (node.persisted[-1], node.wal.disk_full, node.wal.queued_bytes) == (index, False, 0)
    assert len(reopened(node).recovered.entries) == index


@pytest.mark.parametrize("step", ["create", "sync_directory"])
def test_preallocation_is_retried_after_a_lack_of_descriptors(step: str) -> None:
    disk = MemoryDisk()
    node = Node(disk)
    disk.failures[step] = EMFILE
    disk.run_pending()
    assert "Too many open files (raise the open file limit" in str(node.wal.spares.full)
    node.wal.retry_space()
    disk.run_pending()
    assert (node.wal.disk_full, node.failures) == (False, [])
    for index in range(1, 41):
        node.write(entries(index, index, data=b"v" * 1000))
    assert len(reopened(node).recovered.entries) == 40


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT])
def test_lack_of_inodes_or_quota_is_not_blamed_on_bytes(number: int) -> None:
    disk = MemoryDisk(capacity_bytes=200 << 20)
    node = Node(disk)
    disk.failures["create"] = OSError(number, os.strerror(number))
    disk.run_pending()
    message = str(node.wal.spares.full)
    assert os.strerror(number) in message
    assert "df -i" in message
    assert "are needed" not in message
    node.wal.retry_space()
    disk.run_pending()
    assert (node.wal.disk_full, node.failures) == (False, [])


@pytest.mark.parametrize("step", ["remove", "sync_directory"])
def test_removal_without_descriptors_leaves_no_gap(step: str) -> None:
    node = _long_log()
    node.write(snapshot_mark=mark(60))
    before = segments(node.disk)
    node.disk.failures[step] = EMFILE
    node.wal.release(30)
    node.wal.release(60)
    node.disk.run_pending()
    after = segments(node.disk)
    assert (node.failures, node.disk.failures, node.wal.has_file(1)) == ([], {}, False)
    assert after == before[-len(after) :] != before
    assert reopened(node).recovered.snapshot_mark == mark(60)


def test_released_segments_free_space_on_a_full_disk() -> None:
    node = _long_log()
    node.disk.capacity_bytes = node.disk.used_bytes()
    node.write(snapshot_mark=mark(60))
    index = 60
    while not node.wal.disk_full:
        index += 1
        node.write(entries(index, index, data=b"v" * 1000))
    node.wal.release(60)
    node.disk.run_pending()
    assert not node.wal.disk_full


def test_close_on_a_full_disk_reports_unwritten_data() -> None:
    disk = MemoryDisk()
    node = Node(disk)
    disk.run_pending()
    disk.capacity_bytes = disk.used_bytes()
    index = 0
    while node.wal.queued_bytes == 0:
        index += 1
        node.write(entries(index, index, data=b"v" * 1000))
    node.close()
    assert [type(error) for error in node.closed] == [DiskFullError]
    disk.capacity_bytes = None
    recovered = Node(disk).recovered
    assert (len(recovered.entries), recovered.clean) == (node.persisted[-1], False)


def test_exception_in_a_job_stops_the_log() -> None:
    disk = MemoryDisk()
    node = Node(disk)
    node.persist(entries(1, 1))
    node.wal._tail.file.close()
    node.wal._on_written(ZeroDivisionError("ours"))
    assert "ours" in str(node.failures[0])
    assert isinstance(node.failures[0].__cause__, ZeroDivisionError)


def test_segments_shrink_with_free_space_and_are_recovered_together() -> None:
    disk = MemoryDisk(capacity_bytes=1 << 20)
    options = WalOptions(segment_bytes=64 << 10, segment_bytes_min=8 << 10, batch_bytes_max=4096)
    node = Node(disk, options=options)
    index = 0
    while not node.wal.disk_full:
        index += 1
        node.write(entries(index, index, data=b"v" * 1000))
    sizes = [len(disk.content(path)) for path in segments(disk)]
    assert sizes == sorted(sizes, reverse=True)
    assert {*sizes} == {size << 10 for size in (64, 32, 16, 8)}
    assert disk.free_bytes(DIRECTORY) < 8 << 10
    disk.crash(Random(1))
    # The configured size does not matter for recovery.
    assert len(Node(disk, metadata=None, options=OPTIONS).recovered.entries) == index


def test_snapshot_reserve_is_kept_until_the_log_stalls() -> None:
    disk = MemoryDisk(capacity_bytes=400 << 10)
    node = Node(disk)
    node.wal.spares.reserve_bytes = 100 << 10
    index = 0
    while not node.wal.queued_bytes:
        index += 1
        node.write(entries(index, index, data=b"v" * 1000))
    assert 100 << 10 <= disk.free_bytes(DIRECTORY) < 116 << 10
    assert "0.1 MiB free, and 0.1 MiB are needed" in str(node.wal.spares.full)
    assert "inodes" not in str(node.wal.spares.full)
    # Commands that free space must also go through the log.
    node.wal.retry_space()
    disk.run_pending()
    assert (node.wal.queued_bytes, node.wal.disk_full) == (0, True)
    assert node.persisted[-1] == index


def test_mark_that_has_space_is_written_without_more_space() -> None:
    verdicts = set()
    for seed in range(200):
        rng = Random(seed)
        disk = MemoryDisk(capacity_bytes=rng.randrange(48 << 10, 100 << 10))
        node = Node(disk)
        disk.run_pending()
        # The log finds its disk full, and gets more space only when it stalls.
        node.wal.spares.reserve_bytes = 1 << 20
        last, last_written = rng.randrange(1, 40), rng.randrange(40)
        for index in range(1, last + 1):
            send = node.write if index <= last_written else node.persist
            send(entries(index, index, data=bytes(rng.randrange(3500))))
        can_mark = node.wal.can_mark(mark(last), disk.free_bytes(DIRECTORY))
        node.persist([], snapshot_mark=mark(last))
        node.persist(entries(last + 1, last + 1, data=bytes(3500)))
        for _ in range(10):
            disk.run_pending()
            node.wal.retry_space()
        verdicts.add((can_mark, node.wal.mark_durable_index == last))
        assert node.wal.can_mark(mark(last), 0), "a snapshot needs no second mark"
    assert (True, False) not in verdicts
    assert verdicts >= {(True, True), (False, False)}
