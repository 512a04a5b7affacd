"""Leases last for their TTL, whichever member is called and whichever is the leader."""

import asyncio
from collections.abc import Callable

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.lease_manager import PENDING_MAX
from kvstore.member.rpc.context import CallContext
from raft.effects import Rejected
from raft.events import TransferLeader
from raft.types import NodeId
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario, scenario
from tests.support.virtual_loop import CLOCK_COST_SECONDS

SLACK_SECONDS = 2.0
"""Expiry is checked on every tick, and then has to commit."""
"""A new leader extends leases by one election timeout."""


async def wait_gone(cluster: Cluster, host: Host, key: bytes) -> float:
    """Wait until the key is deleted, and return the virtual time."""
    while await host.get(key) is not None:  # noqa: ASYNC110 - time is virtual
        await asyncio.sleep(0.05)
    return cluster.loop.now


@scenario(1)
async def test_lease_granted_through_a_follower_expires_on_time(cluster: Cluster) -> None:
    follower = (await cluster.followers())[0]
    granted = cluster.loop.now
    lease = await follower.grant(5)
    assert lease.TTL == 5
    await follower.put(b"k", b"v", lease=lease.ID)
    assert await follower.time_to_live(lease.ID) in (4, 5)
    gone = await wait_gone(cluster, follower, b"k")
    assert 5.0 <= gone - granted < 5.0 + SLACK_SECONDS
    assert await follower.time_to_live(lease.ID) == -1
    assert await follower.keep_alive(lease.ID) == 0
    await cluster.wait_equal()


@scenario(1)
async def test_keep_alive_through_a_follower_resets_the_ttl(cluster: Cluster) -> None:
    follower = (await cluster.followers())[0]
    lease = (await follower.grant(3)).ID
    await follower.put(b"k", b"v", lease=lease)
    for _ in range(10):
        await asyncio.sleep(1.5)
        assert await follower.keep_alive(lease) == 3
    assert await follower.get(b"k") == b"v"
    renewed = cluster.loop.now
    gone = await wait_gone(cluster, follower, b"k")
    assert 2.9 <= gone - renewed < 3.0 + SLACK_SECONDS


@scenario(1)
async def test_short_lease_gets_the_minimum_ttl(cluster: Cluster) -> None:
    assert (await cluster[0].grant(1)).TTL == 2


@pytest.mark.parametrize("size", [1, 3])
def test_paused_cluster_gives_holders_a_full_ttl_to_renew(size: int) -> None:
    async def run(cluster: Cluster) -> None:
        host = await cluster.wait_leader()
        renewed, abandoned = (await host.grant(5)).ID, (await host.grant(5)).ID
        await host.put(b"k", b"v", lease=abandoned)
        await asyncio.sleep(3)
        for each in cluster.hosts:
            each.pause(13)
        resumed = cluster.loop.now + 13
        await asyncio.sleep(13 + 5)
        assert await host.keep_alive(renewed) == 5
        assert 6.0 <= await wait_gone(cluster, host, b"k") - resumed < 6.5

    run_scenario(run, seed=1, size=size)


@scenario(1, size=1)
async def test_short_pauses_delay_expiry_by_their_length(cluster: Cluster) -> None:
    [host] = cluster.hosts
    await asyncio.sleep(1)
    granted, lease = cluster.loop.now, await host.grant(10)
    await host.put(b"k", b"v", lease=lease.ID)
    for _ in range(2):
        await asyncio.sleep(3)
        host.pause(1.5)
        await asyncio.sleep(1.5)
    assert 13.0 <= await wait_gone(cluster, host, b"k") - granted < 13.5


@pytest.mark.parametrize("is_renewed", [False, True])
def test_time_to_reconnect_is_limited_between_renewals(*, is_renewed: bool) -> None:
    async def run(cluster: Cluster) -> None:
        [host] = cluster.hosts
        lease = (await host.grant(3)).ID
        for _ in range(4):
            await asyncio.sleep(2.5)
            host.pause(10)
            await asyncio.sleep(10.5)
            if is_renewed:
                assert await host.keep_alive(lease) == 3
        assert (await host.time_to_live(lease) >= 0) == is_renewed

    run_scenario(run, seed=1, size=1)


