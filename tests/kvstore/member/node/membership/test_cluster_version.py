"""An old state format rises automatically to the baseline, and beyond it only by finalizing."""

import asyncio
import logging
import math
import random

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError, UnsupportedStateError
from kvstore.member.backup.restore import restore
from kvstore.member.config.server import ServerConfig
from kvstore.member.rpc.context import CallContext
from kvstore.store.apply.snapshot_format import FORMAT, FORMAT_WITHOUT_TIMES
from kvstore.store.command_formats import BASELINE
from tests.kvstore.member.backup.support import BACKUP, DATA, lose_all, put
from tests.kvstore.member.node.maintenance.support import CHECKED, QUOTAS, error_of, fill_quota
from tests.kvstore.member.node.support import LOG_HELD_SECONDS, add_replica
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.readiness import failed_checks
from tests.support.scenario import run_scenario, scenario
from tests.support.upgrades import baseline_at, claim_support, formats, run_upgraded
from tests.support.virtual_loop import VirtualLoop, run_virtual

PUT = t.PutRequest(b"k", b"v")
FINALIZE = t.UpgradeRequest(finalize=True)

OLD = 4
"""A format without authors, so that a member that switched at another index would differ."""
MIN_BAKE = t.PolicySetRequest(t.Policy(b"k", require_rollout=True, min_bake_seconds=60))
"""A command that needs format 6."""
REPLICA = t.MemberAddRequest(["http://replica:2380"], isReplica=True)


async def written_at(cluster: Cluster) -> int:
    """Write a key, and return the timestamp that all members report for it."""
    await cluster.up[-1].call("put", PUT)
    await cluster.wait(lambda: len({host.machine.applied_index for host in cluster.up}) == 1)
    stores = [host.machine.store for host in cluster.up]
    [time] = {store.times(store.history(b"k", 0))[-1] for store in stores}
    return time


@pytest.mark.parametrize("size", [1, 3])
def test_new_cluster_starts_with_the_newest_format(size: int) -> None:
    async def begin(cluster: Cluster) -> None:
        await cluster.wait(lambda: formats(cluster) == {FORMAT}, seconds_max=0.1)
        assert await written_at(cluster) > 0

    run_scenario(begin, seed=1, size=size)


def test_new_cluster_does_not_wait_for_its_last_member() -> None:
    async def begin(loop: VirtualLoop) -> None:
        cluster = Cluster(loop, 1, 3)
        await cluster[0].start()
        await cluster[1].start()
        await cluster.wait(lambda: formats(cluster) == {FORMAT})
        await cluster.start()
        await cluster.wait(lambda: formats(cluster) == {FORMAT})
        await cluster.stop()

    run_virtual(begin, 60)


async def log_in(host: Host) -> CallContext:
    response = await host.call("authenticate", t.AuthenticateRequest("root", "secret"))
    return CallContext(response.token)


async def enable_auth(host: Host) -> None:
    await host.call("user_add", t.AuthUserAddRequest("root", "secret"))
    await host.call("role_add", t.AuthRoleAddRequest("root"))
    await host.call("user_grant_role", t.AuthUserGrantRoleRequest("root", "root"))
    await host.call("auth_enable", t.AuthEnableRequest())


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("state_format", range(FORMAT_WITHOUT_TIMES, BASELINE.state_format))
def test_first_write_waits_for_the_baseline(
    state_format: int, size: int, caplog: pytest.LogCaptureFixture
) -> None:
    async def write(cluster: Cluster) -> None:
        await cluster[0].call("put", PUT, CallContext(message="why"))
        assert cluster[0].machine.state_format == BASELINE.state_format
        [version] = (await cluster[0].call("history", t.HistoryRequest(b"k"))).versions
        assert (version.message, version.time > 0) == ("why", True)

    run_upgraded(write, state_format, size=size)
    assert f"raised the state format from {state_format} to 8" in caplog.text


