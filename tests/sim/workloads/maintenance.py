"""Maintenance workloads: compaction, defragmentation, hash checks and backups."""

import hashlib
from typing import TYPE_CHECKING

import kvstore.types as t
from kvstore.member.backup.file import read_backup
from kvstore.store.watch.events import make_event
from tests.checking.violation import ViolationError
from tests.sim.feed import collect
from tests.support.memory_disk import MemoryDisk

if TYPE_CHECKING:
    from kvstore.store.apply import StateMachine
    from tests.sim.client import Client
    from tests.sim.world import World
    from tests.support.host import Host

BACK_MAX = 80
DELETION_SHARE = 0.5
BACKUP_SECONDS_MAX = 10.0


async def compaction(world: World, client: Client) -> None:
    """Compact at a recent, future or already compacted revision. Prefer revisions with a delete,
    because a watch may start exactly there.
    """
    rng = client.rng
    while await client.turn(0.3, 3.0):
        read = await client.ask(t.RangeRequest(b"any"))
        if read is None:
            continue
        revision = max(1, read.header.revision + 2 - rng.randrange(BACK_MAX))
        if rng.random() < DELETION_SHARE:
            revision = _next_deletion(world, revision)
        request = t.CompactionRequest(revision, physical=rng.random() < 0.3)
        await client.call(request)
        if rng.random() < 0.2:
            await client.call(request)
        if rng.random() < 0.2:
            await client.call(t.DefragmentRequest())


def _next_deletion(world: World, revision: int) -> int:
    """Return the first revision from ``revision`` on with a delete, or ``revision`` itself."""
    truth = world.history.truth
    for later in range(revision, world.truth.revision + 1):
        if any(event.type == t.EventType.DELETE for event in truth.get(later, ())):
            return later
    return revision


async def hashes(world: World, client: Client) -> None:
    """Check that members with the same compacted revision have the same hash at a revision."""
    while await client.turn(0.5, 3.0):
        read = await client.ask(t.RangeRequest(b"any"))
        if read is None:
            continue
        revision = read.header.revision
        hashes_seen: dict[int, tuple[int, int]] = {}
        for host in list(world.cluster.up):
            response = await client.call(t.HashKVRequest(revision), host=host)
            if response.response is None:
                continue
            value, compacted = response.response.hash, response.response.compact_revision
            other, number = hashes_seen.setdefault(compacted, (value, response.member))
            if other != value:
                message = (
                    f"the keys at revision {revision}, compacted at {compacted}, hash to "
                    f"{value:x} on member {response.member} and to {other:x} on member {number}"
                )
                world.report(ViolationError("equality", message))


async def backups(world: World, client: Client) -> None:
    """Take a snapshot through the API and compare it with the ground truth."""
    while await client.turn(1.0, 5.0):
        host = await world.find(client.rng)
        chunks: list[t.SnapshotResponse] = []
        request = t.SnapshotRequest()
        if not await collect(client, host, "snapshot", request, chunks, BACKUP_SECONDS_MAX):
            continue
        blob = b"".join(chunk.blob for chunk in chunks[:-1])
        if hashlib.sha256(blob).digest() != chunks[-1].blob:
            report = f"a backup of member {host.number} does not match its own digest"
            world.report(ViolationError("recovery", report))
        elif host.up:
            _check(world, host, _load(blob))


def _load(blob: bytes) -> StateMachine:
    disk = MemoryDisk()
    disk.make_directory("/backup")
    disk.create("/backup/file").write([blob], 0)
    return read_backup(disk, "/backup/file").machine


def _check(world: World, host: Host, machine: StateMachine) -> None:
    """Check that a backup has only real versions, and all of those above its compaction."""
    store = machine.store
    records, _ = store.log_slice(0, 1 << 20)
    held: dict[int, int] = {}
    for record in records:
        held[record.mod_revision] = held.get(record.mod_revision, 0) + 1
        if make_event(record) not in world.history.truth.get(record.mod_revision, []):
            message = f"a backup of member {host.number} holds {record}, which was never written"
            world.report(ViolationError("recovery", message))
    for revision in range(max(1, store.compacted_revision) + 1, store.revision + 1):
        count = len(world.history.truth.get(revision, []))
        if held.get(revision, 0) != count:
            message = f"a backup of member {host.number} lacks versions of revision {revision}"
            world.report(ViolationError("recovery", message))
