"""Leadership moves to the ready member with the highest priority, and stays there."""

import asyncio
from itertools import pairwise

import msgspec
import pytest

from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.membership import leader_priority
from kvstore.member.node.membership.leader_priority import STABLE_ELECTIONS
from kvstore.types import MoveLeaderRequest
from raft.events import TransferLeader
from raft.types import NodeId
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario, scenario

ELECTION_SECONDS = 0.5
FEW_TICKS = {"heartbeat_interval_ms": 100, "election_timeout_ms": 500}
STABLE_SECONDS = STABLE_ELECTIONS * ELECTION_SECONDS
TRANSFER_SECONDS = STABLE_SECONDS + 3 * ELECTION_SECONDS


async def restart(host: Host, priority: int) -> None:
    await host.stop()
    host.config = msgspec.structs.replace(host.config, leader_priority=priority)
    await host.start()


async def with_priorities(cluster: Cluster, *priorities: int) -> list[Host]:
    """Restart followers with these priorities, and return the leader and all followers."""
    leader, followers = await cluster.wait_leader(), await cluster.followers()
    for host, priority in zip(followers, priorities, strict=False):
        await restart(host, priority)
        await cluster.wait(host.node.ready.is_set)
    return [leader, *followers]


async def assert_keeps_leading(host: Host, seconds: float = TRANSFER_SECONDS) -> None:
    term = host.node.view.raft.term
    await asyncio.sleep(seconds)
    assert (host.leads, host.node.view.raft.term) == (True, term)


async def begin_stop(host: Host) -> None:
    """Begin a shutdown, after which a member keeps serving while it sends its clients away."""
    await host.running.finish(host.node.coordination.transfer.hand_over())


@scenario(1, 2, **FEW_TICKS)
async def test_highest_priority_leads_after_one_transfer(cluster: Cluster) -> None:
    leader, _, highest = await with_priorities(cluster, 1, 2)
    term = leader.node.view.raft.term
    await assert_keeps_leading(leader, STABLE_SECONDS - 2 * ELECTION_SECONDS)
    await cluster.wait(lambda: highest.leads, TRANSFER_SECONDS)
    assert highest.node.view.raft.term == term + 1
    await assert_keeps_leading(highest)


@scenario(1, leader_priority=3, **FEW_TICKS)
async def test_equal_priorities_cause_no_transfer(cluster: Cluster) -> None:
    await assert_keeps_leading(await cluster.wait_leader())


@scenario(1, **FEW_TICKS)
async def test_wait_starts_again_after_a_member_was_not_ready(cluster: Cluster) -> None:
    leader, preferred, _ = await with_priorities(cluster, 1)
    await assert_keeps_leading(leader, STABLE_SECONDS / 2)
    preferred.node.view.memory_error = "out of memory"
    await assert_keeps_leading(leader, STABLE_SECONDS)
    preferred.node.view.memory_error = ""
    await assert_keeps_leading(leader, STABLE_SECONDS - ELECTION_SECONDS)
    await cluster.wait(lambda: preferred.leads, TRANSFER_SECONDS)


@scenario(1, **FEW_TICKS)
async def test_member_whose_disk_lags_is_not_chosen(cluster: Cluster) -> None:
    leader, preferred, _ = await with_priorities(cluster, 1)
    preferred.disk_seconds = (2.0, 2.0)
    for _ in range(15):
        await leader.put(b"k", b"v")
        await assert_keeps_leading(leader, ELECTION_SECONDS)
        assert not leader.node.coordination.priority._transfers


@scenario(1, **FEW_TICKS)
async def test_member_that_cannot_reach_another_is_not_chosen(cluster: Cluster) -> None:
    leader, preferred, other = await with_priorities(cluster, 1)
    is_linked = preferred.node.view.is_linked
    preferred.node.view.is_linked = lambda member: member != other.member_id and is_linked(member)
    await assert_keeps_leading(leader)


@pytest.mark.long
@scenario(1, **FEW_TICKS)
async def test_wait_doubles_up_to_a_limit_for_a_member_that_keeps_crashing(
    cluster: Cluster,
) -> None:
    leader, preferred, _ = await with_priorities(cluster, 1)
    times = [cluster.loop.now]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(leader_priority, "DOUBLINGS_MAX", 2)
        for _round in range(4):
            await cluster.wait(lambda: preferred.leads)
            times.append(cluster.loop.now)
            preferred.crash()
            # Each leader counts its own transfers.
            if (winner := await cluster.wait_leader()) is not leader:
                winner.run(winner.node.driver.step, TransferLeader(NodeId(leader.member_id)))
                await cluster.wait(lambda: leader.leads)
            await preferred.start()
    waits = [round((after - before - 1) / STABLE_SECONDS) for before, after in pairwise(times)]
    assert waits == [1, 2, 4, 4]


@scenario(1, **FEW_TICKS)
async def test_move_leader_holds_until_the_next_leader_change(cluster: Cluster) -> None:
    leader, preferred, chosen = await with_priorities(cluster, 1)
    await leader.call("move_leader", MoveLeaderRequest(chosen.member_id))
    await assert_keeps_leading(chosen)
    chosen.crash()
    await cluster.wait(lambda: preferred.leads, 2 * TRANSFER_SECONDS)


@scenario(1, **FEW_TICKS)
async def test_move_leader_to_the_leader_keeps_it(cluster: Cluster) -> None:
    leader, *_ = await with_priorities(cluster, 1)
    await leader.call("move_leader", MoveLeaderRequest(leader.member_id))
    await assert_keeps_leading(leader)


@scenario(1, **FEW_TICKS)
async def test_leadership_returns_to_a_stopping_member_only_after_its_restart(
    cluster: Cluster,
) -> None:
    _, preferred, second = await with_priorities(cluster, 2, 1)
    await cluster.wait(lambda: preferred.leads)
    await asyncio.sleep(2 * ELECTION_SECONDS)
    await begin_stop(preferred)
    assert second.leads, "the successor has the next highest priority"
    await assert_keeps_leading(second)
    await restart(preferred, 2)
    await cluster.wait(lambda: preferred.leads, TRANSFER_SECONDS)


@pytest.mark.parametrize("which", [0, 1])
@pytest.mark.parametrize("head_start_seconds", [0.0, 0.1])
def test_stopping_leader_skips_a_stopping_follower(which: int, head_start_seconds: float) -> None:
    async def work(cluster: Cluster) -> None:
        leader, followers = await cluster.wait_leader(), await cluster.followers()
        await cluster.wait_equal()
        term = leader.node.view.raft.term
        await begin_stop(followers.pop(which))
        await asyncio.sleep(head_start_seconds)
        await begin_stop(leader)
        assert (followers[0].leads, followers[0].node.view.raft.term) == (True, term + 1)

    run_scenario(work, 1)


@scenario(1)
async def test_move_leader_rejects_a_stopping_member(cluster: Cluster) -> None:
    leader, stopping, _ = await with_priorities(cluster)
    await begin_stop(stopping)
    await asyncio.sleep(0.1)
    with pytest.raises(KvError) as raised:
        await leader.call("move_leader", MoveLeaderRequest(stopping.member_id))
    assert raised.value == ErrorKind.BAD_LEADER_TRANSFEREE.error()
