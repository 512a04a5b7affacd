"""A member with corruption before its log's tail rebuilds its state from the leader."""

import asyncio
import random
from collections.abc import Callable

import google_crc32c
import pytest

from kvstore.errors import ErrorKind, KvError, StateError
from kvstore.member import metrics
from kvstore.types import PutRequest, StatusRequest
from tests.kvstore.member.node.storage.support import (
    SNAPSHOTS,
    is_mute,
    put_many,
    segments,
    snapshots,
)
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.memory_disk import MemoryDisk
from tests.support.scenario import scenario
from tests.support.writer import check_kept, writers
from wal.errors import CorruptError, FormatError


def used(disk: MemoryDisk, path: str) -> int:
    return len(disk.content(path).rstrip(b"\0"))


async def stopped_follower(cluster: Cluster, writes: int = 40) -> Host:
    """Return a follower that crashed after ``writes`` puts."""
    leader = await cluster.wait_leader()
    await put_many(leader, 0, writes)
    await cluster.wait_equal()
    victim = (await cluster.followers())[0]
    victim.crash()
    return victim


def flip_an_early_batch(host: Host) -> None:
    """Corrupt the batch that holds the first value."""
    path = segments(host)[0]
    host.disk.flip(path, host.disk.content(path).index(b"v" * 100), 1)


async def rebuilt(cluster: Cluster, host: Host) -> None:
    await cluster.wait(lambda: not host.node.storage.rebuild.active)
    await cluster.wait(host.node.ready.is_set)
    await cluster.wait_equal()


@scenario(1, 2, 3, snapshot_count=100_000)
async def test_i18_member_with_a_corrupt_log_is_rebuilt_and_rejoins(
    cluster: Cluster,
) -> None:
    victim = await stopped_follower(cluster)
    flip_an_early_batch(victim)
    await victim.start()
    assert is_mute(victim)
    assert not victim.node.is_new, "the log is corrupt, not missing"
    required = victim.node.storage.rebuild.required_index
    await rebuilt(cluster, victim)
    assert victim.node.storage.snapshots.installed_total == 1
    assert victim.node.storage.snapshots.latest is not None
    assert victim.node.storage.snapshots.latest.meta.index >= required
    # The rebuilt member is now needed for a majority, and can become leader.
    third = next(h for h in await cluster.followers() if h is not victim)
    leader = await cluster.wait_leader()
    third.crash()
    await leader.put(b"by the two of them", b"")
    await third.start()
    leader.crash()
    await cluster.wait_leader(other_than=leader)
    await leader.start()
    await cluster.wait_equal()
    # Its directory is intact again.
    for host in cluster.hosts:
        host.crash()
    await cluster.start()
    assert not is_mute(victim)
    await cluster.wait_equal()
    assert await victim.get(b"0") == b"v" * 500


@scenario(1, 2, snapshot_count=30, snapshot_catchup_entries=10)
async def test_i18_member_with_only_corrupt_snapshots_is_rebuilt(cluster: Cluster) -> None:
    victim = await stopped_follower(cluster, 200)
    damaged = snapshots(victim)
    for path in damaged:
        victim.disk.flip(path, 700, 0xFF)
    await victim.start()
    assert is_mute(victim)
    await rebuilt(cluster, victim)
    aside = [f"{SNAPSHOTS}/{name}" for name in victim.disk.list(SNAPSHOTS)]
    assert {f"{path}.corrupt" for path in damaged} <= set(aside)
    victim.crash()
    await victim.start()
    assert not is_mute(victim)
    await cluster.wait_equal()


@scenario(1, 2)
async def test_i17_mute_member_neither_votes_nor_acknowledges(
    cluster: Cluster,
) -> None:
    victim = await stopped_follower(cluster)
    leader = await cluster.wait_leader()
    third = next(h for h in cluster.up if h is not leader)
    flip_an_early_batch(victim)
    leader.crash()
    await victim.start()
    await asyncio.sleep(20.0)
    assert cluster.leader() is None
    assert is_mute(victim)
    with pytest.raises(KvError):
        await third.put(b"k", b"v")
    await leader.start()
    await rebuilt(cluster, victim)


