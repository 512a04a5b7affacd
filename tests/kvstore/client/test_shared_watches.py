"""A client's watches share one connection without blocking or ending each other."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from kvstore.client.transport.sync import Transport
from kvstore.client.transport.sync_bridge import run
from kvstore.client.watch import multiplexer, shared_stream
from kvstore.client.watch.multiplexer import Feed, Multiplexer
from kvstore.client.watch.shared_stream import SharedConnection
from kvstore.errors import ErrorKind
from tests.kvstore.client.shared_member import WAIT_SECONDS, SharedMember

A = "http://a:1"
B = "http://b:1"


def error_body(kind):
    return f'{{"code":{kind.code},"message":"{kind.message}"}}'


async def next_revision(changes):
    async with asyncio.timeout(WAIT_SECONDS):
        return (await anext(changes)).revision


async def test_watches_share_one_connection_and_close_independently(db, script):
    member = SharedMember()
    script.on(A, member)
    watches = [db.watch(f"{number}/") for number in range(20)]
    for each in watches:
        await each.__aenter__()
    assert len(script._sockets) == 1
    for number in reversed(range(20)):
        member.change(number, 5 + number)
    assert [await next_revision(each) for each in watches] == list(range(5, 25))
    watches[3].close()
    assert await member.canceled() == 3
    member.change(3, 30)
    member.change(4, 31)
    assert await next_revision(watches[4]) == 31
    for each in watches:
        each.close()
    # The fake member's thread exits when the connection closes.
    await asyncio.to_thread(script.finish)


@pytest.mark.parametrize("is_closed_first", [False, True])
def test_watch_closed_immediately_opens_no_connection(script, monkeypatch, is_closed_first):
    script.on(A, script.silence)
    transport = Transport([A], 5)
    started: list[Callable[[Any], Coroutine[Any, Any, None]]] = []
    monkeypatch.setattr(transport, "start", started.append)
    wire = SharedConnection(transport, transport.endpoints[0])
    steps = [lambda: run(wire.send("/v3/watch", b"{}", {})), wire.close]
    # Another thread may close the watch before its request is sent.
    for step in reversed(steps) if is_closed_first else steps:
        step()
    [read] = started
    run(read(None))
    assert not script._sockets


async def test_all_watches_resume_on_another_member(db, script):
    members = SharedMember(), SharedMember()
    script.on(A, members[0])
    script.on(B, members[1])
    async with db.watch("0/") as first, db.watch("1/") as second:
        members[0].change(0, 7)
        assert await next_revision(first) == 7
        members[0].drop()
        waiting = asyncio.gather(next_revision(first), next_revision(second))
        for number in range(2):
            members[1].change(number, (await members[1].created())["start_revision"])
        assert list(await waiting) == [8, 5]


async def test_slow_watch_is_canceled_alone_and_resumes(db, script, monkeypatch):
    monkeypatch.setattr(multiplexer, "HELD_BYTES_MAX", 10_000)
    monkeypatch.setattr(shared_stream, "SLOW_CONSUMER_SECONDS", 0)
    members = SharedMember(), SharedMember()
    script.on(A, members[0])
    script.on(B, members[1])
    async with db.watch("slow/") as slow, db.watch("quick/") as quick:
        for revision in range(5, 15):
            members[0].change(0, revision, "x" * 3000)
        members[0].change(1, 20)
        assert await next_revision(quick) == 20
        assert await members[0].canceled() == 0
        held = [await next_revision(slow) for _ in range(3)]
        assert held == [5, 6, 7]
        waiting = asyncio.create_task(next_revision(slow))
        assert (await members[1].created())["start_revision"] == 8
        members[1].change(0, 8)
        assert await waiting == 8
        members[0].change(1, 21)
        assert await next_revision(quick) == 21


async def test_token_refresh_moves_all_watches_to_a_new_stream(new_store, script, http_response):
    db = new_store(user="ann", password="pw")
    members = SharedMember(), SharedMember(), SharedMember()
    rejected = http_response(error_body(ErrorKind.INVALID_AUTH_TOKEN), 401)
    token = http_response('{"token":"t2"}')
    script.on(A, http_response('{"token":"t1"}'), rejected, token, http_response('{"header":{}}'))
    script.on(A, members[0])
    async with db.watch("0/") as first:
        assert b"Bearer, t1\r\n" in members[0].opening
        await db.put("k", "v")
        script.on(A, members[1])
        script.on(B, members[2])
        async with db.watch("1/"):
            waiting = asyncio.create_task(next_revision(first))
            await members[2].created()
            members[2].change(0, 9)
            assert await waiting == 9
        assert all(b"Bearer, t2\r\n" in each.opening for each in members[1:])


async def test_watches_use_dedicated_streams_if_websockets_ignore_the_token(
    new_store, script, http_response, stream
):
    db = new_store(user="ann", password="pw")
    member = SharedMember(rejection=ErrorKind.INVALID_AUTH_TOKEN.message)
    script.on(A, http_response('{"token":"t1"}'))
    script.on(A, member)
    for _ in range(2):
        script.on(A, stream('{"result":{"created":true}}'), script.silence)
    async with db.watch("0/"), db.watch("1/"):
        assert len(script._sockets) == 4


# --- Without connections --------------------------------------------------------------------------


def created(watch_id):
    return b'{"result":{"watch_id":"%d","created":true}}' % watch_id


def event(watch_id):
    return b'{"result":{"watch_id":%d,"events":[{}]}}' % watch_id


def progress(revision):
    return b'{"result":{"header":{"revision":"%d"},"watch_id":"-1"}}' % revision


def new_feed():
    return Feed(lambda: None, 0)


@pytest.fixture
def watches():
    """Return a multiplexer and the drained feeds of watches 0 and 1."""
    found = Multiplexer()
    feeds = new_feed(), new_feed()
    for number, feed in enumerate(feeds):
        found.create(feed, b"{}")
        found.receive(created(number))
        feed.take(0)
    found.outbox.clear()
    return found, feeds


def test_create_responses_are_matched_to_requests_in_order(watches):
    found, _ = watches
    rejected, closed, last = new_feed(), new_feed(), new_feed()
    for each in (rejected, closed, last):
        found.create(each, b"{}")
    found.close(closed)
    found.outbox.clear()
    rejection = b'{"result":{"watch_id":"-1","created":true,"canceled":true}}'
    assert found.receive(rejection) is rejected
    assert rejected.take(0) == rejection
    found.receive(created(5))
    assert found.outbox == [b'{"cancel_request":{"watch_id":5}}']
    assert found.receive(created(6)) is last
    assert found.receive(event(6)) is last


def test_garbage_collected_watch_is_canceled_once_at_its_next_event():
    found = Multiplexer()
    found.create(new_feed(), b"{}")
    # The test held the only reference.
    found.receive(created(7))
    found.outbox.clear()
    assert not found.is_used
    for _ in range(2):
        assert found.receive(event(7)) is None
    assert found.outbox == [b'{"cancel_request":{"watch_id":7}}']


def test_compacted_watch_is_canceled_on_the_server(watches):
    found, (feed, _) = watches
    line = b'{"result":{"canceled":true,"compact_revision":"9"}}'
    assert found.receive(line) is feed
    assert found.outbox == [b'{"cancel_request":{}}']


def test_idle_watch_gets_the_previous_progress_revision(watches):
    found, (quiet, busy) = watches
    found.receive(progress(10))
    found.receive(event(1))
    found.receive(progress(20))
    assert quiet.take(0) == b'{"result":{"header":{"revision":"10"}}}'
    assert busy.take(0) == event(1)
    found.receive(progress(30))
    assert busy.take(0) == b'{"result":{"header":{"revision":"20"}}}'


def test_stream_error_reaches_all_watches(watches):
    found, feeds = watches
    line = b'{"error":{"code":14,"message":"etcdserver: no leader"}}'
    found.receive(line)
    assert [feed.take(0) for feed in feeds] == [line, line]


@pytest.mark.parametrize("line", [b"nonsense", b"[]", created(9), b'{"result":7}'])
def test_malformed_line_ends_the_stream(watches, line):
    with pytest.raises(ConnectionError):
        watches[0].receive(line)
