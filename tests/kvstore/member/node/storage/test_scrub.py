"""A running member repairs disk corruption from its memory."""

import asyncio

import pytest

from kvstore.member import metrics
from kvstore.member.node.storage import scrub
from tests.kvstore.member.node.storage.support import is_mute, put_many, segments, snapshots
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario


@pytest.fixture(autouse=True)
def no_long_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scrub, "PAUSE_SECONDS", 0.5)


async def wait_repaired(cluster: Cluster, host: Host, count: int = 1) -> None:
    reader = host.node.storage.scrub
    await cluster.wait(lambda: reader.repaired_total >= count)
    passes = reader.passes_total
    await cluster.wait(lambda: reader.passes_total >= passes + 2)
    assert reader.damaged_total == reader.repaired_total == count, "the repair is not durable"


async def check_restart(cluster: Cluster, host: Host) -> None:
    """Check that the member restarts from its own disk."""
    host.crash()
    await host.start()
    assert not is_mute(host)
    await cluster.wait(host.node.ready.is_set)
    await cluster.wait_equal()
    assert await host.get(b"0") == b"v" * 500


@pytest.mark.long
@pytest.mark.parametrize(("place", "size"), [(0, 1), (1, 3), (-1, 3)])
def test_corrupt_segment_is_rewritten(size: int, place: int) -> None:
    @scenario(size=size, snapshot_count=100_000)
    async def body(cluster: Cluster) -> None:
        leader = await cluster.wait_leader()
        await put_many(leader, 0, 300)
        victim = cluster.rng.choice(cluster.hosts)
        numbers = [each.number for each in victim.node.wal.written()]
        assert len(numbers) >= 3
        damaged = segments(victim)[place if place >= 0 else len(numbers) - 1]
        victim.disk.flip(damaged, 5000, 0x20)
        await wait_repaired(cluster, victim)
        assert damaged not in segments(victim)
        await put_many(leader, 300, 310)
        await check_restart(cluster, victim)

    body(1)


@pytest.mark.parametrize(("place", "size"), [(0, 1), (1, 3)])
def test_corrupt_snapshot_is_retaken(size: int, place: int) -> None:
    @scenario(size=size, snapshot_count=40, snapshot_catchup_entries=10)
    async def body(cluster: Cluster) -> None:
        leader = await cluster.wait_leader()
        for first in (0, 60, 120):
            await put_many(leader, first, first + 60)
            await asyncio.sleep(1.0)
        victim = cluster.rng.choice(cluster.hosts)
        assert len(snapshots(victim)) == 2
        damaged = snapshots(victim)[place]
        victim.disk.flip(damaged, 700, 0xFF)
        await wait_repaired(cluster, victim)
        assert f"{damaged}.corrupt" in [
            f"/data/member/snap/{name}" for name in victim.disk.list("/data/member/snap")
        ]
        await put_many(leader, 200, 260)
        await asyncio.sleep(2.0)
        assert len(snapshots(victim)) == 2
        await check_restart(cluster, victim)

    body(1)


@scenario(1, 2, 3, 4, snapshot_count=40, snapshot_catchup_entries=10)
async def test_reported_repair_survives_an_immediate_crash(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    for first in (0, 60, 120):
        await put_many(leader, first, first + 60)
        await asyncio.sleep(1.0)
    victim = cluster.rng.choice(cluster.hosts)
    reader = victim.node.storage.scrub
    # A rewritten log depends on one snapshot and has no fallback.
    tail = victim.node.wal.written()[-1].number
    victim.disk.flip(next(path for path in segments(victim) if f"{tail:016x}" in path), 700, 0xFF)
    await cluster.wait(lambda: reader.repaired_total == 1)
    victim.disk.flip(snapshots(victim)[-1], 700, 0xFF)
    await cluster.wait(lambda: reader.repaired_total == 2)
    await check_restart(cluster, victim)


@scenario(1, snapshot_count=100_000, scrub_bytes_per_second=65536)
async def test_scrub_respects_its_rate_and_accepts_intact_files(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    await put_many(leader, 0, 300)
    reader = leader.node.storage.scrub
    started, before, passes = cluster.loop.now, reader.bytes_total, reader.passes_total
    await cluster.wait(lambda: reader.passes_total == passes + 2)
    read = reader.bytes_total - before
    assert 300 * 1024 <= read <= 64 * 1024 + 65536 * (cluster.loop.now - started)
    assert reader.damaged_total == 0
    text = f"\nkvstore_scrub_passes_total {passes + 2}.0\n"
    assert text.encode() in metrics.of_node(leader.node).render()


@scenario(1, scrub_bytes_per_second=0)
async def test_rate_of_zero_disables_scrubbing(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    await asyncio.sleep(5.0)
    assert leader.node.storage.scrub.passes_total == 0
    assert "scrub" not in [lane.name for lane in leader.disk.lanes]