@scenario(1, size=1)
async def test_lease_granted_as_a_member_becomes_ready_is_not_extended(cluster: Cluster) -> None:
    [host] = cluster.hosts
    granted, lease = cluster.loop.now, await host.grant(2)
    assert not host.node.coordination.leases.served_term
    await host.put(b"k", b"v", lease=lease.ID)
    assert 2.0 <= await wait_gone(cluster, host, b"k") - granted < 2.5


SLOW = {"heartbeat_interval_ms": 500, "election_timeout_ms": 2500}
"""A long heartbeat interval keeps minutes of virtual time cheap."""


@pytest.mark.long
@scenario(1, **SLOW)
async def test_remaining_ttl_survives_a_leader_change(cluster: Cluster) -> None:
    """The remaining TTL is checkpointed every 300 s, so that it does not reset with each leader."""
    leader = await cluster.wait_leader()
    granted = cluster.loop.now
    lease = (await leader.grant(400)).ID
    await leader.put(b"k", b"v", lease=lease)
    await asyncio.sleep(305.0)
    leader.crash()
    new = await cluster.wait_leader()
    await asyncio.sleep(0.5)
    assert await new.time_to_live(lease) < 110
    await leader.start()
    gone = await wait_gone(cluster, new, b"k")
    assert 400.0 <= gone - granted < 415.0


@pytest.mark.long
@scenario(1, **SLOW)
async def test_rejected_checkpoint_is_not_resent(cluster: Cluster) -> None:
    """It would be stale if the lease was renewed in the meantime."""
    leader = await cluster.wait_leader()
    term = leader.node.driver.raft.term
    lease = t.LeaseId((await leader.grant(400)).ID)
    await asyncio.sleep(299.7)
    # The leader tries to transfer for an election timeout, and rejects proposals during that time.
    target = (await cluster.followers())[0]
    transfer = TransferLeader(NodeId(target.member_id))
    target.crash()
    proposals = leader.node.proposals
    reject = proposals.reject
    rejections: list[Rejected] = []

    def note(rejected: Rejected) -> None:
        rejections.append(rejected)
        reject(rejected)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(proposals, "reject", note)
        leader.run(leader.node.driver.step, transfer)
        await asyncio.sleep(3.0)
    assert rejections, "no checkpoint was due during the transfer"
    await leader.put(b"k", b"")
    assert leader.node.driver.raft.term == term
    for host in cluster.up:
        kept = host.machine.lessor.get(lease)
        assert kept is not None
        assert kept.remaining_seconds == 0, "an old checkpoint came late"


@scenario(1)
async def test_partitioned_leader_does_not_renew_leases(cluster: Cluster) -> None:
    old = await cluster.wait_leader()
    lease = (await old.grant(60)).ID
    cluster.wire.isolate(old.member_id)
    assert old.leads
    for call in (old.keep_alive, old.time_to_live):
        with pytest.raises(KvError):
            await call(lease)
    cluster.wire.heal()
    await cluster.wait_leader()
    assert await old.keep_alive(lease) == 60


@scenario(1)
async def test_revoke_deletes_the_keys_on_all_members_in_one_revision(cluster: Cluster) -> None:
    follower = (await cluster.followers())[0]
    lease = (await follower.grant(60)).ID
    for number in range(5):
        await follower.put(b"k%d" % number, b"", lease=lease)
    response = await follower.call("lease_revoke", t.LeaseRevokeRequest(lease))
    assert response.header.revision == 7
    for host in cluster.hosts:
        assert (await host.range(b"k", b"l")).kvs == []
    with pytest.raises(KvError) as raised:
        await follower.call("lease_revoke", t.LeaseRevokeRequest(lease))
    assert raised.value == ErrorKind.LEASE_NOT_FOUND.error()


