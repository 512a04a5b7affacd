"""Helpers that write logs and reopen them after corruption."""

from random import Random

from raft.types import Entry, HardState, Index, NodeId, SnapshotMeta, Term
from tests.support.memory_disk import MemoryDisk
from tests.wal.support import Node, entries, mark, state
from wal.recovery import Recovered


def allow_gaps(_recovered: Recovered) -> None:
    """Accept an incomplete log, as a member that can restart mute does."""


def reopen(disk: MemoryDisk) -> Recovered:
    disk.crash(Random(1))
    return Node(disk, metadata=None, judge=allow_gaps).recovered


def over_segments(count: int = 60) -> Node:
    node = Node(MemoryDisk())
    for first in range(1, count, 4):
        node.write(entries(first, first + 3, data=b"v" * 900), state(1, commit_index=first - 1))
    return node


class WriteSequence:
    """A seeded, random sequence of writes like a member's."""

    def __init__(self, seed: int, steps: int) -> None:
        rng = Random(seed)
        self.node = Node(MemoryDisk())
        self.log: list[Entry] = []
        self.mark: SnapshotMeta | None = None
        self.state = HardState(Term(1), NodeId(1), Index(0))
        for _ in range(steps):
            rng.choice([self._append] * 6 + [self._cut, self._vote, self._mark] * 2 + [self._more])(
                rng
            )

    @property
    def last(self) -> int:
        base = 0 if self.mark is None else self.mark.index
        return self.log[-1].index if self.log else base

    def _write(self, added: list[Entry], marked: SnapshotMeta | None = None) -> None:
        self.node.write(added, self.state, marked)

    def _append(self, rng: Random) -> None:
        size = rng.choice([1, 200, 900])
        first = self.last + 1
        added = entries(first, first + rng.randrange(5), self.state.term, rng.randbytes(size))
        self.log += added
        self._write(added)

    def _cut(self, rng: Random) -> None:
        base = 0 if self.mark is None else self.mark.index
        keep = rng.randrange(base, self.last + 1)
        self.log = [entry for entry in self.log if entry.index <= keep]
        self.state = HardState(Term(self.state.term + 1), NodeId(0), Index(0))
        self._append(rng)

    def _vote(self, rng: Random) -> None:
        self.state = HardState(Term(self.state.term + 1), NodeId(rng.randrange(4)), Index(0))
        self._write([])

    def _mark(self, rng: Random) -> None:
        if self.log and rng.random() < 0.8:
            chosen = rng.choice(self.log)
            self.mark = mark(chosen.index, chosen.term)
            self.log = [entry for entry in self.log if entry.index > chosen.index]
            self._write([], self.mark)
            if rng.random() < 0.5:
                self.node.wal.release(chosen.index)
        else:
            self.mark = mark(self.last + rng.randrange(1, 9), self.state.term)
            self.log = []
            self._write([], self.mark)

    def _more(self, _rng: Random) -> None:
        self.node = Node(self.crashed(), metadata=None, judge=allow_gaps)
        assert self.node.recovered.entries == self.log

    def crashed(self) -> MemoryDisk:
        self.node.disk.run_pending()
        self.node.disk.crash(Random(1))
        return self.node.disk
