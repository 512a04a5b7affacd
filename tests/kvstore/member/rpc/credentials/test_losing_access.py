"""Every way to lose access, against every kind of credential and stream, across a restart."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from typing import Any, NamedTuple

import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.rpc import maintenance, range_stream
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.credentials import sessions
from kvstore.shared.issuers import jwks_fetch
from kvstore.store.auth.authorize import BACKUP_KEY
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.console import single_sign_on
from tests.kvstore.member.console.page import JWT, Page
from tests.kvstore.member.rpc.client_certificates import DEMANDED
from tests.kvstore.member.rpc.credentials.support import create, jwt, set_up, trust
from tests.kvstore.member.rpc.keyring import READ, READWRITE, log_in, password_of
from tests.kvstore.member.rpc.lock_clients import Call, Observing, campaign, lock
from tests.kvstore.member.rpc.watch_stream import Stream
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario

LIFETIME_SECONDS = 25
KEY, LOCK, LEASE = b"app/k", b"app/lock", 7
EVERYTHING = t.Permission(READWRITE, b"\0", b"\0")

PASSWORDS = ("login", "signed login", "console", "signed console")
USERS = (*PASSWORDS, "certificate")
SESSIONS = ("console", "signed console", "sign-on")
ISSUED = ("jwt", "sign-on")
ALL = (*USERS, "token", *ISSUED)


class Loss(NamedTuple):
    """A way to lose access: the credentials that it ends, and the call that causes it, if any."""

    ends: tuple[str, ...]
    method: str = ""
    request: t.Record | None = None


LOSSES = {
    "password change": Loss(
        PASSWORDS, "user_change_password", t.AuthUserChangePasswordRequest("app", "new")
    ),
    "own password change": Loss(
        PASSWORDS, "change_own_password", t.OwnPasswordRequest(password_of("app"), "new")
    ),
    "user deletion": Loss(USERS, "user_delete", t.AuthUserDeleteRequest("app")),
    "role revocation": Loss(USERS, "user_revoke_role", t.AuthUserRevokeRoleRequest("app", "app")),
    "role deletion": Loss(ALL, "role_delete", t.AuthRoleDeleteRequest("app")),
    "permission revocation": Loss(
        ALL, "role_revoke_permission", t.AuthRoleRevokePermissionRequest("app", b"\0", b"\0")
    ),
    "token revocation": Loss(("token",), "token_revoke", t.TokenRevokeRequest("web")),
    "token rotation": Loss(("token",), "token_rotate", t.TokenRotateRequest("web")),
    "issuer deletion": Loss(ISSUED, "issuer_delete", t.IssuerDeleteRequest("ci")),
    "unmapping": Loss(ISSUED),
    "expiry": Loss(("token", "jwt", *SESSIONS)),
    "logout": Loss(SESSIONS),
    "logout before the restarted member knows the session": Loss(("console", "sign-on")),
    "logout at a disconnected member": Loss(("console", "sign-on")),
    "logout while a member is down": Loss(SESSIONS),
}
QUICK = {
    ("password change", "login"),
    ("password change", "signed login"),
    ("own password change", "login"),
    ("user deletion", "login"),
    ("role revocation", "login"),
    ("role deletion", "jwt"),
    ("permission revocation", "token"),
    ("token revocation", "token"),
    ("token rotation", "token"),
    ("issuer deletion", "jwt"),
    ("unmapping", "jwt"),
    ("expiry", "token"),
    ("logout", "console"),
    ("logout at a disconnected member", "console"),
    ("logout before the restarted member knows the session", "sign-on"),
    ("logout while a member is down", "signed console"),
}
"""At least one row for each loss. The other rows are marked ``long``."""


@pytest.fixture(autouse=True)
def _mocks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(single_sign_on, "provider", single_sign_on.Provider())
    monkeypatch.setattr(jwks_fetch, "fetch_keys", single_sign_on.provider.fetch)
    monkeypatch.setattr(sessions, "IDLE_SECONDS", LIFETIME_SECONDS)
    # So that these streams have more to send after their first response.
    monkeypatch.setattr(range_stream, "FIRST_CHUNK_RECORDS", 1)
    monkeypatch.setattr(maintenance, "SNAPSHOT_CHUNK_BYTES", 16)


async def prepare(cluster: Cluster) -> CallContext:
    """Let the role ``app`` use every stream, hold the lock, and return root."""
    root, host = await set_up(cluster), cluster[0]
    revoke = t.AuthRoleRevokePermissionRequest("app", b"app/", b"app0")
    await host.call("role_revoke_permission", revoke, root)
    for permission in (EVERYTHING, t.Permission(READ, BACKUP_KEY, b"")):
        grant = t.AuthRoleGrantPermissionRequest("app", permission)
        await host.call("role_grant_permission", grant, root)
    await trust(host, root, sign_in=single_sign_on.CLIENT)
    await host.call("lease_grant", t.LeaseGrantRequest(600, LEASE), root)
    await host.call("put", t.PutRequest(KEY, b"old", LEASE), root)
    await campaign(host, LOCK, b"old", LEASE, root).won()
    return root


async def obtain(credential: str, page: Page, root: CallContext) -> CallContext:
    host = page.host
    match credential:
        case "login" | "signed login":
            return await log_in(host, "app")
        case "certificate":
            return CallContext(common_name="app")
        case "token":
            return await create(host, root, "web", LIFETIME_SECONDS)
        case "jwt":
            return jwt(host, LIFETIME_SECONDS)
        case "sign-on":
            page.cookies = (await single_sign_on.signed_in(host)).cookies
        case _:
            await page.log_in("app")
    return page.caller


async def succeeds(work: Awaitable[Any]) -> bool:
    try:
        await work
    except KvError:
        return False
    return True


class Streams:
    """One stream of each kind on a member."""

    def __init__(self, host: Host, caller: CallContext) -> None:
        self.host, self.caller = host, caller
        self._resume = asyncio.Event()

    async def open(self) -> None:
        host, caller, service = self.host, self.caller, self.host.service
        self._watch = Stream(host, caller)
        self._watch.create(KEY)
        assert not (await self._watch.wait_responses(1))[0].canceled
        self._observer = Observing(host, LOCK, caller)
        self._waits = {
            "lock": lock(host, LOCK, 0, caller),
            "campaign": campaign(host, LOCK, b"", 0, caller),
        }
        reporter = t.Reporter([KEY])
        view = await host.call("config_view", t.ConfigViewRequest(reporter), caller)
        poll = t.ConfigViewRequest(reporter, view.revision, view.digest, 60_000)
        self._poll = Call(host, "config_view", poll, caller)
        self._reads = {
            "range": await self._pause(service.range_stream, t.RangeRequest(b"app/", b"app0")),
            "search": await self._pause(service.search, t.SearchRequest(b"old")),
            "snapshot": await self._pause(service.snapshot, t.SnapshotRequest()),
        }
        await host.cluster.wait(lambda: self._observer.values)
        assert not any(each.has_replied for each in (self._poll, *self._waits.values()))

    async def _pause(
        self, method: Callable[..., AsyncGenerator[Any]], request: t.Record
    ) -> Awaitable[bool]:
        """Read a stream's first response now, and the rest in ``working``."""
        started = asyncio.Event()

        async def read() -> None:
            async with aclosing(method(request, self.caller)) as responses:
                async for _ in responses:
                    started.set()
                    await self._resume.wait()

        task = self.host.running.spawn(succeeds(read()))
        await self.host.cluster.wait(started.is_set)
        return task

    async def working(self) -> set[str]:
        """Return the streams that delivered the new value, finished their read, or still wait."""
        self._resume.set()
        results = {name: await read for name, read in self._reads.items()}
        results |= {name: not wait.has_replied for name, wait in self._waits.items()}
        results["observe"] = b"new" in self._observer.values
        results["long poll"] = not isinstance(await self._poll.result(), KvError)
        try:
            results["watch"] = any(response.events for response in self._watch.take())
        except KvError:
            results["watch"] = False
        return {name for name, works in results.items() if works}