@scenario(1)
async def test_rebuilding_member_reports_it_and_serves_nothing(cluster: Cluster) -> None:
    victim = await stopped_follower(cluster)
    flip_an_early_batch(victim)
    for other in list(cluster.up):
        other.crash()
    await victim.start()
    for serializable in (False, True):
        with pytest.raises(KvError) as raised:
            await victim.get(b"0", serializable=serializable)
        assert raised.value == ErrorKind.REBUILDING.error()
    status = await victim.call("status", StatusRequest())
    assert ErrorKind.REBUILDING.error().message in status.errors
    reasons: dict[str, str] = {}
    victim.run(victim.service.checks, ["serializable_read", "linearizable_read"], reasons.update)
    # It is live but not ready.
    assert reasons == {
        "serializable_read": "",
        "linearizable_read": ErrorKind.REBUILDING.error().message,
    }
    assert b"\nkvstore_rebuilding 1.0\n" in metrics.of_node(victim.node).render()
    await cluster.start()
    await rebuilt(cluster, victim)
    text = metrics.of_node(victim.node).render()
    assert b"\nkvstore_rebuilding 0.0\n" in text
    assert b"\nkvstore_rebuilt_total 1.0\n" in text


@scenario(1, 2, 3)
async def test_idle_cluster_extends_its_log_for_a_rebuilding_member(cluster: Cluster) -> None:
    """The member acknowledged entries that never committed, so the others' logs are shorter."""
    leader = await cluster.wait_leader()
    await put_many(leader, 0, 5)
    await cluster.wait_equal()
    others = await cluster.followers()
    for other in others:
        other.crash()
    calls = [
        leader.begin("put", PutRequest(b"never committed %d" % number, b"")) for number in range(30)
    ]
    await asyncio.sleep(0.3)
    required = leader.node.driver.raft.last_index
    leader.crash()
    await asyncio.gather(*calls, return_exceptions=True)
    for other in others:
        await other.start()
    await cluster.wait_leader(other_than=leader)
    flip_an_early_batch(leader)
    await leader.start()
    assert leader.node.storage.rebuild.required_index == required
    await rebuilt(cluster, leader)


@scenario(1, size=1, snapshot_count=100_000)
async def test_corrupt_single_member_fails_with_file_offset_and_hint(
    cluster: Cluster,
) -> None:
    host = cluster[0]
    await put_many(host, 0, 20)
    await host.stop()
    flip_an_early_batch(host)
    before = {path: host.disk.content(path) for path in segments(host)}
    with pytest.raises(CorruptError, match=r"damaged at byte .* restored from a backup") as raised:
        await host.start()
    assert raised.value.file == segments(host)[0]
    # Nothing was written, so an operator can inspect the original files.
    assert {path: host.disk.content(path) for path in segments(host)} == before


@scenario(1, size=1, snapshot_count=100)
async def test_snapshots_of_a_newer_version_are_not_reported_as_lost(cluster: Cluster) -> None:
    host = cluster[0]
    assert host.node.is_new
    await put_many(host, 0, 400)
    await host.stop()
    for path in snapshots(host):
        head = bytearray(host.disk.content(path)[:28])
        head += host.disk.content(path)[28 : 28 + int.from_bytes(head[24:28], "little")]
        head[4] = 9
        crc = int(google_crc32c.value(bytes(head))).to_bytes(4, "little")
        host.disk.overwrite(path, 0, bytes(head) + crc)
    before = {path: host.disk.content(path) for path in snapshots(host)}
    assert before
    with pytest.raises(FormatError, match="start the version that wrote it, or a newer one"):
        await host.start()
    assert {path: host.disk.content(path) for path in snapshots(host)} == before


