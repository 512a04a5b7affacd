"""Canaries and restart turns group instances by service, and never across teams."""

import asyncio
from typing import Any

from kvstore import types as t
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.member.rpc.rollouts.killed_turns import TURNS
from kvstore.member.rpc.rollouts.turns import STOPPED_SECONDS
from kvstore.rollouts.machine.selection import choose
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.tools.teams import team_permissions
from tests.kvstore.member.rpc.keyring import READ, READWRITE, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.restarts import gets_turn, send
from tests.kvstore.member.rpc.rollouts.support import status, upgraded
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

BASE = b"config/base/"
CONFIG = (READ, b"config/", b"config0")


def shop(name: str, **fields: Any) -> dict[str, Any]:
    """Each instance has its own command line and its own layer, which is first for ``a``."""
    layers = (BASE, f"config/hosts/{name}/".encode())
    prefixes = layers[::-1] if name == "a" else layers
    return {"service": "shop", "program": name, "prefixes": prefixes} | fields


async def first_canaries(host: Host, caller: CallContext = ANONYMOUS_CALLER) -> list[str]:
    listing = await status(host, BASE, caller, keys=[BASE + b"mode"])
    return sorted(each.name for each in choose(t.Rollout(steps=["1"]), 1, listing))


async def add_teams(host: Host, *teams: str) -> None:
    """Add each team, with a lead who has its name."""
    for team in teams:
        await add_user(host, team)
        for permission in team_permissions(team):
            grant = t.AuthRoleGrantPermissionRequest(team, permission)
            await host.call("role_grant_permission", grant)


@scenario(1)
async def test_service_is_one_group_whatever_its_layers_and_commands(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await asyncio.sleep(1)
    for name in "abcdefgh":
        await send(host, name, **shop(name))
    assert len(await first_canaries(host)) == 1
    turns = [await gets_turn(cluster[n], name, **shop(name)) for n, name in enumerate("abc")]
    assert turns == [True, True, False]
    rounds = [(await send(host, name, **shop(name))).outage_round for name in "abcdefgh"]
    assert sorted(rounds) == [1, 1, 2, 2, 3, 3, 4, 4]


@scenario(size=1)
async def test_service_shares_no_group_with_instances_that_look_alike(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    for name, service in (("a", "shop"), ("b", "mail"), ("c", "")):
        assert await gets_turn(host, name, prefixes=(BASE,), program="npm start", service=service)
    assert await first_canaries(host) == ["a", "b", "c"]


@scenario(size=1)
async def test_service_counts_only_if_the_reporter_may_register_it(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await add_user(host, "shop", CONFIG, (READWRITE, b"services/shop/", b"services/shop0"))
    await add_user(host, "only-b", CONFIG, (READWRITE, b"services/shop/b", b""))
    await add_user(host, "reader", CONFIG, (READ, b"services/", b"services0"))
    root = await enable(host)
    owner, only_b, reader = [await log_in(host, name) for name in ("shop", "only-b", "reader")]
    await send(host, "x", "down", **shop("x", caller=reader))
    await send(host, "y", "down", **shop("y", caller=reader, service="", pending_service="shop"))
    assert await gets_turn(host, "a", **shop("a", caller=owner))
    assert not await gets_turn(host, "b", **shop("b", caller=only_b))
    assert (await first_canaries(host, root))[1:] == ["x", "y"]


@scenario(size=1)
async def test_inferred_group_ends_at_the_team(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await add_teams(host, "shop", "blog")
    await add_user(host, "shop.deploy", CONFIG)
    await add_user(host, "workload", CONFIG)
    root = await enable(host)

    async def npm(name: str, user: str, *layers: bytes, **fields: Any) -> bool:
        fields |= {"prefixes": (BASE, *layers), "caller": await log_in(host, user)}
        return await gets_turn(host, name, program="npm start", **fields)

    assert await npm("shop-1", "shop")
    assert await npm("blog-1", "blog"), "the same prefixes"
    assert not await npm("shop-2", "shop.deploy"), "its name belongs to the team"
    assert await npm("cart-1", "shop", b"config/shop.cart/", revision=0)
    assert await npm("web-1", "workload", b"config/blog.web/"), "the same command"
    assert not await npm("web-2", "blog", b"config/blog.web/"), "its layer belongs to the team"
    canaries = await first_canaries(host, root)
    assert [name[:-2] for name in canaries] == ["blog", "shop", "web"]


@scenario(size=1)
async def test_starting_instance_counts_for_the_service_it_will_name(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await send(host, "b", **shop("b"))
    await send(host, "b2", **shop("b2"))
    await send(host, "b2", **shop("b2", service="", remove=True))
    await send(host, "a", "down", **shop("a", service="", pending_service="shop/a", revision=0))
    await asyncio.sleep(STOPPED_SECONDS + 2)
    assert not await gets_turn(host, "b", **shop("b"))
    assert [each.registration for each in (await status(host)).instances] == ["", "services/shop/b"]
    await send(host, "a", **shop("a"))
    assert await gets_turn(host, "b", **shop("b"))


@scenario(size=1)
async def test_start_without_a_name_counts_for_the_service_it_resembles(cluster: Cluster) -> None:
    """``run`` of 0.14.0 names its service only once the program is ready."""
    host = await upgraded(cluster)
    mail: dict[str, Any] = {"service": "mail", "program": "npm", "prefixes": (BASE, b"mail/")}
    await send(host, "mail-1", **mail)
    await send(host, "c", "down", **shop("c", service="", program="npm", revision=0))
    assert not await gets_turn(host, "b", **shop("b", program="npm"))
    assert await gets_turn(host, "mail-2", **mail), "its last layer is not that of a host"
    await send(host, "c", **shop("c", program="npm"))
    assert await gets_turn(host, "b", **shop("b", program="npm"))


@scenario(size=1)
async def test_instance_leaves_no_keys_in_its_earlier_group(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await send(host, "b", "down", **shop("b", service="", revision=0))
    await send(host, "b", "down", **shop("b", service="mail"))
    await send(host, "b", **shop("b"))
    keys = [each.key for each in (await host.range(TURNS, prefix_end(TURNS))).kvs]
    lasting = [key.split(b"/")[2] for key in keys if b"/trying/" not in key]
    assert lasting == [b"groups", b"starts"]
