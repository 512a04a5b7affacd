"""No member honors a permission after its revocation is acknowledged."""

import asyncio
from contextlib import nullcontext, suppress
from typing import Any

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.context import ANONYMOUS_CALLER
from raft.types import NO_NODE
from tests.kvstore.member.node.revocations import KEY, READ_HERE, outcome, prepare
from tests.kvstore.member.rpc.keyring import WRITE, enable
from tests.kvstore.member.rpc.watch_stream import Stream
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario, scenario

LATE_SECONDS = 0.05
ELECTION_SECONDS = 1.0
TXN_HERE = t.TxnRequest(success=[t.RequestOp(request_range=READ_HERE)])
REVOCATIONS: list[tuple[str, Any]] = [
    ("user_revoke_role", t.AuthUserRevokeRoleRequest("alice", "alice")),
    ("role_revoke_permission", t.AuthRoleRevokePermissionRequest("alice", KEY)),
    ("role_grant_permission", t.AuthRoleGrantPermissionRequest("alice", t.Permission(WRITE, KEY))),
    ("user_delete", t.AuthUserDeleteRequest("alice")),
    ("user_change_password", t.AuthUserChangePasswordRequest("alice", "another")),
]


async def lag(cluster: Cluster) -> Host:
    """Return a follower that receives the leader's messages with a delay."""
    leader = await cluster.wait_leader()
    late = (await cluster.followers())[-1]
    cluster.wire.slow(leader.known_id, late.known_id, LATE_SECONDS)
    return late


@pytest.mark.parametrize(("method", "request_"), REVOCATIONS)
def test_revoked_permission_is_not_honored(method: str, request_: Any) -> None:
    async def revoke(cluster: Cluster) -> None:
        root, alice = await prepare(cluster)
        await lag(cluster)
        for member in cluster.hosts:
            assert await outcome(member, "range", READ_HERE, alice) is None
        streams = [Stream(host, alice) for host in cluster.hosts]
        for stream in streams:
            request = t.WatchCreateRequest(KEY, start_revision=1)
            stream.ask(t.WatchRequest(create_request=request))
        await (await cluster.followers())[0].call(method, request_, caller=root)
        for host, stream in zip(cluster.hosts, streams, strict=True):
            # A password change ends the whole stream.
            with suppress(KvError) if method == "user_change_password" else nullcontext():
                stream.take()
            assert not any(taken.events for taken in stream.responses)
            for call, local in (("range", READ_HERE), ("txn", TXN_HERE)):
                assert await outcome(host, call, local, alice) is not None

    run_scenario(revoke, 1)


@scenario(1)
async def test_every_call_is_checked_once_authentication_is_enabled(cluster: Cluster) -> None:
    await cluster[0].put(KEY, b"v")
    await cluster.wait_equal()
    late = await lag(cluster)
    await enable(await cluster.wait_leader())
    stream = Stream(late, ANONYMOUS_CALLER)
    stream.create(KEY)
    no_user = ErrorKind.USER_EMPTY.error()
    for call, local in (("range", READ_HERE), ("txn", TXN_HERE)):
        assert await outcome(late, call, local, ANONYMOUS_CALLER) == no_user
    (rejected,) = await stream.wait_responses(1)
    assert rejected.canceled


@scenario(1)
async def test_reconnected_member_does_not_honor_revoked_permissions(
    cluster: Cluster,
) -> None:
    root, alice = await prepare(cluster)
    leader = await cluster.wait_leader()
    late = (await cluster.followers())[-1]
    cluster.wire.isolate(late.known_id)
    await cluster.wait(lambda: late.node.driver.is_leaderless)
    began = cluster.loop.now
    await leader.call("user_delete", t.AuthUserDeleteRequest("alice"), caller=root)
    assert cluster.loop.now - began < 1.2 * ELECTION_SECONDS
    # As in etcd, an isolated member uses the permissions that it has.
    assert await outcome(late, "range", READ_HERE, alice) is None
    cluster.wire.heal()
    for other in cluster.hosts:
        cluster.wire.slow(other.known_id, late.known_id, LATE_SECONDS)
    await cluster.wait(lambda: late.node.driver.leader != NO_NODE)
    assert await outcome(late, "range", READ_HERE, alice) is not None


async def fall_behind(cluster: Cluster) -> Host:
    """Partition a member while the others write more than it can catch up on quickly."""
    await cluster[0].put(KEY, b"v")
    await cluster.wait_equal()
    late = (await cluster.followers())[-1]
    cluster.wire.isolate(late.known_id)
    await cluster.wait(lambda: late.node.driver.is_leaderless)
    leader = await cluster.wait_leader()
    for number in range(100):
        await leader.put(b"b%d" % number, bytes(200_000))
    return late


async def come_back(cluster: Cluster, late: Host) -> None:
    """Reconnect the member, and deliver its missing entries after a delay."""
    cluster.wire.heal()
    for other in cluster.hosts:
        if other is not late:
            cluster.wire.slow(other.known_id, late.known_id, LATE_SECONDS)
    await cluster.wait(lambda: late.node.driver.leader != NO_NODE)


