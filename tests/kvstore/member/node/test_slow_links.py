"""A member whose round trip to the leader exceeds an election timeout serves all requests."""

import asyncio

from kvstore import types as t
from tests.kvstore.member.node.revocations import KEY, READ_HERE, prepare
from tests.kvstore.member.node.support import add_replica
from tests.kvstore.member.rpc.keyring import log_in
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

ROUND_TRIP_SECONDS = 1.3


def move_away(cluster: Cluster, far: Host) -> None:
    for host in cluster.hosts:
        cluster.wire.slow(host.member_id, far.member_id, ROUND_TRIP_SECONDS / 2)
        cluster.wire.slow(far.member_id, host.member_id, ROUND_TRIP_SECONDS / 2)


@scenario(1, 2)
async def test_distant_follower_serves_reads_and_leases(cluster: Cluster) -> None:
    leader, far = await cluster.wait_leader(), (await cluster.followers())[0]
    move_away(cluster, far)
    lease = (await far.grant(10)).ID
    for number in range(5):
        await leader.put(b"k", b"%d" % number)
        assert await far.get(b"k") == b"%d" % number
        assert await far.keep_alive(lease) == 10
        assert await far.time_to_live(lease) > 0


@scenario(1, 2, size=1)
async def test_distant_replica_stays_current_under_reads(cluster: Cluster) -> None:
    """With other reads in flight, each confirmation takes two round trips."""
    await cluster[0].put(b"k", b"v")
    replica = await add_replica(cluster)
    move_away(cluster, replica)
    reads = []
    for _ in range(400):
        reads.append(replica.begin("range", t.RangeRequest(b"k")))
        assert await replica.get(b"k", serializable=True) == b"v"
        await asyncio.sleep(0.05)
    assert {each.kvs[0].value for each in await asyncio.gather(*reads)} == {b"v"}


@scenario(1, 2)
async def test_distant_member_catches_up_with_permissions(cluster: Cluster) -> None:
    root, alice = await prepare(cluster)
    leader, far = await cluster.wait_leader(), (await cluster.followers())[0]
    move_away(cluster, far)
    await leader.call("user_add", t.AuthUserAddRequest("bob", "secret"), root)
    await leader.call("user_delete", t.AuthUserDeleteRequest("bob"), root)
    await cluster.wait(
        lambda: not far.node.coordination.revocations.pending, 4 * ROUND_TRIP_SECONDS
    )
    assert (await far.call("range", READ_HERE, alice)).kvs[0].key == KEY


@scenario(1, 2)
async def test_distant_member_accepts_a_token_that_was_just_issued(cluster: Cluster) -> None:
    await prepare(cluster)
    leader, far = await cluster.wait_leader(), (await cluster.followers())[0]
    move_away(cluster, far)
    alice = await log_in(leader, "alice")
    assert (await far.call("range", READ_HERE, alice)).kvs[0].key == KEY
