"""The work that a burst of writes causes in the check of their readers."""

import asyncio
import json
import sys
from typing import Any
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind
from kvstore.member.rpc.checks import reader_check
from kvstore.member.rpc.checks.handlers import BUILD_SECONDS
from kvstore.member.rpc.checks.put_check import PutCheck
from kvstore.member.rpc.document_reads.documents import Document, Documents
from kvstore.member.rpc.policy.handlers import SCANS_MAX
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.api.rest_readers import define, patch, ready
from tests.kvstore.member.rpc.rollouts.support import report
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario, scenario

BURST = 2 * SCANS_MAX


def spy(owner: type, name: str) -> Any:
    return mock.patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))


async def shop(cluster: Cluster, format_name: str) -> RestClient:
    """Store a typed layer, which has a reader."""
    client = RestClient(leader := await ready(cluster))
    await patch(client, "shop/", {"port": 80, "debug": False, "name": "shop", "ids": [1]})
    await define(leader, "shop", "shop/", formats=(format_name,))
    return client


@scenario(size=1)
async def test_burst_that_keeps_types_builds_nothing_and_is_still_checked(cluster: Cluster) -> None:
    client = await shop(cluster, "json")
    await define(await cluster.wait_leader(), "spring", "shop/", formats=("properties",))
    values = [("port", b"%d" % each) for each in range(BURST)]
    values += [("debug", b"true"), ("name", b"cart")]
    with spy(Documents, "build") as build, spy(PutCheck, "_check") as check:
        puts = (client("PUT", f"/v1/kv/shop/{key}", value) for key, value in values)
        for response in await asyncio.gather(*puts):
            assert response.status == 200
            assert b"cannot check" not in response.body + str(response.headers).encode()
    assert (build.call_count, check.call_count) == (0, 0)
    puts = (client("PUT", "/v1/kv/shop/port", b"many") for _ in range(BURST))
    assert {each.status for each in await asyncio.gather(*puts)} == {409}


@scenario(size=1)
async def test_fitting_update_of_an_untyped_override_builds_nothing(cluster: Cluster) -> None:
    client = await shop(cluster, "json")
    updates = [("port", b"81", b"8.5\n"), ("debug", b"true", b"false"), ("name", b"a b", b"c")]
    for key, value, _ in updates:
        assert (await client("PUT", f"/v1/kv/prod/{key}", value)).status == 201
    await define(await cluster.wait_leader(), "prod", "shop/", "prod/")
    with spy(Documents, "build") as build, spy(PutCheck, "_check") as check:
        for key, _, value in updates:
            assert (await client("PUT", f"/v1/kv/prod/{key}", value)).status == 200
    assert (build.call_count, check.call_count) == (0, 0)
    assert (await client("PUT", "/v1/kv/prod/port", b"many")).status == 409


@pytest.mark.parametrize(
    ("format_name", "key", "value"),
    [
        ("properties", "db/port", b"b"),
        ("dotenv", "name", b"a\rb"),
        ("env", "name", b"a\0b"),
    ],
)
def test_value_of_the_same_type_is_rejected_if_it_breaks_a_format(
    format_name: str, key: str, value: bytes
) -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(leader := await ready(cluster))
        keys = [b"shop/db/port", b"shop/db.port"] if key == "db/port" else [b"shop/name"]
        puts = [t.RequestOp(request_put=t.PutRequest(each, b"a")) for each in keys]
        hints = [t.KeyHint(each, "string") for each in keys]
        await leader.call("batch", t.BatchRequest(success=puts, hints=hints))
        await define(leader, "shop", "shop/", formats=(format_name,))
        response = await client("PUT", f"/v1/kv/shop/{key}", value)
        assert response.status == 409
        assert b"reading it fails" in response.body

    run_scenario(work, 1, size=1)


@scenario(size=1)
async def test_value_of_the_same_type_meets_the_schema_of_another_layer(cluster: Cluster) -> None:
    client = RestClient(leader := await ready(cluster))
    await patch(client, "prod/", {"db": {"port": 2}})
    schema = json.dumps({"properties": {"db": {"properties": {"port": {"maximum": 9}}}}})
    await leader.call("policy_set", t.PolicySetRequest(t.Policy(b"base/", schema=schema)))
    await define(leader, "shop")
    assert (await client("PUT", "/v1/kv/prod/db/port", b"10")).status == 409


