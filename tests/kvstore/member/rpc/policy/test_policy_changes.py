"""Changing policies on a cluster: retained history, lost rules, races and REST."""

import asyncio
import json
from functools import partial
from typing import Any

import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.rpc.audit import only_reads
from kvstore.member.rpc.audit_record import line
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.policy.support import set_policy
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

APP = b"app/"


async def update(host: Host, **rules: Any) -> t.PolicySetResponse:
    policy = t.Policy(prefix=APP, **rules)
    request = t.PolicyChangeRequest(t.PolicyAction.UPDATE, policy, list(rules))
    return await host.call("policy_change", request)


async def delete(host: Host, prefix: bytes, **options: bool) -> t.PolicySetResponse:
    request = t.PolicyChangeRequest(t.PolicyAction.DELETE, t.Policy(prefix=prefix), [], **options)
    return await host.call("policy_change", request)


async def retain_three(host: Host, key: bytes) -> None:
    for value in (b"1", b"2", b"3"):
        await host.put(key, value)
    await host.call("compact", t.CompactionRequest(host.machine.store.revision))


async def version_count(host: Host, key: bytes) -> int:
    return len((await host.call("history", t.HistoryRequest(key))).versions)


def lost(response: t.PolicySetResponse | t.PolicyDeleteResponse) -> list[str]:
    return [loss.rule for loss in response.losses]


@scenario()
async def test_lagging_member_keeps_an_omitted_history_limit(cluster: Cluster) -> None:
    leader, (behind, _) = await cluster.wait_leader(), await cluster.followers()
    await set_policy(leader, t.Policy(prefix=b"warm/"))
    behind.pause(0.5)
    await set_policy(leader, t.Policy(prefix=APP, keep_versions=9, secret=True))
    await retain_three(leader, b"app/db/port")
    assert behind.machine.policies.get(APP) is None
    assert lost(await set_policy(behind, t.Policy(prefix=APP, quota_bytes=10**6))) == []
    nested = await set_policy(behind, t.Policy(prefix=b"app/db/"))
    assert (nested.policy, nested.losses) == (t.Policy(prefix=b"app/db/", keep_versions=9), [])
    await update(leader, keep_versions=1)
    assert await version_count(leader, b"app/db/port") == 3
    with pytest.raises(KvError, match="would destroy the retained history of app/db/port"):
        await behind.call("policy_delete", t.PolicyDeleteRequest(b"app/db/"))
    assert await version_count(leader, b"app/db/port") == 3
    assert lost(await delete(behind, b"app/db/", force=True)) == ["history"]
    assert await version_count(leader, b"app/db/port") == 2


@scenario(1, 2, 3)
async def test_concurrent_changes_all_take_effect(cluster: Cluster) -> None:
    await set_policy(await cluster.wait_leader(), t.Policy(prefix=APP))
    rules: dict[str, Any] = {
        "secret": True,
        "require_message": True,
        "quota_bytes": 10**6,
        "keep_versions": 7,
        "keep_seconds": 60,
        "schema": "{}",
    }
    hosts = zip(cluster.hosts * 2, rules.items(), strict=True)
    await asyncio.gather(*(update(host, **{name: value}) for host, (name, value) in hosts))
    await cluster.wait_equal()
    assert cluster[0].machine.policies.get(APP) == t.Policy(prefix=APP, **rules)

    await asyncio.gather(
        update(cluster[0], keep_versions=50), set_policy(cluster[1], t.Policy(prefix=APP))
    )
    await cluster.wait_equal()
    rules["keep_versions"] = 50
    assert list(cluster[0].machine.policies) == [t.Policy(prefix=APP, **rules)]


@scenario()
async def test_unmasking_any_stored_version_needs_force(cluster: Cluster) -> None:
    leader, (host, _) = await cluster.wait_leader(), await cluster.followers()

    async def check_rejected(key: str) -> None:
        for change in (partial(update, host, secret=False), partial(delete, host, APP)):
            with pytest.raises(KvError, match=f"would unmask stored secrets, such as {key}"):
                await change()
        assert host.machine.policies.is_secret(APP)

    await set_policy(leader, t.Policy(prefix=APP, secret=True))
    await set_policy(leader, t.Policy(prefix=b"app/own/", secret=True))
    for key, value in {b"app/own/pin": b"1", b"app/empty": b"", b"app/old": b"1"}.items():
        await leader.put(key, value)
    await check_rejected("app/old")
    await leader.delete(b"app/old")
    await check_rejected("app/old")
    await leader.put(t.CANDIDATES_PREFIX + b"app/next", b"1")
    await leader.call("compact", t.CompactionRequest(leader.machine.store.revision))
    await check_rejected("app/next")
    await leader.delete(t.CANDIDATES_PREFIX + b"app/next")
    await leader.call("compact", t.CompactionRequest(leader.machine.store.revision))
    assert lost(await update(host, secret=False)) == ["secret"]

    await update(leader, secret=True, keep_versions=5)
    await leader.put(b"app/retained", b"1")
    await leader.delete(b"app/retained")
    await retain_three(leader, b"other")
    await check_rejected("app/retained")
    assert lost(await delete(host, b"app/own/")) == []
    planned = await delete(host, APP, dry_run=True)
    assert [bool(loss.needs_force) for loss in planned.losses] == [True, True]
    assert lost(await delete(host, APP, force=True)) == ["secret", "history"]


