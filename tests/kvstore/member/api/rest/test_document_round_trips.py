"""Reading a merged document, editing it, and storing it back."""

import json

import pytest

from tests.kvstore.member.api.rest.document_writes import JSON, URL, changes, shop
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario

FILES = [
    ("rules.yaml", b"# Agreed with finance.\nlimit: 10\n"),
    ("rules.yaml", b"b: {x: 1.10, y: [1, {k: v}], z: ~}\na: '007'  # a PIN\nc: {}\nd/e: true\n"),
    ("rules.yml", b"# In order.\n- first\n- second\n"),
    ("db/rules.json", b'{\n  "limit": 1e2,\n  "name": "caf\\u00e9"\n}\n'),
]


@pytest.mark.parametrize(("name", "content"), FILES)
def test_untouched_file_keeps_its_key_and_text(name: str, content: bytes) -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        assert (await client("PUT", f"/v1/kv/shop/{name}", content)).status == 201
        document = (await client("GET", JSON)).json | {"port": 81}

        # Many JSON libraries sort names.
        response = await client("PUT", JSON, json.dumps(document, sort_keys=True).encode())

        assert [each for each in changes(response) if "moved" not in each] == ["changed shop/port"]
        assert (await client("GET", f"/v1/kv/shop/{name}")).body == content
        assert (await client("GET", JSON)).json == document

    run_scenario(work, 1)


@pytest.mark.parametrize("limit", [2, True, "1"])
def test_splitting_an_edited_file_warns(limit: object) -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        await client("PUT", "/v1/kv/shop/rules.yaml", b"limit: 1\n")
        document = (await client("GET", JSON)).json | {"rules.yaml": {"limit": limit}}

        response = await client("PUT", JSON, json.dumps(document).encode())

        (warning,) = response.json["warnings"]
        assert warning.startswith("shop/rules.yaml: this splits the file into separate keys")
        assert (await client("GET", JSON)).json == document

    run_scenario(work, 1)


def test_deleting_a_file_or_nesting_a_value_is_no_split() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        document = (await client("GET", JSON)).json | {"port": {"http": 80}}
        await client("PUT", "/v1/kv/shop/rules.yaml", b"limit: 1  # per day\n")

        response = await client("PUT", JSON, json.dumps(document).encode())

        assert "deleted shop/rules.yaml" in changes(response)
        assert response.json["warnings"] == []

    run_scenario(work, 1)


def test_advice_for_the_etag_of_a_layered_read_works() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        await client("PUT", "/v1/kv/base/region", b"eu")
        layered = await client("GET", "/v1/config?prefix=base/&prefix=shop/&format=json")

        rejected = await client("PATCH", URL, b'{"port": 81}', If_Match=layered.headers["etag"])

        assert rejected.status == 412
        assert "Read only shop/ with the parameter 'stored'" in rejected.json["detail"]
        stored = await client("GET", f"{JSON}&stored")
        retried = await client("PATCH", URL, b'{"port": 81}', If_Match=stored.headers["etag"])
        assert changes(retried) == ["changed shop/port"]

    run_scenario(work, 1)


def test_json_patch_is_named_in_its_rejection() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)

        response = await client("PATCH", URL, b' [{"op": "replace", "path": "/port", "value": 81}]')

        assert response.status == 400
        assert (
            "JSON Patch (RFC 6902) is not supported; send a JSON Merge" in response.json["detail"]
        )

    run_scenario(work, 1)


def test_advice_after_a_concurrent_edit_does_not_overwrite_it() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        read = await client("GET", JSON)
        await client("PATCH", URL, b'{"port": 82}')

        rejected = await client("PUT", JSON, read.body, If_Match=read.headers["etag"])

        assert rejected.status == 412
        assert "make your change again" in rejected.json["detail"]
        assert (await client("GET", JSON)).json["port"] == 82

    run_scenario(work, 1)
