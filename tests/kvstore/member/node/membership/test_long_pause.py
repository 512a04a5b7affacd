"""A member prepares for a long garbage collection, so that it causes no election."""

import asyncio
from itertools import pairwise

import pytest

from kvstore.member.node.membership import leader_transfer
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

SLOT_SECONDS = 3.0


@pytest.fixture(autouse=True)
def short_slots(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leader_transfer, "PAUSE_SLOT_SECONDS", SLOT_SECONDS)


async def prepare(host: Host) -> bool:
    transfer = host.node.coordination.transfer
    return await host.running.finish(transfer.prepare_pause(asyncio.get_running_loop().time))


@scenario(1, 2)
async def test_voters_pause_one_at_a_time_and_never_as_the_leader(cluster: Cluster) -> None:
    await cluster.wait_leader()

    async def pause_time(host: Host) -> float:
        assert await prepare(host)
        assert not host.leads
        assert cluster.leader() is not None
        return asyncio.get_running_loop().time()

    times = sorted(await asyncio.gather(*map(pause_time, cluster.up)))
    assert all(later - earlier > SLOT_SECONDS / 2 for earlier, later in pairwise(times))


@scenario(1)
async def test_voter_that_the_quorum_needs_does_not_pause(cluster: Cluster) -> None:
    leader, (stopped, follower) = await cluster.wait_leader(), await cluster.followers()
    term = leader.node.view.raft.term
    await stopped.stop()
    assert not await prepare(leader)
    assert not await prepare(follower)
    assert (leader.leads, leader.node.view.raft.term) == (True, term)


@scenario(1, size=1)
async def test_only_voter_pauses_as_the_leader(cluster: Cluster) -> None:
    assert await prepare(await cluster.wait_leader())
