"""Tests for corruption before an intact tail: term, vote and last index survive, or open fails."""

from contextlib import suppress
from random import Random

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from tests.support.memory_disk import MemoryDisk, PowerCutError
from tests.wal.damage import WriteSequence, allow_gaps, over_segments, reopen
from tests.wal.support import DIRECTORY, METADATA, Node, entries, mark, segments, state
from wal.errors import CorruptError
from wal.format import Mark
from wal.interfaces import SECTOR_BYTES
from wal.replay import Replay
from wal.segment import segment_path


def place_of(disk: MemoryDisk, data: bytes) -> tuple[str, int]:
    """Return the file and offset of the first occurrence of ``data``."""
    for path in segments(disk):
        offset = disk.content(path).find(data)
        if offset >= 0:
            return path, offset
    raise AssertionError(f"{data!r} is nowhere")


def batches_of_one(strings: list[bytes]) -> Node:
    """Write one term-1 entry per batch, all in one segment."""
    node = Node(MemoryDisk())
    for index, text in enumerate(strings, 1):
        node.write(entries(index, index, data=text), state(1, commit_index=index - 1))
    return node


def test_corrupt_earlier_batch_leaves_term_vote_and_end_known() -> None:
    disk = batches_of_one([b"first", b"second", b"third"]).disk
    path, offset = place_of(disk, b"second")
    disk.flip(path, offset, 1)
    recovered = reopen(disk)
    assert not recovered.complete
    assert recovered.last_index == 3
    assert recovered.hard_state == state(1, commit_index=2)
    assert recovered.entries == []
    assert recovered.damage is not None
    assert (recovered.damage.file, recovered.damage.offset // SECTOR_BYTES) == (
        path,
        offset // SECTOR_BYTES,
    )


def test_recovery_is_repeatable_until_a_mark_covers_the_gap() -> None:
    disk = batches_of_one([b"first", b"second", b"third"]).disk
    disk.flip(*place_of(disk, b"second"), 1)
    for _ in range(3):
        recovered = reopen(disk)
        assert (recovered.complete, recovered.last_index) == (False, 3)
    disk.crash(Random(1))
    node = Node(disk, metadata=None, judge=allow_gaps)
    # Write what a mute member does: terms and votes, then a leader's snapshot.
    node.write(None, state(7, 0))
    recovered = reopen(disk)
    assert (recovered.complete, recovered.last_index) == (False, 3)
    assert recovered.hard_state == state(7, 0)
    disk.crash(Random(1))
    node = Node(disk, metadata=None, judge=allow_gaps)
    node.write(None, state(7, 0, 5), mark(5, 6))
    node.write(entries(6, 7, 7))
    for _ in range(2):
        recovered = reopen(disk)
        assert (recovered.complete, recovered.last_index) == (True, 7)
        assert recovered.snapshot_mark == mark(5, 6)
        assert recovered.entries == entries(6, 7, 7)


@pytest.mark.parametrize("steps", range(12))
def test_power_failure_during_open_changes_nothing(steps: int) -> None:
    node = over_segments()
    node.disk.flip(segments(node.disk)[1], 700, 1)
    node.disk.crash(Random(1))
    node.disk.steps_left = steps
    with suppress(PowerCutError):
        Node(node.disk, metadata=None, judge=allow_gaps)
    node.disk.crash(Random(steps))
    for _ in range(2):
        recovered = reopen(node.disk)
        assert (recovered.complete, recovered.last_index) == (False, 60)
        assert recovered.hard_state == state(1, commit_index=56)


