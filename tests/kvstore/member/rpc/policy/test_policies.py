"""Policies on a three-member cluster: every write path, races, permissions and REST."""

import asyncio
import json

import msgspec
import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.audit_record import line
from kvstore.member.rpc.context import CallContext
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import READWRITE, WRITE, add_user, enable, log_in
from tests.kvstore.member.rpc.policy.support import put_op, rejection, set_policy
from tests.kvstore.member.rpc.rollouts.support import values_of, view
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

SCHEMA = {
    "properties": {"limits": {"properties": {"rps": {"type": "integer"}}}},
    "additionalProperties": {"type": "integer"},
    "required": ["port"],
}
SHOP = t.Policy(b"shop/", json.dumps(SCHEMA))
WHY = CallContext(message="raise limit")


@scenario()
async def test_schema_applies_to_every_write_path(cluster: Cluster) -> None:
    host = (await cluster.followers())[0]
    await set_policy(await cluster.wait_leader(), SHOP)
    put = t.PutRequest(b"shop/limits", b'{"rps": "many"}')
    error = await rejection(host, "put", put)
    assert error.message == 'kvstore: policy violation: shop/limits: /rps: "many" is not an integer'
    assert line("", "", "", "KV/Put", put, error).reason == (
        "kvstore: policy violation: shop/limits: type"
    )
    inner = t.TxnRequest([t.Compare(key=b"other", version=1)], failure=[put_op(b"shop/port", b"x")])
    for method, request in (
        ("txn", t.TxnRequest(success=[put_op(b"free", b"x"), t.RequestOp(request_txn=inner)])),
        ("put", t.PutRequest(t.CANDIDATES_PREFIX + b"shop/port", b"x")),
    ):
        assert ErrorKind.POLICY_VIOLATION.matches(await rejection(host, method, request))
    rest = RestClient(host)
    txn = json.dumps({"then": [{"put": "shop/port", "value": "x"}]}).encode()
    violation = {"key": "shop/port", "location": "", "rule": "type"}
    for response in (
        await rest("PUT", "/v1/kv/shop/port", b"x"),
        await rest("PUT", "/v1/kv/shop/port?ttl=30", b"x"),
        await rest("PUT", "/v1/kv/shop/port", b"x", If_None_Match="*"),
        await rest("POST", "/v1/txn", txn),
    ):
        assert response.status == 400
        assert response.json["violations"] == [{**violation, "message": '"x" is not an integer'}]
    assert (await host.range(b"\0", b"\0")).kvs == []

    await host.put(b"free", b"x")
    await host.put(b"shop/port", b"80\n")
    await host.call("put", t.PutRequest(b"shop/port", ignore_value=True))
    assert (await host.delete(b"shop/port")).deleted == 1
    await set_policy(host, t.Policy(b"shop/notes/"))
    error = await rejection(host, "put", t.PutRequest(b"shop/notes/a", b"text"))
    assert ErrorKind.POLICY_VIOLATION.matches(error)
    await set_policy(host, t.Policy(b"shop/notes/", "true"))
    await host.put(b"shop/notes/a", b"the nearest schema applies")


@scenario(1, 2, 3)
async def test_write_that_races_a_policy_change_is_validated_again(cluster: Cluster) -> None:
    leader, (behind, _) = await cluster.wait_leader(), await cluster.followers()
    await set_policy(leader, t.Policy(b"warm/"))
    await cluster.wait_equal()

    behind.pause(0.3)
    await set_policy(leader, SHOP)
    assert behind.machine.policies.get(b"shop/") is None
    bad, good = behind.put(b"shop/port", b"x"), behind.put(b"shop/size", b"1")
    with pytest.raises(KvError, match="is not an integer"):
        await bad
    await good
    assert [(kv.key, kv.version) for kv in (await leader.range(b"\0", b"\0")).kvs] == [
        (b"shop/size", 1)
    ]

    behind.pause(0.3)
    await leader.call("policy_delete", t.PolicyDeleteRequest(b"shop/"))
    await behind.put(b"shop/port", b"allowed again")


