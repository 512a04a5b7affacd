"""Tests that any crash preserves acknowledged writes and recovers only requested states."""

from collections.abc import Callable
from contextlib import suppress
from random import Random

from hypothesis import given, settings
from hypothesis import strategies as st

from raft.types import Entry, HardState
from tests.support.memory_disk import MemoryDisk, PowerCutError
from tests.wal.support import OPTIONS, Node, entries, mark, state


class _Model:
    """The expected hard state, snapshot index and entries after each ``persist`` call."""

    def __init__(self) -> None:
        self.states: list[tuple[HardState, int, tuple[Entry, ...]]] = [(state(0, 0), 0, ())]
        self.acknowledged = 0
        self.large: set[int] = set()
        self.seq_of: dict[int, int] = {}

    @property
    def newest(self) -> tuple[HardState, int, tuple[Entry, ...]]:
        return self.states[-1]


def _step(node: Node, model: _Model, rng: Random) -> None:
    """Perform one random node operation."""
    hard_state, snapshot, log = model.newest
    last = snapshot + len(log)
    what = rng.randrange(7)
    term: int = hard_state.term
    added: list[Entry] = []
    new_mark = None
    if what <= 2:
        data = rng.choice([b"", b"v" * 200, bytes(800), bytes(6000)])
        data += bytes(rng.randrange(600))
        added = entries(last + 1, last + rng.randrange(1, 5), max(term, 1), data)
        log = (*log, *added)
    elif what == 3 and log:
        # A new leader overwrites the tail (Raft §5.3).
        first = rng.randrange(log[0].index, last + 1)
        term += 1
        added = entries(first, first + rng.randrange(3), term)
        log = (*log[: first - snapshot - 1], *added)
    elif what == 4 and log:
        # A local snapshot keeps the later entries.
        covered = rng.choice(log)
        new_mark = mark(covered.index, covered.term)
        log = log[covered.index - snapshot :]
        snapshot = covered.index
    elif what == 5:
        # A conflicting snapshot from the leader discards the log (Raft §7).
        term += 1
        snapshot = rng.randrange(snapshot + 1, last + 5)
        new_mark = mark(snapshot, term)
        log = ()
    elif what == 6 and log:
        # A matching snapshot from the leader keeps the suffix, which is rewritten.
        covered = rng.choice(log)
        new_mark = mark(covered.index, covered.term)
        log = log[covered.index - snapshot :]
        snapshot = covered.index
        added = list(log)
    if added and added[-1].term > term:
        term = added[-1].term
    hard_state = state(term, rng.randrange(4), snapshot + len(log))
    seq = node.persist(added, hard_state, new_mark)
    model.states.append((hard_state, snapshot, log))
    model.seq_of[seq] = len(model.states) - 1
    written_again = what == 6
    if (
        not written_again
        and sum(len(each.encoded) + 4 for each in added) > OPTIONS.batch_bytes_max - 64
    ):
        model.large.add(len(model.states) - 1)


def _recovered_state(node: Node) -> tuple[HardState, int, tuple[Entry, ...]]:
    recovered = node.recovered
    snapshot = recovered.snapshot_mark.index if recovered.snapshot_mark is not None else 0
    return recovered.hard_state, snapshot, tuple(recovered.entries)


def _agrees(model: _Model, recovered: tuple[HardState, int, tuple[Entry, ...]]) -> bool:
    """Return whether the recovered state is the acknowledged one or a later one.

    A call larger than a batch becomes durable in parts, so the next state may be partial: the new
    term and vote with some of the new entries.
    """
    if recovered in model.states[model.acknowledged :]:
        return True
    for begun in sorted(model.large):
        after = model.states[begun]
        if begun <= model.acknowledged or (recovered[0].term, recovered[0].voted_for) != (
            after[0].term,
            after[0].voted_for,
        ):
            continue
        if recovered[1] == after[1] and recovered[2] == after[2][: len(recovered[2])]:
            return True
    return False


@settings(max_examples=3 * settings().max_examples)
@given(st.integers(0, 2**32))
def test_acknowledged_writes_survive_crashes(seed: int) -> None:
    rng = Random(seed)
    disk = MemoryDisk()
    model = _Model()
    node = Node(disk)
    for boot in range(1, 5):
        assert node.recovered.metadata.incarnation == boot
        for _ in range(rng.randrange(25)):
            _step(node, model, rng)
            for _ in range(rng.randrange(3)):
                disk.run_next(rng.choice(["wal", "wal", "wal-prepare"]))
            for seq in node.persisted:
                model.acknowledged = max(model.acknowledged, model.seq_of[seq])
            node.persisted.clear()
            if rng.randrange(4) == 0:
                node.wal.release(model.newest[1])
        disk.crash(rng)
        node = Node(disk, metadata=None)
        recovered = _recovered_state(node)
        assert _agrees(model, recovered), f"{recovered} is not among the states asked for"
        # The next incarnation starts from the recovered state.
        model.states = [recovered]
        model.acknowledged = 0
        model.large.clear()
        model.seq_of.clear()


@given(st.integers(0, 2**32), st.integers(0, 60))
def test_power_failure_during_open_or_close_loses_nothing(seed: int, steps: int) -> None:
    rng = Random(seed)
    disk = MemoryDisk()
    node = Node(disk)
    log = entries(1, 12, data=b"v" * 1000)
    node.write(log, state(3, 2, 12))
    for _ in range(3):
        if rng.randrange(2):
            node.wal.close(node.closed.append)
        disk.steps_left = steps
        _ignoring_power_cuts(disk.run_pending)
        disk.crash(rng)
        disk.steps_left = rng.randrange(12)
        _ignoring_power_cuts(lambda: Node(disk))
        disk.crash(rng)
        node = Node(disk, metadata=None)
        assert node.recovered.entries == log
        assert node.recovered.hard_state == state(3, 2, 12)


@given(st.integers(0, 2**32), st.integers(0, 14))
def test_log_creation_is_atomic(seed: int, steps: int) -> None:
    disk = MemoryDisk()
    disk.steps_left = steps
    _ignoring_power_cuts(lambda: Node(disk))
    disk.crash(Random(seed))
    # With metadata it always opens, because the log is never half created.
    node = Node(disk)
    assert node.recovered.metadata.incarnation in (1, 2)
    assert node.recovered.entries == []


def _ignoring_power_cuts(job: Callable[[], object]) -> None:
    with suppress(PowerCutError):
        job()
