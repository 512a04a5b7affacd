"""The state format rises only on request, and only if every member supports it."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError, UnsupportedStateError
from kvstore.member.rpc.context import CallContext
from kvstore.store.apply.snapshot_format import FORMAT, FORMAT_WITHOUT_TIMES
from tests.kvstore.member.node.support import LOG_HELD_SECONDS
from tests.kvstore.member.rpc.rollouts.support import planned, report, start, status
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario, scenario
from tests.support.upgrades import claim_support, formats, run_upgraded
from tests.support.virtual_loop import VirtualLoop, run_virtual

PUT = t.PutRequest(b"k", b"v")
FINALIZE = t.UpgradeRequest(finalize=True)

FEATURES: dict[str, Callable[[Host], Awaitable[Any]]] = {
    "a message on a write": lambda host: host.call("put", PUT, CallContext(message="why")),
    "policies": lambda host: host.call("policy_set", t.PolicySetRequest(t.Policy(b"k"))),
    "rollouts": lambda host: start(host, planned(host, {b"shop/a": b""})),
    "read replicas": lambda host: host.call(
        "member_add", t.MemberAddRequest(["http://replica:2380"], isReplica=True)
    ),
}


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


@pytest.mark.parametrize("size", [1, 3])
def test_ordinary_use_keeps_the_format(size: int) -> None:
    async def use(cluster: Cluster) -> None:
        for host in cluster.hosts:
            await host.stop()
            await host.start()
            await cluster.wait(host.node.ready.is_set)
        host = cluster[0]
        await host.call("put", PUT, CallContext(commit="abc"))
        await report(host)
        assert [each.name for each in (await status(host)).instances] == ["a"]
        await host.call("policy_set", t.PolicySetRequest(t.Policy(b"k"), dry_run=True))
        await host.call("downgrade", t.DowngradeRequest(t.DowngradeAction.ENABLE, "3.6"))
        for method, request, kind in (
            ("token_revoke", t.TokenRevokeRequest("web"), ErrorKind.TOKEN_NOT_FOUND),
            ("issuer_delete", t.IssuerDeleteRequest("ci"), ErrorKind.ISSUER_NOT_FOUND),
            ("policy_delete", t.PolicyDeleteRequest(b"k"), ErrorKind.POLICY_NOT_FOUND),
        ):
            with pytest.raises(KvError, match=kind.message):
                await host.call(method, request)
        response = await host.call("upgrade", t.UpgradeRequest())
        assert (response.state_format, response.newest_format) == (3, FORMAT)
        await asyncio.sleep(10)
        assert formats(cluster) == {3}
        [version] = (await host.call("history", t.HistoryRequest(b"k"))).versions
        assert version.commit == ""

    run_upgraded(use, 3, size=size)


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
    run_upgraded(finalize, FORMAT_WITHOUT_TIMES)
    assert caplog.text.count(f"raised the state format from 2 to {FORMAT} to finalize") == 1
    assert caplog.messages.count(f"the cluster uses state format {FORMAT}") == 3


@pytest.mark.parametrize("feature", FEATURES)
def test_first_use_raises_the_format_only_as_far_as_needed(
    feature: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def use(cluster: Cluster) -> None:
        asked, last = await cluster.followers()
        await asyncio.sleep(10)
        claim_support(last, 3)
        with pytest.raises(KvError, match="off until every member supports it"):
            await FEATURES[feature](asked)
        assert (formats(cluster), asked.machine.store.revision) == ({3}, 1)
        assert not asked.node.proposals.bytes_waiting
        claim_support(last, FORMAT)
        await FEATURES[feature](asked)
        await cluster.wait(lambda: formats(cluster) == {4})

    run_upgraded(use, 3)
    assert f"raised the state format from 3 to 4 for the first use of {feature}" in caplog.text


def test_instances_are_not_listed_while_some_cannot_report() -> None:
    async def use(cluster: Cluster) -> None:
        claim_support(cluster[1], 3)
        with pytest.raises(KvError, match="supports only state format 3"):
            await status(cluster[0])

    run_upgraded(use, 3)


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
