"""``PUT`` and ``PATCH /v1/config``, and the stored text that an editor starts from."""

import asyncio
import json
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.documents.editing.body import SEPARATORS_MAX
from kvstore.member.node.membership.cluster_version import VersionNegotiator
from kvstore.member.rpc.context import CallContext
from tests.kvstore.member.api.rest.document_layers import PORT, put, set_schema
from tests.kvstore.member.api.rest.document_writes import (
    JSON,
    MERGED,
    SHOP,
    URL,
    YAML,
    before_commit,
    changes,
    shop,
)
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import READ, WRITE, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.support import upgraded
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario


def test_file_reads_back_and_an_unchanged_one_writes_nothing() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        listing = (await client("GET", "/v1/kv/?prefix")).json
        assert [each["mod_revision"] for each in listing["kvs"]] == [listing["revision"]] * 4
        assert changes(await client("PUT", URL, MERGED, Content_Type="application/json")) == []
        preview = await client("PUT", f"{YAML}&dry_run&prune=false", b"port: http")
        assert preview.json["warnings"] == ["shop/port: the type changes from number to string"]
        assert (changes(preview), preview.revision) == (["changed shop/port"], listing["revision"])
        assert (await client("GET", JSON)).body == MERGED
        await client("PUT", f"{YAML}&prune=true", b"prefix: other/\nkeys: {a: 1}")
        assert (await client("GET", JSON)).json == {"prefix": "other/", "keys": {"a": 1}}

    run_scenario(work, 1)


def test_invalid_requests_write_nothing() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        for method, target, body, status in [
            *(("PUT", YAML, body, 400) for body in (b"", b"{}", b"[1]", b"a", b"\xff", b"[" * 999)),
            *(("PATCH", URL, body, 400) for body in (b"", b"null", b"[]", b"a: 1")),
            *(
                ("PATCH", f"/v1/config{query}", b'{"a": 1}', 400)
                for query in (
                    "",
                    "?prefix=",
                    "?prefix=a&prefix=b",
                    "?prefix=_",
                    "?prefix=__kvstore",
                )
            ),
            ("PUT", URL, SHOP, 400),
            ("PUT", f"{YAML}&dry_run", b"%b: 1" % (b"/" * 129), 400),
            ("PUT", f"{YAML}&bake=1s", SHOP, 400),
            ("PUT", f"{YAML}&steps=2,1", SHOP, 400),
            ("PUT", YAML, b"a: [%b1]" % (b"1," * SEPARATORS_MAX), 413),
            ("PUT", f"{YAML}&dry_run", b"a: " + b"x" * 1_600_000, 413),
            ("GET", f"{JSON}&prefix=b&stored", b"", 400),
            ("GET", f"{URL}&format=env&stored", b"", 400),
        ]:
            assert (await client(method, target, body)).status == status, (target, body[:40])
        assert (await client("PUT", YAML, b"a: 1\na: 2")).json["line"] == 2
        assert (await client("GET", JSON)).body == MERGED

    run_scenario(work, 1)


def test_tag_of_any_format_guards_a_write() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        for number, name in enumerate(("json", "dotenv", "yaml&stored")):
            tag = (await client("GET", f"{URL}&format={name}")).headers["ETag"]
            written = await client("PATCH", URL, b'{"port": %d}' % number, If_Match=tag)
            assert changes(written) == ["changed shop/port"]
            assert (await client("PUT", YAML, SHOP, If_Match=tag)).status == 412
            assert (await client("PUT", YAML, SHOP, If_Match=written.json["etag"])).status == 200
        assert (await client("PUT", YAML, SHOP, If_None_Match="*")).status == 412
        assert (await client("PATCH", f"{URL}new/", b'{"a":1}', If_Match="*")).status == 412

    run_scenario(work, 1)


@pytest.mark.parametrize(
    ("method", "key"), [("PUT", "new"), ("PUT", "db/pin"), ("DELETE", "db/pin")]
)
def test_write_between_the_plan_and_its_batch_is_noticed(method: str, key: str) -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        tag = (await client("GET", JSON)).headers["ETag"]

        async def interfere(*_: object) -> list[str]:
            await client(method, f"/v1/kv/shop/{key}")
            return []

        with before_commit(interfere):
            assert (await client("PATCH", URL, b'{"port": 1}', If_Match=tag)).status == 412

    run_scenario(work, 1)


