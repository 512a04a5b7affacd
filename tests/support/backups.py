"""A small state machine and its backup files."""

import hashlib

from kvstore.member.node.snapshots.snapshot_export import padded
from kvstore.types import PutRequest
from raft.types import Configuration, Index, NodeId, SnapshotMeta, Term
from tests.kvstore.store.apply.support import Rig, captured
from tests.support.memory_disk import MemoryDisk
from wal.snapshot_file import SnapshotWriter

META = SnapshotMeta(Index(2), Term(1), Configuration((NodeId(7),)))


def rig() -> Rig:
    made = Rig()
    made.run(PutRequest(b"k", bytes(40)))
    made.run(PutRequest(b"l", b"v"))
    return made


def snapshot_file(chunks: list[bytes]) -> bytes:
    disk = MemoryDisk()
    writer = SnapshotWriter(disk, "/snap", META)
    for chunk in chunks:
        writer.append(chunk)
    return disk.content(writer.finish().path)


PLAIN = snapshot_file(captured(rig().machine))
SENT = PLAIN + bytes(padded(len(PLAIN)) - len(PLAIN))
assert len(PLAIN) < len(SENT)
SAVED = SENT + hashlib.sha256(SENT).digest()
