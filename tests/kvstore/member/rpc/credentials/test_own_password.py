"""Users change their own passwords."""

import asyncio
import json

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.context import CallContext
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.credentials.support import (
    DENIED,
    FAILED,
    INVALID,
    assert_rejected,
    error_of,
    jwt,
    set_up,
    trust,
)
from tests.kvstore.member.rpc.keyring import basic, log_in, password_of
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

CURRENT = password_of("app")
CHANGE = t.OwnPasswordRequest(CURRENT, "renewed")


@scenario(1, 2)
async def test_change_ends_logins_and_holds_on_every_member(cluster: Cluster) -> None:
    await set_up(cluster)
    app = await log_in(cluster[0], "app")
    await cluster[1].call("change_own_password", CHANGE, app)
    await assert_rejected(cluster, app, INVALID)
    for host in cluster.up:
        old = t.AuthenticateRequest("app", CURRENT)
        assert await error_of(host, "authenticate", old, CallContext()) == FAILED
        await host.call("authenticate", t.AuthenticateRequest("app", "renewed"))
    body = b'{"current_password": "renewed", "new_password": "again"}'
    rest = RestClient(cluster[2], basic("app", "renewed"))
    assert [(await rest("POST", "/v1/password", body)).status for _ in range(2)] == [204, 401]
    assert "renewed" not in repr(CHANGE)


@scenario(size=1)
async def test_change_needs_a_user_the_current_password_and_a_valid_one(cluster: Cluster) -> None:
    host = cluster[0]
    error = await error_of(host, "change_own_password", CHANGE, CallContext())
    assert error == ErrorKind.AUTH_NOT_ENABLED.error()
    root = await set_up(cluster)
    await trust(host, root)
    app = await log_in(host, "app")
    for request, caller, expected in (
        (CHANGE, CallContext(), ErrorKind.USER_EMPTY.error()),
        (t.OwnPasswordRequest(password_of("root"), "x"), root, DENIED),
        (CHANGE, jwt(host), DENIED),
        (t.OwnPasswordRequest("", "x"), app, FAILED),
        (t.OwnPasswordRequest(password_of("root"), "x"), app, FAILED),
    ):
        assert await error_of(host, "change_own_password", request, caller) == expected
    for new in ("", root.token or ""):
        with pytest.raises(KvError, match="cannot be empty or a token"):
            await host.call("change_own_password", t.OwnPasswordRequest(CURRENT, new), app)
    body = json.dumps({"current_password": CURRENT, "new_password": "x" * 73}).encode()
    response = await RestClient(host, app)("POST", "/v1/password", body)
    assert (response.status, b"exceeds 72 bytes" in response.body) == (400, True)
    await log_in(host, "app")


@scenario(1, 2, 3)
async def test_change_never_undoes_a_concurrent_reset(cluster: Cluster) -> None:
    root = await set_up(cluster)
    leader = await cluster.wait_leader()
    follower, _ = await cluster.followers()
    for step in range(8):
        await leader.call(
            "user_change_password", t.AuthUserChangePasswordRequest("app", CURRENT), root
        )
        app = await log_in(follower, "app")
        own = asyncio.ensure_future(follower.call("change_own_password", CHANGE, app))
        await asyncio.sleep(step * 0.001)
        reset = t.AuthUserChangePasswordRequest("app", "reset")
        await leader.call("user_change_password", reset, root)
        await asyncio.gather(own, return_exceptions=True)
        await follower.call("authenticate", t.AuthenticateRequest("app", "reset"))


@scenario(1, 2)
async def test_change_succeeds_while_other_users_change(cluster: Cluster) -> None:
    root = await set_up(cluster)
    leader = await cluster.wait_leader()
    follower, _ = await cluster.followers()
    own = asyncio.ensure_future(
        follower.call("change_own_password", CHANGE, await log_in(follower, "app"))
    )
    for number in range(20):
        await leader.call("role_add", t.AuthRoleAddRequest(f"role{number}"), root)
    await own
    await leader.call("authenticate", t.AuthenticateRequest("app", "renewed"))
