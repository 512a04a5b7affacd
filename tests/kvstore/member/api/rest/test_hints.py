"""Hints and batches through a member's APIs: documents, warnings, rollouts and reverts."""

import json
from typing import Any

import pytest

from kvstore import types as t
from kvstore.client import op
from kvstore.errors import KvError
from kvstore.member.rpc.batches import operations_max
from kvstore.member.rpc.checks.type_check import WARNINGS_MAX
from tests.kvstore.member.api.rest.document_layers import LAYERS, SHOP, put, set_schema
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.rollouts.support import (
    planned,
    report,
    start,
    target_all,
    update,
    upgraded,
    values_of,
    view,
)
from tests.support.cluster import Cluster
from tests.support.findings import texts
from tests.support.scenario import run_scenario

WARNING = "X-Kvstore-Warning"
FILE = {
    "z/port": ("1", "number:A"),
    "z/example.com/team": ("7", "string:B:0"),
    "regions": ('["eu"]', "json:C"),
    "a/": ("", ":D:0"),
}
DOCUMENT = b'{"z":{"port":1,"example.com/team":"7"},"regions":["eu"],"a/":""}\n'


async def write(client: RestClient, keys: dict[str, tuple[str, str]], prefix: str = "shop/") -> Any:
    puts = [{"put": prefix + key, "value": it[0], "hint": it[1]} for key, it in keys.items()]
    return await client("POST", "/v1/txn", json.dumps({"then": puts}).encode())


def test_overrides_inherit_types_names_and_positions() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(host := await upgraded(cluster))
        await write(client, FILE, "base/")
        assert (await client("GET", f"{LAYERS}&optional=shop/")).body == DOCUMENT
        assert (await client("GET", "/v1/kv/base/?prefix")).json["count"] == len(FILE)
        await put(host, base_z_port="2", base_b="3", shop_regions="[eu, us]")
        await client("PUT", "/v1/kv/shop/z/example.com/team", b"8")
        assert (await client("GET", LAYERS)).body == (
            b'{"z":{"port":2,"example.com/team":"8"},"regions":["eu","us"],"a/":"","b":"3"}\n'
        )
        await write(client, {"z/port": ("2", "")}, "base/")
        assert (await client("GET", LAYERS)).json["z"]["port"] == "2"

    run_scenario(work, 1)


def test_markers_win_over_hints() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(host := await upgraded(cluster))
        await write(client, {"a": ("1", "number"), "b": ("2", "string")})
        await client("PUT", "/v1/kv/shop/.types/b=number/")
        assert (await client("GET", SHOP)).json == {"a": 1, "b": 2}
        markers = [key for key, value in values_of(await view(host)).items() if not value]
        assert markers == [b"shop/.types/b=number/"]
        assert b"a=number" not in (await client("GET", "/v1/config?prefix=shop/")).body
        history = await client("GET", "/v1/kv/shop/b?history")
        assert history.json["versions"][0]["type"] == "number"
        assert (await client("PUT", "/v1/kv/shop/b", b"two")).status == 409

    run_scenario(work, 1)


def test_each_kind_of_forced_write_warns_about_text_of_another_type() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(host := await upgraded(cluster))
        await write(client, FILE)
        for value, fits in (("[a, b]", True), ("hunter2", False)):
            txn = {"then": [{"put": "shop/regions", "value": value}]}
            rollout = {"changes": [{"key": "shop/regions", "value": value}], "steps": ["none"]}
            for response in (
                await client("PUT", "/v1/kv/shop/regions?force", value.encode()),
                await client("PUT", "/v1/kv/shop/regions?ttl=1h&force", value.encode()),
                await client("PUT", "/v1/kv/shop/regions?force", value.encode(), if_match="*"),
                await client("POST", "/v1/txn?force", json.dumps(txn).encode()),
                await client(
                    "POST", "/v1/rollouts/shop/?dry_run&force", json.dumps(rollout).encode()
                ),
            ):
                warning = response.headers.get(WARNING, "")
                assert (response.status, "not a list" in warning) == (200, not fits)
                assert value not in warning
        keys = dict.fromkeys([f"é\n{each}" for each in range(WARNINGS_MAX + 1)], ("x", "number"))
        assert (await write(client, keys)).headers[WARNING].isascii()
        puts = [t.PutRequest(f"shop/{key}".encode(), b"x") for key in keys]
        checked = texts(await host.call("check", t.CheckRequest(puts)))
        assert (len(checked), checked[-1][:6]) == (WARNINGS_MAX, "2 more")
        await set_schema(client, {"properties": {"regions": {"type": "string"}}})
        assert WARNING not in (await client("PUT", "/v1/kv/shop/regions", b"eu")).headers

    run_scenario(work, 1)