async def working_calls(host: Host, caller: CallContext) -> set[str]:
    calls = {
        "range": t.RangeRequest(KEY, serializable=True),
        "put": t.PutRequest(b"app/other"),
        # Each message of a keep-alive stream is such a call.
        "lease_keep_alive": t.LeaseKeepAliveRequest(LEASE),
    }
    names = {name for name, each in calls.items() if await succeeds(host.call(name, each, caller))}
    response = await RestClient(host, caller)("GET", "/v1/kv/app/k")
    return names | ({"REST"} if response.status == 200 else set())


async def restart(host: Host) -> None:
    await host.stop()
    await host.start()
    await host.cluster.wait_leader()
    await host.cluster.wait_equal()


async def lose(name: str, page: Page, root: CallContext, caller: CallContext, host: Host) -> None:
    """Cause a loss through the restarted member, if it can accept the call."""
    loss, page.host, cookies = LOSSES[name], host, dict(page.cookies)
    if name == "own password change":
        await (await host.cluster.wait_leader()).call(loss.method, loss.request, caller)
    elif loss.method:
        await host.call(loss.method, loss.request, root)
    elif name == "unmapping":
        await trust(host, root, t.RoleMapping("bob", [], ["app"]))
    elif name == "expiry":
        await asyncio.sleep(LIFETIME_SECONDS)
    elif name == "logout":
        page.log_out()
    else:
        await host.stop()
        if name == "logout while a member is down":
            page.host = host.cluster.up[0]
            page.log_out()
            await host.start()
        elif name == "logout at a disconnected member":
            await host.start()
            assert not any(map(host.node.view.is_linked, host.node.view.others))
            page.log_out()
        else:
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(sessions.Sessions, "_catch_up", lambda _: None)
                await host.start()
                await asyncio.sleep(2.0)
                assert page.describe()["user"] is None
                page.log_out()
                await asyncio.sleep(0.5)
                page.host, page.cookies = await host.cluster.wait_leader(), cookies
                assert page.describe()["user"] is None
        await host.cluster.wait_leader()
    await asyncio.sleep(0.5)


