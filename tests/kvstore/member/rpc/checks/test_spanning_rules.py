"""Schema rules that span keys, on the merged layers that instances read."""

import json

import pytest

from kvstore import types as t
from kvstore.errors import KvError
from tests.kvstore.member.rpc.policy.support import set_policy
from tests.kvstore.member.rpc.rollouts.support import report, upgraded, view
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

DB = {
    "properties": {"host": {"type": "string"}, "port": {"type": "integer"}},
    "required": ["host", "port"],
    "additionalProperties": False,
}
SCHEMA = json.dumps({"properties": {"db": DB}, "required": ["db"], "additionalProperties": False})
LAYERED = t.Reporter([b"app/base/", b"app/prod/"], "a", "first")


async def fill(cluster: Cluster, values: dict[str, str]) -> Host:
    host = await upgraded(cluster)
    for key, value in values.items():
        await host.put(key.encode(), value.encode())
    return host


async def missing(host: Host, *prefixes: bytes) -> list[bytes]:
    violations = (await view(host, t.Reporter(list(prefixes)))).violations
    assert {each.rule for each in violations} <= {"required"}
    return [each.key for each in violations]


async def missing_without(host: Host, key: bytes) -> list[bytes]:
    request = t.PolicyValidateRequest(deletes=[t.DeleteRangeRequest(key)], whole=True)
    return [each.key for each in (await host.call("policy_validate", request)).violations]


@scenario(size=1)
async def test_policy_is_rejected_if_a_required_key_is_missing(cluster: Cluster) -> None:
    host = await fill(cluster, {"shop/db/host": "a"})
    policy = t.Policy(b"shop/", SCHEMA)
    with pytest.raises(KvError, match="shop/db/port: this required property is missing"):
        await set_policy(host, policy)
    assert [v.key for v in (await set_policy(host, policy, dry_run=True)).violations] == [
        b"shop/db/port"
    ]
    await host.put(b"shop/db/port", b"1")
    assert (await set_policy(host, policy)).warnings == []

    # With the same schema, it may be a layer over the first prefix.
    await host.put(b"eu/db/host", b"b")
    (warning,) = (await set_policy(host, t.Policy(b"eu/", SCHEMA), dry_run=True)).warnings
    assert warning.startswith("Instances that read only this prefix cannot start: eu/db/port")
    await report(host, t.Reporter([b"eu/"], "a", "first"))
    with pytest.raises(KvError, match="eu/db/port"):
        await set_policy(host, t.Policy(b"eu/", SCHEMA))


@scenario(size=1)
async def test_another_layer_supplies_a_required_key(cluster: Cluster) -> None:
    values = {"app/base/db/port": "1", "app/base/other/key": "x", "app/prod/db/host": "a"}
    host = await fill(cluster, values)
    await report(host, LAYERED)
    assert (await set_policy(host, t.Policy(b"app/prod/", SCHEMA))).warnings == []
    assert await missing(host, *LAYERED.prefixes) == []
    assert await missing(host, b"app/prod/") == [b"app/prod/db/port"]

    assert await missing_without(host, b"app/prod/unused") == []
    assert await missing_without(host, b"app/base/db/port") == [b"app/prod/db/port"]
    await host.delete(b"app/base/db/port")
    assert await missing(host, *LAYERED.prefixes) == [b"app/prod/db/port"]
    # A violation that exists already does not block changes to another layer.
    assert await missing_without(host, b"app/base/other/key") == []

    await host.put(b"app/base/db", b"{host: localhost, port: 1}")
    assert await missing(host, *LAYERED.prefixes) == []


@scenario(size=1)
async def test_layers_are_merged_for_enclosing_and_nested_policies(cluster: Cluster) -> None:
    host = await fill(cluster, {"app/base/db/port": "1", "app/prod/db/host": "a"})
    await report(host, LAYERED)
    enclosing = json.dumps({"additionalProperties": {"properties": {"db": DB}}})
    for policy in (t.Policy(b"app/", enclosing), t.Policy(b"app/prod/db/", json.dumps(DB))):
        await set_policy(host, policy)
        assert await missing(host, *LAYERED.prefixes) == []
        assert await missing(host, b"app/prod/") == [b"app/prod/db/port"]
        assert b"app/prod/db/port" in await missing_without(host, b"app/base/db/port")
        await host.call("policy_delete", t.PolicyDeleteRequest(policy.prefix))


@scenario(size=1)
async def test_later_layer_wins_and_inherited_secrets_are_not_quoted(cluster: Cluster) -> None:
    host = await fill(cluster, {"app/base/mode": "hunter2", "app/prod/tls": "true"})
    schema = {"if": {"required": ["tls"]}, "then": {"properties": {"mode": {"const": "strict"}}}}
    await set_policy(host, t.Policy(b"app/base/", secret=True))
    await set_policy(host, t.Policy(b"app/prod/", json.dumps(schema)))
    (violation,) = (await view(host, LAYERED)).violations
    assert violation.message == 'the value is not "strict"'
    await host.put(b"app/prod/mode", b"strict")
    assert (await view(host, LAYERED)).violations == []
