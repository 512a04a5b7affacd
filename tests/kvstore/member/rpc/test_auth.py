"""Authentication on a cluster: who is admitted, on which member and for how long."""

import asyncio
import logging
import re
from typing import Any

import pytest

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.node.verified_passwords import REMEMBER_SECONDS
from kvstore.member.rpc.context import CallContext
from tests.kvstore.member.rpc.keyring import READWRITE, add_user, enable, log_in, password_of
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario


async def error_of(host: Host, method: str, request: Any, caller: CallContext) -> KvError:
    with pytest.raises(KvError) as caught:
        await host.call(method, request, caller)
    return caught.value


async def prepared(cluster: Cluster) -> tuple[CallContext, CallContext]:
    """Return callers for root and for alice, who may read and write the range [a, b)."""
    await add_user(cluster[0], "alice", (READWRITE, b"a", b"b"))
    root = await enable(cluster[0])
    return root, await log_in(cluster[0], "alice")


@scenario(1)
async def test_hashes_need_root_and_users_need_a_name(cluster: Cluster) -> None:
    root, alice = await prepared(cluster)
    denied = ErrorKind.PERMISSION_DENIED.error()
    for method, request in (("hash", t.HashRequest()), ("hash_kv", t.HashKVRequest())):
        assert (await cluster[0].call(method, request, root)).hash
        assert await error_of(cluster[0], method, request, alice) == denied
    nameless = t.AuthUserAddRequest("", "password")
    assert await error_of(cluster[0], "user_add", nameless, alice) == denied
    assert await error_of(cluster[0], "user_add", nameless, root) == ErrorKind.USER_EMPTY.error()


@scenario(1, 2, 3)
async def test_brief_link_failure_rejects_no_call(cluster: Cluster) -> None:
    root, _ = await prepared(cluster)
    leader = await cluster.wait_leader()
    follower, _ = await cluster.followers()
    forgotten = asyncio.Event()
    follower.node.driver.on_role(lambda change: None if change.leader else forgotten.set())
    cluster.wire.reset(leader.member_id, follower.member_id)
    # The follower does not know bob yet, and has lost its leader.
    await forgotten.wait()
    await leader.call("user_add", t.AuthUserAddRequest("bob", password_of("bob")), root)
    await leader.call("user_grant_role", t.AuthUserGrantRoleRequest("bob", "alice"), root)
    bob = await log_in(leader, "bob")
    await follower.call("put", t.PutRequest(b"a"), CallContext(bob.token, has_leader=True))


@scenario(1)
async def test_starting_member_serves_nothing_until_it_knows_the_users(
    cluster: Cluster,
) -> None:
    await cluster[0].put(b"a", b"secret")
    root, _ = await prepared(cluster)
    new = cluster.new_host()
    add = t.MemberAddRequest(list(new.config.initial_advertise_peer_urls))
    await cluster[0].call("member_add", add, root)
    await new.join()
    request = t.RangeRequest(b"a", serializable=True)
    assert (await error_of(new, "range", request, CallContext())).code == Code.UNAVAILABLE
    await cluster.wait_equal()
    await asyncio.sleep(1)
    assert await error_of(new, "range", request, CallContext()) == ErrorKind.USER_EMPTY.error()


@scenario(1)
async def test_failing_conditional_write_needs_write_permission(cluster: Cluster) -> None:
    _, alice = await prepared(cluster)
    for key, allowed in ((b"a", True), (b"c", False)):
        compare = t.Compare(target=t.CompareTarget.MOD, key=b"a", mod_revision=99)
        request = t.TxnRequest([compare], [t.RequestOp(request_put=t.PutRequest(key))])
        if allowed:
            assert not (await cluster[0].call("txn", request, alice)).succeeded
        else:
            denied = ErrorKind.PERMISSION_DENIED.error()
            assert await error_of(cluster[0], "txn", request, alice) == denied


@scenario(1, 2)
async def test_token_works_on_every_member_immediately(cluster: Cluster) -> None:
    root, alice = await prepared(cluster)
    assert alice.token is not None
    assert re.fullmatch(r"[A-Za-z]{16}\.[0-9]+", alice.token)
    for number, host in enumerate(cluster.hosts):
        # The other members may not have applied the login yet.
        caller = await log_in(cluster[number - 1], "alice")
        await host.put(b"a%d" % number, b"v", caller=caller)
        read = await host.call("range", t.RangeRequest(b"a%d" % number), caller)
        assert read.kvs[0].value == b"v"
        assert await error_of(host, "put", t.PutRequest(b"b"), caller) == (
            ErrorKind.PERMISSION_DENIED.error()
        )
        await host.put(b"b", b"v", caller=root)