@scenario()
async def test_setting_a_schema_reports_existing_violations(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    await asyncio.gather(*(host.put(b"shop/k%03d" % n, b"1") for n in range(300)))
    await host.put(b"shop/port", b"80")
    await host.put(b"shop/z", b"many")
    error = await rejection(host, "policy_set", t.PolicySetRequest(SHOP))
    assert 'existing values violate the policy: shop/z: "many" is not' in error.message
    report = await set_policy(host, SHOP, dry_run=True)
    assert ([v.key for v in report.violations], len(host.machine.policies)) == ([b"shop/z"], 0)
    forced = await set_policy(host, SHOP, force=True)
    assert (forced.policy_revision, forced.violations) == (1, report.violations)
    for invalid in (t.Policy(b"a/", "{"), t.Policy(b"a/", format="gateway"), None):
        error = await rejection(host, "policy_set", t.PolicySetRequest(invalid))
        assert ErrorKind.INVALID_POLICY.matches(error)


@scenario()
async def test_message_is_required_except_from_locks_and_leases(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    await set_policy(host, msgspec.structs.replace(SHOP, require_message=True))
    lease = (await host.grant(60)).ID
    written = await host.call("put", t.PutRequest(b"shop/port", b"1", lease), WHY)
    port = t.LeaderKey(b"shop", b"shop/port", written.header.revision, lease)
    for method, request in (
        ("put", t.PutRequest(b"shop/port", b"2")),
        ("delete_range", t.DeleteRangeRequest(b"shop/port")),
        ("delete_range", t.DeleteRangeRequest(b"\0", b"\0")),
        # These take any key, but this one belongs to no lock.
        ("unlock", t.UnlockRequest(b"shop/port")),
        ("proclaim", t.ProclaimRequest(port, b"2")),
    ):
        error = await rejection(host, method, request)
        assert error.message.startswith(ErrorKind.MESSAGE_REQUIRED.message)
    probe = t.RequestOp(request_delete_range=t.DeleteRangeRequest(b"shop/port"))
    await host.call("txn", t.TxnRequest(failure=[probe]))

    lock = await host.call("lock", t.LockRequest(b"shop/lock", lease))
    assert not (await set_policy(host, host.machine.policies.match(b"shop/") or SHOP)).violations
    await host.call("unlock", t.UnlockRequest(lock.key))
    leader = (await host.call("campaign", t.CampaignRequest(b"shop/vote", lease, b"me"))).leader
    await host.call("proclaim", t.ProclaimRequest(leader, b"still me"))
    await host.call("resign", t.ResignRequest(leader))
    await host.call("lease_revoke", t.LeaseRevokeRequest(lease))
    history = await host.call("history", t.HistoryRequest(b"shop/port"))
    assert [(v.message, v.deleted) for v in history.versions] == [
        ("raise limit", False),
        ("", True),
    ]


@scenario(size=1)
async def test_lock_exemption_stores_no_value_that_instances_read(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    await set_policy(host, SHOP)
    lease = (await host.grant(60)).ID
    for chosen in (0xDB, 0x12345678):
        await host.call("lease_grant", t.LeaseGrantRequest(60, chosen))
    await host.put(b"shop/port", b"80")
    await host.put(b"shop/12345678", b"1")

    def guarded(put: t.PutRequest) -> t.TxnRequest:
        always = t.Compare(
            t.CompareResult.GREATER, t.CompareTarget.CREATE, put.key, create_revision=-1
        )
        return t.TxnRequest([always], [t.RequestOp(request_put=put)])

    await host.call("txn", guarded(t.PutRequest(b"shop/lock/%x" % lease, b"", lease)))
    leader = (await host.call("campaign", t.CampaignRequest(b"shop/vote", lease, b"me"))).leader
    for method, request in (
        ("txn", guarded(t.PutRequest(b"shop/%x" % lease, b"many", lease))),
        ("txn", guarded(t.PutRequest(b"shop/db", b"", 0xDB))),
        ("txn", guarded(t.PutRequest(b"shop/12345678", b"", 0x12345678))),
        ("campaign", t.CampaignRequest(b"shop", 0xDB, b"many")),
        ("put", t.PutRequest(leader.key, ignore_value=True)),
        ("txn", guarded(t.PutRequest(leader.key, ignore_value=True))),
    ):
        assert "policy violation" in (await rejection(host, method, request)).message, request
    seen = await view(host)
    assert (values_of(seen), seen.violations) == ({b"shop/12345678": b"1", b"shop/port": b"80"}, [])


@scenario(size=1)
async def test_violation_of_a_level_reaches_the_users_of_its_keys(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    rules = {"additionalProperties": {"dependentRequired": {"user": ["password"]}}}
    await set_policy(host, t.Policy(b"", json.dumps(rules)))
    await host.put(b"shop/user", b"ada")
    await host.put(b"bank/user", b"bob")
    await add_user(host, "ada", (READWRITE, b"shop/", b"shop0"))
    await enable(host)
    ada = await log_in(host, "ada")
    request = t.PolicyValidateRequest([t.PutRequest(b"shop/size", b"1")], whole=True)
    for response in (
        await host.call("policy_validate", request, ada),
        await view(host, caller=ada),
    ):
        assert [(v.key, v.rule) for v in response.violations] == [(b"shop", "dependentRequired")]


@scenario()
async def test_quota_rejects_puts_but_not_deletes(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    await set_policy(host, t.Policy(b"shop/", quota_bytes=3000))
    await host.put(b"shop/a", b"x" * 1500)
    both = t.TxnRequest(success=[put_op(b"shop/b", b"x" * 700), put_op(b"shop/c", b"x" * 700)])
    assert ErrorKind.PREFIX_QUOTA_EXCEEDED.matches(await rejection(host, "txn", both))
    await host.put(b"other", b"x" * 5000)
    assert (await host.delete(b"shop/a")).deleted == 1
    assert not host.machine.alarms


@scenario()
async def test_quota_lets_a_gateway_document_shrink(cluster: Cluster) -> None:
    host, key = await cluster.wait_leader(), b"gateway/consumers/ada"
    await set_policy(host, t.Policy(b"gateway/", quota_bytes=3000))
    await host.put(key, b"x" * 2500)
    same_size = await rejection(host, "put", t.PutRequest(key, b"y" * 2500))
    assert ErrorKind.PREFIX_QUOTA_EXCEEDED.matches(same_size)
    await host.put(key, b"x" * 2400)
    await host.put(key, b"x" * 2300)
    await host.put(key, b"x" * 2200)


@scenario()
async def test_users_learn_only_about_their_own_keys(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    await add_user(host, "ada", (READWRITE, b"shop/", b"shop0"))
    await add_user(host, "bob", (WRITE, b"shop/size", b""))
    root = await enable(host)
    ada, bob = await log_in(host, "ada"), await log_in(host, "bob")
    await set_policy(host, SHOP, root)
    await set_policy(host, t.Policy(b"bank/", SHOP.schema), root)
    denied = await rejection(host, "put", t.PutRequest(b"bank/port", b"x"), ada)
    assert denied == ErrorKind.PERMISSION_DENIED.error()
    for caller in (ada, bob):
        assert (await host.call("policy_list", t.PolicyListRequest(), caller)).policies == [SHOP]
    request = t.PolicyValidateRequest([t.PutRequest(b"shop/size", b"1")], whole=True)
    assert (await host.call("policy_validate", request, bob)).violations == []
    (missing,) = (await host.call("policy_validate", request, ada)).violations
    assert (missing.key, missing.rule) == (b"shop/port", "required")

    rest = RestClient(host, msgspec.structs.replace(ada, message="öffnen", commit="abc123"))
    await rest("PUT", "/v1/kv/shop/port", b"80")
    (version,) = (await rest("GET", "/v1/kv/shop/port?history")).json["versions"]
    assert (version["user"], version["message"], version["commit"]) == ("ada", "öffnen", "abc123")


@scenario()
async def test_rest_manages_policies_and_masks_secrets(cluster: Cluster) -> None:
    rest = RestClient((await cluster.followers())[0])
    revision = (await rest("PUT", "/v1/kv/shop/port", b"4711")).revision
    rules = json.dumps({"schema": SCHEMA, "secret": True}).encode()
    created = await rest("PUT", "/v1/policies/shop/", rules)
    assert created.json == {"policy_revision": 1, "violations": [], "more": False}
    stored = await rest("GET", "/v1/policies/shop/")
    assert (stored.json["prefix"], stored.json["schema"]) == ("shop/", SCHEMA)
    assert (await rest("GET", "/v1/policies?under=shop/db/")).json["policies"] == [stored.json]
    assert (await rest("PUT", "/v1/policies/shop/", stored.body)).status == 200
    for body in (b"", b'{"secrets": true}', b'{"schema": "text"}', b'{"keep_versions": -1}'):
        assert (await rest("PUT", "/v1/policies/shop/", body)).status == 400

    for target in (
        "/v1/kv/shop/port?history",
        "/v1/kv/shop/?children",
        "/v1/kv/shop/?search=471",
        f"/v1/revisions?revision={revision}&changes",
    ):
        masked, revealed = await rest("GET", target), await rest("GET", target + "&reveal")
        assert (masked.status, b"4711" in masked.body, b"4711" in revealed.body) == (
            200,
            False,
            True,
        )
    assert (await rest("GET", "/v1/kv/shop/port")).body == b"4711"

    writes = {"puts": [{"key": "shop/size", "value": "x"}], "deletes": ["shop/port"], "whole": True}
    checked = await rest("POST", "/v1/validate", json.dumps(writes).encode())
    assert [(v["key"], v["message"]) for v in checked.json["violations"]] == [
        ("shop/size", "the value is not an integer"),
        ("shop/port", "this required property is missing"),
    ]
    assert (await rest("DELETE", "/v1/policies/shop/?force")).status == 204
    assert (await rest("DELETE", "/v1/policies/shop/")).status == 404
    assert (await rest("GET", "/v1/policies/shop/")).status == 404
