"""The queue of pending writes, batch assembly, and the resulting shape of the log."""

from bisect import bisect_right
from collections import deque
from collections.abc import Sequence
from itertools import pairwise

import msgspec

from raft.types import Entry, HardState, Seq, SnapshotMeta
from wal.format import (
    ENTRY_OVERHEAD_BYTES,
    Mark,
    encode_hard_state,
    encode_mark,
    encode_run_header,
)

ITEM_OVERHEAD_BYTES = 64
"""An upper bound on the size of an item's hard state and run header."""


class _Item:
    """All or part of one ``persist`` call. ``seq`` is None unless this is the last part."""

    __slots__ = ("encoded", "first_index", "hard_state", "mark", "rolls", "seq", "size")

    def __init__(
        self,
        seq: Seq | None,
        hard_state: HardState | None,
        encoded: list[bytes],
        first_index: int,
        mark: Mark | None,
        *,
        rolls: bool = False,
    ) -> None:
        self.rolls = rolls
        self.seq = seq
        self.hard_state = hard_state
        self.encoded = encoded
        self.first_index = first_index
        self.mark = mark
        self.size = (
            sum(map(len, encoded)) + ENTRY_OVERHEAD_BYTES * len(encoded) + ITEM_OVERHEAD_BYTES
        )

    @property
    def divisible(self) -> bool:
        """Whether the item can be split across batches.

        Entries after a mark that keeps the log are being rewritten. If the segment with the
        originals has been removed, recovery could mistake a partial rewrite for a truncation.
        """
        kept = self.mark is not None and self.mark.log_kept
        return len(self.encoded) > 1 and not kept and not self.rolls


class Outgoing(msgspec.Struct, frozen=True):
    """An assembled batch.

    Attributes:
        parts: The payload chunks, ``length`` bytes in total.
        size: The batch's accounted size in the queue.
        last_index: The highest entry index, or 0 if there are no entries.
        seq: The sequence number that this batch completes, if any.
        hard_state: The latest hard state in the batch.
        mark: The latest snapshot mark in the batch.
        rolls: Whether the batch starts a new segment that supersedes all earlier ones.
    """

    parts: list[bytes]
    length: int
    size: int
    last_index: int
    seq: Seq | None
    hard_state: HardState | None
    mark: Mark | None
    rolls: bool


