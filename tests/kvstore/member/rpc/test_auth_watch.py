"""Watch authorization, at creation and after auth changes."""

import pytest

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.rpc.context import CallContext
from tests.kvstore.member.rpc.keyring import READ, READWRITE, add_user, enable, log_in, password_of
from tests.kvstore.member.rpc.lock_clients import Observing, lock, settle
from tests.kvstore.member.rpc.watch_stream import Stream
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

DENIED = "rpc error: code = PermissionDenied desc = etcdserver: permission denied"


@scenario(1)
async def test_unreadable_range_is_rejected_and_the_stream_survives(
    cluster: Cluster,
) -> None:
    await add_user(cluster[0], "alice", (READ, b"a", b"b"), (READ, b"p", b""))
    root = await enable(cluster[0])
    stream = Stream(cluster[1], await log_in(cluster[0], "alice"))
    # Open-ended, starting at the empty key, and exceeding a single-key permission.
    for key, end in ((b"p", b"\0"), (b"", b""), (b"p", b"q"), (b"a", b"c")):
        stream.create(key, end)
    stream.create(b"a", b"b")
    # Responses keep request order, even if earlier requests were checked twice.
    stream.ask(t.WatchRequest(cancel_request=t.WatchCancelRequest(0)))
    responses = await stream.wait_responses(6)
    for rejected in responses[:4]:
        assert (rejected.watch_id, rejected.created, rejected.canceled) == (-1, True, True)
        assert rejected.cancel_reason == DENIED
        assert rejected.header is not None
        assert rejected.header.revision == 1
    assert (responses[4].created, responses[4].canceled, responses[4].watch_id) == (True, False, 0)
    assert responses[5].canceled
    await cluster[0].put(b"b", b"secret", caller=root)
    await cluster.wait_equal()
    assert len(stream.take()) == 6


@scenario(1)
async def test_watch_with_missing_or_invalid_token_is_rejected(cluster: Cluster) -> None:
    await enable(cluster[0])
    for caller, reason in (
        (CallContext(), "rpc error: code = InvalidArgument desc = etcdserver: user name is empty"),
        (
            CallContext(token="nonsense.1"),
            "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token",
        ),
    ):
        stream = Stream(cluster[2], caller)
        stream.create(b"a")
        assert (await stream.wait_responses(1))[0].cancel_reason == reason


@scenario(1, 2)
async def test_no_events_after_permission_is_revoked(cluster: Cluster) -> None:
    await add_user(cluster[0], "alice", (READWRITE, b"a", b"b"))
    await add_user(cluster[0], "bob", (READWRITE, b"a", b"b"))
    root = await enable(cluster[0])
    alice = Stream(cluster[1], await log_in(cluster[0], "alice"))
    bob = Stream(cluster[1], await log_in(cluster[0], "bob"))
    for stream in (alice, bob):
        stream.create(b"a", b"b")
        await stream.wait_responses(1)
    await cluster[0].put(b"a1", b"", caller=root)
    for stream in (alice, bob):
        await stream.wait_responses(2)
    await cluster[0].call("user_revoke_role", t.AuthUserRevokeRoleRequest("alice", "alice"), root)
    await cluster[0].put(b"a2", b"secret", caller=root)
    await cluster.wait_equal()
    await cluster.wait(lambda: alice.take()[-1].canceled)
    last = alice.responses[-1]
    assert (last.watch_id, last.canceled, last.cancel_reason) == (0, True, DENIED)
    assert sum(len(response.events) for response in alice.responses) == 1
    assert [event.kv.key for event in (await bob.wait_responses(3))[2].events if event.kv] == [
        b"a2"
    ]


@scenario(1)
async def test_recreated_user_inherits_no_watch(cluster: Cluster) -> None:
    await add_user(cluster[0], "alice", (READWRITE, b"a", b"b"))
    root = await enable(cluster[0])
    stream = Stream(cluster[1], await log_in(cluster[0], "alice"))
    stream.create(b"a", b"b")
    await stream.wait_responses(1)
    # All of this happens between two takes.
    call = cluster[0].call
    await call("user_delete", t.AuthUserDeleteRequest("alice"), root)
    await call("user_add", t.AuthUserAddRequest("alice", password_of("alice")), root)
    await call("user_grant_role", t.AuthUserGrantRoleRequest("alice", "alice"), root)
    await cluster[0].put(b"a1", b"secret", caller=root)
    await cluster.wait_equal()
    last = (await stream.wait_responses(2))[1]
    assert (last.canceled, last.events) == (True, [])


@scenario(1)
async def test_enabling_auth_ends_anonymous_streams_as_unavailable(cluster: Cluster) -> None:
    watching, empty = Stream(cluster[1], CallContext()), Stream(cluster[1], CallContext())
    watching.create(b"a")
    await watching.wait_responses(1)
    woken = watching.woken
    root = await enable(cluster[0])
    await cluster.wait(lambda: watching.woken > woken)
    await cluster[0].put(b"a", b"secret", caller=root)
    await cluster.wait_equal()
    # A new watcher on an old stream must not be rejected either, which would be final.
    empty.create(b"b")
    for stream in (watching, empty):
        with pytest.raises(KvError, match="log in and resume") as ended:
            stream.take()
        assert ended.value.code is Code.UNAVAILABLE


@scenario(1)
async def test_only_streams_requiring_a_leader_end_without_one(
    cluster: Cluster,
) -> None:
    follower = (await cluster.followers())[0]
    demanding = Stream(follower, CallContext(has_leader=True))
    waiting = Stream(follower, CallContext())
    cluster.wire.isolate(follower.member_id)
    before = cluster.loop.now
    woken = demanding.woken
    await cluster.wait(lambda: demanding.woken > woken)
    assert cluster.loop.now - before >= 3.0
    with pytest.raises(KvError) as ended:
        demanding.take()
    assert ended.value == ErrorKind.NO_LEADER.error()
    assert waiting.take() == []
    cluster.wire.heal()


@scenario(1)
async def test_revocation_ends_a_lock_wait_and_cleans_up(
    cluster: Cluster,
) -> None:
    await add_user(cluster[0], "alice", (READWRITE, b"lock/", b"lock0"))
    root = await enable(cluster[0])
    alice = await log_in(cluster[0], "alice")
    held = await lock(cluster[1], b"lock", 0, root).won()
    waits = [lock(host, b"lock", 0, alice) for host in cluster.hosts]
    observing = Observing(cluster[2], b"lock", alice)
    await cluster.wait(lambda: len(cluster[0].machine.lessor) == 1 + len(waits))
    await settle(cluster)
    revoke = t.AuthUserRevokeRoleRequest("alice", "alice")
    await cluster[0].call("user_revoke_role", revoke, root)
    denied = (Code.UNKNOWN, ErrorKind.PERMISSION_DENIED.message)
    assert [await wait.error() for wait in waits] == [denied] * len(waits)
    await settle(cluster)
    assert observing.error == KvError(*denied)
    read = await cluster[0].call("range", t.RangeRequest(b"lock/", b"lock0"), root)
    assert [kv.key for kv in read.kvs] == [held.key]
    assert len(cluster[0].machine.lessor) == 1
    assert all(len(host.service.handlers.waiters) == 0 for host in cluster.hosts)
