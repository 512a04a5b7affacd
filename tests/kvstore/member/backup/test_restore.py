"""Restoring a cluster from a backup, and rejecting members that were not restored with it."""

import asyncio
import random
from typing import Any

import msgspec
import pytest

from kvstore.errors import ConfigError, ErrorKind, KvError
from kvstore.member.backup.restore import Restored, restore
from kvstore.member.node.storage.bootstrap import RESTORING, layout
from kvstore.types import AlarmType, LeaseRevokeRequest, WatchCreateRequest
from tests.kvstore.member.backup.support import BACKUP, all_kept, backup, lose_all, put
from tests.kvstore.member.node.sample_state import LEASE, populate, propose
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.losses import start_cut_off
from tests.support.memory_disk import MemoryDisk, PowerCutError
from tests.support.operator import Operator
from tests.support.scenario import run_scenario, scenario
from tests.support.watching import Watching
from wal.errors import CorruptError, DiskFullError, LockedError

ANOTHER_TOKEN = "another"


def restored(host: Host, blob: bytes, token: str = "", **flags: Any) -> Restored:
    """Restore onto an empty disk."""
    host.disk = MemoryDisk()
    put(host.disk, blob)
    if token:
        host.config = msgspec.structs.replace(host.config, initial_cluster_token=token)
    return restore(host.disk, BACKUP, host.config, random.Random(host.number), **flags)


@pytest.mark.parametrize("token", ["", ANOTHER_TOKEN])
@pytest.mark.parametrize("seed", [1, 2])
def test_restored_cluster_has_all_state_and_accepts_writes(token: str, seed: int) -> None:
    """With the same token, the members keep their old IDs but have new logs."""

    async def body(cluster: Cluster) -> None:
        await populate(cluster)
        before, revision = all_kept(cluster[0]), cluster[0].machine.store.revision
        old = cluster[0].node.cluster_id
        blob = await lose_all(cluster)
        made = [restored(host, blob, token) for host in cluster.hosts]
        assert {one.revision for one in made} == {revision}
        assert [alarm.alarm for alarm in made[0].alarms] == [AlarmType.NOSPACE]
        await cluster.start()
        leader = await cluster.wait_leader()
        await cluster.wait_equal()
        assert (leader.node.cluster_id == old) == (not token)
        for host in cluster.hosts:
            assert all_kept(host) == before
            assert host.machine.alarms == ()
            roster = host.machine.roster
            assert [member.ID for member in roster.listed()] == sorted(
                one.identity.member_id for one in made
            )
            assert roster.removed == {}
            assert all(member.clientURLs for member in roster.listed()), (
                "not all members have published"
            )
        await propose(leader, LeaseRevokeRequest(LEASE))
        await cluster.wait_equal()
        assert {host.machine.store.revision for host in cluster.hosts} == {revision + 1}
        # The restored state survives a restart.
        for host in cluster.hosts:
            host.crash()
        await cluster.start()
        await cluster.wait_equal()
        assert {host.machine.store.revision for host in cluster.hosts} == {revision + 1}
        assert not any(host.machine.lessor.exists(LEASE) for host in cluster.hosts)

    run_scenario(body, seed)


