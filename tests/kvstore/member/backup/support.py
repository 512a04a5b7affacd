"""Helpers that back up, destroy and recover an in-process cluster."""

import random
from contextlib import aclosing
from typing import Any

import msgspec

from kvstore.member.backup.quorum_recovery import Survivor, own_member, recover_state
from kvstore.member.backup.restore import restore_state
from tests.kvstore.member.node.sample_state import LEASE, policy_state
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.memory_disk import MemoryDisk

DATA = "/data"
BACKUP = "/backup"


def crash(cluster: Cluster) -> None:
    """Stop all members, and make their disks accessible."""
    for host in cluster.hosts:
        if host.up:
            host.crash()
        host.disk.steps_left = None


def recover(host: Host, survivor: Survivor, bump_revision: int = 0) -> int:
    """Turn a host's directory into a single-member cluster, and return its revision."""
    backup = recover_state(host.disk, survivor)
    member = own_member(survivor, backup.machine)
    config = msgspec.structs.replace(
        host.config,
        initial_cluster={member.name: member.peerURLs},
        initial_cluster_token="recovered",
    )
    rng = random.Random(1)
    restored = restore_state(host.disk, backup, config, rng, bump_revision=bump_revision)
    return restored.revision


def copy_of(disk: MemoryDisk) -> MemoryDisk:
    """Return a new disk with synced copies of the member's files."""
    made = MemoryDisk()
    for directory in (f"{DATA}/member/wal", f"{DATA}/member/snap"):
        made.make_directory(directory)
        for name in disk.list(directory):
            file = made.create(f"{directory}/{name}")
            file.write([disk.content(f"{directory}/{name}")], 0)
            file.sync()
        made.sync_directory(directory)
    return made


async def backup(host: Host) -> bytes:
    """Return the bytes that a client would save."""

    async def collect() -> bytes:
        async with aclosing(host.node.storage.exports.stream()) as chunks:
            return b"".join([chunk async for chunk, _ in chunks])

    assert host.process is not None
    blob: bytes = await host.process.spawn(collect())
    return blob


async def lose_all(cluster: Cluster) -> bytes:
    """Take a backup, then destroy every host and its disk."""
    await cluster.wait_equal()
    blob = await backup(await cluster.wait_leader())
    for host in cluster.hosts:
        host.crash()
        host.disk = MemoryDisk()
    return blob


def put(disk: MemoryDisk, blob: bytes) -> None:
    file = disk.create(BACKUP)
    file.write([blob], 0)
    file.sync()
    disk.sync_directory("")


def all_kept(host: Host) -> tuple[Any, ...]:
    machine, store = host.machine, host.machine.store
    lease = machine.lessor.get(LEASE)
    assert lease is not None
    return (
        machine.auth.enabled,
        list(machine.auth.export_users()),
        list(machine.auth.export_roles()),
        (lease.ttl_seconds, machine.lessor.keys(LEASE)),
        policy_state(host),
        [
            (record.key, record.value, record.mod_revision)
            for record in store.survivors(store.log_slice(0, 1 << 20)[0], store.compacted_revision)
        ],
    )
