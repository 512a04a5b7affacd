"""All machines are reverted to disk snapshots that were taken at different times."""

import asyncio

import pytest

from kvstore.errors import DivergedError
from raft.errors import LogConflictError
from tests.kvstore.member.backup.support import copy_of
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario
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


@pytest.mark.parametrize(("lost_writes", "new_writes"), [(1, 5), (20, 1), (20, 0)])
def test_member_stops_on_its_return_if_the_others_reused_its_term(
    lost_writes: int, new_writes: int
) -> None:
    """Raft compares only terms, so it takes the two histories for the same."""

    async def work(cluster: Cluster) -> None:
        *older, newest = cluster.hosts
        await cluster.wait_equal()
        await asyncio.sleep(1.0)
        snapshots = [copy_of(host.disk) for host in older]
        leader = await cluster.wait_leader()
        await leader.stop()
        await cluster.start()
        for _ in range(lost_writes):
            await newest.put(b"mode", b"before the revert")
        await cluster.wait_equal()
        term = newest.node.view.raft.term
        await cluster.stop()
        for host, snapshot in zip(older, snapshots, strict=True):
            host.disk = snapshot
            await host.start()
        for _ in range(new_writes):
            await older[0].put(b"mode", b"after the revert")
        await asyncio.sleep(10.0)
        assert older[0].node.view.raft.term == term

        newest.failure_expected = True
        await newest.start()
        await cluster.wait(newest.node.failed.done, seconds_max=2.0)
        assert isinstance(newest.node.failed.result(), DivergedError)
        await older[0].put(b"the others", b"keep serving")

    run_scenario(work, 1, corrupt_check_time_ms=3_600_000)
