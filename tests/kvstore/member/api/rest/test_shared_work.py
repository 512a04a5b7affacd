"""Readers share layers and steps, and each still gets what it would get alone."""

import asyncio
import gc
import json
import weakref
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import product
from typing import Any
from unittest import mock

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kvstore import types as t
from kvstore.documents import layers
from kvstore.errors import KvError
from kvstore.member.api.rest import service_steps
from kvstore.member.rpc.document_reads import documents
from kvstore.member.rpc.document_reads.snapshot import Snapshot
from kvstore.member.rpc.document_reads.views import ConfigViews, SharedView
from kvstore.member.rpc.stored_layers import StoredLayer, StoredLayers
from kvstore.schemas import checker, layer_cache
from kvstore.schemas.validator import PolicyValidator
from kvstore.shared.runtime.memory_limit import MemoryLimit
from kvstore.shared.runtime.result_cache import ResultCache
from tests.kvstore.member.api import rest_client
from tests.kvstore.member.api.rest.document_layers import LAYERS, PORT, SHOP, put, set_schema
from tests.kvstore.member.api.rest_readers import define
from tests.kvstore.member.rpc.keyring import READ, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts import support as rollouts
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario, scenario

# Under its own name, the client would repeat these tests for each HTTP version.
Client = rest_client.RestClient
WEB = "/v1/services/web"
CHECKED = b'{"address":"a:1","health":"/"}'
CANARY = t.Reporter([b"base/", b"shop/"], "a", "first")
TARGETS = [
    LAYERS,
    f"{LAYERS}&instance=a&session=first",
    "/v1/config?prefix=base/&prefix=shop/",
    "/v1/config?prefix=base/&prefix=shop/&format=properties",
    "/v1/config?prefix=base/&prefix=cart/&format=json",
    "/v1/config?prefix=shop/&prefix=base/",
]
PREFIXES = st.sampled_from(["base/", "shop/", "cart/"])
PATCHES = st.sampled_from(['{"port":1}', '{"port":"1"}', '{"port":null}', '{"db":{"v":1.10}}'])
RULES = st.sampled_from([{"schema": PORT}, {"secret": True}, {"keep_versions": 1}, None])
ACTIONS = st.one_of(
    st.tuples(st.just("patch"), PREFIXES, PATCHES),
    st.tuples(st.just("policy"), PREFIXES, RULES),
    st.tuples(st.sampled_from(["rollout", "permission"]), st.just("base/"), st.none()),
)


def spy(owner: Any, name: str) -> Any:
    return mock.patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))


@contextmanager
def nothing_shared() -> Iterator[None]:
    """Bypass the member's shared results, and leave them as they are."""
    opened = []

    def current(views: Any, prefixes: list[bytes], **_: bool) -> SharedView:
        opened.append(SharedView(views, views._hub, tuple(prefixes)))
        return opened[-1]

    def read(self: checker.Checker, value: checker.Value, limit: Any) -> Any:
        validator = self.validator(value.policy, limit)
        return validator.read_value(value.key, value.data, limit, value.hint)

    with (
        mock.patch.multiple(ResultCache, get=lambda *_: None, put=lambda *_, **__: None),
        mock.patch.multiple(ConfigViews, current=current, forget=lambda *_: None),
        mock.patch.multiple(StoredLayers, of=StoredLayer, at=lambda *_: None),
        mock.patch.object(checker.Checker, "_read", read),
    ):
        yield
        for view in opened:
            view.tripwire.trip()


async def content(client: Client, target: str) -> tuple[int, object]:
    response = await client("GET", target)
    return response.status, response.body if "format" in target else response.json | {"revision": 0}


