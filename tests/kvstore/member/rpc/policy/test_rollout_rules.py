"""``require_rollout`` and ``require_approval``: no direct write changes a protected key."""

import contextlib
import json
from functools import partial
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.api.caller_headers import attributed
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext, CommitContext
from kvstore.member.rpc.policy.rollout_rules import check_rollout_rules
from kvstore.store.auth.identity import ANONYMOUS, delegated
from kvstore.store.commands import Kind
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import READWRITE, add_user, enable, log_in
from tests.kvstore.member.rpc.policy.support import put_op, rejection, set_policy
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario, scenario

SHOP = t.Policy(b"shop/", require_rollout=True)
RECORD = t.SYSTEM_PREFIX + b"rollouts/shop/"
LEASE = 0x12345678


async def users(host: Host) -> tuple[CallContext, CallContext]:
    """Enable authentication, and return root and a user who may write every key."""
    await add_user(host, "ann", (READWRITE, b"\0", b"\0"))
    return await enable(host), await log_in(host, "ann")


def emergency(caller: CallContext) -> CallContext:
    return attributed(caller, "outage", "", "true")


def stored(host: Host, keys: list[bytes]) -> list[t.KeyValue | None]:
    return list(map(host.machine.store.get, keys))


@scenario()
async def test_every_direct_write_is_rejected(cluster: Cluster) -> None:
    host = (await cluster.followers())[0]
    await host.put(b"shop/db", b"1")
    await host.call("lease_grant", t.LeaseGrantRequest(60, LEASE))
    await set_policy(host, SHOP)
    await set_policy(host, t.Policy(b"shop/notes/"))
    nested = t.TxnRequest([t.Compare(key=b"other")], failure=[put_op(b"shop/db", b"2")])
    leader = t.LeaderKey(b"shop", b"shop/db", 2)
    for method, request in (
        ("put", t.PutRequest(b"shop/notes/a", b"2")),
        ("delete_range", t.DeleteRangeRequest(b"shop/notes/a", b"shop/notes/b")),
        ("delete_range", t.DeleteRangeRequest(t.SYSTEM_PREFIX + b"x", b"\0")),
        ("delete_range", t.DeleteRangeRequest(b"shop/lock/%x" % LEASE)),
        ("txn", t.TxnRequest(success=[put_op(b"free", b""), t.RequestOp(request_txn=nested)])),
        ("lock", t.LockRequest(b"shop/lock", LEASE)),
        ("campaign", t.CampaignRequest(b"shop/vote", LEASE, b"me")),
        ("unlock", t.UnlockRequest(b"shop/db")),
        ("proclaim", t.ProclaimRequest(leader, b"2")),
        ("resign", t.ResignRequest(leader)),
    ):
        error = await rejection(host, method, request)
        assert ErrorKind.ROLLOUT_REQUIRED.message in error.message, method
    error = await rejection(host, "put", t.PutRequest(b"shop/db", b"2"))
    assert "run `kvstore rollout PATH --prefix shop/` (or add --rollout to put" in error.message

    rest = RestClient(host)
    for response in (
        await rest("PUT", "/v1/kv/shop/db", b"2"),
        await rest("PUT", "/v1/kv/shop/db?ttl=30", b"2"),
        await rest("DELETE", "/v1/kv/sh?prefix"),
        await rest("POST", "/v1/txn", json.dumps({"then": [{"delete": "shop/db"}]}).encode()),
    ):
        assert response.json["message"].startswith(ErrorKind.ROLLOUT_REQUIRED.message)
    # This lock's key already exists, and its lease does not, so the member cleans up after it.
    await rejection(host, "lock", t.LockRequest(b"shop", 0xDB))
    assert [(kv.key, kv.version) for kv in (await host.range(b"\0", b"\0")).kvs] == [
        (b"shop/db", 1)
    ]
    await host.put(b"shop0", b"the key after the prefix is free")
    await host.call("delete_range", t.DeleteRangeRequest(b"a", b"shop/"))


