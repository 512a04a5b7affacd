"""A requested transfer starts only if its target can win, and ends once any member has won."""

import asyncio

import pytest

from kvstore.errors import ErrorKind, KvError
from kvstore.types import MoveLeaderRequest
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario


async def disconnect(cluster: Cluster, target: Host, others: list[Host]) -> None:
    for other in others:
        cluster.wire.cut(target.member_id, other.member_id)
        cluster.wire.cut(other.member_id, target.member_id)
        cluster.wire.reset(target.member_id, other.member_id)
    await cluster.wait(
        lambda: not any(each.node.view.is_linked(target.member_id) for each in others)
    )


@scenario(1, 2, 3, size=4)
async def test_transfer_waits_until_its_target_is_connected(cluster: Cluster) -> None:
    leader, (target, *others) = await cluster.wait_leader(), await cluster.followers()
    term = leader.node.driver.raft.term
    await disconnect(cluster, target, others)
    cluster.loop.call_later(0.5, cluster.wire.heal)
    await leader.call("move_leader", MoveLeaderRequest(target.member_id))
    assert (target.leads, target.node.driver.raft.term) == (True, term + 1)


@scenario(1, 2, size=5)
async def test_leader_stays_if_its_target_never_connects(cluster: Cluster) -> None:
    leader, (target, *others) = await cluster.wait_leader(), await cluster.followers()
    term = leader.node.driver.raft.term
    await disconnect(cluster, target, others)
    moving = asyncio.ensure_future(leader.call("move_leader", MoveLeaderRequest(target.member_id)))
    await asyncio.sleep(0.2)
    await leader.put(b"k", b"v")
    assert not moving.done()
    with pytest.raises(KvError) as raised:
        await moving
    assert raised.value == ErrorKind.TIMEOUT_LEADER_TRANSFER.error()
    assert (leader.leads, leader.node.driver.raft.term) == (True, term)
    cluster.wire.heal()


@scenario(1, 2, size=5)
async def test_links_to_a_bare_majority_are_enough(cluster: Cluster) -> None:
    leader, (target, cut_off, down, _) = await cluster.wait_leader(), await cluster.followers()
    down.crash()
    await disconnect(cluster, target, [cut_off])
    await leader.call("move_leader", MoveLeaderRequest(target.member_id))
    assert target.leads
    cluster.wire.heal()


@scenario(1, 2, size=5)
async def test_silent_voter_does_not_prevent_a_transfer(cluster: Cluster) -> None:
    leader, (target, silent, *_) = await cluster.wait_leader(), await cluster.followers()
    cluster.wire.isolate(silent.member_id)
    await leader.call("move_leader", MoveLeaderRequest(target.member_id))
    assert target.leads
    cluster.wire.heal()


@scenario(1, 2)
async def test_of_three_voters_the_target_needs_only_the_leader(cluster: Cluster) -> None:
    leader, (target, other) = await cluster.wait_leader(), await cluster.followers()
    await disconnect(cluster, target, [other])
    await leader.call("move_leader", MoveLeaderRequest(target.member_id))
    assert target.leads
    cluster.wire.heal()


@scenario(1, 2)
async def test_overtaken_transfer_does_not_wait_for_its_deadline(cluster: Cluster) -> None:
    leader, (slow, winner) = await cluster.wait_leader(), await cluster.followers()
    cluster.wire.isolate(slow.member_id)
    moving = asyncio.ensure_future(leader.call("move_leader", MoveLeaderRequest(slow.member_id)))
    await asyncio.sleep(0.05)
    await leader.call("move_leader", MoveLeaderRequest(winner.member_id))
    await asyncio.sleep(0.1)
    assert moving.done()
    assert moving.exception() == ErrorKind.TIMEOUT_LEADER_TRANSFER.error()
    cluster.wire.heal()
