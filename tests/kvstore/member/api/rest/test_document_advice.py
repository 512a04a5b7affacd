"""Requests that users guess for a document either work, or name the one that does."""

import re

from kvstore.member.api.rest.router import GROUPS
from tests.kvstore.member.api.rest.document_writes import JSON, URL, YAML, changes, shop
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario


def test_unknown_path_lists_every_endpoint() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        hint = (await client("GET", "/v1/nothing")).json["detail"]
        listed = hint.partition("Other endpoints: ")[2].removesuffix(".").split(", ")
        paths = {route.rest.path for group in GROUPS for route in group.routes()}
        expected = {path.partition("/{")[0] for path in paths} - {"/v1/kv"}
        assert sorted(each.removesuffix("/") for each in listed) == sorted(expected)

    run_scenario(work, 1)


def test_deleting_a_document_names_a_request_that_works() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        await client("PUT", "/v1/kv/shop-prod/port", b"81")
        response = await client("DELETE", URL)
        assert response.status == 405
        (target,) = re.findall(r"DELETE (\S+)\.", response.json["detail"])

        await client("DELETE", target.replace("PREFIX", "shop"))

        assert "no keys under shop/" in (await client("GET", JSON)).json["message"]
        assert (await client("GET", "/v1/kv/shop-prod/port")).status == 200

    run_scenario(work, 1)


def test_patch_accepts_only_the_format_json() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        assert changes(await client("PATCH", JSON, b'{"port": 81}')) == ["changed shop/port"]
        response = await client("PATCH", YAML, b'{"port": 82}')
        assert response.status == 400
        assert "a patch is always JSON" in response.json["message"]

    run_scenario(work, 1)
