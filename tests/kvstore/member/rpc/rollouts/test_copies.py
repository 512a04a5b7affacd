"""Rollouts that arrive through a restore or a copy."""

from msgspec.structs import replace

from kvstore import types as t
from kvstore.member.backup.quorum_recovery import examine
from kvstore.member.rpc.records.rollouts import ROLLOUTS, encode
from tests.kvstore.member.backup.support import DATA, crash, recover
from tests.kvstore.member.rpc.rollouts.support import (
    planned,
    report,
    start,
    status,
    target_all,
    update,
    upgraded,
    values_of,
    view,
)
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


@scenario(size=1)
async def test_restored_rollout_is_aborted(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await host.put(b"shop/rps", b"1")
    await report(host)
    await start(host, planned(host, {b"shop/rps": b"2"}))
    await target_all(host)
    assert values_of(await view(host)) == {b"shop/rps": b"2"}
    crash(cluster)
    recover(host, examine(host.disk, DATA))
    await host.start()
    await cluster.wait(lambda: host.node.ready.is_set())

    assert values_of(await view(host)) == {b"shop/rps": b"1"}
    (ended,) = (await status(host)).rollouts
    assert (ended.state_name, ended.reason) == ("aborted", "the cluster was restored from a backup")
    await start(host, planned(host, {b"shop/rps": b"3"}))
    assert (await update(host, t.RolloutAction.COMMIT)).state is t.RolloutState.COMMITTED


@scenario(size=1)
async def test_copied_rollout_is_aborted(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await host.put(b"shop/rps", b"1")
    rollout = planned(host, {b"shop/rps": None}, steps=["none"], by_leader=True)
    await host.put(ROLLOUTS + b"shop/", encode(replace(rollout, cluster_id=1)))
    await cluster.wait(lambda: host.machine.store.get(ROLLOUTS + b"shop/") is None)
    (ended,) = (await status(host)).rollouts
    assert (ended.state_name, ended.reason) == ("aborted", "it was copied from another cluster")
    assert await host.get(b"shop/rps") == b"1"
