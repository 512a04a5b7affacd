"""``GET /v1/config?format``: types, errors, conditional requests, rollouts and permissions."""

import asyncio
from base64 import urlsafe_b64encode
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.member.api.json.encode import SLICE_BYTES
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.document_reads import documents
from kvstore.schemas.document import build_document
from kvstore.types.readers import FAILING_SECONDS
from tests.kvstore.member.api.rest.document_layers import LAYERS, PORT, SHOP, put, set_schema
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import READ, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.support import (
    ID,
    planned,
    report,
    start,
    target_all,
    upgraded,
)
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario


def test_layers_merge_with_the_current_schema_in_each_format() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(host := await upgraded(cluster))
        await put(host, base_port="010", base_db_host="a", shop_db_host="no", shopping_x="1")
        assert (await client("GET", LAYERS)).json == {"db": {"host": "no"}, "port": "010"}
        await set_schema(client, PORT)
        for name, body in {
            "json": b'{"db":{"host":"no"},"port":10}\n',
            "yaml": b'db:\n  host: "no"\nport: 10\n',
            "properties": b"db.host=no\nport=10\n",
            "env": b"DB_HOST='no'\nPORT='10'\n",
            "dotenv": b"DB_HOST='no'\nPORT='10'\n",
        }.items():
            response = await client("GET", f"/v1/config?prefix=base&prefix=shop&format={name}")
            assert response.body == body
        for query, status in {
            "shop/&format=yaml-default": 404,
            "shop/&format=toml": 400,
            "shop/&watch": 400,
            "shop/&required": 400,
            "shop/&format=json&digest=a": 400,
            "shop/&format=json&watch&wait=1s": 400,
            "shop&format=json&instance=a": 400,
        }.items():
            assert (await client("GET", f"/v1/config?prefix={query}")).status == status, query

    run_scenario(work, 1)


def test_response_names_a_prefix_without_keys() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(host := await upgraded(cluster))
        await put(host, base_a="1")
        response = await client("GET", f"{LAYERS}&optional=shop/")
        assert (response.status, response.headers["X-Kvstore-Empty-Prefix"]) == (200, "shop/")
        await client("PUT", "/v1/kv/shop/.types/a=number/")
        assert (await client("GET", LAYERS)).headers["X-Kvstore-Empty-Prefix"] == "shop/"
        await put(host, shop_a="2")
        assert "X-Kvstore-Empty-Prefix" not in (await client("GET", LAYERS)).headers

    run_scenario(work, 1)


def test_refreshes_hold_no_watch_stream_and_count_as_failing_readers() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(host := await upgraded(cluster))
        table, hub = host.service.handlers.readers.table, host.node.hub
        await put(host, base_a="1")
        idle = hub.streams
        assert (await client("GET", f"{LAYERS}&optional=shop/")).status == 200
        for streams in (1, 1, 0, 0):
            refresh = await client("GET", f"{LAYERS}&required", X_Kvstore_Refresh="true")
            await asyncio.sleep(25)
            assert (refresh.status, hub.streams - idle, table.count_failing()) == (409, streams, 1)
        await asyncio.sleep(FAILING_SECONDS)
        assert table.count_failing() == 0

    run_scenario(work, 1)


def test_empty_layer_is_an_error_that_can_be_waited_on() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(host := await upgraded(cluster))
        url = LAYERS
        await put(host, base_host="localhost")
        known = (await client("GET", f"{url}&optional=shop/")).headers["ETag"]
        empty = await client("GET", url, If_None_Match=known)
        assert (empty.status, empty.headers["X-Kvstore-Empty-Prefix"]) == (409, "shop/")
        assert "no keys under shop/" in empty.json["message"]
        poll = asyncio.create_task(client("GET", f"{url}&wait=60s&revision={empty.revision}"))
        first = asyncio.create_task(client("GET", f"{url}&wait=60s"))
        # The document of the reader with 'optional' is cached, but is not this one's.
        assert (await client("GET", f"{url}&wait=60s", If_None_Match=known)).status == 409
        await asyncio.sleep(5)
        await put(host, shop_host="db")
        assert (await poll).json == (await first).json == {"host": "db"}

    run_scenario(work, 1)


