"""A partial result is marked, without revealing what it omits."""

import json

from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import READ, add_user, enable, log_in
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

LISTS = (
    *("kv/{}?children", "kv/{}?search=x", "policies?under={}"),
    *("rollouts/{}", "rollouts/{}?history", "readers/{}"),
)


async def skipped(client: RestClient, target: str) -> list[str]:
    response = await client("GET", f"/v1/{target}")
    assert response.status == 200, response.body
    return list(json.loads(response.body.splitlines()[-1]).get("skipped", []))


@scenario(1, size=1, bcrypt_cost=4)
async def test_lists_report_missing_permissions_whether_or_not_keys_exist(cluster: Cluster) -> None:
    host = cluster[0]
    anyone = RestClient(host)
    await anyone("PUT", "/v1/policies/other/", b'{"secret": true}')
    await anyone("PUT", "/v1/kv/other/key?ttl=600", b"x")
    (lease,) = (await anyone("GET", "/v1/leases")).json["leases"]
    await add_user(host, "reader", (READ, b"app/", b"app0"))
    await enable(host)
    reader, root = [RestClient(host, await log_in(host, name)) for name in ("reader", "root")]
    for target in LISTS:
        assert await skipped(reader, target.format("")) == ["forbidden"], target
        assert await skipped(reader, target.format("a")) == ["forbidden"], target
        assert await skipped(reader, target.format("app/")) == [], target
        assert "forbidden" not in await skipped(root, target.format("")), target
    assert await skipped(reader, f"leases?ids={lease['id']}") == ["forbidden"]


@scenario(1, size=1)
async def test_search_reports_secrets_whether_or_not_they_match(cluster: Cluster) -> None:
    client = RestClient(cluster[0])
    await client("PUT", "/v1/policies/vault/", b'{"secret": true}')
    await client("PUT", "/v1/kv/vault/key", b"right")
    for target in ("?search=right", "?search=wrong", "vault/k?search=key"):
        assert await skipped(client, f"kv/{target}") == ["secret"]
    for target in ("?search=right&reveal", "?search=right&in=keys", "app/?search=right"):
        assert await skipped(client, f"kv/{target}") == []


@scenario(1, size=1)
async def test_lines_report_that_a_limit_ended_them(cluster: Cluster) -> None:
    client = RestClient(cluster[0])
    for key in (b"a", b"b"):
        await cluster[0].put(key, b"")
    for limit in range(3):
        lines = await client("GET", f"/v1/kv/?prefix&limit={limit}", Accept="application/x-ndjson")
        assert ("X-Kvstore-More" in lines.headers) == (limit == 1)
