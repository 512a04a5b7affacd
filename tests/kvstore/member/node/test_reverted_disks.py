"""All machines are reverted to disk snapshots that were taken at different times."""

import asyncio

import pytest

from raft.errors import LogConflictError
from tests.kvstore.member.node.backup.test_quorum_recovery import copy_of
from tests.support.cluster import Cluster
from tests.support.virtual_loop import VirtualLoop, run_virtual


@pytest.mark.parametrize(("lost_writes", "new_writes"), [(3, 0), (3, 30), (30, 3)])
def test_member_stops_if_the_leader_overwrote_its_committed_entries(
    lost_writes: int, new_writes: int
) -> None:
    """The leader's log is shorter or longer than that of the member with the newest snapshot."""

    async def work(loop: VirtualLoop) -> None:
        cluster = Cluster(loop, 1)
        await cluster.start()
        *older, newest = cluster.hosts
        await cluster.wait_equal()
        await asyncio.sleep(1.0)
        snapshots = [copy_of(host.disk) for host in older]
        for number in range(lost_writes):
            await newest.put(b"lost", b"%d" % number)
        for host in cluster.hosts:
            host.crash()
        for host, snapshot in zip(older, snapshots, strict=True):
            host.disk = snapshot
            await host.start()
        await cluster.wait_leader()
        for number in range(new_writes):
            await older[0].put(b"new", b"%d" % number)

        newest.failure_expected = True
        await newest.start()
        await cluster.wait(newest.node.failed.done)
        error = newest.node.failed.result()
        assert isinstance(error, LogConflictError)
        assert "keep its data directory" in str(error)
        assert f"kvstore member replace {newest.config.name}" in str(error)
        assert await newest.get(b"lost", serializable=True) is not None
        await older[0].put(b"the others", b"keep serving")
        cluster.check()

    run_virtual(work, 600.0)