def test_invalid_configuration_is_an_error_that_can_be_waited_on() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(host := await upgraded(cluster))
        await put(host, base_="", shop_name="x")
        await set_schema(client, PORT, secret=True)
        missing = await client("GET", LAYERS, If_None_Match="*")
        assert (missing.status, missing.json["violations"][0]["rule"]) == (409, "required")
        assert missing.json["title"] == "The configuration is invalid"
        poll = asyncio.create_task(client("GET", f"{LAYERS}&wait=60s&revision={missing.revision}"))
        await asyncio.sleep(5)
        await put(host, base_port="hunter2")
        mistyped = await poll
        assert (mistyped.status, mistyped.json["violations"][0]["location"]) == (409, "/port")
        assert b"hunter2" not in mistyped.body
        await put(host, shop_port="80")
        assert (await client("GET", LAYERS)).json == {"name": "x", "port": 80}

    run_scenario(work, 1)


def test_tag_and_wait_follow_the_document_on_any_member() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(host := await upgraded(cluster))
        other = RestClient((await cluster.followers())[0])
        await put(host, base_="", shop_a="1")
        first = await client("GET", LAYERS)
        tag = first.headers["ETag"]
        assert (await other("GET", LAYERS, If_None_Match=f'"x", W/{tag}')).status == 304
        assert (await other("GET", f"{LAYERS}&wait=1s", If_None_Match=tag)).status == 304
        assert (await client("GET", f"{LAYERS}&wait=1s&revision={first.revision}")).status == 304
        poll = asyncio.create_task(other("GET", f"{LAYERS}&wait=60s", If_None_Match=tag))
        await asyncio.sleep(1)
        await put(host, base_a="overridden")
        await asyncio.sleep(5)
        assert not poll.done()
        await put(host, shop_a="2")
        assert (await poll).json == {"a": "2"}

    run_scenario(work, 1)


@pytest.mark.long
def test_watch_sends_each_document_and_survives_an_invalid_one() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(host := await upgraded(cluster))
        await put(host, shop_a="0")
        plain = asyncio.create_task(client.events(f"{SHOP}&watch", 2))
        named = asyncio.create_task(client.events(f"{SHOP}&watch&instance=a", 3))
        for change in ({"shop_a": "0"}, {"shop_a_b": "below a value"}):
            await asyncio.sleep(20)
            await put(host, **change)
        # The first event is not among these, because the router has already generated it.
        await asyncio.sleep(20)
        await host.call("delete_range", t.DeleteRangeRequest(b"shop/a"))
        assert await plain == ["invalid None", "document None"]
        assert await named == ["unchanged None", "invalid None", "document None"]

    run_scenario(work, 1)


def test_only_a_canary_gets_the_candidates() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(host := await upgraded(cluster))
        await put(host, shop_a="old")
        canary = f"{SHOP}&instance=a&session=first"
        await report(host, revision=(await client("GET", canary)).revision, ttl=300)
        await start(host, planned(host, {b"shop/a": b"new"}))
        await target_all(host)
        for target in (canary, SHOP, canary, f"{SHOP}&instance=b&session=first"):
            response = await client("GET", target)
            expected = ("new", ID) if target == canary else ("old", None)
            assert (response.json["a"], response.headers.get("X-Kvstore-Rollout")) == expected

    run_scenario(work, 1)


def test_document_is_built_once_and_each_caller_is_authorized() -> None:
    async def work(cluster: Cluster) -> None:
        host = await upgraded(cluster)
        await put(host, shop_a=(value := "x" * 3 * SLICE_BYTES))
        await add_user(host, "ann", (READ, b"shop/", b"shop0"))
        await add_user(host, "bob", (READ, b"base/", b"base0"))
        await enable(host)
        client = RestClient(host, ann := await log_in(host, "ann"))
        with mock.patch.object(documents, "build_document", wraps=build_document) as spy:
            responses = await asyncio.gather(*(client("GET", SHOP) for _ in range(20)))
            in_url = urlsafe_b64encode(f":{ann.token}".encode()).decode()
            client.caller = CallContext(f"Basic {in_url}")
            responses.append(await client("GET", SHOP))
        assert [each.json for each in responses] == [{"a": value}] * 21
        assert spy.call_count == 1
        client.caller = await log_in(host, "bob")
        assert (await client("GET", SHOP, If_None_Match="*")).status == 403
        client.caller = CallContext(f"Basic {urlsafe_b64encode(b':???>>>').decode()}")
        assert (await client("GET", SHOP)).json["title"] == "The token is not valid"

    run_scenario(work, 1)
