"""Compaction near the quota."""

import asyncio

import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.node.maintenance import early_compaction
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario, scenario

QUOTA = 1_000_000
VALUE = bytes(10_000)
KEEP_SECONDS = 10.0


@pytest.fixture(autouse=True)
def short_protection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(early_compaction, "KEEP_SECONDS", KEEP_SECONDS)


def early_compactions(cluster: Cluster) -> int:
    return sum(host.node.maintenance.early_compaction.compactions_total for host in cluster.up)


@pytest.mark.long
@scenario(1, quota_backend_bytes=QUOTA)
async def test_careless_writer_never_fills_the_store(cluster: Cluster) -> None:
    """The leader changes and restarts on the way. A policy's history survives."""
    leader = await cluster.wait_leader()
    await leader.call("policy_set", t.PolicySetRequest(t.Policy(b"kept/", keep_versions=5)))
    for value in (b"1", b"2", b"3"):
        await leader.put(b"kept/key", value)
    for number in range(200):
        if number == 120:
            former = leader
            former.crash()
            leader = await cluster.wait_leader(other_than=former)
            await former.start()
        await leader.put(b"key", VALUE)
        await asyncio.sleep(0.5)
        # Only the oldest history goes, and only when it must.
        store = leader.machine.store
        assert (store.compacted_revision > 0) == (early_compactions(cluster) > 0) or number >= 120
        assert store.compacted_revision < 0 or store.size_bytes > QUOTA / 2
        assert store.compacted_revision < 0 or number > 75
    assert early_compactions(cluster) > 0
    assert not leader.machine.alarms
    assert leader.machine.store.retained.size_bytes > 0
    await cluster.wait_equal()


async def fill(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    with pytest.raises(KvError, match="space exceeded"):  # noqa: PT012 - any of the puts
        for _ in range(QUOTA // len(VALUE) + 1):
            await leader.put(b"key", VALUE)


@scenario(1, quota_backend_bytes=QUOTA)
async def test_recent_history_is_kept_until_it_is_older(cluster: Cluster) -> None:
    await fill(cluster)
    await asyncio.sleep(KEEP_SECONDS - 3)
    assert [host.machine.store.oldest_revision for host in cluster.up] == [1] * 3
    assert cluster[0].machine.alarms
    await cluster.wait(lambda: not any(host.machine.alarms for host in cluster.up), seconds_max=30)
    await cluster[0].put(b"key", VALUE)


async def restart_all(cluster: Cluster, *, down_seconds: float = 0.0, leap: float = 0.0) -> None:
    for host in cluster.hosts:
        host.crash()
        host.wall_offset_seconds += leap
    await asyncio.sleep(down_seconds)
    await asyncio.gather(*(host.start() for host in cluster.hosts))


@pytest.mark.long
@pytest.mark.parametrize(
    ("up_seconds", "down_seconds", "leap", "expected_seconds"),
    [
        pytest.param(24, 0, 0, 36 + 24, id="early restart"),
        pytest.param(50, 0, 0, 50 + 24, id="late restart"),
        pytest.param(1, 100, 0, 101 + 24, id="long outage"),
        pytest.param(1, 0, 3600, 1 + 24, id="clocks leap forward"),
        pytest.param(1, 0, -3600, 1 + 60, id="clocks leap backward"),
    ],
)
def test_restart_during_the_alarm_does_not_repeat_the_wait(
    monkeypatch: pytest.MonkeyPatch,
    up_seconds: float,
    down_seconds: float,
    leap: float,
    expected_seconds: float,
) -> None:
    """History is kept for 60 s here, of which 24 s do not depend on the clocks."""
    monkeypatch.setattr(early_compaction, "KEEP_SECONDS", 60.0)

    async def work(cluster: Cluster) -> None:
        loop = asyncio.get_running_loop()
        await cluster.wait_leader()
        started = loop.time()
        await fill(cluster)
        await asyncio.sleep(up_seconds)
        await restart_all(cluster, down_seconds=down_seconds, leap=leap)
        await cluster.wait(lambda: cluster[0].machine.store.oldest_revision > 1, seconds_max=90)
        assert expected_seconds <= loop.time() - started <= expected_seconds + 8
        await cluster.wait(lambda: not cluster[0].machine.alarms, seconds_max=30)
        await cluster[0].put(b"key", VALUE)

    run_scenario(work, 1, quota_backend_bytes=QUOTA)


@pytest.mark.parametrize("is_on", [False, True])
def test_diagnosis_of_the_alarm_reports_whether_early_compaction_is_on(is_on: bool) -> None:
    async def work(cluster: Cluster) -> None:
        await fill(cluster)
        await cluster.wait(lambda: all(host.machine.alarms for host in cluster.up))
        health = await cluster[0].call("cluster_health", t.StatusRequest())
        (advice,) = {each.advice for each in health.problems if each.id == "no-space"}
        assert advice.startswith("Early compaction is on") == is_on
        assert "Delete keys and compact" in advice

    run_scenario(work, 1, quota_backend_bytes=QUOTA, auto_compaction_near_quota=is_on)


@scenario(1, quota_backend_bytes=QUOTA, auto_compaction_near_quota=False)
async def test_early_compaction_can_be_turned_off(cluster: Cluster) -> None:
    await fill(cluster)
    await asyncio.sleep(3 * KEEP_SECONDS)
    assert [host.machine.store.oldest_revision for host in cluster.up] == [1] * 3