@scenario(1)
async def test_reconnected_member_requires_authentication(cluster: Cluster) -> None:
    late = await fall_behind(cluster)
    await enable(await cluster.wait_leader())
    await asyncio.sleep(5)  # Virtual time, so that no notification is still in flight.
    assert await outcome(late, "range", READ_HERE, ANONYMOUS_CALLER) is None
    await come_back(cluster, late)
    assert not late.machine.auth.enabled
    assert await outcome(late, "range", READ_HERE, ANONYMOUS_CALLER) is not None


@scenario(1)
async def test_without_authentication_a_member_serves_while_catching_up(
    cluster: Cluster,
) -> None:
    late = await fall_behind(cluster)
    await come_back(cluster, late)
    assert await outcome(late, "range", READ_HERE, ANONYMOUS_CALLER) is None
    leader = await cluster.wait_leader()
    assert late.machine.store.revision < leader.machine.store.revision


@scenario(1)
async def test_restarted_member_does_not_honor_revoked_permissions(
    cluster: Cluster,
) -> None:
    root, alice = await prepare(cluster)
    leader = await cluster.wait_leader()
    late = (await cluster.followers())[-1]
    await late.stop()
    await leader.call("user_delete", t.AuthUserDeleteRequest("alice"), caller=root)
    await late.start()
    assert await outcome(late, "range", READ_HERE, alice) is not None


@scenario(1)
async def test_acknowledgment_waits_a_bounded_time_for_a_frozen_member(
    cluster: Cluster,
) -> None:
    root, alice = await prepare(cluster)
    (await cluster.followers())[-1].pause(3 * ELECTION_SECONDS)
    began = cluster.loop.now
    other = (await cluster.followers())[0]
    await other.call("user_delete", t.AuthUserDeleteRequest("alice"), caller=root)
    assert ELECTION_SECONDS <= cluster.loop.now - began < 2 * ELECTION_SECONDS
    assert await outcome(other, "range", READ_HERE, alice) is not None


@scenario(1)
async def test_leaderless_member_that_lacks_a_revocation_rejects_calls(
    cluster: Cluster,
) -> None:
    root, alice = await prepare(cluster)
    late = (await cluster.followers())[-1]
    cluster.wire.isolate(late.known_id)
    # It was notified of the revocation, but partitioned before it received the entry.
    late.run(late.node.coordination.revocations.note, late.machine.applied_index + 1)
    began = cluster.loop.now
    unknown = ErrorKind.RIGHTS_UNKNOWN.error()
    assert await outcome(late, "range", READ_HERE, alice) == unknown
    assert cluster.loop.now - began < 1.2 * ELECTION_SECONDS
    await cluster.wait(lambda: late.node.driver.is_leaderless)
    assert await outcome(late, "range", READ_HERE, root) == unknown
    cluster.wire.heal()
    await cluster[0].put(KEY, b"w", caller=root)
    await cluster.wait(lambda: not late.node.coordination.revocations.pending)
    assert await outcome(late, "range", READ_HERE, alice) is None


@scenario(1)
async def test_watch_waits_until_permissions_are_current(cluster: Cluster) -> None:
    root, alice = await prepare(cluster)
    late = (await cluster.followers())[-1]
    cluster.wire.isolate(late.known_id)
    late.run(late.node.coordination.revocations.note, late.machine.applied_index + 1)
    stream = Stream(late, alice)
    stream.create(KEY)
    deadline = cluster.loop.now + 3 * ELECTION_SECONDS
    await cluster.wait(lambda: cluster.loop.now > deadline)
    assert stream.take() == []
    cluster.wire.heal()
    await cluster[0].put(b"not watched", b"w", caller=root)
    assert not (await stream.wait_responses(1))[0].canceled


@scenario(1)
async def test_calls_do_not_wait_for_a_quorum_if_nothing_was_revoked(
    cluster: Cluster,
) -> None:
    _, alice = await prepare(cluster)
    one, *others = cluster.hosts
    for other in others:
        other.crash()
    await cluster.wait(lambda: one.node.driver.is_leaderless)
    began = cluster.loop.now
    stream = Stream(one, alice)
    stream.ask(t.WatchRequest(create_request=t.WatchCreateRequest(KEY, start_revision=1)))
    assert await outcome(one, "range", READ_HERE, alice) is None
    assert len(await stream.wait_responses(2)) == 2
    assert cluster.loop.now - began < LATE_SECONDS
    for other in others:
        await other.start()


@scenario(1)
async def test_member_that_cannot_catch_up_in_time_returns_an_error(cluster: Cluster) -> None:
    root, alice = await prepare(cluster)
    late = (await cluster.followers())[-1]
    cluster.wire.isolate(late.known_id)
    await cluster.wait(lambda: late.node.driver.is_leaderless)
    leader = await cluster.wait_leader()
    await leader.call("user_delete", t.AuthUserDeleteRequest("alice"), caller=root)
    cluster.wire.heal()
    await cluster.wait(lambda: late.node.driver.leader != NO_NODE)
    # The partition is one-way: it receives from the leader but cannot send.
    cluster.wire.cut(late.known_id, leader.known_id)
    assert await outcome(late, "range", READ_HERE, alice) is not None
    cluster.wire.heal()