@pytest.mark.parametrize("kind", ["the newest batch", "the newest hard state", "no entry behind"])
def test_log_is_rejected_if_term_vote_or_end_is_in_doubt(kind: str) -> None:
    node = batches_of_one([b"first", b"second"])
    if kind == "the newest batch":
        place = place_of(node.disk, b"second")
    elif kind == "the newest hard state":
        place = place_of(node.disk, b"second")
        # An entry is never written before its term, so the hard state must have been lost.
        node.write(entries(3, 3))
    else:
        place = place_of(node.disk, b"second")
        node.write(None, state(2, 3, 2))
    node.disk.flip(*place, 1)
    node.disk.crash(Random(1))
    with pytest.raises(CorruptError) as raised:
        Node(node.disk, metadata=None, judge=allow_gaps)
    assert raised.value.file == place[0]


def test_corrupt_segment_covered_by_a_mark_loses_nothing() -> None:
    node = over_segments()
    node.write(None, None, mark(30))
    for entry in entries(61, 100, data=b"w" * 900):
        node.write([entry], state(1, commit_index=60))
    first = segments(node.disk)[0]
    node.disk.overwrite(first, 0, Random(1).randbytes(9000))
    # The second segment's entries reach back to the mark.
    for _ in range(2):
        node.disk.crash(Random(1))
        node = Node(node.disk, metadata=None)
        recovered = node.recovered
        assert recovered.damage is not None
        assert (recovered.damage.file, recovered.damage.offset) == (first, 0)
        assert recovered.snapshot_mark == mark(30)
        assert [entry.index for entry in recovered.entries] == list(range(31, 101))
    node.wal.release(30)
    node.disk.run_pending()
    assert first not in segments(node.disk)
    assert reopen(node.disk).damage is None


def test_corrupt_segments_are_removed_once_a_mark_covers_the_end() -> None:
    node = over_segments()
    damaged = segments(node.disk)[1]
    node.disk.flip(damaged, 700, 1)
    node.disk.crash(Random(1))
    node = Node(node.disk, metadata=None, judge=allow_gaps)
    node.wal.release(10**6)
    node.disk.run_pending()
    assert damaged in segments(node.disk), "nothing covers it yet"
    node.write(None, state(2, 0, 60), mark(60, 2))
    node.wal.release(60)
    node.disk.run_pending()
    assert damaged not in segments(node.disk)
    assert segments(node.disk)[0] == segment_path(DIRECTORY, node.wal._segments[0].number)
    recovered = reopen(node.disk)
    assert recovered.damage is None
    assert recovered.snapshot_mark == mark(60, 2)


def test_misdirected_write_over_the_first_batch_does_not_mislead_recovery() -> None:
    node = over_segments()
    node.write(None, state(2, 0, 60))
    last = [segment_path(DIRECTORY, each.number) for each in node.wal.written()][-1]
    content = node.disk.content(last)
    newest = (len(content.rstrip(b"\0")) - 1) // SECTOR_BYTES * SECTOR_BYTES
    node.disk.overwrite(last, 0, content[newest : newest + SECTOR_BYTES])
    node.disk.crash(Random(1))
    node = Node(node.disk, metadata=None, judge=allow_gaps)
    assert not node.recovered.complete
    node.write(None, state(3, 0, 60), mark(60, 2))
    node.wal.release(60)
    node.disk.run_pending()
    # Only the earlier segments recorded which batch this one starts with.
    assert segments(node.disk)[0] == last
    for _ in range(2):
        recovered = reopen(node.disk)
        assert (recovered.complete, recovered.snapshot_mark) == (True, mark(60, 2))
        assert recovered.hard_state == state(3, 0, 60)


def test_no_segment_is_removed_while_entries_are_missing() -> None:
    node = over_segments()
    node.write(None, None, mark(10))
    node.disk.flip(segments(node.disk)[1], 700, 1)
    before = [segment_path(DIRECTORY, each.number) for each in node.wal.written()]
    node.disk.crash(Random(1))
    node = Node(node.disk, metadata=None, judge=allow_gaps)
    assert not node.recovered.complete
    node.wal.release(10)
    node.disk.run_pending()
    assert set(before) <= set(segments(node.disk))


