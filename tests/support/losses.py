"""Helpers that destroy a member's data and check that the cluster recovers."""

from collections.abc import Callable
from typing import Any

from kvstore.member.node.storage.bootstrap import CLUSTER_EXISTS
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.memory_disk import MemoryDisk
from tests.support.service_manager import ServiceManager
from tests.support.writer import Writer, check_kept

ALLOWED: dict[str, Any] = {"replace_damaged_member": True, "corrupt_check_time_ms": 1000}
SMALL: dict[str, Any] = {"snapshot_count": 60, "snapshot_catchup_entries": 20}
Loss = Callable[[Host], None]
WAL = "/data/member/wal"
SNAPSHOTS = "/data/member/snap"
REPLACED_SECONDS_MAX = 120.0


def lose_directory(host: Host) -> None:
    host.disk = MemoryDisk()


def lose_log(host: Host) -> None:
    """Delete all log segments and keep the snapshots."""
    for name in host.disk.list(WAL):
        host.disk.remove(f"{WAL}/{name}")
    host.disk.sync_directory(WAL)
    assert host.disk.list(SNAPSHOTS), "there is no snapshot"


def damage_tail(host: Host) -> None:
    """Corrupt a byte in the middle of the last batch, so that it does not look torn."""
    disk = host.disk
    for name in reversed(disk.list(WAL)):
        path = f"{WAL}/{name}"
        content = disk.content(path) if name.endswith(".wal") else b""
        if content.rstrip(b"\0"):
            last = len(content.rstrip(b"\0")) - 1
            disk.flip(path, last, 0x55)
            return
    raise AssertionError("there is no log to damage")


def damage_snapshots(host: Host) -> None:
    """Corrupt all snapshots, leaving nothing to recover from."""
    for name in host.disk.list(SNAPSHOTS):
        host.disk.flip(f"{SNAPSHOTS}/{name}", 700, 0xFF)
    damage_tail(host)


LOSSES: dict[str, Loss] = {
    "directory": lose_directory,
    "tail": damage_tail,
    "snapshots": damage_snapshots,
}


def voters(host: Host) -> list[int]:
    return [row.ID for row in host.machine.roster.listed() if not row.isLearner]


def is_recovered(cluster: Cluster, size: int) -> bool:
    """Return whether all members are up, vote and agree on the membership."""
    if len(cluster.up) < size or cluster.leader() is None:
        return False
    ids = sorted(host.member_id for host in cluster.hosts)
    return all(
        host.node.ready.is_set()
        and not host.node.failed.done()
        and voters(host) == ids
        and not host.machine.roster.successors
        and host.node.driver.raft.configuration.voters == tuple(ids)
        for host in cluster.hosts
    )


async def wait_recovered(cluster: Cluster, size: int = 3) -> None:
    await cluster.wait(lambda: is_recovered(cluster, size), REPLACED_SECONDS_MAX)


async def start_cut_off(host: Host) -> None:
    """Start a member that receives no responses, so that it starts from its own data."""
    wire = host.cluster.wire
    wire.isolate(host.known_id)
    await host.start()
    wire.heal()


async def lose(victim: Host, loss: Loss) -> ServiceManager:
    """Destroy a member's data and restart it."""
    await victim.stop()
    loss(victim)
    return ServiceManager(victim)


def archived_directories(host: Host) -> list[str]:
    return [name for name in host.disk.list("/data") if name not in ("member", CLUSTER_EXISTS)]


async def check_replaced(
    cluster: Cluster, victim: Host, old_id: int, manager: ServiceManager, crew: list[Writer]
) -> None:
    """Check that the member has a new ID, the old ID never returns, and no data was lost."""
    assert victim.member_id != old_id
    for host in cluster.hosts:
        assert old_id in host.machine.roster.removed
    assert manager.ids[0] == old_id
    assert manager.ids[-1] == victim.member_id
    await check_kept(cluster, crew)
    assert sum(len(writer.acknowledged) for writer in crew) > 100
    await manager.end()
    await victim.start()
    await wait_recovered(cluster, len(cluster.hosts))
