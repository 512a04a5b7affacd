"""Writes and schemas on a prefix that is one of several layers."""

import asyncio
import json
from typing import Any

from kvstore.schemas.missing import MISSING_MAX
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.api.rest_readers import define
from tests.kvstore.member.rpc.rollouts.support import upgraded
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

URL = "/v1/config?prefix=base/&prefix=prod/&required&format=json"
NEEDS_PASSWORD = {"required": ["rps", "db"], "properties": {"db": {"required": ["password"]}}}


async def patch(client: RestClient, prefix: str, document: Any) -> Any:
    return await client("PATCH", f"/v1/config?prefix={prefix}", json.dumps(document).encode())


async def set_schema(client: RestClient, target: str, schema: Any) -> Any:
    return await client("PUT", f"/v1/policies/{target}", json.dumps({"schema": schema}).encode())


def warnings(response: Any) -> list[str]:
    assert response.status == 200, response.body
    return response.json.get("warnings", [])


async def layers(cluster: Cluster, base: Any, prod: Any) -> RestClient:
    client = RestClient(await upgraded(cluster))
    assert warnings(await patch(client, "base/", base)) == []
    assert warnings(await patch(client, "prod/", prod)) == []
    return client


@scenario(1, size=1)
async def test_layer_that_a_patch_empties_is_not_a_loss(cluster: Cluster) -> None:
    client = await layers(cluster, {"rps": 1}, {"rps": 2})
    await client("GET", URL)
    schema = {"type": "object", "properties": {"rps": {}}, "additionalProperties": False}
    assert warnings(await set_schema(client, "prod/", schema)) == []
    for value, expected in ((None, 1), (None, 1), (3, 3), (None, 1), (4, 4)):
        assert warnings(await patch(client, "prod/", {"rps": value})) == []
        assert (await client("GET", URL)).json == {"rps": expected}
    assert (await client("GET", "/v1/kv/prod/")).status == 200

    file = "/v1/config?prefix=prod/&format=json"
    assert (await client("PUT", file, b"{}")).status == 400
    assert (await client("PUT", f"{file}&stored", b"{}")).status == 200
    assert (await client("GET", URL)).json == {"rps": 1}
    assert warnings(await client("PUT", f"{file}&whole", b'{"rps": 5}')) == []
    # A truncated file is not a folder.
    assert (await client("PUT", "/v1/kv/prod/", b"")).status == 400
    await client("DELETE", "/v1/kv/prod/?prefix")
    assert (await client("GET", URL)).status == 409


@scenario(1)
async def test_concurrent_patches_that_empty_a_layer_keep_it(cluster: Cluster) -> None:
    client = await layers(cluster, {"a": 1}, {"a": 2, "b": 2})
    first, second = map(RestClient, await cluster.followers())
    await asyncio.gather(patch(first, "prod/", {"a": None}), patch(second, "prod/", {"b": None}))
    assert (await client("GET", URL)).json == {"a": 1}


@scenario(1, size=1)
async def test_schema_warns_about_the_reader_that_it_breaks(cluster: Cluster) -> None:
    client = await layers(cluster, {"pool": 10}, {"pool": 80})
    await define(cluster[0], "shop")
    loose, strict = ({"properties": {"pool": {"maximum": most}}} for most in (90, 50))
    assert warnings(await set_schema(client, "base/", loose)) == []
    for target, status in (("base/?dry_run", 200), ("base/", 409)):
        (warning,) = warnings(await set_schema(client, target, strict))
        assert "base/ + prod/" in warning
        assert "maximum of 50" in warning
        assert (await client("GET", URL)).status == status


@scenario(1, size=1)
async def test_write_succeeds_whether_or_not_the_service_is_defined(cluster: Cluster) -> None:
    client = await layers(cluster, {"db": {"password": "x"}}, {"rps": 1})
    assert (await set_schema(client, "prod/", NEEDS_PASSWORD)).status == 400
    await define(cluster[0], "shop")
    assert warnings(await set_schema(client, "prod/", NEEDS_PASSWORD)) == []
    assert warnings(await patch(client, "prod/", {"rps": 2})) == []
    assert (await patch(client, "prod/", {"rps": None})).status == 400

    await client("DELETE", "/v1/kv/service-definitions/shop")
    (warning,) = warnings(await patch(client, "prod/", {"db": {"pool": 2}}))
    assert warning.startswith("the schema requires prod/db/password,")
    assert (await patch(client, "prod/", {"rps": None})).status == 400
    await client("DELETE", "/v1/kv/prod/?prefix")
    assert (await patch(client, "prod/", {"rps": 1})).status == 400


@scenario(1, size=1)
async def test_whole_file_may_still_lack_a_required_property(cluster: Cluster) -> None:
    client = await layers(cluster, {"db": {"password": "x"}}, {})
    await client("PUT", "/v1/kv/prod/", b"rps: 1")
    await set_schema(client, "prod/?force", NEEDS_PASSWORD)
    (warning,) = warnings(await patch(client, "prod/", {"rps": 2}))
    assert warning.startswith("the schema requires prod/db,")
    assert (await client("GET", URL)).json["rps"] == 2
    await define(cluster[0], "shop")
    assert warnings(await set_schema(client, "prod/", NEEDS_PASSWORD)) == []
    assert (await client("PUT", "/v1/kv/prod/", b"other: 1")).status == 400


@scenario(1, size=1)
async def test_many_missing_properties_do_not_hide_a_removal(cluster: Cluster) -> None:
    client = await layers(cluster, {}, {"rps": 1})
    for count, value, status in ((MISSING_MAX, 2, 200), (MISSING_MAX + 1, None, 400)):
        await set_schema(client, "prod/?force", {"required": [*map(str, range(count)), "rps"]})
        assert (await patch(client, "prod/", {"rps": value})).status == status


@scenario(1, size=1)
async def test_rejected_removal_explains_how_to_remove_an_override(cluster: Cluster) -> None:
    override = {"rps": 1, "db": {"password": "temporary"}}
    client = await layers(cluster, {"db": {"password": "shared"}}, override)
    await set_schema(client, "prod/", NEEDS_PASSWORD)
    for removal in ({"db": None}, {"db": {"password": None}}):
        response = await patch(client, "prod/", removal)
        assert "remove prod/db/password with 'kvstore del'" in response.json["detail"]
    await client("DELETE", "/v1/kv/prod/db/password")
    assert (await client("GET", URL)).json["db"] == {"password": "shared"}
