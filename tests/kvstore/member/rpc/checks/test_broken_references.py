"""The check of references, with hidden layers and beside a concurrent write."""

from kvstore import types as t
from kvstore.member.rpc.visibility import HIDDEN
from tests.kvstore.member.api.rest.document_writes import before_commit
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.api.rest_readers import define, patch, ready
from tests.kvstore.member.rpc.keyring import add_user, enable, log_in
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

BASE = "/v1/config?prefix=base/"


@scenario(1)
async def test_cause_is_shown_only_if_it_lies_in_a_readable_layer(cluster: Cluster) -> None:
    host = await ready(cluster)
    await host.put(b"base/login", b"shop")
    await host.put(b"prod/dsn", b"${LOGIN}:hunter2")
    await define(host, "shop", expand=True)
    await add_user(host, "dev", (t.PermissionType.READWRITE, b"base/", b"base0"))
    await enable(host)
    dev = RestClient(host, await log_in(host, "dev"))

    assert (await dev("DELETE", "/v1/kv/base/login")).json["error"].count(HIDDEN) == 1
    assert "${TYPO}" in (await dev("PATCH", BASE, b'{"url": "${TYPO}"}')).json["error"]
    assert await patch(dev, "base/", {"url": "${DSN}"}) == []


@scenario(1)
async def test_deletion_notices_a_concurrent_reference(cluster: Cluster) -> None:
    host = await ready(cluster)
    await host.put(b"base/login", b"shop")
    await host.put(b"prod/dsn", b"none")
    await define(host, "shop", expand=True)
    pending = [t.PutRequest(b"prod/dsn", b"user-${LOGIN}")]

    async def interfere() -> None:
        if pending:
            await host.call("put", pending.pop())

    with before_commit(interfere):
        response = await RestClient(host)("PATCH", BASE, b'{"login": null}')
    assert response.json["kind"] == "breaks_reader"