def test_concurrent_patches_on_all_members_are_all_applied() -> None:
    async def work(cluster: Cluster) -> None:
        await upgraded(cluster)
        clients = [RestClient(host) for host in cluster.up] * 4
        patches = (each("PATCH", URL, b'{"k%d": 1}' % n) for n, each in enumerate(clients))
        assert {each.status for each in await asyncio.gather(*patches)} == {200}
        assert len((await clients[0]("GET", JSON)).json) == len(clients)

    run_scenario(work, 1)


def test_secrets_are_masked_and_a_mask_keeps_them() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        await client("PUT", "/v1/policies/shop/db/?force", b'{"secret": true}')
        for name in ("json", "yaml", "properties"):
            text = (await client("GET", target := f"{URL}&format={name}&stored")).body
            assert (b"007" in text, changes(await client("PUT", target, text))) == (False, [])
            assert (await client("PUT", target, text.replace(b"pin", b"code"))).status == 400
        preview = await client("PATCH", f"{URL}&dry_run", b'{"db":{"pin":"1","debug":"********"}}')
        (change,) = preview.json["changes"]
        assert change["old_value"] == change["value"] == t.MASK.decode()

    run_scenario(work, 1)


def test_policies_apply_and_a_rollout_carries_types_and_order() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        await set_schema(client, PORT, require_message=True, require_rollout=True)
        rejected = await client("PUT", f"{YAML}&dry_run", b"a: 1\nport: http")
        assert rejected.json["violations"][0]["line"] == 2
        assert "violations" in (await client("PATCH", URL, b'{"port": null}')).json
        file, pruning = b"z/y: true\nport: 81", f"{YAML}&prune=true"
        assert len((await client("PUT", f"{pruning}&dry_run", file)).json["warnings"]) == 2
        client.caller = CallContext(message="why")
        assert "rollout" in (await client("PUT", pruning, file)).json["message"]
        await set_schema(client, PORT, require_rollout=False)
        started = await client("PUT", f"{pruning}&steps=none", file, X_Kvstore_Message="why")
        assert started.json.get("rollout"), started.body
        await cluster.wait(lambda: all(host.machine.store.get(b"shop/z/y") for host in cluster.up))
        assert (await client("GET", JSON)).body == b'{"z/y":true,"port":81}\n'

    run_scenario(work, 1)


def test_write_permission_on_the_changed_keys_is_enough() -> None:
    async def work(cluster: Cluster) -> None:
        await put(host := await upgraded(cluster), shop_image="v1", shop_replicas="3")
        image = (WRITE, b"shop/image", b"")
        await add_user(host, "ci", (READ, b"shop/", b"shop0"), image)
        await add_user(host, "blind", image)
        await enable(host)
        client, blind = [RestClient(host, await log_in(host, name)) for name in ("ci", "blind")]
        response = await client("PUT", YAML, b"replicas: 3\nimage: v2")
        assert changes(response) == ["changed shop/image"]
        assert "needs write permission" in response.json["warnings"][0]
        denied = await client("PATCH", f"{URL}&dry_run", b'{"replicas": 4, "image": "v3"}')
        assert denied.status == 403
        assert denied.json["detail"].startswith(
            "this change needs write permission on shop/replicas;"
        )
        assert (await blind("PATCH", URL, b'{"image": "v3"}')).status == 403
        assert (await blind("GET", f"{JSON}&stored")).status == 403

    run_scenario(work, 1)


def test_consequences_are_those_of_the_cli() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        await cluster.up[0].call("lease_grant", t.LeaseGrantRequest(60, 0x12345678))
        await client("PUT", "/v1/kv/shop/lock/12345678?lease=0x12345678")
        assert changes(await client("PATCH", URL, b'{"port": 1}')) == ["changed shop/port"]
        (warning,) = (await client("PUT", f"{YAML}&dry_run", SHOP)).json["warnings"]
        assert "releases a lock" in warning

    run_scenario(work, 1)


def test_planner_learns_the_format_without_asking_other_members() -> None:
    async def work(cluster: Cluster) -> None:
        with mock.patch.object(VersionNegotiator, "survey", side_effect=AssertionError):
            response = await cluster.up[0].call("upgrade", t.UpgradeRequest(current_only=True))
        assert response.state_format == cluster.up[0].machine.state_format

    run_scenario(work, 1)


