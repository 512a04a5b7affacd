"""All machines are reverted to disk snapshots that were taken at different times."""

import asyncio

import pytest

from raft.errors import LogConflictError
from tests.kvstore.member.node.backup.test_quorum_recovery import copy_of
from tests.support.cluster import Cluster
from tests.support.virtual_loop import VirtualLoop, run_virtual


@pytest.mark.parametrize(
    ("lost_writes", "new_writes", "sends_snapshot"),
    [(3, 0, False), (3, 30, False), (30, 3, False), (3, 100, True)],
)
def test_member_stops_if_the_leader_overwrote_its_committed_entries(
    lost_writes: int, new_writes: int, sends_snapshot: bool
) -> None:
    """The leader's log is shorter or longer than that of the member with the newest snapshot."""

    async def work(loop: VirtualLoop) -> None:
        short_log = {"snapshot_count": 20, "snapshot_catchup_entries": 5}
        cluster = Cluster(loop, 1, 3, **(short_log if sends_snapshot else {}))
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
        assert ("snapshot contradicts revision" in str(error)) == sends_snapshot
        assert "keep its data directory" in str(error)
        assert f"kvstore member replace {newest.config.name}" in str(error)
        assert await newest.get(b"lost", serializable=True) is not None
        newest.crash()
        newest.failure_expected = True
        await newest.start()
        await cluster.wait(newest.node.failed.done)
        assert await newest.get(b"lost", serializable=True) is not None
        await older[0].put(b"the others", b"keep serving")
        cluster.check()

    run_virtual(work, 600.0)
