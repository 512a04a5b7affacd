"""A follower that fell behind the log catches up from a snapshot while writes continue."""

import asyncio
from typing import Any

import pytest

from kvstore.member.node.transport.interfaces import NetworkError
from kvstore.types import CompactionRequest, PutRequest, WatchCreateRequest
from raft.events import Receive, SnapshotSent
from raft.messages import HeartbeatReply
from raft.types import NodeId
from tests.kvstore.member.node.support import LOG_HELD_SECONDS, SMALL, wait_caught_up, wait_log_gone
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.losses import SNAPSHOTS
from tests.support.scenario import scenario
from tests.support.watching import Watching
from tests.support.writer import check_kept, writers

NONE_TAKEN = {"snapshot_count": 0, "snapshot_catchup_entries": 20}
"""The in-memory log is short, and no snapshot exists yet when a follower needs one."""


@scenario(1, size=1, snapshot_count=100)
async def test_replay_after_restart_is_bounded_in_commands(cluster: Cluster) -> None:
    """Commands that are submitted together share one entry."""
    host = await cluster.wait_leader()
    before = host.node.driver.raft.last_index
    for number in range(3):
        writes = [PutRequest(b"%d-%d" % (number, each)) for each in range(50)]
        await asyncio.gather(*[host.begin("put", write) for write in writes])
    assert host.node.driver.raft.last_index < before + 20
    await cluster.wait(lambda: host.node.storage.snapshots.taken_total == 1)
    await asyncio.sleep(2.0)
    assert host.node.storage.snapshots.taken_total == 1, "covered commands no longer count"


