"""Tests for console sessions on in-process clusters."""

import asyncio
from base64 import b64encode

import pytest

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.api.response import HttpStatusError, error_response
from kvstore.member.api.rest.errors import rest_error
from kvstore.member.node import login_queue
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.credentials import sessions
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.console.page import JWT, ORIGIN, Page
from tests.kvstore.member.rpc.keyring import READ, READWRITE, add_user, enable, password_of
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario, scenario

MALFORMED = (
    b"",
    b"[]",
    b'{"name":"ann"}',
    b'{"name":"ann","password":["sesame"]}',
    b" " * 20_000,
)


async def reads(page: Page, key: bytes, caller: CallContext | None = None) -> bool:
    """Read a key; raise if the page is not allowed to."""
    await page.host.call("range", t.RangeRequest(key), caller or page.caller)
    return True


async def is_expired(page: Page, caller: CallContext | None = None) -> bool:
    with pytest.raises(KvError) as raised:
        await reads(page, b"a", caller)
    return raised.value == ErrorKind.INVALID_AUTH_TOKEN.error()


async def enable_auth(host: Host) -> CallContext:
    """Enable authentication. Ann can write keys starting with a, and read b and binary keys."""
    permissions = ((READWRITE, b"a", b"b"), (READ, b"b", b""), (READ, b"\xff", b"\0"))
    await add_user(host, "ann", *permissions)
    return await enable(host)


@scenario(size=1)
async def test_session_without_authentication_has_no_user(
    cluster: Cluster,
) -> None:
    page = Page(cluster[0])
    description = page.describe()
    assert (description["authentication"], description["user"], description["permissions"]) == (
        False,
        None,
        [],
    )
    assert (description["label"], description["color"], description["read_only"]) == (
        "production",
        "#b00020",
        False,
    )
    assert description["member"] == {"id": f"{cluster[0].member_id:x}", "name": "m0"}
    assert (description["separator"], description["cluster_id"]) == (
        "/",
        f"{cluster[0].service.cluster_id:x}",
    )
    assert description["limits"] == {"txn_ops": 128, "request_bytes": 1_572_864}
    with pytest.raises(KvError) as raised:
        await page.log_in("ann")
    assert raised.value == ErrorKind.AUTH_NOT_ENABLED.error()


@scenario(size=1)
async def test_session_lists_the_users_permissions(cluster: Cluster) -> None:
    await enable_auth(cluster[0])
    page = Page(cluster[0])
    assert (page.describe()["authentication"], page.describe()["user"]) == (True, None)
    description = await page.log_in("ann")
    assert description == page.describe()
    assert (description["user"], description["is_root"]) == ("ann", False)
    assert description["permissions"] == [
        {"type": "readwrite", "key": "a", "range_end": "b"},
        {"type": "read", "key": "b", "range_end": ""},
        {"type": "read", "key_base64": "/w==", "range_end": "\0"},
    ]
    assert await reads(page, b"a")
    # A new login in the same browser ends the previous session.
    before = page.caller
    description = await page.log_in("root")
    assert (description["user"], description["is_root"], description["permissions"]) == (
        "root",
        True,
        [],
    )
    assert await reads(page, b"z")
    assert await is_expired(page, before)


@scenario()
async def test_session_is_valid_on_all_members_until_logout(
    cluster: Cluster,
) -> None:
    await enable_auth(cluster[0])
    page = Page(cluster[1])
    await page.log_in("ann")
    caller, cookies = page.caller, dict(page.cookies)
    for host in cluster.hosts:
        # A proxy may pick a different member for each request.
        await host.call("range", t.RangeRequest(b"a"), caller)
    page.log_out()
    assert page.cookies == {}
    assert page.describe()["user"] is None
    page.cookies = cookies
    assert await is_expired(page)
    assert page.describe()["user"] is None


async def _use_for_long(cluster: Cluster) -> None:
    await enable_auth(cluster[0])
    page = Page(cluster[0])
    await page.log_in("ann")
    token = page.caller
    # Longer than the TTL of an unused token.
    await asyncio.sleep(400.0)
    assert await reads(page, b"a", token)
    page.log_out()
    assert await is_expired(page, token)


@pytest.mark.parametrize("auth_token", ["simple", JWT])
def test_session_outlives_its_token(auth_token: str) -> None:
    run_scenario(_use_for_long, 1, size=1, auth_token=auth_token)


async def _leave_open(cluster: Cluster) -> None:
    await enable_auth(cluster[0])
    page = Page(cluster[0])
    await page.log_in("ann")
    for _ in range(3):
        await asyncio.sleep(60.0)
        assert page.describe()["user"] == "ann"
    await asyncio.sleep(60.0)
    assert await reads(page, b"a")
    await asyncio.sleep(60.0)
    assert await is_expired(page)
    assert page.describe()["user"] is None


def test_background_reads_do_not_extend_the_session(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sessions, "IDLE_SECONDS", 100.0)
    run_scenario(_leave_open, 1, size=1)