def test_members_with_different_snapshots_and_a_replica_keep_one_history() -> None:
    async def before(cluster: Cluster) -> None:
        await add_replica(cluster, snapshot_count=7)
        await enable_auth(cluster[0])
        root = await log_in(cluster[0])
        for _ in range(50):
            await cluster[0].call("put", PUT, root)
        await cluster.wait_equal()
        for host in cluster.hosts:
            host.crash()

    async def after(cluster: Cluster) -> None:
        await cluster.start()
        replica = cluster[3]
        await replica.call("put", PUT, await log_in(replica))
        await asyncio.sleep(5)
        for host in cluster.hosts:
            history = await host.call("history", t.HistoryRequest(b"k"), await log_in(host))
            assert [each.user for each in history.versions] == [""] * 50 + ["root"]
            assert not host.machine.alarms

    run_upgraded(after, OLD, before, snapshot_count=20, **CHECKED)


def test_member_that_is_down_does_not_block_the_baseline() -> None:
    async def before(cluster: Cluster) -> None:
        (await cluster.followers())[0].crash()
        await cluster.up[0].put(b"k", b"old")

    async def after(cluster: Cluster) -> None:
        await cluster.up[0].put(b"k", b"new")
        [down] = [host for host in cluster.hosts if not host.up]
        await down.start()
        await cluster.wait_equal()
        assert (await down.get(b"k"), formats(cluster)) == (b"new", {BASELINE.state_format})

    run_upgraded(after, OLD, before)


def test_follower_raises_the_format_if_the_leader_does_not() -> None:
    async def write(cluster: Cluster) -> None:
        follower, _ = await cluster.followers()
        for host in cluster.hosts:
            if host is not follower:
                host.node.coordination.version_negotiator._next_attempt = math.inf
        await follower.put(b"k", b"v")
        await cluster.wait(lambda: formats(cluster) == {BASELINE.state_format})

    run_upgraded(write, OLD)


def test_older_member_blocks_only_writes_until_it_stops(caplog: pytest.LogCaptureFixture) -> None:
    kept, lapsing = 1, 2

    async def before(cluster: Cluster) -> None:
        await cluster[0].grant(60, kept)
        await cluster[0].grant(5, lapsing)
        await cluster[0].put(b"k", b"old", lease=lapsing)
        await enable_auth(cluster[0])

    async def after(cluster: Cluster) -> None:
        host, older = await cluster.followers()
        claim_support(older, OLD)
        older.node.coordination.version_negotiator._next_attempt = math.inf
        await host.stop()
        await host.start()
        await cluster.wait(host.node.ready.is_set)
        root = await log_in(host)
        for method, request in (
            ("put", PUT),
            ("lease_grant", t.LeaseGrantRequest(60)),
            ("member_add", REPLICA),
        ):
            error = await error_of(host.call(method, request, root))
            assert (error, "upgrade status" in error.hint) == (ErrorKind.UNHEALTHY.error(), True)
        assert not host.node.proposals.bytes_waiting
        assert (await host.call("lease_keep_alive", t.LeaseKeepAliveRequest(kept), root)).TTL == 60
        assert not (await host.call("range", t.RangeRequest(b"k"), root)).kvs
        await host.call("compact", t.CompactionRequest(host.machine.store.revision), root)
        assert await failed_checks(host) == {}
        assert formats(cluster) == {OLD}
        older.crash()
        await cluster.wait(lambda: formats(cluster) == {BASELINE.state_format})
        await host.call("put", PUT, root)

    run_upgraded(after, OLD, before)
    assert caplog.text.count(f"supports only state format {OLD}; upgrade or stop") == 2


def test_cluster_without_space_reaches_the_baseline_and_can_be_cleaned_up() -> None:
    async def before(cluster: Cluster) -> None:
        await fill_quota(cluster[0])
        await cluster.wait(lambda: all(host.machine.alarms for host in cluster.hosts))

    async def after(cluster: Cluster) -> None:
        host = cluster[0]
        assert (await host.delete(b"k", b"l")).deleted
        assert host.machine.state_format == BASELINE.state_format
        assert host.machine.alarms
        await host.call("compact", t.CompactionRequest(host.machine.store.revision))
        await cluster.wait(lambda: not host.machine.alarms)
        await host.put(b"k", b"v")

    run_upgraded(after, OLD, before, **QUOTAS)