def test_schema_sees_names_with_slashes_but_cannot_be_evaded_with_them() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(await upgraded(cluster))
        numbers = {"type": "object", "additionalProperties": {"type": "integer"}}
        await set_schema(client, {"properties": {"limits": numbers}})
        assert (await write(client, {"limits/a.io/gpu": ("1", ":A:0")})).status == 200
        assert (await client("PUT", "/v1/kv/shop/limits/a.io/gpu", b"2")).status == 200
        assert (await client("PUT", "/v1/kv/shop/limits/a.io/gpu", b"x")).status >= 400
        assert (await write(client, {"limits/cpu": ("x", ":A:0")})).status >= 400
        assert (await client("GET", SHOP)).json == {"limits": {"a.io/gpu": 2}}

    run_scenario(work, 1)


def test_canaries_get_new_and_inherited_hints_before_the_commit() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(host := await upgraded(cluster))
        await write(client, {"a": ("1", "number:B"), "b": ("2", "string:C")})
        await report(host)
        rollout = planned(host, {b"shop/a": b"3", b"shop/b": b"2"})
        rollout.changes[1].hint, rollout.changes[1].sets_hint = "number:A", True
        await start(host, rollout)
        await target_all(host)
        assert (await client("GET", SHOP)).body == b'{"a":1,"b":"2"}\n'
        canary = await client("GET", SHOP + "&instance=a&session=first")
        await update(host, t.RolloutAction.COMMIT)
        assert canary.body == (await client("GET", SHOP)).body == b'{"b":2,"a":3}\n'

    run_scenario(work, 1)


def test_revert_past_a_compaction_restores_hints_and_folds_markers() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(host := await upgraded(cluster))
        await host.call("policy_set", t.PolicySetRequest(t.Policy(b"shop/", keep_versions=5)))
        await client("PUT", "/v1/kv/shop/z/.types/port=number/")
        good = (await write(client, FILE | {"z/port": ("1", ":A")})).json["revision"]
        await client("DELETE", "/v1/kv/shop/?prefix")
        await write(client, {"regions": ('["eu"]', "string")})
        await host.call("compact", t.CompactionRequest(host.machine.store.revision))
        for changed in (len(FILE), 0):
            reverted = await client("POST", f"/v1/revert/shop/?revision={good}")
            assert reverted.json["changed"] == changed
            assert (await client("GET", SHOP)).body == DOCUMENT

    run_scenario(work, 1)


def test_invalid_hints_are_rejected() -> None:
    async def work(cluster: Cluster) -> None:
        host = await upgraded(cluster)
        for reason, hints in {
            "a hint must be": [t.KeyHint(b"a", "integer")],
            "needs a put": [t.KeyHint(b"b", "json")],
            "only one hint": [t.KeyHint(b"a", "json"), t.KeyHint(b"a", "null")],
        }.items():
            with pytest.raises(KvError, match=reason):
                await host.call("batch", t.BatchRequest(success=[op.put("a", "1")], hints=hints))

    run_scenario(work, 1)


def test_only_single_keys_exceed_the_limit_of_transactions() -> None:
    puts = [op.put("a", "1")] * t.BATCH_CHANGES_MAX
    assert operations_max(t.TxnRequest(success=puts), 128) == len(puts)
    ranged = t.RequestOp(request_range=t.RangeRequest(b"a", b"b"))
    assert operations_max(t.TxnRequest(success=puts, failure=[ranged]), 128) == 128
    with pytest.raises(KvError, match="too many operations"):
        operations_max(t.TxnRequest(success=[*puts, op.delete("b")]), 128)