@scenario(1)
async def test_grant_takes_effect_on_every_member_immediately(cluster: Cluster) -> None:
    root, _ = await prepared(cluster)
    for number in range(6):
        name = f"user{number}"
        await add_user(cluster[0], name, (READWRITE, b"k", b""), caller=root)
        caller = await log_in(cluster[1], name)
        await cluster[2].put(b"k", b"v", caller=caller)


@scenario(1)
async def test_missing_and_invalid_tokens_are_rejected(cluster: Cluster) -> None:
    await prepared(cluster)
    unnamed, liar = CallContext(), CallContext(token="VhgmAvJOCAQwJQxb.1")
    for method, request in (("put", t.PutRequest(b"a")), ("range", t.RangeRequest(b"a"))):
        assert await error_of(cluster[1], method, request, unnamed) == ErrorKind.USER_EMPTY.error()
        assert await error_of(cluster[1], method, request, liar) == (
            ErrorKind.INVALID_AUTH_TOKEN.error()
        )


@scenario(1, size=1)
async def test_wrong_password_and_unknown_user_fail_alike(cluster: Cluster) -> None:
    host = cluster[0]
    authenticate = t.AuthenticateRequest("alice", password_of("alice"))
    assert await error_of(host, "authenticate", authenticate, CallContext()) == (
        ErrorKind.AUTH_NOT_ENABLED.error()
    )
    root, _ = await prepared(cluster)
    await host.call(
        "user_add", t.AuthUserAddRequest("cert", options=t.UserAddOptions(no_password=True)), root
    )
    for name, password, kind in (
        ("alice", "wrong", ErrorKind.AUTH_FAILED),
        ("alice", "", ErrorKind.AUTH_FAILED),
        ("unknown", password_of("alice"), ErrorKind.AUTH_FAILED),
        ("cert", "any", ErrorKind.AUTH_FAILED),
        ("cert", "", ErrorKind.AUTH_FAILED),
    ):
        request = t.AuthenticateRequest(name, password)
        assert await error_of(host, "authenticate", request, CallContext()) == kind.error()
    long = t.AuthUserAddRequest("long", "x" * 73)
    assert await error_of(host, "user_add", long, root) == ErrorKind.PASSWORD_TOO_LONG.error()
    unnamed = t.AuthUserAddRequest("", "x")
    assert await error_of(host, "user_add", unnamed, root) == ErrorKind.USER_EMPTY.error()


@scenario(1)
async def test_password_change_deletion_and_disable_invalidate_tokens(
    cluster: Cluster,
) -> None:
    root, alice = await prepared(cluster)
    invalid = ErrorKind.INVALID_AUTH_TOKEN.error()
    put = t.PutRequest(b"a")
    await cluster[1].call(
        "user_change_password", t.AuthUserChangePasswordRequest("alice", "x"), root
    )
    assert await error_of(cluster[2], "put", put, alice) == invalid
    response = await cluster[0].call("authenticate", t.AuthenticateRequest("alice", "x"))
    alice = CallContext(token=response.token)
    await cluster[2].put(b"a", b"", caller=alice)
    await cluster[0].call("user_delete", t.AuthUserDeleteRequest("alice"), root)
    assert await error_of(cluster[2], "put", put, alice) == invalid
    await cluster[0].call("auth_disable", t.AuthDisableRequest(), root)
    # Tokens are not checked while authentication is disabled.
    await cluster[0].put(b"a", b"", caller=CallContext(token="nonsense"))
    await cluster[0].call("auth_enable", t.AuthEnableRequest())
    assert await error_of(cluster[0], "put", put, root) == invalid


@scenario(1, size=1, auth_token_ttl_seconds=10)
async def test_unused_token_expires(cluster: Cluster) -> None:
    root, alice = await prepared(cluster)
    for _ in range(4):
        await asyncio.sleep(9.0)
        await cluster[0].put(b"a", b"", caller=alice)
    assert await error_of(cluster[0], "put", t.PutRequest(b"a"), root) == (
        ErrorKind.INVALID_AUTH_TOKEN.error()
    )