class WriteQueue:
    """A FIFO queue of writes. A batch exceeds ``bytes_max`` only for an indivisible item."""

    __slots__ = ("_items", "bytes_max")

    def __init__(self, bytes_max: int) -> None:
        self._items: deque[_Item] = deque()
        self.bytes_max = bytes_max

    def __bool__(self) -> bool:
        return bool(self._items)

    def clear(self) -> None:
        """Discard all queued writes."""
        self._items.clear()

    def add(
        self,
        seq: Seq,
        hard_state: HardState | None,
        entries: Sequence[Entry],
        mark: Mark | None,
        *,
        rolls: bool = False,
    ) -> int:
        """Queue one write and return its accounted size."""
        encoded = [entry.encoded for entry in entries]
        first_index = entries[0].index if encoded else 0
        item = _Item(seq, hard_state, encoded, first_index, mark, rolls=rolls)
        self._items.append(item)
        return item.size

    def assemble(self, written: HardState) -> Outgoing:
        """Assemble the next batch from a non-empty queue.

        Args:
            written: The hard state most recently written.
        """
        items = self._items
        parts: list[bytes] = []
        run: list[bytes] = []
        size = run_end = last_index = 0
        seq = hard_state = mark = None
        rolls = False
        while items:
            item = items[0]
            if size and (item.rolls or size + item.size > self.bytes_max):
                break
            if item.size > self.bytes_max and item.divisible:
                item = self._split(item, written)
            else:
                items.popleft()
            size += item.size
            if item.rolls:
                rolls = True
            if item.mark is not None:
                # The mark goes after the entries of earlier calls and before those of its own.
                _close_run(parts, run)
                parts.append(encode_mark(item.mark))
                mark = item.mark
            if item.encoded:
                if item.first_index != run_end:
                    _close_run(parts, run)
                run += item.encoded
                run_end = item.first_index + len(item.encoded)
                last_index = max(last_index, run_end - 1)
            if item.hard_state is not None:
                hard_state = item.hard_state
            if item.seq is not None:
                seq = item.seq
        _close_run(parts, run)
        if hard_state is not None:
            # Only the latest is needed, because a batch is atomic.
            parts.append(encode_hard_state(hard_state))
        length = sum(map(len, parts))
        return Outgoing(parts, length, size, last_index, seq, hard_state, mark, rolls)

    def _split(self, item: _Item, written: HardState) -> _Item:
        """Split one batch off the front of an item, leaving the rest at the head of the queue.

        The term and vote go first, because an entry must not be durable before its term. The commit
        index goes last, because one beyond the end of the log would look like a lost tail.
        """
        size = ITEM_OVERHEAD_BYTES
        count = 0
        for encoded in item.encoded:
            size += len(encoded) + ENTRY_OVERHEAD_BYTES
            if count and size > self.bytes_max:
                break
            count += 1
        assert count < len(item.encoded), "only oversized items are split"
        state = item.hard_state
        front_state = (
            None if state is None else HardState(state.term, state.voted_for, written.commit_index)
        )
        front = _Item(None, front_state, item.encoded[:count], item.first_index, item.mark)
        rest = _Item(item.seq, state, item.encoded[count:], item.first_index + count, None)
        # Count the overhead once, with the last part, so that the accounting balances.
        front.size -= ITEM_OVERHEAD_BYTES
        self._items[0] = rest
        return front


def _close_run(parts: list[bytes], run: list[bytes]) -> None:
    if run:
        parts.append(encode_run_header(run))
        parts += run
        run.clear()


class LogShape:
    """The bounds and terms of the log as it will be once the queue is written.

    This is enough to decide whether the entries after a snapshot mark are kept. Terms never
    decrease along a log (Raft §5.4.1), so a few runs describe all of it.

    Attributes:
        last_index: The index of the last entry.
        mark_index: The index of the newest marked snapshot.
    """

    __slots__ = ("_starts", "_terms", "last_index", "mark_index")

    def __init__(self, mark: SnapshotMeta | None, entries: Sequence[Entry]) -> None:
        self.mark_index: int = 0 if mark is None else mark.index
        self.last_index = self.mark_index
        self._starts: list[int] = []
        self._terms: list[int] = []
        if entries:
            self.append(entries)

    def append(self, entries: Sequence[Entry]) -> None:
        """Append consecutive entries, replacing any at or after their first index."""
        first = entries[0]
        index: int = first.index
        assert self.mark_index < index <= self.last_index + 1, (
            "entries continue the log or replace its end"
        )
        starts, terms = self._starts, self._terms
        if index <= self.last_index:
            kept = bisect_right(starts, index - 1)
            del starts[kept:], terms[kept:]
        if not terms or terms[-1] != first.term:
            starts.append(index)
            terms.append(first.term)
        if entries[-1].term != first.term:
            for before, after in pairwise(entries):
                if before.term != after.term:
                    starts.append(after.index)
                    terms.append(after.term)
        self.last_index = entries[-1].index

    def mark(self, meta: SnapshotMeta) -> bool:
        """Record a newer snapshot, and return whether later entries are kept (Raft §7)."""
        index = meta.index
        assert index > self.mark_index, "a mark moves forward"
        kept = index <= self.last_index and self._term_at(index) == meta.term
        self.mark_index = index
        if not kept:
            self.last_index = index
            self._starts.clear()
            self._terms.clear()
            return False
        covered = bisect_right(self._starts, index) - 1
        del self._starts[:covered], self._terms[:covered]
        self._starts[0] = index
        return True

    def _term_at(self, index: int) -> int:
        return self._terms[bisect_right(self._starts, index) - 1]