@scenario(1, 2, 3)
async def test_stale_follower_cannot_write_past_the_rule(cluster: Cluster) -> None:
    leader, (behind, _) = await cluster.wait_leader(), await cluster.followers()
    root, ann = await users(leader)
    await cluster.wait_equal()
    behind.pause(0.3)
    await set_policy(leader, SHOP, root)
    assert not behind.machine.policies.requires_rollouts
    direct, forged = (behind.call("put", t.PutRequest(key), ann) for key in (b"shop/a", RECORD))
    with pytest.raises(KvError, match="a rollout is required"):
        await direct
    with pytest.raises(KvError, match="only root can change the records"):
        await forged

    behind.pause(0.3)
    await leader.call("policy_delete", t.PolicyDeleteRequest(b"shop/"), root)
    await behind.call("put", t.PutRequest(RECORD), ann)


@scenario(1, 2, 3)
async def test_rule_and_lease_exclude_each_other(cluster: Cluster) -> None:
    leader, (follower, _) = await cluster.wait_leader(), await cluster.followers()
    await leader.call("lease_grant", t.LeaseGrantRequest(60, LEASE))
    leased = t.PutRequest(b"shop/a", b"1", LEASE)
    await leader.call("put", leased)
    for options in ({}, {"force": True}, {"dry_run": True}):
        with pytest.raises(KvError, match="'shop/a' has a lease"):
            await set_policy(follower, SHOP, ANONYMOUS_CALLER, **options)
    # The state machine rejects it too, for a lease that is attached after the member's check.
    outcome = await leader.node.replication.internal_proposals.propose(
        Kind.POLICY_SET, t.PolicySetRequest(SHOP)
    )
    assert "'shop/a' has a lease" in str(getattr(outcome, "response", outcome))

    await leader.put(b"shop/a", b"1")
    await set_policy(follower, SHOP)
    error = await rejection(leader, "put", leased, emergency(ANONYMOUS_CALLER))
    assert "cannot have a lease" in error.message
    await leader.call("lease_revoke", t.LeaseRevokeRequest(LEASE))
    assert (await leader.range(b"shop/a")).count == 1


