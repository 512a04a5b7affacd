"""A memory limit lowers the quota, so that writes stop before memory runs out."""

import asyncio
import re
from contextlib import suppress

import msgspec
import pytest

from kvstore import types as t
from kvstore.client import op
from kvstore.errors import ErrorKind, KvError
from kvstore.health.cluster_checks import problems
from kvstore.member.config.server import ServerConfig
from kvstore.member.node.maintenance.memory_budget import MIB, fit_quota, needed_bytes
from kvstore.shared.runtime.memory_limit import MemoryLimit
from kvstore.util.sizes import format_size
from tests.support.cluster import Cluster
from tests.support.operator import Operator
from tests.support.readiness import failed_checks
from tests.support.scenario import run_scenario, scenario


@pytest.mark.parametrize(
    ("quota", "limit_mib", "expected_mib"),
    [(0, 1024, 512), (-1, 1024, 512), (0, 2943, 2047), (0, 256, 61), (0, 1, 1)],
)
def test_quota_is_lowered_with_a_warning(
    quota: int, limit_mib: int, expected_mib: int, caplog: pytest.LogCaptureFixture
) -> None:
    config = ServerConfig(quota_backend_bytes=quota)
    fitted = fit_quota(config, MemoryLimit(limit_mib * MIB, "cgroup memory.max"))
    assert fitted.quota_bytes == expected_mib * MIB
    assert f"memory limit of {format_size(limit_mib * MIB)} (cgroup memory.max)" in caplog.text


def test_advised_limit_keeps_the_quota(caplog: pytest.LogCaptureFixture) -> None:
    config = ServerConfig()
    assert fit_quota(config, MemoryLimit(needed_bytes(2 << 30), "test")) is config
    assert fit_quota(config, None) is config
    assert not caplog.text


@scenario(1)
async def test_smallest_member_stops_writes_through_others_and_recovers(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    small = (await cluster.followers())[0]
    small.crash()
    small.memory_limit = MemoryLimit(MIB, "test")
    await small.start()
    for _ in range(3):
        await leader.put(b"k", bytes(400_000))
    await cluster.wait(lambda: leader.machine.alarms)
    assert leader.machine.alarms == (t.AlarmMember(small.member_id, t.AlarmType.NOSPACE),)
    assert "memory limit of 1.0 MiB (test)" in small.node.maintenance.alarms.describe_no_space()
    with pytest.raises(KvError) as raised:
        await leader.put(b"k", b"v")
    assert raised.value == ErrorKind.NO_SPACE.error()

    small.crash()
    await small.start()
    await leader.call("compact", t.CompactionRequest(leader.machine.store.revision))
    await cluster.wait(lambda: not leader.machine.alarms)
    await leader.put(b"k", b"v")


@scenario(1, size=1)
async def test_deleting_small_keys_and_compacting_clears_the_alarm(cluster: Cluster) -> None:
    """The alarm prevents a later revision, so the compaction has to keep the tombstones."""
    host = cluster[0]
    host.crash()
    host.memory_limit = MemoryLimit(MIB, "test")
    await host.start()
    await cluster.wait_leader()
    with suppress(KvError):
        for batch in range(50):
            puts = [op.put(b"k%d/%d" % (batch, number), b"") for number in range(100)]
            await host.call("txn", t.TxnRequest(success=puts))
    await cluster.wait(lambda: host.machine.alarms)
    await host.call("delete_range", t.DeleteRangeRequest(b"k", b"l"))
    await host.call("compact", t.CompactionRequest(host.machine.store.revision))
    await cluster.wait(lambda: not host.machine.alarms)


@scenario(1, size=1, quota_backend_bytes=MIB)
async def test_memory_that_the_quota_does_not_count_raises_the_alarm(cluster: Cluster) -> None:
    host = cluster[0]
    host.crash()
    host.memory_limit = MemoryLimit(MIB, "test")
    await host.start()
    await cluster.wait_leader()
    await host.call("policy_set", t.PolicySetRequest(t.Policy(b"k", keep_seconds=3600)))
    for _ in range(22):
        puts = [op.put(b"k%d" % number, b"") for number in range(100)]
        await host.call("txn", t.TxnRequest(success=puts))
    await host.call("compact", t.CompactionRequest(host.machine.store.revision))
    await cluster.wait(lambda: host.machine.alarms)
    assert host.machine.size_bytes < 0.6 * MIB
    assert re.search(
        "memory limit.*--keep-history", host.node.maintenance.alarms.describe_no_space()
    )


@pytest.mark.parametrize("quota", [0, MIB], ids=["lowered quota", "quota that fits"])
def test_small_replica_reports_its_memory_without_stopping_writes(
    quota: int, caplog: pytest.LogCaptureFixture
) -> None:
    async def outgrow(cluster: Cluster) -> None:
        [voter] = cluster.hosts
        replica = cluster.new_host()
        replica.config = msgspec.structs.replace(replica.config, quota_backend_bytes=quota)
        replica.memory_limit = MemoryLimit(MIB, "test")
        await Operator(cluster).add(replica, replica=True)
        assert await failed_checks(replica) == {}
        for _ in range(3):
            await voter.put(b"k", bytes(400_000))
        await cluster.wait(lambda: replica.node.view.memory_error)
        error = replica.node.view.memory_error
        assert "memory limit of 1.0 MiB (test)" in error
        assert await failed_checks(replica) == {"memory": error}
        assert (await replica.call("status", t.StatusRequest())).errors == [error]
        health = await voter.call("cluster_health", t.StatusRequest())
        critical = [(it.id, it.member) for it in problems(health) if it.severity == "critical"]
        assert critical == [("replica-memory-low", replica.config.name)]
        assert caplog.text.count(error) == 1
        await voter.put(b"k", b"v")

        alarm = t.AlarmRequest(t.AlarmAction.ACTIVATE, voter.member_id, t.AlarmType.NOSPACE)
        await voter.call("alarm", alarm)
        await cluster.wait(lambda: not replica.node.view.memory_error)
        await voter.call("alarm", msgspec.structs.replace(alarm, action=t.AlarmAction.DEACTIVATE))
        await cluster.wait(lambda: replica.node.view.memory_error)

        await voter.call("compact", t.CompactionRequest(voter.machine.store.revision))
        await cluster.wait(lambda: not replica.node.view.memory_error)
        assert await failed_checks(replica) == {}

    run_scenario(outgrow, seed=1, size=1)


@scenario(1, snapshot_count=0, snapshot_catchup_entries=1)
async def test_snapshot_that_does_not_fit_is_rejected(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    small = (await cluster.followers())[0]
    await leader.put(b"k", b"a" * 700_000)
    await cluster.wait_equal()
    await leader.put(b"later", b"")
    small.crash()
    await asyncio.sleep(6.0)
    await leader.put(b"k", b"b" * 700_000)
    await leader.call("compact", t.CompactionRequest(leader.machine.store.revision))
    for _ in range(5):
        await leader.put(b"later", b"")
    small.memory_limit = MemoryLimit(MIB, "test")
    await small.start()
    await asyncio.sleep(3.0)
    transfers = small.node.storage.snapshots.received.by_member[leader.member_id]
    assert (transfers.failed_total, transfers.succeeded_total) == (1, 0), "retries transfer nothing"
    small.crash()
    small.memory_limit = None
    await small.start()
    await cluster.wait_equal()