def test_patch_of_a_whole_file_neither_exposes_nor_overwrites_a_secret() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(await upgraded(cluster))
        await client("PUT", "/v1/kv/shop/", b"port: 80\ndb: {pin: a}")
        await client("PUT", "/v1/policies/shop/db/?force", b'{"secret": true}')
        assert (await client("PATCH", URL, b'{"db": {"pin": "b"}}')).status == 409
        await client("PUT", "/v1/policies/shop/", b'{"secret": true}')
        assert (await client("PATCH", URL, b'{"db": {"pin": "********"}}')).status == 400
        assert (await client("PUT", YAML, b"pins: ['********', b]")).status == 400
        (change,) = (await client("PATCH", URL, b'{"db": {"pin": "b"}}')).json["changes"]
        assert change["old_value"] == change["value"] == t.MASK.decode()
        assert (await client("GET", JSON)).body == b'{"port":80,"db":{"pin":"b"}}\n'

    run_scenario(work, 1)


def test_patch_sets_a_value_that_was_equal_until_a_concurrent_write() -> None:
    async def work(cluster: Cluster) -> None:
        client, values = await shop(cluster), [b"81"]

        async def interfere(*_: object) -> list[str]:
            if values:
                await client("PUT", "/v1/kv/shop/port", values.pop())
            return []

        with before_commit(interfere):
            response = await client("PATCH", URL, b'{"port": 80, "tls": false}')
        assert changes(response) == ["changed shop/port", "added shop/tls"]

    run_scenario(work, 1)


def test_property_with_two_spellings_is_rejected_but_served_if_stored_ones_agree() -> None:
    async def work(cluster: Cluster) -> None:
        client, properties = await shop(cluster), f"{URL}&format=properties"
        rejected = await client("PUT", YAML, b"a.b: 1\na: {b: 1}")
        assert rejected.status == 400
        assert b"'a.b' and 'a/b' both set 'a.b'" in rejected.body
        assert (await client("GET", JSON)).body == MERGED
        await client("PUT", f"{YAML}&prune=true", b"a: {b: 1}")
        await client("PUT", "/v1/kv/shop/a.b", b"1")
        assert (await client("GET", properties)).body == b"a.b=1\n"
        assert (await client("GET", f"{properties}&stored")).status == 409
        await client("PATCH", URL, b'{"a.b": 2}')
        assert (await client("GET", properties)).body == b"a.b=2\n"

    run_scenario(work, 1)


def test_plain_string_is_not_checked_as_a_file() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        body = b"a.json: ./a.json\nb.json: '{'"
        (warning,) = (await client("PUT", f"{YAML}&prune=false", body)).json["warnings"]
        assert warning.startswith("shop/b.json is not valid JSON")

    run_scenario(work, 1)


@pytest.mark.parametrize("method", ["PUT", "PATCH"])
def test_nested_empty_names_read_back_without_a_warning(method: str) -> None:
    async def work(cluster: Cluster) -> None:
        await put(host := await upgraded(cluster), shop_plain="x")
        client, body = RestClient(host), b'{"plain":"x","":{"a":1},"b":{"":""},"c/":""}'
        response = await client(method, URL, body, Content_Type="application/json")
        # The only warning is about the plain key, which cannot take its position in a file.
        is_about_order = ["shop/plain comes after" in each for each in response.json["warnings"]]
        assert is_about_order == ([True] if method == "PUT" else [])
        assert (await client("GET", JSON)).json == json.loads(body)

    run_scenario(work, 1)


def test_whole_file_is_edited_without_a_warning() -> None:
    async def work(cluster: Cluster) -> None:
        client, target = RestClient(await upgraded(cluster)), f"{YAML}&stored"
        await client("PUT", "/v1/kv/shop/", b"port: 80")
        text = (await client("GET", target)).body.replace(b"80", b"81")
        assert (await client("PUT", target, text)).json["warnings"] == []
        assert (await client("GET", JSON)).json == {"port": 81}

    run_scenario(work, 1)


def test_mask_that_was_moved_into_a_list_does_not_replace_its_secret() -> None:
    async def work(cluster: Cluster) -> None:
        client = await shop(cluster)
        await client("PUT", "/v1/policies/shop/db/?force", b'{"secret": true}')
        for method, target in [("PUT", JSON), ("PUT", f"{JSON}&stored"), ("PATCH", URL)]:
            assert (await client(method, target, b'{"db": [{"pin": "********"}]}')).status == 400
        assert (await client("GET", JSON)).body == MERGED

    run_scenario(work, 1)


def test_same_values_stored_as_properties_override_nested_ones() -> None:
    async def work(cluster: Cluster) -> None:
        client, target = await shop(cluster), "/v1/config?prefix=prod/&format="
        await client("PUT", f"{target}yaml", b"db.pin: x")
        assert (await client("PUT", f"{target}properties", b"db.pin=x")).json["warnings"] == []
        assert (await client("GET", f"{JSON}&prefix=prod/")).json["db"]["pin"] == "x"

    run_scenario(work, 1)