@scenario(size=1)
async def test_only_root_bypasses_the_rule_or_changes_records(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    root, ann = await users(host)
    await set_policy(host, t.Policy(b"shop/", require_approval=True), root)
    await host.call("lease_grant", t.LeaseGrantRequest(60, LEASE), root)
    await host.call("put", t.PutRequest(RECORD, b"", LEASE), root)
    put = t.PutRequest(b"shop/a", b"1")
    for method, request, caller in (
        ("put", put, emergency(ann)),
        ("put", t.PutRequest(b"free"), emergency(ann)),
        ("put", t.PutRequest(t.CANDIDATES_PREFIX + b"shop/a"), ann),
        ("delete_range", t.DeleteRangeRequest(b"A", b"a"), ann),
        ("lease_revoke", t.LeaseRevokeRequest(LEASE), ann),
    ):
        assert ErrorKind.ROOT_REQUIRED.matches(await rejection(host, method, request, caller))
    error = await rejection(host, "put", put, replace(root, message="[emergency] outage"))
    assert "have another user approve it" in error.message
    await host.call("put", put, emergency(root))
    (version,) = (await host.call("history", t.HistoryRequest(b"shop/a"), root)).versions
    assert (version.user, version.message) == ("root", "[emergency] outage")
    with pytest.raises(KvError, match="say why this is an emergency"):
        attributed(root, " ", "", "true")
    with pytest.raises(KvError, match="must be true or false"):
        attributed(root, "outage", "", "yes")


@scenario(size=1)
async def test_commit_needs_the_approval_of_the_strictest_policy(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    approved = t.Policy(b"shop/", require_approval=True)
    with pytest.raises(KvError, match="approvals need authentication"):
        await set_policy(host, approved)
    root = await enable(host)
    assert (await set_policy(host, approved, root)).policy == replace(
        approved, require_rollout=True
    )
    assert not (await set_policy(host, replace(SHOP, prefix=b"shop/a/"), root)).losses
    await set_policy(host, t.Policy(b"shop/a/b/"), root)
    listed = await host.call("policy_list", t.PolicyListRequest(b"shop/a/b/c"), root)
    assert [each.prefix for each in listed.policies] == [b"shop/", b"shop/a/", b"shop/a/b/"]

    check = partial(check_rollout_rules, host.machine, t.PutRequest(b"shop/a/b/c"))
    check(CommitContext.of(root, is_approved=True), delegated(ANONYMOUS))
    with pytest.raises(KvError, match="need an approval"):
        check(CommitContext.of(root, is_approved=False), delegated(ANONYMOUS))
    with pytest.raises(KvError, match="cannot be changed directly"):
        check(root, delegated(ANONYMOUS))

    def change(action: t.PolicyAction, prefix: bytes, *rules: str) -> Any:
        request = t.PolicyChangeRequest(action, t.Policy(prefix), list(rules), dry_run=True)
        return host.call("policy_change", request, root)

    assert not (await change(t.PolicyAction.DELETE, b"shop/a/")).losses
    losses = (await change(t.PolicyAction.DELETE, b"shop/")).losses
    assert [each.rule for each in losses] == ["require_rollout", "require_approval"]
    with pytest.raises(KvError, match="turn off both"):
        await change(t.PolicyAction.UPDATE, b"shop/", "require_rollout")


PROTECTED = [b"shop/", b"shop/db", b"shop/new", b"shop/notes/a", b"shop/%x" % LEASE, RECORD]
keys = st.sampled_from([*PROTECTED, b"\0", b"_", b"a", b"shop", b"shop0", b"z", t.SYSTEM_PREFIX])
leases = st.sampled_from([0, LEASE, 0xDB])
values = st.sampled_from([b"", b"x"])
puts = st.builds(t.PutRequest, keys, values, leases, ignore_value=st.booleans())
deletes = st.builds(t.DeleteRangeRequest, keys, st.just(b"") | keys)
compares = st.builds(
    t.Compare, target=st.just(t.CompareTarget.CREATE), key=keys, create_revision=st.integers(0, 2)
)


def transactions(operation: st.SearchStrategy[t.RequestOp]) -> st.SearchStrategy[t.TxnRequest]:
    branch = st.lists(operation, max_size=2)
    return st.builds(t.TxnRequest, st.lists(compares, max_size=1), branch, branch)


operations = st.recursive(
    st.builds(t.RequestOp, request_put=puts) | st.builds(t.RequestOp, request_delete_range=deletes),
    lambda inner: st.builds(t.RequestOp, request_txn=transactions(inner)),
    max_leaves=4,
)
names = st.sampled_from([b"shop", b"shop/notes"])
leaders = st.builds(t.LeaderKey, names, keys, st.integers(2, 4), leases)
requests = st.one_of(
    st.tuples(st.just("put"), puts),
    st.tuples(st.just("delete_range"), deletes),
    st.tuples(st.just("txn"), transactions(operations)),
    st.tuples(st.just("lease_revoke"), st.builds(t.LeaseRevokeRequest, leases)),
    st.tuples(st.just("lock"), st.builds(t.LockRequest, names, leases)),
    st.tuples(st.just("unlock"), st.builds(t.UnlockRequest, keys)),
    st.tuples(st.just("campaign"), st.builds(t.CampaignRequest, names, leases, values)),
    st.tuples(st.just("proclaim"), st.builds(t.ProclaimRequest, leaders, values)),
    st.tuples(st.just("resign"), st.builds(t.ResignRequest, leaders)),
)


@settings(max_examples=25, deadline=None)
@given(st.lists(st.tuples(requests, st.booleans()), min_size=20, max_size=20))
def test_no_request_changes_a_protected_key(calls: list[tuple[tuple[str, Any], bool]]) -> None:
    async def run(cluster: Cluster) -> None:
        host = await cluster.wait_leader()
        for key in (b"shop/", b"shop/db", b"shop/notes/a", RECORD):
            await host.put(key, b"1")
        # Without a value here, anyone could mark the layer as empty.
        await host.put(b"shop/", b"a: 1")
        await host.call("lease_grant", t.LeaseGrantRequest(600, LEASE))
        await set_policy(host, SHOP)
        await set_policy(host, t.Policy(b"shop/notes/"))
        _, ann = await users(host)
        before = stored(host, PROTECTED)
        for (method, request), is_emergency in calls:
            with contextlib.suppress(KvError):
                await host.call(method, request, emergency(ann) if is_emergency else ann)
            assert stored(host, PROTECTED) == before, request

    run_scenario(run, 1, size=1)