@scenario(1)
async def test_auth_reads_are_linearizable_on_every_member(cluster: Cluster) -> None:
    root, alice = await prepared(cluster)
    for host in cluster.hosts:
        status = await host.call("auth_status", t.AuthStatusRequest())
        assert status.enabled
        assert status.authRevision == 7
        assert (await host.call("user_list", t.AuthUserListRequest(), root)).users == [
            "alice",
            "root",
        ]
        assert (await host.call("role_list", t.AuthRoleListRequest(), root)).roles == ["alice"]
        assert (await host.call("user_get", t.AuthUserGetRequest("alice"), alice)).roles == [
            "alice"
        ]
        role = await host.call("role_get", t.AuthRoleGetRequest("alice"), alice)
        assert [(perm.permType, perm.key, perm.range_end) for perm in role.perm] == [
            (READWRITE, b"a", b"b")
        ]
        assert role.header.revision == 1
        assert await error_of(host, "user_get", t.AuthUserGetRequest("root"), alice) == (
            ErrorKind.PERMISSION_DENIED.error()
        )
    assert await error_of(cluster[0], "user_get", t.AuthUserGetRequest("x"), root) == (
        ErrorKind.USER_NOT_FOUND.error()
    )
    assert await error_of(cluster[0], "role_get", t.AuthRoleGetRequest("x"), root) == (
        ErrorKind.ROLE_NOT_FOUND.error()
    )


@scenario(1, 2)
async def test_users_and_roles_survive_restarts_and_leader_changes(
    cluster: Cluster,
) -> None:
    _, alice = await prepared(cluster)
    leader = await cluster.wait_leader()
    leader.crash()
    await cluster.wait_leader(other_than=leader)
    for host in cluster.up:
        await host.put(b"a", b"after", caller=alice)
    await leader.start()
    await cluster.wait(leader.node.ready.is_set)
    # The restarted member has lost the tokens, but not the users.
    assert await error_of(leader, "put", t.PutRequest(b"a"), alice) == (
        ErrorKind.INVALID_AUTH_TOKEN.error()
    )
    await leader.put(b"a", b"again", caller=await log_in(leader, "alice"))
    await cluster.wait_equal()


@scenario(1)
async def test_snapshot_install_restores_users_and_roles(cluster: Cluster) -> None:
    await prepared(cluster)
    behind = (await cluster.followers())[0]
    held = behind.node.driver.raft.last_index
    behind.crash()
    # Outwait the period for which the log is retained for an absent member.
    await asyncio.sleep(6.0)
    alice = await log_in(cluster.up[0], "alice")
    others = cluster.up
    for number in range(200):
        # Write sequentially, because concurrent writes are batched into one entry.
        await others[0].put(b"a%d" % number, b"v", caller=alice)
    leader = await cluster.wait_leader()
    await cluster.wait(lambda: leader.node.driver.raft.first_index > held + 1)
    await behind.start()
    await cluster.wait(behind.node.ready.is_set)
    await cluster.wait_equal()
    assert behind.node.storage.snapshots.installed_total
    caller = await log_in(behind, "alice")
    await behind.put(b"a", b"v", caller=caller)
    assert await error_of(behind, "put", t.PutRequest(b"b"), caller) == (
        ErrorKind.PERMISSION_DENIED.error()
    )
    assert (
        await behind.call("user_list", t.AuthUserListRequest(), await log_in(behind, "root"))
    ).users
    root = await log_in(others[0], "root")
    await others[0].call("auth_disable", t.AuthDisableRequest(), root)
    await behind.put(b"b", b"v")


@scenario(1, 2)
async def test_revocation_applies_to_proposals_in_flight(
    cluster: Cluster,
) -> None:
    root, alice = await prepared(cluster)
    leader = await cluster.wait_leader()
    follower = (await cluster.followers())[0]
    await cluster.wait_equal()
    # Both are in the leader's log before either is applied.
    revoked = leader.begin("user_revoke_role", t.AuthUserRevokeRoleRequest("alice", "alice"), root)
    late = leader.begin("put", t.PutRequest(b"a", b"late"), alice)
    elsewhere = follower.begin("put", t.PutRequest(b"a", b"late"), alice)
    await revoked
    for response in (late, elsewhere):
        with pytest.raises(KvError) as raised:
            await response
        assert raised.value == ErrorKind.PERMISSION_DENIED.error()
    assert not (await leader.call("range", t.RangeRequest(b"a"), root)).kvs
    await cluster.wait_equal()


