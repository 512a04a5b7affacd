"""Every member counts each crash of a leader once, whichever members have restarted since."""

import asyncio

from kvstore.types import MoveLeaderRequest
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


@scenario(1, 2)
async def test_leaders_that_crash_in_turn_are_all_counted(cluster: Cluster) -> None:
    for crashes, host in enumerate([*cluster.hosts, *cluster.hosts], start=1):
        leader = await cluster.wait_leader()
        await leader.call("move_leader", MoveLeaderRequest(host.member_id))
        await asyncio.sleep(1.0)
        host.crash()
        await cluster.wait_leader(other_than=host)
        await host.start()
        await asyncio.sleep(3.0)
        counts = [each.node.driver.elections.count_recent() for each in cluster.hosts]
        assert counts == [crashes] * 3
