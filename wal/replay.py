"""Reconstructs the Raft log and hard state from WAL records."""

from typing import Final, Protocol

import msgspec

from raft.types import Entry, HardState, Index, NodeId, SnapshotMeta, Term
from wal.format import Mark, Metadata, Record, RecordError

HELD_BYTES: Final = 16 << 20
"""With a consumer, a replay holds one to two times this much of the committed log."""
_ENTRY_MEMORY_BYTES: Final = 160


class Consumer(Protocol):
    """Takes over the older part of a long log, so that recovery need not hold it."""

    def skip_index(self) -> int:
        """Return the index of the consumer's snapshot, up to which the log need not be read."""

    def on_skipped(self) -> None:
        """Note that the recovery will lack segments before that index."""

    def consume(self, metadata: Metadata, entries: list[Entry]) -> None:
        """Take consecutive committed entries, which the snapshot may cover."""


class Fallback(msgspec.Struct, frozen=True):
    """The recovery point if the newest snapshot is corrupt: the previous snapshot (None for the
    start of the log) and the entries between the two.
    """

    snapshot_mark: SnapshotMeta | None
    entries: list[Entry]


class Replay:
    """Applies records in write order.

    Args:
        metadata: The log's metadata, if known from earlier batches.
        mark: The newest snapshot mark in those batches.
        keep_covered: Whether to keep entries that a later snapshot covers. Disables the fallback.
        consumer: Takes over the older entries of a long log. They are then missing from ``entries``
            and the fallback, and the consumer must check that they continue its snapshot.

    ``state_known`` and ``end_known`` are true once the records alone determine the latest hard
    state and the end of the log. A run of entries determines the end, as does a mark that discards
    the log, unless it merely repeats an earlier mark at the start of a segment.
    """

    __slots__ = (
        "_consumed_index",
        "_consumer",
        "_held_index",
        "_keep_covered",
        "_new_bytes",
        "_opening",
        "consumed",
        "end_known",
        "entries",
        "fallback",
        "hard_state",
        "mark",
        "metadata",
        "state_known",
    )

    def __init__(
        self,
        metadata: Metadata | None = None,
        mark: SnapshotMeta | None = None,
        *,
        keep_covered: bool = False,
        consumer: Consumer | None = None,
    ) -> None:
        self._consumer = consumer
        self.consumed: Entry | None = None
        """The last entry that was passed on."""
        self._consumed_index = 0
        self._held_index = 0
        """The end of the log when entries were last passed on."""
        self._new_bytes = 0
        self._keep_covered = keep_covered
        self.metadata = metadata
        self.hard_state = HardState(Term(0), NodeId(0), Index(0))
        self.mark = mark
        self.state_known = False
        self.end_known = False
        self._opening = False
        self.entries: list[Entry] = []
        self.fallback: Fallback | None = None

    def feed(self, record: Record) -> None:
        """Apply the next record."""
        if isinstance(record, list):
            self._append(record)
        elif isinstance(record, HardState):
            self.hard_state = record
            self.state_known = True
        elif isinstance(record, Mark):
            self._mark(record)
        else:
            self.metadata = record
            self._opening = True

    def end_batch(self) -> None:
        """Pass older entries to the consumer. The commit index is valid only between batches."""
        entries = self.entries
        if self._new_bytes < HELD_BYTES or not (self._consumer and self.metadata and entries):
            return
        # Keep the last entry, which later runs are checked against.
        upto = min(self._held_index, self.hard_state.commit_index, entries[-1].index - 1)
        self._new_bytes, self._held_index = 0, entries[-1].index
        count = upto - entries[0].index + 1
        if count > 0:
            self.consumed, self._consumed_index = entries[count - 1], upto
            self._consumer.consume(self.metadata, entries[:count])
            del entries[:count]
            self.fallback = None

    @property
    def base_index(self) -> int:
        """The index up to which a snapshot or the consumer has the entries."""
        return max(self._consumed_index, self.mark.index if self.mark is not None else 0)

    def behind(self, lost_batches: int) -> Replay:
        """Return a replay for the records after a gap of ``lost_batches``.

        Each lost batch may have recorded a new incarnation, whose number must not be reused.
        """
        metadata = self.metadata
        if metadata is not None:
            incarnation = metadata.incarnation + lost_batches
            metadata = msgspec.structs.replace(metadata, incarnation=incarnation)
        return Replay(metadata, self.mark, keep_covered=self._keep_covered)

    def last_index(self) -> int:
        """Return the last index in the log or snapshot."""
        if self.entries:
            return self.entries[-1].index
        return self.mark.index if self.mark is not None else 0

    @property
    def gapless(self) -> bool:
        """Whether the entries follow the snapshot without a gap."""
        return not self.entries or self.entries[0].index <= self.base_index + 1

    def _append(self, run: list[Entry]) -> None:
        if not run:
            return
        self.end_known = True
        first = run[0].index
        if self.mark is not None and first <= self.mark.index:
            raise RecordError(
                f"entry {first} was written after a snapshot that covers {self.mark.index}"
            )
        if first <= self._consumed_index:
            # Committed entries can only be rewritten unchanged.
            self._append(run[self._consumed_index - first + 1 :])
            return
        self._new_bytes += sum([len(entry.encoded) + _ENTRY_MEMORY_BYTES for entry in run])
        entries = self.entries
        if entries:
            if first > entries[-1].index + 1:
                raise RecordError(f"entry {first} follows entry {entries[-1].index}")
            _merge(entries, run)
        else:
            # The first run may start anywhere: earlier entries may be in a removed segment that a
            # later mark covers.
            entries.extend(run)

    def _mark(self, mark: Mark) -> None:
        index = mark.meta.index
        ends, self._opening = not mark.log_kept and not self._opening, False
        if self.mark is not None and index <= self.mark.index:
            if mark.meta != self.mark:
                raise RecordError(
                    f"a snapshot at {index} was marked after one at {self.mark.index}"
                )
            if ends:
                self._end()
            return
        previous, self.mark = self.mark, mark.meta
        entries = self.entries
        self.fallback = None
        if ends:
            self._end()
        elif not mark.log_kept:
            entries.clear()
        elif entries and not (self._keep_covered and index <= entries[-1].index):
            covered = entries[: max(0, index - entries[0].index + 1)]
            del entries[: len(covered)]
            base = previous.index if previous is not None else 0
            if covered and covered[0].index == base + 1 and covered[-1].index == index:
                self.fallback = Fallback(previous, covered)

    def _end(self) -> None:
        """End the log at the snapshot."""
        self.entries.clear()
        self.fallback = None
        self.end_known = True


def _merge(entries: list[Entry], run: list[Entry]) -> None:
    """Merge a run that overlaps or directly follows ``entries``.

    Entries with the same index and term are identical (Log Matching, Raft §5.3) and cause no
    truncation. Otherwise an interrupted rewrite would lose entries that were acknowledged when
    first written. The first entry with a different term truncates the log at its index.
    """
    first = run[0].index
    start = entries[0].index
    low = max(first, start)
    upto = min(run[-1].index, entries[-1].index) + 1
    same: int = low
    while same < upto and entries[same - start].term == run[same - first].term:
        if entries[same - start] != run[same - first]:
            raise RecordError(f"entry {same} was written twice in one term with different contents")
        same += 1
    if same < upto or run[-1].index < start:
        del entries[same - start :]
    # The run restores entries from a removed segment.
    if first < start:
        entries[:0] = run[: start - first]
    entries.extend(run[max(same, low) - first :])
