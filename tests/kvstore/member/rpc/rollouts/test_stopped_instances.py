"""Stopped and starting instances count as down, for a bounded time."""

import asyncio
from typing import Any

from kvstore.member.rpc.rollouts.turns import STOPPED_SECONDS
from tests.kvstore.member.rpc.rollouts.restarts import gets_turn, send
from tests.kvstore.member.rpc.rollouts.support import ID, upgraded
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario


def shop(name: str) -> dict[str, Any]:
    """Each instance has its own port, and so its own command line."""
    return {"service": "shop", "program": name}


async def after_stop(cluster: Cluster, names: str) -> Host:
    """Start instances of a service, and stop ``a``. As in ``run``, its removal names no service."""
    host = await upgraded(cluster)
    for name in names:
        await send(host, name, **shop(name))
    await send(host, "a", remove=True, program="a")
    return host


@scenario(size=1)
async def test_last_instance_waits_until_the_other_serves_again(cluster: Cluster) -> None:
    host = await after_stop(cluster, "ab")
    assert not await gets_turn(host, "b", **shop("b"))
    await send(host, "a2", "down", revision=0, program="a")
    await asyncio.sleep(STOPPED_SECONDS + 2)
    assert not await gets_turn(host, "b", **shop("b"))
    await send(host, "a2", **shop("a"))
    assert await gets_turn(host, "b", **shop("b"))


@scenario(size=1)
async def test_successor_ends_the_wait_early(cluster: Cluster) -> None:
    host = await after_stop(cluster, "ab")
    await send(host, "b", **shop("b"))
    assert not await gets_turn(host, "b", **shop("b"))
    await send(host, "a2", **shop("a"))
    assert await gets_turn(host, "b", **shop("b"))


@scenario(size=1)
async def test_scale_down_delays_a_change_for_a_bounded_time(cluster: Cluster) -> None:
    host = await after_stop(cluster, "abc")
    await asyncio.sleep(STOPPED_SECONDS - 2)
    assert not await gets_turn(host, "b", **shop("b"))
    await asyncio.sleep(4)
    assert await gets_turn(host, "b", **shop("b"))


@scenario(size=1)
async def test_stopped_instance_is_one_of_the_limit(cluster: Cluster) -> None:
    host = await after_stop(cluster, "abcdefgh")
    await send(host, "job")
    assert await gets_turn(host, "b", **shop("b"))
    assert not await gets_turn(host, "c", **shop("c"))


@scenario(size=1)
async def test_instance_counts_as_down_while_it_drains_to_exit(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    for name in "ab":
        await send(host, name)
    await send(host, "a", stopping=True)
    assert not await gets_turn(host, "b")


@scenario(size=1)
async def test_rollback_waits_only_at_the_last_instance(cluster: Cluster) -> None:
    host = await after_stop(cluster, "abc")
    assert await gets_turn(host, "b", rollout=ID, **shop("b"))
    await send(host, "b", remove=True, program="b")
    assert not await gets_turn(host, "c", rollout=ID, **shop("c"))
    assert (await send(host, "c", "failing", **shop("c"))).turn == "down"


@scenario(size=1)
async def test_job_and_crash_loop_hold_back_nobody(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await send(host, "a")
    await send(host, "job", program="migrate")
    await send(host, "job", program="migrate", remove=True)
    await send(host, "looping", "down", revision=0)
    await send(host, "looping", remove=True, error="sh exited with code 1")
    assert await gets_turn(host, "a")