@pytest.mark.long
@settings(max_examples=10)
@given(st.lists(ACTIONS, min_size=4, max_size=8))
@example(
    [
        ("rollout", "base/", None),
        ("policy", "base/", {"secret": True}),
        ("patch", "shop/", '{"port":"1"}'),
        ("policy", "shop/", {"schema": PORT}),
        ("rollout", "base/", None),
        ("permission", "base/", None),
    ]
)
def test_shared_documents_equal_fresh_ones(actions: list[tuple[str, str, Any]]) -> None:
    async def work(cluster: Cluster) -> None:
        host = await rollouts.upgraded(cluster)
        await put(host, base_mode="old", base_port="80")
        await add_user(host, "ann", (READ, b"\0", b"\0"))
        client = Client(host, root := await enable(host))
        ann, may_read, rollout = await log_in(host, "ann"), True, ""
        for number, (kind, prefix, value) in enumerate(actions):
            if kind == "patch":
                await client("PATCH", f"/v1/config?prefix={prefix}", value.encode())
            elif kind == "policy" and value:
                await client("PUT", f"/v1/policies/{prefix}?force", json.dumps(value).encode())
            elif kind == "policy":
                await client("DELETE", f"/v1/policies/{prefix}")
            elif kind == "permission":
                if may_read := not may_read:
                    await host.call(
                        "user_grant_role", t.AuthUserGrantRoleRequest("ann", "ann"), root
                    )
                else:
                    await host.call(
                        "user_revoke_role", t.AuthUserRevokeRoleRequest("ann", "ann"), root
                    )
            elif rollout:
                await rollouts.update(
                    host, t.RolloutAction.ABORT, root, prefix=b"base/", id=rollout
                )
                rollout = ""
            elif not (view := await rollouts.view(host, CANARY, root)).violations:
                await rollouts.report(host, CANARY, root, revision=view.revision, ttl=300)
                rollout = f"{number:016x}"
                plan = rollouts.planned(host, {b"base/mode": b"new"}, b"base/", id=rollout)
                await rollouts.start(host, plan, root)
                await rollouts.target_all(host, root, prefix=b"base/", id=rollout)
            shared = [await content(client, target) for target in TARGETS]
            with nothing_shared():
                fresh = Client(host, root)
                assert shared == [await content(fresh, target) for target in TARGETS]
            client.caller = ann
            result = await content(client, LAYERS)
            assert result == shared[0] if may_read else result[0] == 403
            client.caller = root

    run_scenario(work, 1, size=1)


@scenario(size=1)
async def test_layer_is_parsed_once_for_all_services_and_formats(cluster: Cluster) -> None:
    client = Client(host := await rollouts.upgraded(cluster))
    await put(host, base_port="1", shop_a="1", cart_a="2")
    with spy(layers, "_parse_layer") as parse, spy(Snapshot, "_view") as view:
        for own, name in product(("shop", "cart"), ("json", "yaml", "env")):
            await client("GET", f"/v1/config?prefix=base/&prefix={own}/&format={name}")
    # A build that is too slow for the quick thread starts over, but not after a complete parse.
    assert [call.args[0].prefix for call in parse.mock_calls].count(b"base/") in (1, 2)
    assert [call.args[1].prefix for call in view.mock_calls] == [b"base/", b"shop/", b"cart/"]
    await put(host, base_port="2")
    with spy(layers, "_parse_layer") as parse:
        assert (await client("GET", LAYERS)).json == {"port": "2", "a": "1"}
    assert {call.args[0].prefix for call in parse.mock_calls} == {b"base/"}


@scenario(size=1)
async def test_readers_reuse_the_work_of_the_write_check(cluster: Cluster) -> None:
    client = Client(host := await rollouts.upgraded(cluster))
    await put(host, shop_port="1")
    await set_schema(client, PORT)
    await define(host, "shop", "shop/")
    await client("PATCH", "/v1/config?prefix=shop/", b'{"port": 2}')
    with spy(layers, "_parse_layer") as parse, spy(PolicyValidator, "check_layers") as check:
        assert (await client("GET", SHOP)).json == {"port": 2}
    assert (parse.call_count, check.call_count) == (0, 0)


@scenario(size=1)
async def test_policy_change_discards_only_its_own_documents(cluster: Cluster) -> None:
    client = Client(host := await rollouts.upgraded(cluster))
    await put(host, shop_port="1")
    await client("GET", SHOP)
    assert (await client("PUT", "/v1/policies/other/", b'{"secret": true}')).status < 300
    with spy(documents, "build_document") as build, spy(Snapshot, "values") as values:
        assert (await client("GET", SHOP)).json == {"port": "1"}
    assert (build.call_count, values.call_count) == (0, 0)
    await set_schema(client, PORT)
    assert (await client("GET", SHOP)).json == {"port": 1}


