"""Errors about users, roles, tokens and learners, and a check that none is untested."""

import pytest

from tests.kvstore.member.rpc.error_calls import WAYS
from tests.kvstore.member.rpc.error_table import (
    TABLE,
    UNTRIGGERED,
    Way,
    check,
    declared_errors,
    on_cluster,
    trigger_error,
    triggers,
)
from tests.kvstore.member.rpc.json_client import JsonClient, JsonObject, b64

A = b64(b"a")
ON_A: JsonObject = {"key": A, "value": A}
ANN: JsonObject = {"name": "ann", "password": "secret"}
R: JsonObject = {"name": "r"}
ROOT: JsonObject = {"name": "root", "password": "secret"}

OFF: dict[str, Way] = {
    "USER_EMPTY": [("/auth/user/add", {"password": "secret"})],
    "USER_ALREADY_EXIST": [("/auth/user/add", ANN)] * 2,
    "USER_NOT_FOUND": [("/auth/user/get", {"name": "ann"})],
    "ROLE_EMPTY": [("/auth/role/add", {})],
    "ROLE_ALREADY_EXIST": [("/auth/role/add", R)] * 2,
    "ROLE_NOT_FOUND": [("/auth/role/get", {"role": "r"})],
    "ROLE_NOT_GRANTED": [
        ("/auth/user/add", ANN),
        ("/auth/role/add", R),
        ("/auth/user/revoke", {"name": "ann", "role": "r"}),
    ],
    "PERMISSION_NOT_GIVEN": [("/auth/role/add", R), ("/auth/role/grant", R)],
    "PERMISSION_NOT_GRANTED": [
        ("/auth/role/add", R),
        ("/auth/role/revoke", {"role": "r", "key": A}),
    ],
    "ROOT_USER_NOT_EXIST": [("/auth/enable", {})],
    "ROOT_ROLE_NOT_EXIST": [("/auth/user/add", ROOT), ("/auth/enable", {})],
    "AUTH_NOT_ENABLED": [("/auth/authenticate", ANN)],
    "PASSWORD_TOO_LONG": [("/auth/user/add", {"name": "ann", "password": "p" * 73})],
}
"""Cases with authentication disabled."""

ON: dict[str, Way] = {
    "AUTH_FAILED": [("/auth/authenticate", {"name": "root", "password": "wrong"})],
    "INVALID_AUTH_MANAGEMENT": [("/auth/user/delete", {"name": "root"})],
}
"""Cases as root, with authentication enabled."""


@pytest.mark.parametrize("name", OFF)
def test_call_is_rejected_with_auth_disabled(name):
    on_cluster(lambda client: trigger_error(OFF[name], name, client))


@pytest.mark.parametrize("name", ON)
def test_call_by_root_is_rejected(name):
    async def work(client: JsonClient) -> None:
        await client.enable_auth()
        await trigger_error(ON[name], name, client)

    on_cluster(work)


@triggers("PERMISSION_DENIED", "INVALID_AUTH_TOKEN")
def test_token_grants_only_its_users_permissions():
    async def work(client: JsonClient) -> None:
        await client.enable_auth()
        await client.call_ok("/auth/user/add", ANN)
        await client.log_in("ann", "secret")
        check("PERMISSION_DENIED", await client.call("/kv/put", ON_A))
        client.token = "nonsense"
        check("INVALID_AUTH_TOKEN", await client.call("/kv/put", ON_A))
        client.token = None
        check("USER_EMPTY", await client.call("/kv/put", ON_A))

    on_cluster(work)


@triggers("AUTH_OLD_REVISION")
def test_auth_change_invalidates_a_signed_token():
    async def work(client: JsonClient) -> None:
        await client.enable_auth()
        await client.call_ok("/kv/put", ON_A)
        await client.call_ok("/auth/role/add", R)
        check("AUTH_OLD_REVISION", await client.call("/kv/put", ON_A))
        # Administrators are still admitted, as is a user who logs in again.
        await client.call_ok("/auth/role/add", {"name": "r2"})
        await client.call_ok("/maintenance/hash", {})
        await client.log_in("root", "secret")
        await client.call_ok("/kv/put", ON_A)

    on_cluster(work, auth_token="jwt,sign-method=HS256,priv-key=hmac.key")


@triggers("NOT_SUPPORTED_FOR_LEARNER")
def test_learner_rejects_writes():
    async def work(client: JsonClient) -> None:
        host = client.cluster.new_host()
        urls = list(host.config.initial_advertise_peer_urls)
        await client.call_ok("/cluster/member/add", {"peerURLs": urls, "isLearner": True})
        await host.join()
        await client.cluster.wait(host.node.ready.is_set)
        check("NOT_SUPPORTED_FOR_LEARNER", await client.at(host).call("/kv/put", ON_A))

    on_cluster(work, size=3)


def test_every_error_is_either_triggered_or_exempt():
    triggered = {*WAYS, *OFF, *ON, *declared_errors()}
    assert triggered | UNTRIGGERED.keys() == TABLE.keys()
    assert triggered & UNTRIGGERED.keys() == set()