@scenario(1, 2, snapshot_count=100_000)
async def test_i18_power_cut_during_a_rebuild_leaves_the_member_mute_or_complete(
    cluster: Cluster,
) -> None:
    victim = await stopped_follower(cluster)
    flip_an_early_batch(victim)
    required = jobs = 0
    while True:
        await victim.start()
        if not is_mute(victim):
            break
        assert not required or victim.node.storage.rebuild.required_index == required
        required = victim.node.storage.rebuild.required_index
        stands_still = disk_of(victim, jobs)
        jobs += 1
        assert jobs < 200, "it is never rebuilt"
        await cluster.wait(stands_still)
        # The cut may interrupt the next job.
        victim.crash()
    assert jobs > 5
    latest = victim.node.storage.snapshots.latest
    assert latest is not None
    assert latest.meta.index >= required > 0
    await rebuilt(cluster, victim)


def disk_of(host: Host, jobs: int) -> Callable[[], bool]:
    """Stall the disk after ``jobs`` more jobs, and return a check for whether it has stalled."""
    schedule = host.disk.schedule
    assert schedule is not None
    done = 0

    def counting(run: Callable[[], None]) -> None:
        nonlocal done
        done += 1
        if done <= jobs:
            schedule(run)

    host.disk.schedule = counting
    return lambda: done > jobs


def damage(host: Host, rng: random.Random) -> str:
    """Flip a random byte on the member's disk, and return its location."""
    logs = [path for path in segments(host) if used(host.disk, path)]
    path = rng.choice([rng.choice(logs), logs[-1], rng.choice(snapshots(host) or logs)])
    end = used(host.disk, path)
    offset = rng.randrange(rng.choice([0, max(0, end - 2000)]), end)
    host.disk.flip(path, offset, rng.randrange(1, 256))
    return f"{path} at {offset}"


# One seed corrupts the log, one a snapshot, and one data that the member needs to start.
@pytest.mark.long
@scenario(*range(1, 13), snapshot_count=60, snapshot_catchup_entries=20)
async def test_flipped_byte_is_harmless_repaired_or_fatal(cluster: Cluster) -> None:
    """Corrupt one member at a time under load; those that restart keep all acknowledged writes."""
    await _damage_and_restart(cluster, damage)


async def _damage_and_restart(cluster: Cluster, harm: Callable[[Host, random.Random], str]) -> None:
    async with writers(cluster, 3) as crew:
        await asyncio.sleep(cluster.rng.uniform(2.0, 6.0))
        victim = cluster.rng.choice(cluster.hosts)
        if cluster.rng.random() < 0.5:
            victim.crash()
        else:
            await victim.stop()
        place, reason = harm(victim, cluster.rng), ""
        await asyncio.sleep(cluster.rng.uniform(0.0, 1.0))
        try:
            await victim.start()
        except (CorruptError, StateError) as raised:
            reason = str(raised)
            cluster.hosts.remove(victim)
        else:
            await cluster.wait(lambda: not victim.node.storage.rebuild.active)
        await asyncio.sleep(2.0)
    print(f"{place}: {reason or 'repaired'}")  # noqa: T201
    assert not reason or "kvstore member replace" in reason or "copy it again" in reason
    await check_kept(cluster, crew)


@scenario(1, 2, snapshot_count=100_000)
async def test_rebuild_resumes_when_a_full_disk_has_space_again(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    victim = (await cluster.followers())[0]
    victim.disk.capacity_bytes = victim.disk.used_bytes()
    while not victim.node.view.is_out_of_space:
        await put_many(leader, 0, 10)
    victim.crash()
    flip_an_early_batch(victim)
    await victim.start()
    await cluster.wait(lambda: victim.node.view.is_out_of_space)
    assert is_mute(victim)
    victim.disk.capacity_bytes = None
    await rebuilt(cluster, victim)
