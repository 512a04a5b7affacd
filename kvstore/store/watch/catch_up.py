"""Catch-up reads for lagging watchers: one block per visit, each event once and in order.

When a revision spans blocks, its events are buffered in ``watcher.gathered`` so that they are sent
in one response. A watcher that accepts fragments gets them earlier, except for the last event,
which is held back so that the final fragment is not empty.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from kvstore.store.watch.event_cache import Block, Blocks
from kvstore.store.watch.events import size_of
from kvstore.store.watch.watcher import Watcher
from kvstore.types import OPEN_END, Event

if TYPE_CHECKING:
    from kvstore.store.watch.limits import WatchLimits
    from kvstore.store.watch.reader import LogReader


class CatchUp:
    """Reads a store on behalf of lagging watchers.

    Args:
        reader: The store.
        epoch: Identifies the store. Watcher ordinals from another epoch are invalid.
        limits: The size and number of cached blocks.
    """

    __slots__ = ("_block_records", "_reader", "blocks", "epoch")

    def __init__(self, reader: LogReader, epoch: int, limits: WatchLimits) -> None:
        self._reader = reader
        self._block_records = limits.block_records
        self.epoch = epoch
        self.blocks = Blocks(reader, limits)

    def read(self, watcher: Watcher, bytes_max: int) -> tuple[list[Event], int, bool]:
        """Read one block for a watcher whose cursor is neither compacted nor in the future.

        Args:
            watcher: Its cursor is advanced, and it becomes synced at the end of the log.
            bytes_max: Stop at the next revision boundary after this many bytes.

        Returns:
            The events, their size in bytes, and whether the last revision is incomplete.
        """
        block = self._block(watcher)
        events = watcher.gathered
        size = watcher.gathered_bytes
        watcher.gathered = []
        watcher.gathered_bytes = 0
        revisions = block.revisions
        # The count and size of the events that belong to complete revisions.
        complete = complete_bytes = 0
        revision = watcher.cursor
        for position in _matching(watcher, block):
            if revisions[position] != revision:
                revision = revisions[position]
                if events and size >= bytes_max:
                    # Keep the ordinal: the next visit skips the part of this block already read.
                    watcher.move(revision)
                    return events, size, False
                complete = len(events)
                complete_bytes = size
                watcher.skip = 0
            elif watcher.skip:
                watcher.skip -= 1
                continue
            event = block.event(position, self._reader if watcher.prev_kv else None)
            events.append(event)
            size += size_of(event)
        if block.at_end:
            watcher.sync(self._reader.revision + 1)
            return events, size, False
        if block.records:
            watcher.move(block.next_revision)
        watcher.ordinal = block.next_ordinal
        if revision != block.next_revision or len(events) == complete:
            return events, size, False
        return _buffer_incomplete(watcher, events, complete, (complete_bytes, size), bytes_max)

    def _block(self, watcher: Watcher) -> Block:
        if watcher.epoch != self.epoch:
            # Ordinals differ between stores, so reread the cursor's revision from its start and
            # skip the events already sent.
            watcher.epoch = self.epoch
            watcher.ordinal = -1
            watcher.gathered = []
            watcher.gathered_bytes = 0
            watcher.skip = watcher.sent
        if not watcher.range_end:
            return self.blocks.of_key(watcher.key, watcher.cursor)
        if watcher.ordinal < 0:
            # Align the start so that watchers with nearby cursors share blocks.
            position = self._reader.log_position(watcher.cursor)
            watcher.ordinal = position - position % self._block_records
        return self.blocks.of_log(watcher.ordinal)


def _matching(watcher: Watcher, block: Block) -> Sequence[int]:
    """Return the positions of the records that the watcher should receive."""
    first = block.first_of(watcher.cursor)
    positions: Sequence[int] = range(first, len(block.keys))
    low, high = watcher.key, watcher.range_end
    if high:
        # Skip the whole block by its key range, so unrelated bulk deletes cost almost nothing.
        if block.key_max < low or (high != OPEN_END and block.key_min >= high):
            return ()
        keys = block.keys
        if high == OPEN_END:
            positions = [position for position in positions if keys[position] >= low]
        else:
            positions = [position for position in positions if low <= keys[position] < high]
    records = block.records
    if watcher.no_put:
        positions = [position for position in positions if not records[position].version]
    if watcher.no_delete:
        positions = [position for position in positions if records[position].version]
    return positions


def _buffer_incomplete(
    watcher: Watcher, events: list[Event], complete: int, sizes: tuple[int, int], bytes_max: int
) -> tuple[list[Event], int, bool]:
    """Buffer the events from ``complete`` onward, which belong to an incomplete revision.

    ``sizes`` holds the size of the complete events and the total size.
    """
    complete_bytes, size = sizes
    buffered_bytes = size - complete_bytes
    if watcher.fragment and buffered_bytes >= bytes_max:
        watcher.gathered = [events.pop()]
        watcher.gathered_bytes = size_of(watcher.gathered[0])
        watcher.sent += len(events) - complete
        return events, size - watcher.gathered_bytes, len(events) > complete
    # Reuse the list when possible, because copying it on every visit would be quadratic.
    watcher.gathered = events[complete:] if complete else events
    watcher.gathered_bytes = buffered_bytes
    return events[:complete], complete_bytes, False