@pytest.mark.parametrize("state_format", [FORMAT_WITHOUT_TIMES, OLD])
def test_restored_backup_of_an_old_format_reaches_the_baseline(state_format: int) -> None:
    async def before(cluster: Cluster) -> None:
        await cluster[0].put(b"k", b"old")
        backup = await lose_all(cluster)
        put(cluster[0].disk, backup)

    async def after(cluster: Cluster) -> None:
        host = cluster[0]
        restore(host.disk, BACKUP, ServerConfig(data_dir=DATA), random.Random(1))
        await cluster.start()
        await host.put(b"k", b"new")
        versions = (await host.call("history", t.HistoryRequest(b"k"))).versions
        assert [each.value for each in versions] == [b"old", b"new"]
        assert formats(cluster) == {BASELINE.state_format}

    run_upgraded(after, state_format, before, size=1)


def test_write_never_raises_the_format_beyond_the_baseline() -> None:
    async def use(cluster: Cluster) -> None:
        host = cluster[0]
        await host.call("policy_set", t.PolicySetRequest(t.Policy(b"k", require_rollout=True)))
        with pytest.raises(KvError, match=r"format 6 is needed .* 'kvstore upgrade finalize'"):
            await host.call("policy_set", MIN_BAKE)
        assert formats(cluster) == {5}
        await host.call("upgrade", FINALIZE)
        await host.call("policy_set", MIN_BAKE)

    with baseline_at(5):
        run_upgraded(use, 5)


def test_finalizing_needs_every_member(caplog: pytest.LogCaptureFixture) -> None:
    async def finalize(cluster: Cluster) -> None:
        asked, last = await cluster.followers()
        name = last.node.view.named(last.member_id)
        claim_support(last, FORMAT - 1)
        with pytest.raises(KvError) as older:
            await asked.call("upgrade", FINALIZE)
        assert older.value.message.endswith(f"{name} supports only state format {FORMAT - 1}")
        await last.stop()
        response = await asked.call("upgrade", t.UpgradeRequest())
        assert response.obstacles == [f"{name} does not respond"]
        with pytest.raises(KvError, match="does not respond"):
            await asked.call("upgrade", FINALIZE)
        assert await written_at(cluster) == 0
        await last.start()
        assert not asked.node.view.is_linked(last.member_id)
        assert (await asked.call("upgrade", FINALIZE)).state_format == FORMAT_WITHOUT_TIMES
        assert await written_at(cluster) > 0
        assert formats(cluster) == {FORMAT}
        await asyncio.sleep(1)
        await last.stop()
        assert (await asked.call("upgrade", FINALIZE)).state_format == FORMAT

    caplog.set_level(logging.INFO, "kvstore.server")
    with baseline_at(FORMAT_WITHOUT_TIMES):
        run_upgraded(finalize, FORMAT_WITHOUT_TIMES)
    assert caplog.text.count(f"raised the state format from 2 to {FORMAT} to finalize") == 1
    assert caplog.messages.count(f"the cluster uses state format {FORMAT}") == 3


@scenario(snapshot_count=10, snapshot_catchup_entries=2)
async def test_member_stops_on_a_snapshot_of_a_newer_format(cluster: Cluster) -> None:
    leader, (behind, _) = await cluster.wait_leader(), await cluster.followers()
    await behind.stop()
    await asyncio.sleep(LOG_HELD_SECONDS)
    leader.machine.state_format = FORMAT + 1
    for _ in range(40):
        await leader.call("put", PUT)
    await behind.start()
    behind.failure_expected = True
    await cluster.wait(behind.node.failed.done)
    failure = behind.node.failed.result()
    assert isinstance(failure, UnsupportedStateError)
    assert f"unsupported snapshot format {FORMAT + 1}" in str(failure)
