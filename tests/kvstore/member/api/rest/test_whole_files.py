"""Files that are stored whole, in the key that equals their prefix."""

import pytest

from kvstore import types as t
from tests.kvstore.member.api.rest.document_layers import set_schema
from tests.kvstore.member.api.rest.document_writes import (
    JSON,
    MERGED,
    SHOP,
    YAML,
    changes,
    shop,
)
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.rollouts.support import upgraded
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario

WHOLE = f"{YAML}&whole"
FILE = b"# The shop.\r\n" + SHOP
WARNING = "X-Kvstore-Warning"


def test_file_replaces_the_keys_and_keeps_every_byte() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        tag = (await client("GET", f"{YAML}&stored")).headers["ETag"]
        written = await client("PUT", WHOLE, FILE, If_Match=tag)
        assert [each for each in changes(written) if "deleted" not in each] == ["added shop/"]
        assert (await client("GET", "/v1/kv/shop/")).body == FILE
        assert (await client("GET", JSON)).body == MERGED
        assert (await client("PUT", WHOLE, FILE, If_Match=tag)).status == 412
        assert changes(await client("PUT", WHOLE, FILE)) == []

        await client("PUT", "/v1/kv/shop/port", b"81")
        edited = await client("PUT", f"{WHOLE}&prune=false", FILE + b"# More.\n")
        assert (changes(edited), edited.json["warnings"]) == (["changed shop/"], [])
        assert (await client("GET", JSON)).body == MERGED.replace(b"80", b"81")

        assert (await client("PUT", YAML, SHOP)).status == 200
        assert (await client("GET", "/v1/kv/shop/")).status == 404

    run_scenario(work, 1)


def test_errors_have_the_lines_of_the_file() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        ports = {"type": "array", "items": {"type": "integer"}}
        await set_schema(client, {"properties": {"db": {"properties": {"a/b": ports}}}})
        rejected = await client("PUT", WHOLE, b"# A comment.\nport: 1\ndb:\n  a/b: [1, x]\n")
        assert [each["line"] for each in rejected.json["violations"]] == [4]
        assert (await client("PUT", WHOLE, b"a: 1\na: 2")).json["line"] == 2
        for target, body in [
            (WHOLE, b"a: 1\n---\nb: 2"),
            (WHOLE, b"a: '********'"),
            (f"{WHOLE}&stored", SHOP),
            (f"{WHOLE}&profile=prod", SHOP),
            (f"{JSON}&whole", b'{"a": 1} // A comment.'),
            (WHOLE.replace("yaml", "properties"), b"a=1"),
        ]:
            assert (await client("PUT", target, body)).status == 400, (target, body)
        assert (await client("GET", JSON)).body == MERGED

    run_scenario(work, 1)


def test_secret_in_a_whole_file_is_rejected_with_its_line() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        policy = await client("PUT", "/v1/policies/shop/db/pin", b'{"secret": true}')
        assert policy.status in (200, 201)
        for value in (t.MASK, b"007"):
            rejected = await client("PUT", WHOLE, b'port: 80\ndb: {pin: "%b"}' % value)
            assert (rejected.status, rejected.json["line"]) == (400, 2)

    run_scenario(work, 1)


@pytest.mark.parametrize(
    "value",
    [b"a=hunter2", b'{"a": "hunter2" /* c */}', b"a: hunter2\n---\nb: 2", b"[hunter2]", b"\xff"],
)
def test_put_of_an_unreadable_file_succeeds_with_a_warning(value: bytes) -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(await upgraded(cluster))
        created = await client("PUT", "/v1/kv/shop/", value)
        replaced = await client("PUT", "/v1/kv/shop/", value)
        exclusive = await client("PUT", "/v1/kv/new/", value, If_None_Match="*")
        responses = [created, replaced, exclusive]
        assert [each.status for each in responses] == [201, 200, 201]
        for response in responses:
            assert "cannot be read as the prefix's document" in response.headers[WARNING]
            assert "hunter2" not in response.headers[WARNING]
        assert (await client("GET", JSON)).status == 409
        for key, fine in (("shop/", FILE), ("shop/", b""), ("shop/a", value)):
            assert WARNING not in (await client("PUT", f"/v1/kv/{key}", fine)).headers

    run_scenario(work, 1)
