"""Workloads that grant and revoke permissions while they are in use."""

import asyncio
from typing import TYPE_CHECKING

import kvstore.types as t
from kvstore.client import op
from kvstore.errors import ErrorKind
from tests.checking.history import Outcome
from tests.sim.client import ROOT, WORKER
from tests.sim.feed import Feed

if TYPE_CHECKING:
    import random

    from tests.sim.client import Client
    from tests.sim.world import World

VISITORS = 3
AREAS = 3
PASSWORDS = ("first-secret", "second-secret")
TRIES_MAX = 40
RUSH_SECONDS_MAX = 0.02
"""The approximate time that a change takes to commit."""


def area(number: int) -> tuple[bytes, bytes]:
    """Return the key and range end of one area."""
    return b"auth/%d/" % number, b"auth/%d0" % number


async def administrator(world: World, client: Client) -> None:
    """Create users, enable authentication and keep changing permissions."""
    client.login = ROOT
    rivals = [client.another() for _ in range(VISITORS)]
    for number, rival in enumerate(rivals):
        rival.login = (f"visitor-{number}", PASSWORDS[0])
    for request in _set_up():
        if not await _retry(world, client, request):
            # Without the worker user, no client could do anything afterward.
            return
    while await client.turn(0.0, 0.6):
        for request in _change(client.rng):
            await _revoke_in_use(client, rivals, request)


async def _retry(world: World, client: Client, request: t.Record) -> bool:
    """Retry a request until it takes effect; an error may mean that an earlier attempt did."""
    for _ in range(TRIES_MAX):
        operation = await client.call(request)
        if operation.outcome is Outcome.OK or "already exists" in operation.error:
            return True
        if not world.working:
            return False
        await asyncio.sleep(0.2)
    return False


def _set_up() -> list[t.Record]:
    requests: list[t.Record] = [t.AuthRoleAddRequest("root")]
    for login in (ROOT, WORKER):
        requests += _new_user(*login, "root")
    for number in range(AREAS):
        requests += _new_role(number)
    for number in range(VISITORS):
        requests += _new_user(f"visitor-{number}", PASSWORDS[0], f"role-{number % AREAS}")
    return [*requests, t.AuthEnableRequest()]


def _new_user(name: str, password: str, role: str) -> list[t.Record]:
    return [t.AuthUserAddRequest(name, password), t.AuthUserGrantRoleRequest(name, role)]


def _new_role(number: int) -> list[t.Record]:
    """Return the requests that create a role with full access to its own area."""
    role, permission = f"role-{number}", t.Permission(t.PermissionType.READWRITE, *area(number))
    return [t.AuthRoleAddRequest(role), t.AuthRoleGrantPermissionRequest(role, permission)]


def _change(rng: random.Random) -> list[t.Record]:
    """Draw one permission change. Anything that is deleted is also re-created."""
    user = f"visitor-{rng.randrange(VISITORS)}"
    number = rng.randrange(AREAS)
    role = f"role-{number}"
    keys = area(rng.randrange(AREAS))
    permission = t.Permission(rng.choice(list(t.PermissionType)), *keys)
    choices: list[tuple[int, list[t.Record]]] = [
        (6, [t.AuthRoleGrantPermissionRequest(role, permission)]),
        (4, [t.AuthRoleRevokePermissionRequest(role, *keys)]),
        (6, [t.AuthUserGrantRoleRequest(user, role)]),
        (4, [t.AuthUserRevokeRoleRequest(user, role)]),
        (2, [t.AuthUserChangePasswordRequest(user, rng.choice(PASSWORDS))]),
        (1, [t.AuthUserDeleteRequest(user), *_new_user(user, rng.choice(PASSWORDS), role)]),
        (1, [t.AuthRoleDeleteRequest(role), *_new_role(number)]),
        (1, [t.AuthDisableRequest(), t.AuthEnableRequest()]),
    ]
    weights, changes = zip(*choices, strict=True)
    return rng.choices(changes, weights)[0]


def _revoked_key(request: t.Record) -> bytes:
    """Return the start of the range to which a request revokes access, or b""."""
    match request:
        case t.AuthRoleRevokePermissionRequest():
            return request.key
        case t.AuthUserRevokeRoleRequest() | t.AuthRoleDeleteRequest():
            return area(int(request.role.rpartition("-")[2]))[0]
    return b""


async def _revoke_in_use(client: Client, rivals: list[Client], request: t.Record) -> None:
    """Change a permission while the affected users exercise it. Immediately afterward, they call
    members that may not have applied the change yet.
    """
    start = _revoked_key(request)
    rush = [_use_soon(rival, start) for rival in rivals] if start else []
    last = [rival.another() for rival in 2 * rivals] if start else []

    async def change() -> None:
        if await client.ask(request) is not None:
            # Half of them use serializable reads.
            reads = [
                own.call(t.RangeRequest(start + b"0", serializable=place >= len(rivals)))
                for place, own in enumerate(last)
            ]
            await asyncio.gather(*reads)

    await asyncio.gather(change(), *rush)


async def _use_soon(rival: Client, start: bytes) -> None:
    await asyncio.sleep(rival.rng.random() ** 2 * RUSH_SECONDS_MAX)
    key, value = start + b"%d" % rival.rng.randrange(2), rival.value()
    write = t.TxnRequest(success=[op.put(key, value)])
    uses: list[t.Record] = [write, t.RangeRequest(key), t.PutRequest(key, value)]
    await rival.call(rival.rng.choices(uses, (10, 7, 3))[0])
    _try_other_password(rival)


def _try_other_password(client: Client) -> None:
    """Try the other password after a failed login, since it may have changed."""
    if ErrorKind.AUTH_FAILED.message in client.login_error:
        name, password = client.login
        client.login, client.login_error = (name, PASSWORDS[password == PASSWORDS[0]]), ""


async def visitor(world: World, client: Client) -> None:
    """Make calls both within and beyond a user's limited permissions."""
    client.login = (f"visitor-{client.rng.randrange(VISITORS)}", PASSWORDS[0])
    feed: Feed | None = None
    while await client.turn(0.0, 0.3):
        choice = client.rng.random()
        if choice < 0.03:
            await client.log_in()
        elif choice < 0.1:
            if feed is not None:
                feed.close()
            feed = Feed(client, await world.find(client.rng))
            create = t.WatchCreateRequest(*area(client.rng.randrange(AREAS)))
            feed.watch(client.number, create)
        else:
            await client.call(_visit(client))
        _try_other_password(client)
    if feed is not None:
        feed.close()


def _visit(client: Client) -> t.Record:
    rng = client.rng
    start, end = area(rng.randrange(AREAS))
    key = start + b"%d" % rng.randrange(2)
    value = client.value()
    choice = rng.random()
    if choice < 0.35:
        return t.PutRequest(key, value, prev_kv=rng.random() < 0.2)
    if choice < 0.6:
        return t.RangeRequest(start, end, serializable=rng.random() < 0.3)
    if choice < 0.75:
        return t.RangeRequest(key)
    if choice < 0.85:
        return t.DeleteRangeRequest(key)
    other, _ = area(rng.randrange(AREAS))
    return t.TxnRequest(success=[op.put(key, value), op.get(other + b"0")])