@scenario(size=1)
async def test_deletion_that_keeps_every_retained_version_needs_no_force(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    await set_policy(host, t.Policy(prefix=APP, keep_versions=2))
    await set_policy(host, t.Policy(prefix=b"app/db/", keep_versions=9))
    await retain_three(host, b"app/db/port")
    assert lost(await delete(host, b"app/db/")) == ["history"]
    assert await version_count(host, b"app/db/port") == 3


@scenario(size=1)
async def test_nested_secret_stays_under_the_enclosing_schema(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    await host.put(b"app/db/pin", b"1234")
    await set_policy(host, t.Policy(prefix=b"app/db/pin", secret=True))
    db = {"properties": {"pin": {"type": "integer", "maximum": 99}}}
    strict = t.Policy(prefix=APP, schema=json.dumps({"properties": {"db": db}}))
    (violation,) = (await set_policy(host, strict, force=True)).violations
    assert (violation.key, "1234" in violation.message) == (b"app/db/pin", False)
    with pytest.raises(KvError, match="app/db/pin: the value is not an integer"):
        await host.put(b"app/db/pin", b"many")
    # A value that is already invalid does not block a rule that checks nothing.
    assert (await set_policy(host, t.Policy(prefix=b"app/db/", secret=True))).violations == []

    assert (await set_policy(host, t.Policy(prefix=b"app/db/", schema="{}"))).warnings == []
    await host.put(b"app/db/pin", b"many")
    removal = t.PolicyChangeRequest(policy=t.Policy(prefix=b"app/db/"), rules=["schema"])
    with pytest.raises(KvError, match="existing values violate the policy: app/db/pin"):
        await host.call("policy_change", removal)


@scenario(size=1)
async def test_update_validates_existing_values_only_for_a_new_schema(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    integers = json.dumps({"additionalProperties": {"type": "integer"}})
    await host.put(b"app/port", b"many")
    await set_policy(host, t.Policy(prefix=APP, schema=integers), force=True)
    assert (await update(host, secret=True)).violations == []
    with pytest.raises(KvError, match="existing values violate the policy: app/port: the value"):
        await update(host, schema=integers)
    with pytest.raises(KvError, match="keep_versions must be between"):
        await update(host, keep_versions=-1)


@scenario(size=1)
async def test_rest_stores_each_rule_in_its_own_field(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    rest, path, prefix = RestClient(host), "/v1/policies/gateway/", b"gateway/"
    rules: dict[str, Any] = {
        "schema": True,
        "keep_versions": 2,
        "keep_seconds": 3,
        "require_message": True,
        "secret": True,
        "quota_bytes": 4,
        "format": "gateway",
        "require_rollout": True,
        "check_formats": True,
        "min_bake_seconds": 5,
    }
    # An approval needs authentication, and implies another rule.
    assert {*rules, "require_approval"} == set(t.POLICY_RULES)
    for name, value in rules.items():
        stored: dict[str, Any] = {name: "true" if name == "schema" else value}
        if name == "min_bake_seconds":
            stored["require_rollout"] = True
        for method in ("PUT", "PATCH"):
            await rest("DELETE", path)
            await rest(method, path, json.dumps({name: value}).encode())
            assert host.machine.policies.get(prefix) == t.Policy(prefix=prefix, **stored)
            assert (await rest("GET", path)).json[name] == value


@scenario(size=1)
async def test_rest_names_lost_rules_and_keeps_omitted_history(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    rest, path = RestClient(host), "/v1/policies/app/"

    async def change(method: str, body: bytes = b"", query: str = "") -> list[str]:
        response = await rest(method, path + query, body)
        assert response.status == 200
        return [loss["rule"] for loss in response.json.get("losses", [])]

    assert await change("PUT", b'{"schema": {}, "secret": true, "keep_seconds": 9000}') == []
    await retain_three(host, b"app/port")
    assert await change("DELETE", query="?dry_run") == ["schema", "secret", "history"]
    assert await change("PATCH", b'{"keep_seconds": 0}', "?dry_run") == ["history"]
    assert await change("PATCH", b'{"schema": null}') == ["schema"]
    assert await change("PUT", b'{"quota_bytes": 100000}') == []
    await rest("PATCH", path + "db/", b'{"require_message": true}')
    nested = await rest("GET", path + "db/")
    assert (nested.json["secret"], nested.json["inherited"]) == (False, ["secret"])
    assert (await rest("PUT", path + "db/", json.dumps(nested.json).encode())).status == 200
    assert await version_count(host, b"app/port") == 3
    assert await change("PUT", b'{"keep_seconds": 0, "quota_bytes": 0}') == ["history", "quota"]
    assert await version_count(host, b"app/port") == 1
    assert "unmask" in (await rest("DELETE", path + "?dry_run")).json["losses"][0]["needs_force"]
    assert (await rest("DELETE", path)).status == 400
    deleted = await rest("DELETE", path + "?force")
    assert (deleted.status, deleted.headers["X-Kvstore-Lost-Rules"]) == (204, "secret")


@pytest.mark.parametrize("action", list(t.PolicyAction))
def test_audit_log_names_the_action_and_the_lost_rules(action: t.PolicyAction) -> None:
    request = t.PolicyChangeRequest(action, t.Policy(prefix=APP), ["secret", "unknown"])
    response = t.PolicySetResponse(losses=[t.PolicyLoss("secret")])
    record = line("", "", "", "Policies/Change", request, response)
    assert (record.call, record.key) == (f"Policies/{action.name.title()}", "app/")
    assert record.arguments == {"rules": ["secret"], "lost_rules": ["secret"]}
    assert not only_reads(request)
    assert only_reads(t.PolicyChangeRequest(action, dry_run=True))
