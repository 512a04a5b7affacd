"""A workload in which an admin manages policies and tokens while root takes them away."""

import asyncio
from typing import TYPE_CHECKING

import kvstore.types as t
from kvstore.types.teams import admin_permission
from tests.checking.history import Outcome
from tests.sim.client import ROOT, WORKER

if TYPE_CHECKING:
    import random

    from tests.sim.client import Client
    from tests.sim.world import World

LEAD = ("lead", "leads-secret")
ROLE = "shop"
CONFIG, SERVICES = b"team/", b"services/shop."
POLICY = CONFIG + b"cart/"
TOKENS = ("shop.ci", "shop.app")
RIVALS = 3
RUSH_SECONDS_MAX = 0.02
"""The approximate time that a change takes to commit."""


async def teams(world: World, client: Client) -> None:
    """Race each of root's changes with an admin's, which may then no longer be allowed."""
    del world
    rivals = [client.another() for _ in range(RIVALS)]
    for request in _set_up():
        while True:
            operation = await client.call(request)
            if operation.outcome is Outcome.OK or "already exists" in operation.error:
                break
            if not await client.turn(0.1, 0.3):
                return
    for rival in rivals:
        rival.login = LEAD
    while await client.turn(0.0, 0.3):
        change = _by_root(client.rng)
        await asyncio.gather(client.call(change, timeout_seconds=2.0), *map(_act_soon, rivals))
        if client.rng.random() < 0.7:
            for request in _onboarding():
                await client.call(request, timeout_seconds=2.0)


def _set_up() -> list[t.Record]:
    requests: list[t.Record] = [t.AuthRoleAddRequest("root"), t.AuthRoleAddRequest(ROLE)]
    for login, role in ((ROOT, "root"), (WORKER, "root"), (LEAD, ROLE)):
        requests += [t.AuthUserAddRequest(*login), t.AuthUserGrantRoleRequest(login[0], role)]
    return [*requests, t.AuthEnableRequest()]


def _onboarding() -> list[t.Record]:
    """Return the requests that make the lead an admin. They fail below state format 9."""
    permissions = map(admin_permission, (CONFIG, SERVICES))
    grants = (t.AuthRoleGrantPermissionRequest(ROLE, each) for each in permissions)
    return [*grants, t.AuthUserGrantRoleRequest(LEAD[0], ROLE)]


def _by_root(rng: random.Random) -> t.Record:
    lost = admin_permission(rng.choice([CONFIG, SERVICES]))
    readwrite = t.Permission(lost.permType, lost.key, lost.range_end)
    changes: list[t.Record] = [
        t.AuthRoleGrantPermissionRequest(ROLE, readwrite),
        t.AuthUserRevokeRoleRequest(LEAD[0], ROLE),
        t.PolicySetRequest(t.Policy(POLICY, keep_versions=rng.randint(1, 9))),
        t.PolicyDeleteRequest(POLICY),
        t.TokenCreateRequest(rng.choice(TOKENS), ["root"]),
        t.TokenRevokeRequest(rng.choice(TOKENS)),
    ]
    return rng.choices(changes, (1, 1, 2, 3, 2, 3))[0]


async def _act_soon(rival: Client) -> None:
    rng = rival.rng
    await asyncio.sleep(rng.random() ** 2 * RUSH_SECONDS_MAX)
    name = rng.choice(TOKENS)
    write = t.Permission(t.PermissionType.READWRITE, CONFIG + b"key")
    actions: list[t.Record] = [
        t.PolicySetRequest(t.Policy(POLICY, keep_versions=rng.randint(1, 9))),
        t.PolicyDeleteRequest(POLICY),
        t.TokenCreateRequest(name, permissions=[write]),
        t.TokenRotateRequest(name),
        t.TokenRevokeRequest(name),
    ]
    await rival.call(rng.choice(actions), timeout_seconds=2.0)
