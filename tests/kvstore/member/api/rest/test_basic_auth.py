"""Basic authentication checks a password once, and again when users change."""

import asyncio
from typing import Any

import pytest

from kvstore.errors import ErrorKind
from kvstore.member.api.rest.errors import rest_error
from kvstore.member.rpc.context import CallContext
from kvstore.types import (
    AuthDisableRequest,
    AuthEnableRequest,
    AuthUserChangePasswordRequest,
    AuthUserDeleteRequest,
)
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import READWRITE, add_user, basic, enable, password_of
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


def count_logins(monkeypatch: pytest.MonkeyPatch, service: Any) -> list[str]:
    asked: list[str] = []
    authenticate = service.authenticate

    def counted(request: Any, caller: CallContext, reply: Any) -> None:
        asked.append(request.name)
        authenticate(request, caller, reply)

    monkeypatch.setattr(service, "authenticate", counted)
    return asked


def test_each_challenge_has_its_own_header_line() -> None:
    lines = rest_error(ErrorKind.USER_EMPTY.error()).head.splitlines()
    assert lines[-2:] == [b'WWW-Authenticate: Basic realm="kvstore"', b"WWW-Authenticate: Bearer"]


@scenario(bcrypt_cost=4)
async def test_basic_credentials_replace_a_token(cluster: Cluster) -> None:
    host = (await cluster.followers())[0]
    mallory = RestClient(host, basic("ann", "wrong"))
    ann = RestClient(host, basic("ann", password_of("ann")))
    assert (await mallory("PUT", "/v1/kv/a", b"v")).status == 201, (
        "without users no password counts"
    )
    await add_user(host, "ann", (READWRITE, b"a", b""))
    root = await enable(host)
    with pytest.MonkeyPatch.context() as monkeypatch:
        asked = count_logins(monkeypatch, host.service)
        responses = await asyncio.gather(*(ann("GET", "/v1/kv/a") for _ in range(10)))
        assert [response.status for response in responses] == [200] * 10
        assert asked == ["ann"]
    assert (await ann("GET", "/v1/kv/b")).status == 403
    rejected = await mallory("GET", "/v1/kv/a")
    assert (rejected.status, rejected.json["title"]) == (401, "Wrong name or password")
    assert "WWW-Authenticate" in rejected.headers
    asked_for = await RestClient(host)("GET", "/v1/kv/a")
    assert (asked_for.status, asked_for.json["title"]) == (401, "Authentication is required")
    assert "WWW-Authenticate" in asked_for.headers
    assert (await RestClient(host, CallContext("Basic ?"))("GET", "/v1/kv/a")).status == 401
    await add_user(host, "bob", caller=root)
    assert (await ann("PUT", "/v1/kv/a?ttl=30", b"w")).status == 200
    change = AuthUserChangePasswordRequest("ann", "other")
    await host.call("user_change_password", change, caller=root)
    assert (await ann("GET", "/v1/kv/a")).status == 401
    assert (await RestClient(host, basic("ann", "other"))("GET", "/v1/kv/a")).status == 200
    await host.call("user_delete", AuthUserDeleteRequest("ann"), caller=root)
    assert (await RestClient(host, basic("ann", "other"))("GET", "/v1/kv/a")).status == 401
    await host.call("auth_disable", AuthDisableRequest(), caller=root)
    assert (await ann("GET", "/v1/kv/a")).status == 200
    await host.call("auth_enable", AuthEnableRequest())
    assert (await ann("GET", "/v1/kv/a")).status == 401
