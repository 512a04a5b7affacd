"""Compaction near the quota."""

import asyncio

import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.node.maintenance import early_compaction
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

QUOTA = 1_000_000
VALUE = bytes(10_000)
KEEP_SECONDS = 10.0


@pytest.fixture(autouse=True)
def short_protection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(early_compaction, "KEEP_SECONDS", KEEP_SECONDS)


def early_compactions(cluster: Cluster) -> int:
    return sum(host.node.maintenance.early_compaction.compactions_total for host in cluster.up)


@scenario(1, quota_backend_bytes=QUOTA, auto_compaction_near_quota=True)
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


@scenario(1, quota_backend_bytes=QUOTA, auto_compaction_near_quota=True)
async def test_recent_history_is_kept_until_it_is_older(cluster: Cluster) -> None:
    await fill(cluster)
    await asyncio.sleep(KEEP_SECONDS - 3)
    assert [host.machine.store.oldest_revision for host in cluster.up] == [1] * 3
    assert cluster[0].machine.alarms
    await cluster.wait(lambda: not any(host.machine.alarms for host in cluster.up), seconds_max=30)
    await cluster[0].put(b"key", VALUE)


@scenario(1, quota_backend_bytes=QUOTA)
async def test_history_is_not_compacted_early_by_default(cluster: Cluster) -> None:
    await fill(cluster)
    await asyncio.sleep(3 * KEEP_SECONDS)
    assert [host.machine.store.oldest_revision for host in cluster.up] == [1] * 3
