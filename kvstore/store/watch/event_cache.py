"""A short-lived cache of log blocks, shared by lagging watchers.

Watchers tend to lag together, after a client reconnects or a large change. The first to read a
block builds its events, and the rest reuse them. Each block records its key range, so that watchers
of other keys skip it in two comparisons.
"""

from bisect import bisect_left
from typing import TYPE_CHECKING

from kvstore.store.watch.events import make_event
from kvstore.types import Event, KeyValue

if TYPE_CHECKING:
    from kvstore.store.watch.limits import WatchLimits
    from kvstore.store.watch.reader import LogReader


class Block:
    """Consecutive records and their lazily built events.

    Attributes:
        at_end: Whether the block reached the end of the log when it was read.
        next_revision: The first revision of the next block, which may start in this one.
        next_ordinal: The start of the next block, for blocks read from the log.
        log_end: The end of the log when the block was read.
    """

    __slots__ = (
        "_events",
        "_events_with_previous",
        "at_end",
        "key_max",
        "key_min",
        "keys",
        "log_end",
        "next_ordinal",
        "next_revision",
        "records",
        "revisions",
    )

    def __init__(
        self, records: list[KeyValue], next_ordinal: int, next_revision: int, log_end: int
    ) -> None:
        self.records = records
        self.keys = [record.key for record in records]
        self.revisions = [record.mod_revision for record in records]
        self.key_min = min(self.keys, default=b"")
        self.key_max = max(self.keys, default=b"")
        self.next_ordinal = next_ordinal
        self.next_revision = next_revision
        self.log_end = log_end
        self.at_end = next_ordinal >= log_end
        self._events: dict[int, Event] = {}
        self._events_with_previous: dict[int, Event] = {}

    def first_of(self, revision: int) -> int:
        """Return the position of the first record at or after a revision."""
        return bisect_left(self.revisions, revision)

    def event(self, position: int, reader: LogReader | None) -> Event:
        """Return the event for a record, including ``prev_kv`` if a reader is given."""
        cache = self._events if reader is None else self._events_with_previous
        event = cache.get(position)
        if event is None:
            event = cache[position] = make_event(self.records[position], reader)
        return event


class Blocks:
    """A cache of the most recently read blocks of one store."""

    __slots__ = ("_blocks", "_compacted_revision", "_limits", "_reader")

    def __init__(self, reader: LogReader, limits: WatchLimits) -> None:
        self._reader = reader
        self._limits = limits
        self._blocks: dict[int | tuple[bytes, int], Block] = {}
        self._compacted_revision = reader.compacted_revision

    def __len__(self) -> int:
        return len(self._blocks)

    def clear(self) -> None:
        """Drop all cached blocks, releasing their records."""
        self._blocks.clear()

    def of_log(self, ordinal: int) -> Block:
        """Return the block of the log that starts at an ordinal."""
        reader = self._reader
        log_end = reader.log_end
        block = self._lookup(ordinal, log_end)
        if block is None:
            records, next_ordinal = reader.log_slice(ordinal, self._limits.block_records)
            assert next_ordinal > ordinal or next_ordinal >= log_end, "log read made no progress"
            # The last revision may continue in the next block.
            next_revision = records[-1].mod_revision if records else 0
            block = self._insert(ordinal, Block(records, next_ordinal, next_revision, log_end))
        return block

    def of_key(self, key: bytes, revision: int) -> Block:
        """Return a block of one key's versions from a revision onward, in whole revisions.

        This reads the key's history, so writes to other keys do not slow it down.
        """
        reader = self._reader
        log_end = reader.log_end
        block = self._lookup((key, revision), log_end)
        if block is None:
            count = self._limits.block_records
            while True:
                records = reader.history(key, revision, count + 1)
                if len(records) <= count:
                    block = Block(records, log_end, 0, log_end)
                    break
                # Cut before the last revision, which may be incomplete.
                next_revision = records[-1].mod_revision
                cut = bisect_left(records, next_revision, key=_revision_of)
                if cut:
                    block = Block(records[:cut], -1, next_revision, log_end)
                    break
                # One transaction changed the key more times than fit in a block.
                count *= 2
            self._insert((key, revision), block)
        return block

    def _lookup(self, cache_key: int | tuple[bytes, int], log_end: int) -> Block | None:
        compacted_revision = self._reader.compacted_revision
        if compacted_revision != self._compacted_revision:
            # Do not keep compacted records alive.
            self._compacted_revision = compacted_revision
            self._blocks.clear()
        block = self._blocks.get(cache_key)
        if block is None or (block.at_end and block.log_end != log_end):
            return None
        return block

    def _insert(self, cache_key: int | tuple[bytes, int], block: Block) -> Block:
        blocks = self._blocks
        blocks.pop(cache_key, None)
        if len(blocks) >= self._limits.blocks_max:
            del blocks[next(iter(blocks))]
        blocks[cache_key] = block
        return block


def _revision_of(record: KeyValue) -> int:
    return record.mod_revision