@scenario(size=1)
async def test_parsed_values_are_limited_in_number_and_size(cluster: Cluster) -> None:
    client = Client(host := await rollouts.upgraded(cluster))
    text = "x" * (checker.READING_BYTES_MAX - len("shop/a"))
    await put(host, shop_a="1", shop_b="1", shop_c=text, shop_d=text + "x", shop_e="[1]")
    with mock.patch.object(checker, "READINGS_MAX", 2):
        await set_schema(client, {"type": "object"})
    readings = host.service.handlers.documents._checker._readings
    assert b"shop/c" in readings
    assert len(readings) <= 2
    assert readings.keys().isdisjoint({b"shop/d", b"shop/e"})


@scenario(size=1)
async def test_watchers_share_each_step_but_not_their_permissions(cluster: Cluster) -> None:
    host = await rollouts.upgraded(cluster)
    await add_user(host, "ann", (READ, b"services/", b"services0"))
    root = await enable(host)
    client = Client(host, await log_in(host, "ann"))
    first = asyncio.create_task(client.events(f"{WEB}?watch&passing", 2))
    await asyncio.sleep(1)
    client.caller = root
    others = asyncio.gather(*(client.events(f"{WEB}?watch&passing", 2) for _ in range(5)))
    await asyncio.sleep(1)
    with spy(service_steps, "_judge") as judge:
        created = (await client("PUT", f"{WEB}/1?ttl=600", CHECKED)).revision
        await asyncio.sleep(1)
        await host.call("user_revoke_role", t.AuthUserRevokeRoleRequest("ann", "ann"), root)
        status = b'{"revisions": {"services/": 99}, "unhealthy": ["services/web/1"]}'
        failed = (await client("PUT", "/v1/kv/gateway/members/a/1?ttl=600", status)).revision
        assert await others == [[f"put {created}", f"delete {failed}"]] * 5
    assert judge.call_count == 2
    with pytest.raises(KvError, match="permission denied"):
        await first


@scenario(size=1)
async def test_outdated_snapshot_is_freed_without_a_collection(cluster: Cluster) -> None:
    host = await rollouts.upgraded(cluster)
    snapshots, load = [], Snapshot.load

    async def record(self: Snapshot, tripwire: Any) -> None:
        snapshots.append(weakref.ref(self))
        await load(self, tripwire)

    gc.disable()
    try:
        with mock.patch.object(Snapshot, "load", record):
            await rollouts.view(host)
        await put(host, shop_a="1")
        await asyncio.sleep(10)
        assert [each() for each in snapshots] == [None]
    finally:
        gc.enable()


@scenario(size=1)
async def test_parsed_layers_get_an_eighth_of_the_memory_limit(cluster: Cluster) -> None:
    host = await rollouts.upgraded(cluster)
    host.crash()
    host.memory_limit = MemoryLimit(8 << 20, "a test")
    await host.start()
    client = Client(await rollouts.upgraded(cluster))
    cache = host.service.handlers.rollouts.access.layers.cache
    layer = {f"option{number}": number for number in range(100)}
    for number in range(10):
        await client("PATCH", f"/v1/config?prefix=s{number}/", json.dumps(layer).encode())
        assert (await client("GET", f"/v1/config?prefix=s{number}/&format=json")).json == layer
        assert 0 < cache.size_bytes <= 1 << 20


@scenario(size=1)
async def test_layers_of_3000_services_fit_and_outlive_a_shared_change(cluster: Cluster) -> None:
    client = Client(host := await rollouts.upgraded(cluster))
    cache = host.service.handlers.rollouts.access.layers.cache
    section = {f"option{number}": f"host-{number}.example.internal" for number in range(10)}
    layer = json.dumps({f"section{number}": section for number in range(5)}).encode()
    sizes = []
    for prefix in ("base/", "cart/", "shop/"):
        await client("PATCH", f"/v1/config?prefix={prefix}", layer)
        await client("GET", f"/v1/config?prefix=base/&prefix={prefix}&format=json")
        sizes.append(cache.size_bytes)
    assert 3000 * (sizes[2] - sizes[1]) < layer_cache.BYTES_MAX
    revision = (await client("GET", LAYERS)).revision
    poll = asyncio.create_task(client("GET", f"{LAYERS}&wait=300s&revision={revision}"))
    await asyncio.sleep(200)
    with spy(layers, "_parse_layer") as parse, spy(Snapshot, "_view") as view:
        await host.put(b"base/section0/option0", b"new")
        assert (await poll).status == 200
    assert {call.args[0].prefix for call in parse.mock_calls} == {b"base/"}
    assert {call.args[1].prefix for call in view.mock_calls} == {b"base/"}
    await asyncio.sleep(200)
    assert cache.size_bytes == 0