@scenario()
async def test_session_reports_a_missing_leader_immediately(cluster: Cluster) -> None:
    await enable_auth(cluster[0])
    alone = (await cluster.followers())[0]
    page = Page(alone)
    assert page.describe()["has_leader"] is True
    for host in cluster.hosts:
        if host is not alone:
            host.crash()
    await cluster.wait(lambda: not page.describe()["has_leader"])
    # Member health is available without a login, but stored data is not.
    health = await alone.call("cluster_health", t.StatusRequest(), page.caller)
    assert health.problems[0].id == "quorum-lost"
    with pytest.raises(KvError):
        await reads(page, b"a")
    for host in cluster.hosts:
        if not host.up:
            await host.start()


@scenario(size=1, auth_token=JWT)
async def test_session_survives_other_user_changes_and_ends_on_password_change(
    cluster: Cluster,
) -> None:
    await enable_auth(cluster[0])
    ann, root = Page(cluster[0]), Page(cluster[0])
    await ann.log_in("ann")
    await root.log_in("root")
    await add_user(cluster[0], "bob", caller=root.caller)
    assert await reads(ann, b"a")
    revoke = t.AuthRoleRevokePermissionRequest("ann", b"a", b"b")
    await cluster[0].call("role_revoke_permission", revoke, root.caller)
    with pytest.raises(KvError) as denied:
        await reads(ann, b"a")
    assert denied.value == ErrorKind.PERMISSION_DENIED.error()
    assert len(ann.describe()["permissions"]) == 2
    change = t.AuthUserChangePasswordRequest("ann", "other")
    await cluster[0].call("user_change_password", change, root.caller)
    assert await is_expired(ann)


@scenario(auth_token=JWT)
async def test_session_outlives_an_outdated_jwt_on_every_member(cluster: Cluster) -> None:
    root = await enable_auth(cluster[0])
    page = Page(cluster[0])
    await page.log_in("ann")
    await add_user(cluster[0], "bob", caller=root)
    await cluster.wait_equal()
    for page.host in cluster.hosts:
        assert page.describe()["user"] == "ann"


@scenario(auth_token=JWT)
async def test_logout_ends_only_its_own_jwt_and_outlasts_a_restart(cluster: Cluster) -> None:
    await enable_auth(cluster[0])
    page, other = Page(cluster[0]), Page(cluster[0])
    await page.log_in("ann")
    await other.log_in("ann")
    logged_out = page.caller
    page.log_out()
    await page.log_in("ann")
    assert await reads(page, b"a")
    assert await reads(other, b"a")
    for host in cluster.hosts:
        await host.stop()
    for host in cluster.hosts:
        await host.start()
    await cluster.wait_leader()
    for page.host in cluster.hosts:
        assert await is_expired(page, logged_out)


@scenario(size=1)
async def test_least_recently_used_session_falls_back_to_its_token(cluster: Cluster) -> None:
    await enable_auth(cluster[0])
    used, evicted, newest, stranger = (Page(cluster[0]) for _ in range(4))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sessions, "SESSIONS_MAX", 2)
        await used.log_in("ann")
        await evicted.log_in("ann")
        await asyncio.sleep(sessions.SHARE_SECONDS + 1)
        used.describe()
        await newest.log_in("ann")
        # A logout with an invented cookie evicts nothing.
        stranger.cookies = dict.fromkeys(used.cookies, "kvc_invented")
        stranger.log_out()
    assert await reads(evicted, b"a")
    await asyncio.sleep(400.0)
    assert [page.describe()["user"] for page in (used, evicted, newest)] == ["ann", None, "ann"]


@scenario(size=1)
async def test_login_that_is_rejected_for_load_gets_429(cluster: Cluster) -> None:
    await enable_auth(cluster[0])
    basic = CallContext("Basic " + b64encode(f"ann:{password_of('ann')}".encode()).decode())
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(login_queue, "LOGINS_MAX", 0)
        with pytest.raises(KvError) as raised:
            await Page(cluster[0]).log_in("ann")
        assert (await RestClient(cluster[0], basic)("GET", "/v1/kv/a")).status == 429
    assert rest_error(raised.value).status == error_response(raised.value).status == 429


@scenario(size=1)
async def test_invalid_login_is_rejected_without_echoing_the_password(cluster: Cluster) -> None:
    await enable_auth(cluster[0])
    page = Page(cluster[0])
    for name, password in (("ann", "wrong"), ("nobody", "x")):
        with pytest.raises(HttpStatusError) as raised:
            await page.log_in(name, password)
        assert raised.value.status == 401
    for body in MALFORMED:
        with pytest.raises(KvError) as malformed:
            await page.post(body)
        assert malformed.value.code is Code.INVALID_ARGUMENT
        assert "sesame" not in malformed.value.message
    assert page.cookies == {}


@scenario(size=1)
async def test_cross_origin_login_and_logout_are_rejected(cluster: Cluster) -> None:
    await enable_auth(cluster[0])
    page = Page(cluster[0])
    await page.log_in("ann")
    page.origin = "http://db:3000"
    with pytest.raises(HttpStatusError) as raised:
        await page.log_in("ann")
    assert raised.value.status == 403
    with pytest.raises(HttpStatusError) as raised:
        page.log_out()
    assert raised.value.status == 403
    page.origin = ORIGIN
    assert await reads(page, b"a")


@scenario(size=1)
async def test_https_page_gets_a_secure_cookie(cluster: Cluster) -> None:
    await enable_auth(cluster[0])
    page = Page(cluster[0], "https://db:2379")
    await page.log_in("ann")
    assert await reads(page, b"a")
    page.log_out()
    assert page.cookies == {}