TIMEOUT_SECONDS = 0.3
QUERIES: dict[str, Callable[[int], object]] = {
    "lease_keep_alive": t.LeaseKeepAliveRequest,
    "lease_time_to_live": t.LeaseTimeToLiveRequest,
}


async def check_timeout(host: Host, method: str, request: object) -> None:
    """Check that a call fails with DeadlineExceeded at the caller's deadline."""
    loop = host.cluster.loop
    started = loop.now
    with pytest.raises(KvError) as raised:
        await host.call(method, request, CallContext(timeout_seconds=TIMEOUT_SECONDS))
    assert raised.value == ErrorKind.DEADLINE_EXCEEDED.error()
    tick_seconds = host.config.heartbeat_interval_ms / 1000
    assert abs(loop.now - started - TIMEOUT_SECONDS) < 2 * tick_seconds


@scenario(1)
async def test_lease_calls_honor_the_callers_timeout_without_a_leader(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    lease = (await leader.grant(60)).ID
    cluster.wire.isolate(leader.member_id)
    await cluster.wait(lambda: not leader.leads)
    await check_timeout(leader, "lease_grant", t.LeaseGrantRequest(60))
    await check_timeout(leader, "lease_revoke", t.LeaseRevokeRequest(lease))
    for method, new_request in QUERIES.items():
        await check_timeout(leader, method, new_request(lease))


@pytest.mark.parametrize("method", QUERIES)
def test_lease_queries_honor_the_callers_timeout_with_a_silent_leader(method: str) -> None:
    async def work(cluster: Cluster) -> None:
        leader = await cluster.wait_leader()
        lease = (await leader.grant(60)).ID
        follower = (await cluster.followers())[0]
        cluster.wire.cut(follower.member_id, leader.member_id)
        await check_timeout(follower, method, QUERIES[method](lease))
        cluster.wire.heal()

    run_scenario(work, 1)


@pytest.mark.parametrize("method", QUERIES)
def test_lease_queries_honor_the_callers_timeout_on_an_isolated_leader(
    method: str,
) -> None:
    async def work(cluster: Cluster) -> None:
        leader = await cluster.wait_leader()
        lease = (await leader.grant(60)).ID
        cluster.wire.isolate(leader.member_id)
        await check_timeout(leader, method, QUERIES[method](lease))
        assert leader.leads, "the member must still consider itself the leader"

    run_scenario(work, 1)


@scenario(1)
async def test_keep_alive_leaves_a_frozen_leader_as_soon_as_a_put(cluster: Cluster) -> None:
    leader, followers = await cluster.wait_leader(), await cluster.followers()
    lease = (await leader.grant(30)).ID
    leader.pause(20)
    renewals = asyncio.gather(*[each.keep_alive(lease) for each in followers])
    await followers[0].put(b"k", b"v")
    async with asyncio.timeout(0.3):
        assert await renewals == [30, 30]


@scenario(1)
async def test_releasing_the_most_pending_renewals_causes_no_election(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    lease, term = (await leader.grant(60)).ID, leader.node.view.raft.term
    manager = leader.service.handlers.lease.manager
    results: list[int | KvError] = []

    def respond(result: int | KvError) -> None:
        # Together, the responses take four election timeouts.
        leader.running.spend(4.0 / PENDING_MAX)
        results.append(result)

    cluster.loop.clock_cost_seconds = 0.0
    for _ in range(PENDING_MAX):
        leader.run(manager.keep_alive, lease, respond)
    cluster.loop.clock_cost_seconds = CLOCK_COST_SECONDS
    assert not results
    await cluster.wait(lambda: len(results) == PENDING_MAX)
    await asyncio.sleep(5)
    assert set(results) == {60}
    assert {host.node.view.raft.term for host in cluster.hosts} == {term}
    assert leader.node.replication.driver.slow_ticks_total == 0