def test_repeated_mark_at_a_segment_start_does_not_determine_the_end() -> None:
    """The mark is a repeat, and the entries after it are in the corrupt segment."""
    node = Node(MemoryDisk())
    node.write(entries(1, 3), state(1))
    node.write(None, None, mark(9, 1))
    count = len(node.wal._segments)
    node.write(entries(10, 10, data=b"acknowledged"))
    index = 11
    while len(node.wal._segments) == count:
        node.write(None, state(index))
        index += 1
        # Write only hard states, so that the next segment starts without entries.
        assert index < 100
    node.disk.flip(*place_of(node.disk, b"acknowledged"), 1)
    node.disk.crash(Random(1))
    with pytest.raises(CorruptError):
        Node(node.disk, metadata=None, judge=allow_gaps)


def test_discarding_mark_determines_the_end_unless_it_is_a_repeat() -> None:
    replay = Replay()
    for record in (METADATA, state(1), Mark(mark(9), log_kept=False)):
        replay.feed(record)
    known = [replay.end_known]
    replay.feed(Mark(mark(9), log_kept=False))
    assert [*known, replay.end_known] == [False, True]
    replay = Replay(METADATA, mark(3))
    replay.feed(Mark(mark(9), log_kept=False))
    assert replay.end_known


def test_incarnation_in_a_corrupt_batch_is_not_reused() -> None:
    node = batches_of_one([b"first"])
    before = segments(node.disk)[0]
    used = len(node.disk.content(before).rstrip(b"\0"))
    node.disk.crash(Random(1))
    node = Node(node.disk, metadata=None)
    incarnation = node.wal.metadata.incarnation
    node.write(entries(2, 3), state(1))
    node.disk.flip(before, -(-used // SECTOR_BYTES) * SECTOR_BYTES + 50, 1)
    recovered = reopen(node.disk)
    assert recovered.damage is not None
    assert recovered.metadata.incarnation > incarnation


@settings(max_examples=6 * settings().max_examples)
@given(
    st.integers(0, 2**32),
    st.integers(1, 60),
    st.sampled_from(["flip", "garble", "cut", "misplace"]),
)
def test_d3_corruption_is_rejected_or_leaves_term_vote_and_end_known(
    seed: int, steps: int, kind: str
) -> None:
    writes = WriteSequence(seed, steps)
    disk = writes.crashed()
    incarnation = writes.node.wal.metadata.incarnation
    rng = Random(seed + 1)
    path = rng.choice(segments(disk))
    used = max(1, len(disk.content(path).rstrip(b"\0")))
    offset = rng.randrange(used)
    if kind == "flip":
        disk.flip(path, offset, rng.randrange(1, 256))
    elif kind == "cut":
        disk.cut(path, offset)
    else:
        sector = rng.randbytes(SECTOR_BYTES)
        if kind == "misplace":
            other = segments(disk)[0]
            written = disk.content(other).rstrip(b"\0")
            start = rng.randrange(len(written)) // SECTOR_BYTES * SECTOR_BYTES
            sector = disk.content(other)[start : start + SECTOR_BYTES]
            assume((other, start) != (path, offset // SECTOR_BYTES * SECTOR_BYTES))
        disk.overwrite(path, offset // SECTOR_BYTES * SECTOR_BYTES, sector)
    try:
        node = Node(disk, metadata=None, judge=allow_gaps)
    except CorruptError:
        return
    recovered = node.recovered
    assert recovered.hard_state == writes.state
    assert recovered.last_index == writes.last
    assert recovered.metadata.incarnation > incarnation
    if recovered.complete:
        base = 0 if recovered.snapshot_mark is None else recovered.snapshot_mark.index
        newest = 0 if writes.mark is None else writes.mark.index
        assert base <= newest
        behind = [entry for entry in recovered.entries if entry.index > newest]
        assert behind == writes.log
    else:
        assert recovered.entries == []
        assert recovered.damage is not None