@scenario(1, 2, **SMALL)
async def test_interrupted_transfer_resumes(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    follower = (await cluster.followers())[0]
    cluster.wire.isolate(follower.member_id)
    await asyncio.sleep(LOG_HELD_SECONDS)
    held = follower.node.driver.raft.last_index
    for number in range(120):
        await leader.put(b"k%03d" % number, cluster.rng.randbytes(2000))
    await wait_log_gone(cluster, held)
    cluster.wire.break_transfer_after_bytes = 100_000
    async with writers(cluster, 2) as crew:
        cluster.wire.heal()
        await wait_caught_up(cluster, follower)
        assert follower.node.storage.snapshots.installed_total == 1
        await asyncio.sleep(0.1)  # Let the follower's acknowledgment reach the leader.
        for transfer in (
            leader.node.storage.snapshots.sent.by_member[follower.member_id],
            follower.node.storage.snapshots.received.by_member[leader.member_id],
        ):
            counted = transfer.failed_total, transfer.succeeded_total, transfer.in_flight
            assert counted == (1, 1, 0)
        sizes = [len(leader.disk.content(f"{SNAPSHOTS}/{n}")) for n in leader.disk.list(SNAPSHOTS)]
        assert cluster.wire.transferred_bytes < max(sizes) + 50_000, (
            "the second transfer started over"
        )
    await check_kept(cluster, crew)


@scenario(1, 2, **SMALL)
async def test_member_starts_from_its_own_snapshot(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    for number in range(150):
        await leader.put(b"w%03d" % (number % 40), b"%d" % number)
    await leader.call("compact", CompactionRequest(revision=100))
    await leader.delete(b"w000", b"w010")
    await cluster.wait_equal()
    for host in cluster.hosts:
        assert host.node.storage.snapshots.taken_total >= 1
        host.crash()
    for host in cluster.hosts:
        await host.start()
        assert host.machine.applied_index > 0, "the snapshot is there before anything is applied"
    await cluster.wait_leader()
    for host in cluster.hosts:
        kvs = (await host.range(b"w", b"x")).kvs
        assert [kv.key for kv in kvs] == [b"w%03d" % number for number in range(10, 40)]
        assert host.machine.store.compacted_revision == 100
    await cluster.wait_equal()


@scenario(1, **SMALL)
async def test_watch_overtaken_by_a_snapshot_is_canceled_with_the_compact_revision(
    cluster: Cluster,
) -> None:
    leader = await cluster.wait_leader()
    follower = (await cluster.followers())[0]
    watching = Watching(follower, WatchCreateRequest(b"w", b"x"))
    cluster.wire.isolate(follower.member_id)
    await asyncio.sleep(LOG_HELD_SECONDS)
    held = follower.node.driver.raft.last_index
    for number in range(100):
        await leader.put(b"w/%03d" % (number % 7), b"%d" % number)
    await leader.call("compact", CompactionRequest(revision=80))
    await leader.put(b"w/after", b"")
    await wait_log_gone(cluster, held)
    cluster.wire.heal()
    await wait_caught_up(cluster, follower)
    await cluster.wait(lambda: watching.responses and watching.responses[-1].canceled)
    assert watching.responses[-1].compact_revision == 80
    assert watching.events == []


async def fall_behind(cluster: Cluster, leader: Host, follower: Host) -> None:
    """Partition a follower until its missing entries have left the in-memory log."""
    cluster.wire.isolate(follower.member_id)
    await asyncio.sleep(LOG_HELD_SECONDS)
    held = follower.node.driver.raft.last_index
    for number in range(60):
        await leader.put(b"w%03d" % number, b"")
    await wait_log_gone(cluster, held)


@scenario(1, 2, **NONE_TAKEN)
async def test_deposed_leader_does_not_send_its_snapshot(
    cluster: Cluster,
) -> None:
    """An offer under the new term would claim that this member is that term's leader."""
    old = await cluster.wait_leader()
    follower, _ = await cluster.followers()
    await fall_behind(cluster, old, follower)
    resume = old.disk.hang("snapshots")
    cluster.wire.heal()
    snapshots = old.node.storage.snapshots
    await cluster.wait(lambda: snapshots._sending and snapshots._taking)
    cluster.wire.isolate(old.member_id)
    new = await cluster.wait_leader(other_than=old)
    cluster.wire.heal()
    await cluster.wait(lambda: old.node.driver.leader == new.member_id)
    term = new.node.driver.raft.term
    offers: list[Any] = []

    async def send_snapshot(_member: int, offer: Any, _read: object) -> None:
        offers.append(offer)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(old.node.network, "send_snapshot", send_snapshot)
        resume()
        await cluster.wait(lambda: not snapshots._sending)
    assert snapshots.taken_total == 1
    assert offers == []
    assert (cluster.leader(), new.node.driver.raft.term) == (new, term)
    await cluster.wait_equal()


@scenario(1, **NONE_TAKEN)
async def test_transfer_is_retried_after_an_internal_error(
    cluster: Cluster,
) -> None:
    """Raft sends a follower nothing until it learns the result of its snapshot."""
    leader = await cluster.wait_leader()
    follower = (await cluster.followers())[0]
    await fall_behind(cluster, leader, follower)
    send_snapshot = leader.node.network.send_snapshot
    mistakes = [RuntimeError("a mistake")]

    async def fail_first(*args: Any) -> None:
        if mistakes:
            raise mistakes.pop()
        await send_snapshot(*args)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(leader.node.network, "send_snapshot", fail_first)
        cluster.wire.heal()
        await cluster.wait(lambda: not mistakes)
        await wait_caught_up(cluster, follower)
    assert follower.node.storage.snapshots.installed_total == 1
    await cluster.wait_equal()


@scenario(1, **NONE_TAKEN)
async def test_next_transfer_can_start_in_the_same_iteration(
    cluster: Cluster,
) -> None:
    """Raft requests it only once; if the last transfer still counted as active, this follower would
    never catch up.
    """
    leader = await cluster.wait_leader()
    follower = (await cluster.followers())[0]
    await fall_behind(cluster, leader, follower)
    driver, network = leader.node.driver, leader.node.network
    step, send_snapshot = driver.step, network.send_snapshot
    transfers: list[int] = []

    def step_with_response(event: Any) -> None:
        step(event)
        if isinstance(event, SnapshotSent):
            ids = event.node_id, NodeId(leader.member_id)
            step(Receive(HeartbeatReply(*ids, driver.raft.term, read_round=0)))

    async def interrupt_first(*args: Any) -> None:
        transfers.append(0)
        if len(transfers) == 1:
            raise NetworkError("transfer interrupted")
        await send_snapshot(*args)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(driver, "step", step_with_response)
        patch.setattr(network, "send_snapshot", interrupt_first)
        cluster.wire.heal()
        await wait_caught_up(cluster, follower)
    assert len(transfers) == 2
    await cluster.wait_equal()
