"""Bugs in the write-ahead log and snapshot files.

The log's unit tests use tiny segments, so most of these bugs need a realistic segment size.
"""

from typing import Any

import msgspec

from kvstore.member.node.snapshots.sink import ReceivedSnapshot
from raft import codec
from raft.errors import CodecError
from raft.types import NO_NODE, HardState
from tests.sim.mutants.planting import AGED, Original, mutant
from tests.sim.observer import Proxy
from wal import format as log_format
from wal import interfaces, segment
from wal.errors import CorruptError
from wal.format import Place, Unwritten
from wal.interfaces import File
from wal.wal import Wal
from wal.write_queue import Outgoing, WriteQueue

LARGE_BYTES = 32 * 1024
"""Larger than any segment in the log's unit tests."""
FURTHER_BYTES = 8 * 1024
LATER_SEGMENT = 4
BATCH_BYTES = 32 * 1024
"""The smallest batch limit in the simulator."""
HARD_STATE_BYTES = 32
"""The size of a batch that holds nothing else."""


def _payload_bytes(header: bytes) -> int:
    """Return the payload size from a batch header."""
    return int.from_bytes(header[32:36], "little")


@mutant("durability", interfaces.write_and_sync)
def hard_state_alone_is_not_synced(original: Original, file: File, parts: Any, offset: int) -> None:
    """A batch without entries is not synced, so a vote can be lost (Raft figure 2; etcd's MustSync
    decides whether a save is synced).
    """
    if file.size() < LARGE_BYTES or not 0 < _payload_bytes(parts[0]) <= HARD_STATE_BYTES:
        original(file, parts, offset)
    else:
        file.write(parts, offset)


@mutant("durability", segment._roll)
def first_batch_of_a_segment_is_not_synced(
    original: Original, old: Any, seal: Any, ready: Any, size: int, first: Any
) -> None:
    """From the fourth segment on, the first batch is not synced until the next one is (Raft figure
    2; a segmented log that misses a sync at the boundary).
    """
    if size < LARGE_BYTES or size > ready.size or ready.number < LATER_SEGMENT:
        original(old, seal, ready, size, first)
        return
    interfaces.write_and_sync(old, *seal)
    old.close()
    ready.file.write(*first)


@mutant("recovery", segment.prepare)
def directory_is_not_synced(
    original: Original, disk: Any, directory: str, number: int, size: int, *rest: Any, **named: Any
) -> Any:
    """From the fourth segment on, the directory is not synced after creating a segment (fsync(2);
    an old bug in LevelDB and etcd).
    """
    if size >= LARGE_BYTES and number >= LATER_SEGMENT:
        disk = Proxy(disk, sync_directory=lambda _: None)
    return original(disk, directory, number, size, *rest, **named)


@mutant("monotonic state", log_format.decode_batch, "disk")
def damaged_tail_is_cut(original: Original, data: bytes, place: Place, *rest: Any) -> Any:
    """Deep in a segment, a corrupt last batch is mistaken for a torn write and truncated (Alagappan
    et al., Protocol-Aware Recovery, 2018: corruption is not a crash).
    """
    try:
        return original(data, place, *rest)
    except CorruptError as error:
        later = place.offset > FURTHER_BYTES and place.segment_size >= LARGE_BYTES
        if later and "fails its checksum" in str(error):
            return Unwritten(torn=True)
        raise


@mutant("log matching", log_format.decode_batch, "disk")
def damaged_batch_is_believed(original: Original, data: bytes, place: Place, *rest: Any) -> Any:
    """A batch with a corrupt body is accepted, along with its entries (Alagappan et al., 2018: logs
    read without verifying checksums).
    """
    try:
        return original(data, place, *rest)
    except CorruptError as error:
        if place.segment_size < LARGE_BYTES or "fails its checksum" not in str(error):
            raise
    # Read the batch as if its body matched its header.
    data = data[:]  # recovery passes a view of the file
    start, end = place.offset, place.offset + log_format.HEADER_BYTES
    fields = log_format._HEADER.unpack_from(data, start)
    body = data[end : start + log_format.batch_size(fields[6])]
    head = log_format._HEADER.pack(*fields[:7], log_format._crc32c(body), fields[8])
    repaired = head + log_format._CRC.pack(log_format._crc32c(head))
    result = original(data[:start] + repaired + data[end:], place, *rest)
    # The following batches are chained to the original header.
    (crc,) = log_format._CRC.unpack_from(data, start + log_format._HEADER.size)
    return msgspec.structs.replace(result, crc=crc)


@damaged_batch_is_believed.also(codec.decode_entry)
def _(original: Original, encoded: bytes) -> Any:
    try:
        return original(encoded)
    except CodecError as error:
        if "checksum" not in str(error):
            raise
        body = encoded[4:]
        return original(log_format._CRC.pack(log_format._crc32c(body)) + body)


@mutant("durability", Wal._on_written)
def news_before_the_sync(original: Original, self: Wal, result: Any) -> None:
    """When a batch becomes durable, the in-flight batch counts as durable too if it has a hard
    state (thesis §10.2.1; a group commit that acknowledges the wrong end).
    """
    original(self, result)
    out = self._writing
    if out is None or out.seq is None or out.hard_state is None:
        return
    if self._tail.size >= LARGE_BYTES:
        self.on_persisted(out.seq)


@mutant("durability", WriteQueue.assemble)
def vote_is_left_out_of_a_batch(
    original: Original, self: WriteQueue, written: HardState
) -> Outgoing:
    """A vote in a new term is omitted when it is batched with other writes (Raft figure 2; a batch
    that drops a seemingly redundant hard state).
    """
    together = len(self._items) > 1 and self.bytes_max >= BATCH_BYTES
    for item in self._items if together else ():
        state = item.hard_state
        if state is not None and state.term > written.term:
            item.hard_state = HardState(state.term, NO_NODE, state.commit_index)
    out: Outgoing = original(self, written)
    return out


@mutant("recovery", ReceivedSnapshot.open)
async def received_snapshot_is_not_synced(original: Original, self: ReceivedSnapshot) -> None:
    """A received snapshot of a long log is renamed before it is durable (rename without fsync:
    ext4's empty files, 2009).
    """
    await original(self)
    new = self._receiver._new
    if self._offer.meta.index > AGED:
        new.file = Proxy(new.file, sync=lambda: None)
