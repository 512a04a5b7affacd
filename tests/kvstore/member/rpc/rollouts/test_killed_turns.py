"""A killed instance keeps its turn, but only against the values that it was trying."""

import asyncio
from typing import Any

from kvstore import types as t
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.rollouts.killed_turns import TIMERS, TURNS
from kvstore.member.rpc.rollouts.turns import STOPPED_SECONDS
from kvstore.store.mvcc.keyrange import prefix_end
from tests.kvstore.member.rpc.rollouts.restarts import gets_turn, send
from tests.kvstore.member.rpc.rollouts.support import (
    ID,
    planned,
    report,
    start,
    status,
    target_all,
    update,
    upgraded,
)
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

TTL = 2


async def outlast_report() -> None:
    await asyncio.sleep(TTL + 2)


async def after_kill(cluster: Cluster, **fields: Any) -> Host:
    """Kill the instance ``a`` in its turn for a bad value, for which ``b`` then waits."""
    host = await upgraded(cluster)
    await host.put(b"shop/mode", b"huge")
    assert await gets_turn(host, "a", ttl=TTL, **fields)
    await outlast_report()
    assert not await gets_turn(host, "b")
    return host


@scenario(1, 2)
async def test_every_member_counts_the_turn_until_it_times_out(cluster: Cluster) -> None:
    host = await after_kill(cluster, hold_seconds=10)
    await host.put(b"cart/mode", b"unrelated")
    for each in cluster.hosts:
        assert not await gets_turn(each, "b")
    await asyncio.sleep(8)
    assert await gets_turn(host, "b")


@scenario(size=1)
async def test_turn_passes_to_each_process_that_returns(cluster: Cluster) -> None:
    host = await after_kill(cluster)
    names = ["a", "a-with-another-pid", "a"]
    processes = [t.Reporter([b"shop/"], name, str(session)) for session, name in enumerate(names)]
    for process in processes:
        await outlast_report()
        for turn in ("", "down"):
            await report(host, process, reload="restart", turn=turn, ttl=TTL)
            assert not await gets_turn(host, "b")
    await report(host, processes[-1], reload="restart", revision=1, error="it was killed")
    assert await gets_turn(host, "b")


@scenario(size=1)
async def test_instance_can_return_without_a_turn(cluster: Cluster) -> None:
    host = await after_kill(cluster)
    await report(host, t.Reporter([b"shop/"], "a", "next"), reload="restart", revision=1)
    assert await gets_turn(host, "b")


async def check_start_from_cache(cluster: Cluster, name: str) -> None:
    """The process started during an outage, so no member saw the turn of its start."""
    host = await after_kill(cluster)
    process = t.Reporter([b"shop/"], name, "next")
    for turn in ("", "wanted"):
        await report(host, process, reload="restart", turn=turn)
        assert not await gets_turn(host, "b")
    await report(host, process, reload="restart", turn="wanted")
    turns = {each.name: each.turn for each in (await status(host, b"shop/")).instances}
    assert turns == {name: "down", "b": "waiting"}
    await report(host, process, reload="restart", revision=host.machine.store.revision)
    assert await gets_turn(host, "b")


@scenario(size=1)
async def test_process_from_the_cache_does_not_wait_for_its_predecessor(cluster: Cluster) -> None:
    await check_start_from_cache(cluster, "a-with-another-pid")


@scenario(size=1)
async def test_process_from_the_cache_does_not_wait_for_its_own_name(cluster: Cluster) -> None:
    await check_start_from_cache(cluster, "a")


@scenario(size=1)
async def test_process_from_the_cache_waits_for_another_host(cluster: Cluster) -> None:
    host = await after_kill(cluster)
    assert not await gets_turn(host, "c", revision=0, caller=CallContext(address="192.0.2.7"))


@scenario(size=1)
async def test_fix_does_not_wait(cluster: Cluster) -> None:
    host = await after_kill(cluster)
    await host.put(b"shop/mode", b"good")
    assert await gets_turn(host, "b")


@scenario(size=1)
async def test_deletion_does_not_wait_even_after_a_compaction(cluster: Cluster) -> None:
    host = await after_kill(cluster)
    await host.call("delete_range", t.DeleteRangeRequest(b"shop/mode"))
    assert await gets_turn(host, "b")
    await send(host, "b")
    await host.call("compact", t.CompactionRequest(host.machine.store.revision))
    assert await gets_turn(host, "c")


@scenario(size=1)
async def test_failing_instance_does_not_wait(cluster: Cluster) -> None:
    host = await after_kill(cluster)
    assert (await send(host, "b", "failing")).turn == "down"


@scenario(size=1)
async def test_rollout_of_a_fix_and_its_rollback_do_not_wait(cluster: Cluster) -> None:
    host = await after_kill(cluster)
    await start(host, planned(host, {b"shop/mode": b"good"}))
    await target_all(host)
    assert not await gets_turn(host, "stable")
    assert await gets_turn(host, "b")
    await send(host, "b", rollout=ID)
    await update(host, t.RolloutAction.ROLL_BACK)
    assert await gets_turn(host, "b", rollout=ID)


@scenario(size=1)
async def test_killed_canary_holds_back_the_others(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    for name in "ab":
        await send(host, name)
    await start(host, planned(host, {b"shop/mode": b"huge"}))
    await target_all(host)
    assert await gets_turn(host, "a", ttl=TTL)
    await outlast_report()
    assert not await gets_turn(host, "b")


@scenario(size=1)
async def test_limit_spans_host_layers_and_includes_the_killed_instance(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    layers = {name: (b"shop/", f"hosts/{name}/".encode()) for name in "abcdefgh"}
    for name, prefixes in layers.items():
        await send(host, name, prefixes=prefixes)
    assert await gets_turn(host, "a", prefixes=layers["a"], ttl=TTL)
    await outlast_report()
    assert await gets_turn(host, "b", prefixes=layers["b"])
    assert not await gets_turn(host, "c", prefixes=layers["c"])


@scenario(size=1)
async def test_planned_stop_leaves_nothing(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    assert await gets_turn(host, "a")
    await send(host, "a", remove=True)
    await asyncio.sleep(STOPPED_SECONDS + 2)
    assert (await host.range(TURNS, prefix_end(TURNS))).kvs == []


@scenario(size=1)
async def test_deleting_its_timer_ends_the_turn(cluster: Cluster) -> None:
    host = await after_kill(cluster)
    await host.call("delete_range", t.DeleteRangeRequest(TIMERS, prefix_end(TIMERS)))
    assert await gets_turn(host, "b")
