"""No member counts a planned transfer as a leader change."""

import asyncio

import msgspec

from kvstore.types import MoveLeaderRequest
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario


async def counts(*hosts: Host) -> list[int]:
    await asyncio.sleep(1.0)
    return [host.node.driver.elections.count_recent() for host in hosts]


@scenario(1, 2)
async def test_only_a_member_that_misses_the_call_counts_move_leader(cluster: Cluster) -> None:
    leader, (target, unaware) = await cluster.wait_leader(), await cluster.followers()
    del unaware.node.peers._handlers["leader.planned"]
    await leader.call("move_leader", MoveLeaderRequest(target.member_id))
    assert await counts(leader, target, unaware) == [0, 0, 1]


@scenario(1, 2, heartbeat_interval_ms=100, election_timeout_ms=500)
async def test_return_to_the_preferred_leader_does_not_count(cluster: Cluster) -> None:
    preferred = await cluster.wait_leader()
    await cluster.wait_equal()
    await preferred.stop()
    preferred.config = msgspec.structs.replace(preferred.config, leader_priority=1)
    await preferred.start()
    await cluster.wait(lambda: preferred.leads, 15.0)
    assert await counts(*cluster.hosts) == [0, 0, 0]


@scenario(1, 2)
async def test_transfer_after_a_fault_counts(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    await cluster.wait_equal()
    leader.run(leader.node.coordination.transfer.begin)
    assert await counts(*cluster.hosts) == [1, 1, 1]
