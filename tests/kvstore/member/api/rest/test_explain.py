"""``GET /v1/config?explain``: origins, comparisons, and what each role may learn."""

import json
from typing import Any

import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from kvstore import types as t
from kvstore.client import prefix_end
from kvstore.documents.merging import values_by_path
from kvstore.member.rpc.documents import origins
from tests.kvstore.member.api.rest.document_layers import PORT, put, set_schema
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.api.rest_readers import define
from tests.kvstore.member.rpc.keyring import READ, add_user, enable, log_in
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario

EXPLAIN = "/v1/config?prefix=base&prefix=shop/&explain"
MASK = t.MASK.decode()


async def ready(cluster: Cluster) -> Host:
    await cluster.wait(
        lambda: all(host.machine.state_format >= t.FORMAT_WITH_HINTS for host in cluster.hosts)
    )
    return await cluster.wait_leader()


async def patch(client: RestClient, prefix: str, document: Any) -> int:
    target, body = f"/v1/config?prefix={prefix}", json.dumps(document).encode()
    response = await client("PATCH", target, body)
    return int(response.json["revision"])


async def make_secret(client: RestClient, prefix: str) -> None:
    assert (await client("PUT", f"/v1/policies/{prefix}", b'{"secret": true}')).status < 300


def test_follower_names_keys_and_authors_after_a_compaction() -> None:
    async def work(cluster: Cluster) -> None:
        root = await enable(leader := await ready(cluster))
        writer = RestClient(leader, replace(root, message="why"))
        first = await patch(writer, "base/", {"db": {"port": 1}, "ids": [1, 2]})
        second = await patch(writer, "shop/", {"db.port": 2, "ids[1]": 3})
        await leader.call("compact", t.CompactionRequest(second), root)
        client = RestClient((await cluster.followers())[0], root)
        port, ids = (await client("GET", EXPLAIN)).json["properties"]
        (old,) = port.pop("overrides")
        assert old.pop("time") <= port.pop("time")
        common = {"type": "number", "user": "root", "message": "why"}
        assert old == common | {"value": 1, "key": "base/db/port", "revision": first}
        assert (port.pop("name"), port.pop("path")) == ("db.port", ["db", "port"])
        assert port == common | {"value": 2, "key": "shop/db.port", "revision": second}
        assert (ids["value"], ids["merged_keys"]) == ([1, 3], ["base/ids"])
        assert (await client("GET", "/v1/readers/")).json["readers"] == []

    run_scenario(work, 1)


def test_comparison_finds_values_types_and_missing_properties_even_in_secrets() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(await ready(cluster))
        await patch(client, "base/", {"same": 1, "pin": "a", "pin2": "a"})
        await patch(client, "shop/", {"ids": [1], "debug": False, "new": 1})
        await patch(client, "prod/", {"ids": [True], "debug": "false", "old": 1, "pin": "b"})
        await make_secret(client, "base/pin")
        target = f"{EXPLAIN}&against=base/&against=prod/"
        result = {each["name"]: each for each in (await client("GET", target)).json["differences"]}
        assert {name: each["difference"] for name, each in result.items()} == {
            "pin": "value",
            "ids": "value",
            "debug": "type",
            "new": "only_first",
            "old": "only_against",
        }
        assert result["pin"]["first"]["value"] == result["pin"]["against"]["value"] == MASK
        revealed = (await client("GET", f"{target}&reveal")).json["differences"][0]
        assert (revealed["first"]["value"], revealed["against"]["value"]) == ("a", "b")

    run_scenario(work, 2)


def test_problems_are_warnings_unless_there_is_no_document(monkeypatch: pytest.MonkeyPatch) -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(leader := await ready(cluster))
        await put(leader, shop_port="hunter2")
        await set_schema(client, PORT, secret=True)
        response = await client("GET", EXPLAIN)
        empty, invalid = response.json["warnings"]
        assert (empty, b"hunter2" in response.body) == ("base/ has no keys", False)
        assert invalid.startswith("reading base/ + shop/ fails: ")
        await define(leader, "shop", "base/", "shop/", optional=("base/",))
        assert (await client("GET", EXPLAIN)).json["warnings"] == [invalid]
        for target in (
            f"{EXPLAIN}&wait=1s",
            f"{EXPLAIN}&against",
            "/v1/config?explain",
            "/v1/config?prefix=a&against=b",
        ):
            assert (await client("GET", target)).status == 400
        monkeypatch.setattr(origins, "EXPLANATION_BYTES_MAX", 200)
        assert b"use longer prefixes" in (await client("GET", EXPLAIN)).body
        await put(leader, base_a="1", base_a_b="2")
        response = await client("GET", EXPLAIN)
        assert (response.status, b"base/a/b" in response.body) == (409, True)

    run_scenario(work, 3)


LAYERS = ["a/", "b/", "c/", "a/db/"]
KEYS = [layer + name for layer in LAYERS[:3] for name in ("db/pin", "db.pin", "host")]
SELECTIONS = st.lists(st.sampled_from(LAYERS), min_size=1, max_size=2)


# Shrinking would start hundreds of clusters.
@settings(
    max_examples=10,
    phases=[Phase.generate],
    suppress_health_check=[HealthCheck.function_scoped_fixture],
)
@given(
    keys=st.lists(st.sampled_from(KEYS), min_size=5, unique=True),
    secret=st.sampled_from(LAYERS + KEYS),
    roles=st.lists(
        st.lists(st.sampled_from([*LAYERS, "b/host"]), unique=True), min_size=3, max_size=3
    ),
    queries=st.lists(st.tuples(SELECTIONS, st.just([]) | SELECTIONS), min_size=6, max_size=6),
)
def test_no_role_learns_more_than_from_plain_reads(keys, secret, roles, queries) -> None:
    async def check(client: RestClient, layers: list[str], against: list[str]) -> None:
        urls = [
            "/v1/config?" + "&".join(f"prefix={it}" for it in each)
            for each in (layers, against)
            if each
        ]
        optional = [url.partition("?")[2].replace("prefix=", "optional=") for url in urls]
        pairs = zip(urls, optional, strict=True)
        reads = [await client("GET", f"{url}&{more}&format=json") for url, more in pairs]
        response = await client(
            "GET", f"{urls[0]}&explain" + "".join(f"&against={it}" for it in against)
        )
        assert response.status == max(each.status for each in reads)
        text = response.body.decode()
        for key in keys:
            # Each value and message contains its key.
            if key in text:
                assert (await client("GET", f"/v1/kv/{key}")).status == 200
            assert not (key.startswith(secret) and f"value of {key}" in text)
        if response.status == 200 and not against:
            leaves = values_by_path(reads[0].json)
            for each, (path, value) in zip(response.json["properties"], leaves, strict=True):
                assert (each["path"], each["value"]) == (
                    list(path),
                    MASK if "masked" in each else value,
                )

    async def work(cluster: Cluster) -> None:
        leader = await ready(cluster)
        for number, prefixes in enumerate(roles):
            permissions = [(READ, each.encode(), prefix_end(each.encode())) for each in prefixes]
            await add_user(leader, f"user{number}", *permissions)
        root = RestClient(leader, await enable(leader))
        await make_secret(root, secret)
        for key in keys:
            root.caller = replace(root.caller, message=f"set {key}")
            await root("PUT", f"/v1/kv/{key}", f"value of {key}".encode())
        users = [await log_in(leader, f"user{number}") for number in range(len(roles))]
        for client in (root, *(RestClient(leader, user) for user in users)):
            for layers, against in queries:
                await check(client, layers, against)

    run_scenario(work, 4)