def check(credential: str, loss: str | None) -> None:
    async def run(cluster: Cluster) -> None:
        root = await prepare(cluster)
        restarted, other = await cluster.followers()
        page = Page(restarted)
        caller = await obtain(credential, page, root)
        before = Streams(other, caller)
        await before.open()
        await restart(restarted)
        # As in etcd, a restarted member has forgotten the simple tokens.
        hosts = [host for host in cluster.hosts if credential != "login" or host is not restarted]
        for host in hosts:
            assert len(await working_calls(host, caller)) == 4
        streams = [before]
        if restarted in hosts and not (loss or "").startswith("logout "):
            streams.append(Streams(restarted, caller))
            await streams[1].open()

        if loss is not None:
            await lose(loss, page, root, caller, restarted)
        await other.call("put", t.PutRequest(KEY, b"new", LEASE), root)
        await other.call("put", t.PutRequest(b"%b/%x" % (LOCK, LEASE), b"new", LEASE), root)
        await asyncio.sleep(2.0)
        for each in streams:
            working = await each.working()
            assert len(working) == (0 if loss else 8), working
        if loss is None:
            return
        await restart(other)
        for host in cluster.hosts:
            assert await working_calls(host, caller) == set()

    settings: dict[str, Any] = {"auth_token": JWT} if credential.startswith("signed") else {}
    run_scenario(run, 1, client_cert_auth=True, **DEMANDED, **settings)


@pytest.mark.parametrize(
    ("loss", "credential"),
    [
        pytest.param(name, each, marks=() if (name, each) in QUICK else pytest.mark.long)
        for name, loss in LOSSES.items()
        for each in loss.ends
    ],
)
def test_access_ends_on_every_member_and_stream(loss: str, credential: str) -> None:
    check(credential, loss)


@pytest.mark.parametrize(
    "credential",
    [pytest.param(each, marks=() if each in SESSIONS else pytest.mark.long) for each in ALL],
)
def test_valid_credential_survives_a_restart(credential: str) -> None:
    check(credential, None)


def test_password_change_ends_admin_calls_of_a_signed_login_but_not_a_certificate() -> None:
    async def run(cluster: Cluster) -> None:
        admin, host = await set_up(cluster), cluster[0]
        login, stream = await log_in(host, "root"), Stream(host, CallContext(common_name="root"))
        stream.create(KEY)
        await stream.wait_responses(1)
        await host.call("role_add", t.AuthRoleAddRequest("first"), login)
        await host.call("role_add", t.AuthRoleAddRequest("second"), login)
        await host.call("user_change_password", t.AuthUserChangePasswordRequest("root", "x"), admin)
        await host.put(KEY, b"", caller=admin)
        assert (await stream.wait_responses(2))[1].events
        assert not await succeeds(host.call("role_add", t.AuthRoleAddRequest("third"), login))
        await restart(host)
        assert not await succeeds(host.call("role_add", t.AuthRoleAddRequest("third"), login))

    run_scenario(run, 1, size=1, auth_token=JWT, client_cert_auth=True, **DEMANDED)