@scenario(1, 2)
async def test_demoted_root_cannot_change_membership(cluster: Cluster) -> None:
    await add_user(cluster[0], "ops")
    await cluster[0].call("user_grant_role", t.AuthUserGrantRoleRequest("ops", "root"))
    root = await enable(cluster[0])
    ops = await log_in(cluster[0], "ops")
    leader = await cluster.wait_leader()
    await cluster.wait_equal()
    # Both are in the leader's log before either is applied.
    revoked = leader.begin("user_revoke_role", t.AuthUserRevokeRoleRequest("ops", "root"), root)
    late = leader.begin("member_add", t.MemberAddRequest(["http://m9:2380"], isLearner=True), ops)
    await revoked
    with pytest.raises(KvError) as raised:
        await late
    assert raised.value == ErrorKind.PERMISSION_DENIED.error()
    listed = await leader.call("member_list", t.MemberListRequest(), root)
    assert len(listed.members) == len(cluster.hosts)


@scenario(1)
async def test_passwords_never_reach_logs_or_disk(cluster: Cluster) -> None:
    records: list[str] = []

    class Listener(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            records.append(self.format(record))

    listener = Listener()
    logger = logging.getLogger("kvstore")
    level = logger.level
    logger.addHandler(listener)
    logger.setLevel(logging.DEBUG)
    try:
        root, _ = await prepared(cluster)
        change = t.AuthUserChangePasswordRequest("alice", "sesame-of-new", "a hash of the client's")
        await cluster[0].call("user_change_password", change, root)
        wrong = t.AuthenticateRequest("alice", "sesame-of-wrong")
        await error_of(cluster[0], "authenticate", wrong, CallContext())
        await cluster[0].call("role_delete", t.AuthRoleDeleteRequest("alice"), root)
    finally:
        logger.removeHandler(listener)
        logger.setLevel(level)
    assert not [line for line in records if "sesame" in line]
    for host in cluster.hosts:
        segments = host.disk.list("/data/member/wal")
        stored = b"".join(host.disk.content(f"/data/member/wal/{name}") for name in segments)
        assert b"alice" in stored
        assert b"sesame" not in stored
        assert b"a hash of the client's" not in stored
    hashed = cluster[0].machine.auth.user("alice")
    assert hashed is not None
    assert hashed.hashed_password.startswith("$2b$04$")


@scenario(1, size=1)
async def test_concurrent_logins_of_one_user_all_get_a_token(cluster: Cluster) -> None:
    host = cluster[0]
    await prepared(cluster)
    resume = host.disk.hang("passwords")
    request = t.AuthenticateRequest("alice", password_of("alice"))
    waiting = [host.begin("authenticate", request) for _ in range(100)]
    wrong = host.begin("authenticate", t.AuthenticateRequest("alice", "guess"))
    await cluster.wait(lambda: len(host.node.auth_worker.logins) == 100)
    resume()
    assert len({(await response).token for response in waiting}) == 100
    with pytest.raises(KvError) as raised:
        await wrong
    assert raised.value == ErrorKind.AUTH_FAILED.error()


@scenario(1, size=1)
async def test_caller_that_left_gets_neither_a_check_nor_a_token(cluster: Cluster) -> None:
    host = cluster[0]
    await prepared(cluster)
    await asyncio.sleep(REMEMBER_SECONDS)
    resume = host.disk.hang("passwords")
    request = t.AuthenticateRequest("alice", password_of("alice"))
    results: list[object] = []
    leaves = [host.service.authenticate(request, CallContext(), results.append) for _ in range(3)]
    leaves.pop()()
    await cluster.wait(lambda: len(results) == 1 and len(host.node.auth_worker.logins) == 1)
    for leave in leaves:
        leave()
    assert len(host.node.auth_worker.logins) == 0
    resume()
    await cluster.wait(lambda: len(results) == 3)
    assert all(isinstance(result, KvError) for result in results)
    assert host.service.authorizer.failed_logins.total == 2, "all but the one that was checked"


@scenario(1, size=1)
async def test_login_is_rejected_when_its_caller_has_no_time_left(cluster: Cluster) -> None:
    host = cluster[0]
    await prepared(cluster)
    resume = host.disk.hang("passwords")
    host.begin("authenticate", t.AuthenticateRequest("nobody", "guess")).cancel()
    request = t.AuthenticateRequest("alice", password_of("alice"))
    hurried = host.begin("authenticate", request, CallContext(timeout_seconds=2.0))
    unhurried = host.begin("authenticate", request)
    await asyncio.sleep(1.9)
    resume()
    with pytest.raises(KvError) as raised:
        await hurried
    assert raised.value == ErrorKind.TOO_MANY_REQUESTS.error()
    assert (await unhurried).token


@scenario(1)
async def test_remembered_password_ends_with_a_password_change(cluster: Cluster) -> None:
    root, _ = await prepared(cluster)
    for host in cluster.hosts:
        await log_in(host, "alice")
    change = t.AuthUserChangePasswordRequest("alice", "new")
    await cluster[0].call("user_change_password", change, root)
    old = t.AuthenticateRequest("alice", password_of("alice"))
    for host in cluster.hosts:
        error = await error_of(host, "authenticate", old, CallContext())
        assert error == ErrorKind.AUTH_FAILED.error()


@scenario(1)
async def test_lease_calls_need_permission_on_attached_keys(
    cluster: Cluster,
) -> None:
    root, alice = await prepared(cluster)
    denied = ErrorKind.PERMISSION_DENIED.error()
    mine = (await cluster[0].call("lease_grant", t.LeaseGrantRequest(60), alice)).ID
    theirs = (await cluster[0].call("lease_grant", t.LeaseGrantRequest(60), root)).ID
    await cluster[0].put(b"a1", b"", lease=mine, caller=alice)
    await cluster[0].put(b"x1", b"", lease=theirs, caller=root)
    for host in cluster.hosts:
        renewed = await host.call("lease_keep_alive", t.LeaseKeepAliveRequest(mine), alice)
        assert renewed.TTL == 60
        shown = await host.call("lease_time_to_live", t.LeaseTimeToLiveRequest(mine, True), alice)
        assert shown.keys == [b"a1"]
        await host.call("lease_time_to_live", t.LeaseTimeToLiveRequest(theirs), alice)
        for method, request in (
            ("lease_keep_alive", t.LeaseKeepAliveRequest(theirs)),
            ("lease_revoke", t.LeaseRevokeRequest(theirs)),
            ("lease_time_to_live", t.LeaseTimeToLiveRequest(theirs, keys=True)),
            ("lease_leases", t.LeaseLeasesRequest()),
            ("put", t.PutRequest(b"a2", b"", theirs)),
        ):
            assert await error_of(host, method, request, alice) == denied, method
            assert (
                await error_of(host, method, request, CallContext()) == ErrorKind.USER_EMPTY.error()
            )
        assert len((await host.call("lease_leases", t.LeaseLeasesRequest(), root)).leases) == 2
    await cluster[0].call("lease_revoke", t.LeaseRevokeRequest(mine), alice)


@scenario(1, auth_token="jwt,sign-method=HS256,priv-key=hmac.key,ttl=60s")
async def test_signed_token_is_valid_until_expiry_or_auth_change(cluster: Cluster) -> None:
    root, alice = await prepared(cluster)
    put = t.PutRequest(b"a")
    for host in cluster.hosts:
        await host.put(b"a", b"", caller=alice)
    # A signed token has no server state, so it survives a restart.
    cluster[1].crash()
    await cluster[1].start()
    await cluster.wait(cluster[1].node.ready.is_set)
    await cluster[1].put(b"a", b"", caller=alice)
    await cluster[0].call("role_add", t.AuthRoleAddRequest("new"), root)
    old = ErrorKind.AUTH_OLD_REVISION.error()
    for host in cluster.hosts:
        for caller in (alice, root):
            assert await error_of(host, "put", put, caller) == old
            assert await error_of(host, "range", t.RangeRequest(b"a"), caller) == old
    # As in etcd, an administrator can keep using the old token.
    await cluster[0].call("role_delete", t.AuthRoleDeleteRequest("new"), root)
    alice = await log_in(cluster[2], "alice")
    await cluster[0].put(b"a", b"", caller=alice)
    await asyncio.sleep(61.0)
    assert await error_of(cluster[0], "put", put, alice) == ErrorKind.INVALID_AUTH_TOKEN.error()
