"""Turns stay within their limit beside a member of 0.14.0, which counts other pools.

``tests/e2e/upgrades/test_turn_versions.py`` runs the real release.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from itertools import permutations
from typing import Any
from unittest import mock

from kvstore import types as t
from kvstore.member.node.status import NodeStatus
from kvstore.member.rpc.rollouts import pools, reports, turns
from kvstore.member.rpc.rollouts.killed_turns import TURNS
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.store.mvcc.keyrange import prefix_end
from tests.kvstore.member.rpc.rollouts.restarts import gets_turn, send
from tests.kvstore.member.rpc.rollouts.support import upgraded
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

SHOP: dict[str, Any] = {"service": "shop", "program": "npm", "prefixes": (b"base/", b"shop/")}


@contextlib.asynccontextmanager
async def on_previous_release(cluster: Cluster, old: Host) -> AsyncIterator[None]:
    """Give a member only the former pools. It restarts with this release after the block."""

    def pools_of(access: SystemAccess, report: t.InstanceReport) -> list[pools.Pool]:
        if access.backend.member_id == old.known_id:
            return pools._former_pools(report)
        return pools.pools_of(access, report)

    async def restart(*, knows_call: bool) -> None:
        old.kill()
        await old.start()
        if not knows_call:
            del old.node.peers._handlers["peer.release"]
        await asyncio.sleep(10)
        await cluster.wait_leader()

    with (
        mock.patch.object(turns, "pools_of", pools_of),
        mock.patch.object(reports, "pools_of", pools_of),
    ):
        await restart(knows_call=False)
        yield
    await restart(knows_call=True)


async def exceeds_limit(cluster: Cluster) -> bool:
    """Return whether two members together grant both instances a turn."""
    for first, second in permutations(cluster.hosts, 2):
        for name in "ab":
            await send(first, name, **SHOP)
        assert await gets_turn(first, "a", **SHOP)
        if await gets_turn(second, "b", **SHOP):
            return True
        for name in "ab":
            await send(first, name, **SHOP)
    return False


@scenario(1)
async def test_limit_holds_whichever_members_grant(cluster: Cluster) -> None:
    await upgraded(cluster)
    async with on_previous_release(cluster, cluster[0]):
        assert not await exceeds_limit(cluster)


@scenario(1)
async def test_planted_omission_of_former_pools_is_noticed(cluster: Cluster) -> None:
    await upgraded(cluster)
    with mock.patch.object(NodeStatus, "may_have_other_release", False):
        async with on_previous_release(cluster, cluster[0]):
            assert await gets_turn(cluster[1], "a", **SHOP)
            assert await gets_turn(cluster[0], "b", **SHOP)


@scenario(1)
async def test_turn_outlasts_the_upgrade_and_former_pools_do_not(cluster: Cluster) -> None:
    await upgraded(cluster)
    old, new = cluster[0], cluster[1]
    async with on_previous_release(cluster, old):
        assert await gets_turn(old, "a", **SHOP)
    assert not new.node.view.may_have_other_release
    assert not await gets_turn(new, "b", **SHOP)
    for name in "ab":
        await send(new, name, **SHOP)
    assert await gets_turn(new, "b", **SHOP)
    assert await gets_turn(old, "c", **SHOP | {"service": "mail"})


@scenario(1)
async def test_wait_that_ends_at_an_older_member_holds_nobody(cluster: Cluster) -> None:
    await upgraded(cluster)
    old, new = cluster[0], cluster[1]
    async with on_previous_release(cluster, old):
        assert await gets_turn(new, "a", **SHOP)
        assert (await send(new, "b", "failing", **SHOP)).turn == "waiting"
        await asyncio.sleep(1)
        for name in "ab":
            await send(old, name, **SHOP)
        await asyncio.sleep(turns.SWEEP_SECONDS)
        assert await gets_turn(new, "c", **SHOP)


@scenario(1)
async def test_former_pools_have_the_keys_of_the_release(cluster: Cluster) -> None:
    await upgraded(cluster)
    async with on_previous_release(cluster, cluster[0]):
        await send(cluster[1], "a", **SHOP)
        stored = (await cluster[1].range(TURNS, prefix_end(TURNS))).kvs
    names = [each.key.split(b"/")[2].decode() for each in stored if each.key < pools.GROUPS]
    assert names == ["17ec65afef044589", "911192a2e555fae4", "9a2d4784ece758a2", "e8f0117d8331e4db"]