@scenario(size=1)
async def test_burst_has_one_build_at_a_time_and_leaves_none_behind(cluster: Cluster) -> None:
    client = await shop(cluster, "yaml")
    await define(await cluster.wait_leader(), "base", "base/", formats=("env",))
    original, running, counts = Documents.build, [], []

    async def build(self: Documents, view: Any, *rest: Any, **options: Any) -> Document:
        if view.layers[0].prefix == b"shop/":
            running.append(view)
            counts.append(len(running))
            try:
                await asyncio.sleep(10 * BUILD_SECONDS)
            finally:
                running.pop()
        return await original(self, view, *rest, **options)

    with mock.patch.object(Documents, "build", build):
        puts = [client("PUT", "/v1/kv/shop/ids", b"[%d]" % each) for each in range(BURST)]
        burst = asyncio.gather(*puts)
        await asyncio.sleep(1)
        bystander = await client("PATCH", "/v1/config?prefix=base/", b'{"path": "/"}')
        assert b"protected variable PATH" in bystander.body
        assert not burst.done()
        assert {each.status for each in await burst} == {429}
        await asyncio.sleep(0.1)
    assert (set(counts), running) == ({1}, [])


async def many_services(cluster: Cluster, count: int) -> RestClient:
    """Define services that share ``base/``. The last one has a name like one of the base's."""
    leader = await ready(cluster)
    for number in range(count):
        await leader.put(b"s%d/%b" % (number, b"name" if number < count - 1 else b"DB_PORT"), b"1")
        await define(leader, f"s{number}", "base/", f"s{number}/", formats=("json", "env"))
    return RestClient(leader)


@scenario(size=1)
async def test_shared_write_builds_only_the_related_documents(cluster: Cluster) -> None:
    client = await many_services(cluster, 100)
    with spy(Documents, "build") as build:
        (warning,) = await patch(client, "base/", {"db": {"port": 2}})
        assert warning.startswith("service s99 reads base/ + s99/ in env format")
        assert build.call_count == 4
        rejected = await client("PATCH", "/v1/config?prefix=base/", b'{"path": "/"}')
        assert rejected.json["kind"] == "breaks_reader"
        assert build.call_count < 12


@scenario(size=1)
async def test_retry_continues_a_check_and_force_skips_only_the_documents(cluster: Cluster) -> None:
    client, leader = await many_services(cluster, 3), await cluster.wait_leader()
    await leader.call(
        "policy_set", t.PolicySetRequest(t.Policy(b"base/", schema='{"type": "object"}'))
    )
    await leader.call("policy_set", t.PolicySetRequest(t.Policy(b"base/db/host", secret=True)))
    original = Documents.build

    async def build(*arguments: Any, **options: Any) -> Document:
        await asyncio.sleep(0.3 * BUILD_SECONDS)
        return await original(*arguments, **options)

    with mock.patch.object(Documents, "build", build):
        first, second = [await client("PUT", "/v1/kv/base/zone", b"eu") for _ in range(2)]
        assert (first.status, first.json["kind"], second.status) == (429, "check_timed_out", 201)
        (warning,) = await patch(client, "base/&force", {"zone": "us"})
        assert warning == "cannot check whether this breaks a reader: the member is too busy"
    with mock.patch.object(Documents, "explain", side_effect=ErrorKind.TOO_MANY_REQUESTS.error()):
        forced = await client("PATCH", "/v1/config?prefix=s0/&force", b'{"db": {"host": "a"}}')
        assert forced.json["kind"] == "too_many_requests"


async def steps_of(host: Host, request: t.CheckRequest) -> int:
    """Count the function calls and generator steps of a check, as a measure of its work."""
    steps = 0

    def count(*_: object) -> None:
        nonlocal steps
        steps += 1

    previous = sys.getprofile()
    sys.setprofile(count)
    try:
        response = await host.call("check", request)
    finally:
        sys.setprofile(previous)
    assert not response.is_unfinished
    return steps


@scenario(1, size=1)
async def test_change_of_many_services_costs_the_same_for_each(cluster: Cluster) -> None:
    leader = await ready(cluster)
    steps = []
    for name, count in ((b"a", 1), (b"b", 6), (b"c", 24)):
        layers = [b"config/%b%d/" % (name, number) for number in range(count)]
        for number, layer in enumerate(layers):
            await leader.call(
                "policy_set", t.PolicySetRequest(t.Policy(layer + b"pin", secret=True))
            )
            if number % 2:
                await define(leader, layer.split(b"/")[1].decode(), "base/", layer.decode())
        puts = [t.PutRequest(b"%bk%d" % (it, key), b"x") for it in layers for key in range(40)]
        steps.append(await steps_of(leader, t.CheckRequest(puts, is_planned=True)) / count)
    assert steps[2] < 1.1 * steps[1]


@scenario(1, size=1)
async def test_search_for_deleted_secrets_reads_only_the_deleted_keys(cluster: Cluster) -> None:
    leader = await ready(cluster)
    await report(leader, t.Reporter([b"base/", b"prod/"], "a", "1"))
    request = t.CheckRequest(deletes=[t.DeleteRangeRequest(b"prod/db/host")])
    with mock.patch.object(reader_check._ReaderCheck, "run", return_value=[]):
        await leader.call("check", request)
        few = await steps_of(leader, request)
        puts = [t.RequestOp(request_put=t.PutRequest(b"prod/%d" % it)) for it in range(1000)]
        await leader.call("batch", t.BatchRequest(success=puts))
        assert await steps_of(leader, request) < few + 1000