@scenario(1, 2)
async def test_all_members_are_restored_identically(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    await leader.put(b"k", b"v")
    blob = await lose_all(cluster)
    files = set()
    for host in cluster.hosts:
        restored(host, blob, bump_revision=7)
        (name,) = host.disk.list(layout("/data").snapshots)
        files.add((name, host.disk.content(f"/data/member/snap/{name}")))
    assert len(files) == 1


@scenario(1, 2)
async def test_revision_bump_cancels_watches_from_the_old_cluster(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    await leader.put(b"k", b"v")
    blob = await lose_all(cluster)
    for host in cluster.hosts:
        assert restored(host, blob, bump_revision=1_000).revision == 1_002
    await cluster.start()
    leader = await cluster.wait_leader()
    assert await leader.get(b"k") == b"v"
    follower = (await cluster.followers())[0]
    watching = Watching(follower, WatchCreateRequest(b"k", start_revision=3))
    await cluster.wait(lambda: watching.responses and watching.responses[-1].canceled)
    assert watching.responses[-1].compact_revision == 1_002
    with pytest.raises(KvError) as raised:
        await leader.range(b"k", revision=2)
    assert raised.value == ErrorKind.COMPACTED.error()
    await leader.put(b"k", b"w")
    assert (await leader.range(b"k")).kvs[0].mod_revision == 1_003


@scenario(1, 2)
async def test_restored_cluster_can_add_and_remove_members(
    cluster: Cluster,
) -> None:
    """The log starts after a snapshot, so a joining member must install that first."""
    leader = await cluster.wait_leader()
    await leader.put(b"k", b"v")
    blob = await lose_all(cluster)
    for host in cluster.hosts:
        restored(host, blob)
    await cluster.start()
    operator = Operator(cluster)
    gone, new = cluster[0], cluster.new_host()
    await operator.add(new, learner=True)
    await operator.promote(new)
    await operator.remove(gone)
    await cluster.wait_equal()
    assert new.node.storage.snapshots.installed_total == 1
    assert await new.get(b"k") == b"v"
    assert len(await operator.members()) == 3


# --- rejected members -----------------------------------------------------------------------------


async def stays_out(cluster: Cluster, stranger: Host, reason: str) -> None:
    """Check that two members keep working and reject the third."""
    for host in cluster.hosts:
        if not host.up:
            await start_cut_off(host)
    leader = await cluster.wait_leader()
    assert leader is not stranger
    await leader.put(b"continues", b"by two")
    await asyncio.sleep(10.0)
    assert not stranger.node.ready.is_set()
    others = [host for host in cluster.hosts if host is not stranger]
    for host in others:
        assert not host.node.network.is_up(stranger.member_id)
    errors = [host.network._last_errors.get(stranger.member_id, "") for host in others]
    assert any(reason in message for message in errors) if reason else not any(errors)
    # With the stranger's vote, two members would be a majority again.
    next(host for host in others if host is not leader).crash()
    await cluster.wait(lambda: cluster.leader() is None)
    await asyncio.sleep(10.0)
    assert cluster.leader() is None
    stranger.crash()


async def two_backups(cluster: Cluster) -> tuple[bytes, bytes]:
    leader = await cluster.wait_leader()
    await leader.put(b"k", b"v")
    early = await backup(leader)
    await leader.put(b"k", b"later")
    return early, await lose_all(cluster)


@scenario(1, 2)
async def test_member_restored_from_another_file_is_rejected(cluster: Cluster) -> None:
    early, late = await two_backups(cluster)
    for host, blob in zip(cluster.hosts, (late, late, early), strict=True):
        restored(host, blob)
    await stays_out(cluster, cluster[2], "restore all members from the same file")


@scenario(1)
async def test_member_restored_to_another_revision_is_rejected(cluster: Cluster) -> None:
    _, blob = await two_backups(cluster)
    for host, bump in zip(cluster.hosts, (5, 5, 6), strict=True):
        restored(host, blob, bump_revision=bump)
    await stays_out(cluster, cluster[2], "restore all members from the same file")


@scenario(1)
async def test_member_restored_with_another_token_is_rejected(cluster: Cluster) -> None:
    """It has another cluster ID, which the handshake checks first."""
    _, blob = await two_backups(cluster)
    for host, token in zip(cluster.hosts, ("", "", ANOTHER_TOKEN), strict=True):
        restored(host, blob, token)
    await stays_out(cluster, cluster[2], "")


@scenario(1)
async def test_initial_member_with_an_empty_directory_is_rejected(cluster: Cluster) -> None:
    _, blob = await two_backups(cluster)
    for host in cluster.hosts[:2]:
        restored(host, blob)
    await stays_out(cluster, cluster[2], "restore all members from the same file")


@scenario(1, 2)
async def test_member_restored_again_after_participating_is_rejected(cluster: Cluster) -> None:
    """Its log is unused again, so it has lost its votes and acknowledgments."""
    _, blob = await two_backups(cluster)
    for host in cluster.hosts:
        restored(host, blob)
    await cluster.start()
    await cluster.wait_equal()
    lost = (await cluster.followers())[0]
    lost.crash()
    restored(lost, blob)
    await stays_out(cluster, lost, "an unused log, but was already part of")


@scenario(1)
async def test_member_that_never_started_can_be_restored_again(cluster: Cluster) -> None:
    _, blob = await two_backups(cluster)
    for host in cluster.hosts:
        restored(host, blob)
    await cluster[0].start()
    await cluster[1].start()
    await cluster.wait_leader()
    restored(cluster[2], blob)
    await cluster.start()
    await cluster.wait_equal()


# --- the directory --------------------------------------------------------------------------------


async def lone_backup(cluster: Cluster) -> tuple[Host, bytes]:
    (host,) = cluster.hosts
    await host.put(b"k", b"v")
    return host, await lose_all(cluster)


@scenario(1, size=1)
async def test_interrupted_restore_leaves_no_partial_directory(cluster: Cluster) -> None:
    """At every step, the member directory is either complete or absent."""
    host, blob = await lone_backup(cluster)
    finished = steps = 0
    while not finished:
        steps += 1
        host.disk = disk = MemoryDisk()
        put(disk, blob)
        disk.steps_left = steps
        try:
            restore(disk, BACKUP, host.config, random.Random(1))
            finished = steps
        except PowerCutError:
            pass
        disk.crash(random.Random(steps))
        if disk.list("/data/member"):
            await host.start()
            assert await host.get(b"k") == b"v"
            await host.stop()
            continue
        if RESTORING in disk.list("/data"):
            with pytest.raises(ConfigError, match="incomplete restore; run 'kvstore snapshot"):
                await host.start()
            disk.steps_left = None
        restore(disk, BACKUP, host.config, random.Random(1))
        assert disk.list("/data") == ["member"]
    assert finished > 8, "too few steps were tested"


@scenario(1, size=1)
async def test_completed_restore_survives_a_power_cut(cluster: Cluster) -> None:
    host, blob = await lone_backup(cluster)
    for seed in range(20):
        restored(host, blob)
        host.disk.crash(random.Random(seed))
        await host.start()
        assert await host.get(b"k") == b"v"
        await host.stop()


@scenario(1, size=1)
async def test_rejected_restore_changes_nothing(cluster: Cluster) -> None:
    host, blob = await lone_backup(cluster)
    put(host.disk, blob[:100] + b"\xff" + blob[101:])
    with pytest.raises(CorruptError, match="damaged at byte"):
        restore(host.disk, BACKUP, host.config, random.Random(1))
    assert host.disk.list("/data") == []
    restored(host, blob)
    with pytest.raises(ConfigError, match=r"--data-dir /data is not empty \(it contains member\)"):
        restore(host.disk, BACKUP, host.config, random.Random(1))
    stranger = msgspec.structs.replace(host.config, name="other")
    with pytest.raises(ConfigError, match="does not include this member"):
        restore(host.disk, BACKUP, stranger, random.Random(1))
    await host.start()
    assert await host.get(b"k") == b"v"


@scenario(1, size=1)
async def test_restore_on_a_full_disk_leaves_nothing(cluster: Cluster) -> None:
    host, blob = await lone_backup(cluster)
    for room in (200, 2_000):
        disk = MemoryDisk()
        put(disk, blob)
        disk.capacity_bytes = disk.used_bytes() + room
        with pytest.raises(DiskFullError):
            restore(disk, BACKUP, host.config, random.Random(1))
        assert disk.list("/data") == []


@scenario(1, size=1)
async def test_concurrent_restores_into_one_directory_are_rejected(cluster: Cluster) -> None:
    host, blob = await lone_backup(cluster)
    put(host.disk, blob)
    lock = host.disk.lock(f"/data/{RESTORING}/wal")
    with pytest.raises(LockedError, match="in use"):
        restore(host.disk, BACKUP, host.config, random.Random(1))
    lock.release()
    restore(host.disk, BACKUP, host.config, random.Random(1))
    assert host.disk.list("/data") == ["member"]
