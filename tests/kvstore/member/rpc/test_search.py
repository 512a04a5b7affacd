"""Children, Search and Revisions on a cluster: failover, permissions and limits."""

import asyncio
from contextlib import aclosing
from typing import TYPE_CHECKING
from unittest.mock import patch

import pytest

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.member.rpc.search import SEARCH_SECONDS_MAX, SEARCHES_MAX, TEXT_BYTES_MAX
from kvstore.util.time_slicing import CountedBudget, RoundRobin
from tests.kvstore.member.rpc.keyring import READ, WRITE, add_user, enable, log_in
from tests.support.host import EPOCH_SECONDS, Host
from tests.support.scenario import scenario

if TYPE_CHECKING:
    from tests.support.cluster import Cluster


async def search(
    host: Host, request: t.SearchRequest, caller: CallContext = ANONYMOUS_CALLER
) -> list[t.SearchResponse]:
    """Collect all responses of a search."""

    async def collect() -> list[t.SearchResponse]:
        async with aclosing(host.service.search(request, caller)) as responses:
            return [response async for response in responses]

    assert host.process is not None
    result: list[t.SearchResponse] = await host.process.spawn(collect())
    return result


async def hits(
    host: Host, request: t.SearchRequest, caller: CallContext = ANONYMOUS_CALLER
) -> list[bytes]:
    return sorted(hit.key for chunk in await search(host, request, caller) for hit in chunk.hits)


async def error_of(
    host: Host, request: t.SearchRequest, caller: CallContext = ANONYMOUS_CALLER
) -> KvError:
    with pytest.raises(KvError) as raised:
        await search(host, request, caller)
    return raised.value


async def names(
    host: Host, prefix: bytes, caller: CallContext = ANONYMOUS_CALLER
) -> list[tuple[bytes, int]]:
    result = await host.call("children", t.ChildrenRequest(prefix), caller)
    return [(child.name, child.keys) for child in result.children]


@scenario()
async def test_each_member_serves_after_a_restart_and_leader_change(
    cluster: Cluster,
) -> None:
    leader = await cluster.wait_leader()
    for key in (b"app/a", b"app/b/1", b"app/b/2", b"top"):
        await leader.put(key, b"a word")
    leader.crash()
    await cluster.wait(lambda: any(host.leads for host in cluster.hosts))
    await leader.start()
    for host in cluster.hosts:
        assert await names(host, b"") == [(b"app/", 3), (b"top", 0)]
        assert await names(host, b"app/") == [(b"app/a", 0), (b"app/b/", 2)]
        assert await hits(host, t.SearchRequest(b"word", b"app/")) == [
            b"app/a", b"app/b/1", b"app/b/2",
        ]  # fmt: skip
        result = await host.call("revisions", t.RevisionsRequest())
        assert (result.current.revision, result.oldest.revision) == (5, 1)
        assert result.current.time >= EPOCH_SECONDS * 1000
        before = await host.call("revisions", t.RevisionsRequest(result.current.time - 1))
        assert before.asked.revision < 5


@scenario(size=1, bcrypt_cost=4)
async def test_user_sees_only_readable_keys(cluster: Cluster) -> None:
    host = cluster[0]
    for key in (b"app/a", b"app/b/1", b"base/x", b"base/y"):
        await host.put(key, b"secret")
    await add_user(host, "reader", (READ, b"app/", b"app0"), (READ, b"base/y", b""))
    await add_user(host, "writer", (WRITE, b"app/", b"app0"))
    await enable(host)
    reader, writer = await log_in(host, "reader"), await log_in(host, "writer")
    assert await names(host, b"", reader) == [(b"app/", 2), (b"base/", 1)]
    assert await names(host, b"base/", reader) == [(b"base/y", 0)]
    everywhere = t.SearchRequest(b"secret")
    assert await hits(host, everywhere, reader) == [b"app/a", b"app/b/1", b"base/y"]
    chunks = await search(host, t.SearchRequest(b"a", place=t.SearchPlace.KEYS), reader)
    assert chunks[0].total == 3
    denied = ErrorKind.PERMISSION_DENIED.error()
    for caller, prefix in ((reader, b"base/x"), (writer, b"")):
        with pytest.raises(KvError) as raised:
            await names(host, prefix, caller)
        assert raised.value == denied
        assert await error_of(host, t.SearchRequest(b"secret", prefix), caller) == denied
    assert await error_of(host, everywhere) == ErrorKind.USER_EMPTY.error()


@scenario(size=1)
async def test_concurrent_searches_are_bounded_and_end_on_disconnect(cluster: Cluster) -> None:
    host = cluster[0]
    await host.put(b"k", b"v")
    request = t.SearchRequest(b"v")

    async def fill() -> None:
        others = [host.service.search(request, ANONYMOUS_CALLER) for _ in range(SEARCHES_MAX)]
        for other in others:
            await anext(other)
        with pytest.raises(KvError, match="searches are already running") as raised:
            await anext(host.service.search(request, ANONYMOUS_CALLER))
        assert raised.value.code is Code.RESOURCE_EXHAUSTED
        assert host.machine.store.pins == SEARCHES_MAX
        await others[0].aclose()
        async with aclosing(host.service.search(request, ANONYMOUS_CALLER)) as another:
            assert (await anext(another)).total == 1
        waiting = asyncio.create_task(anext(others[1]))
        await asyncio.sleep(0)
        waiting.cancel()
        await asyncio.wait([waiting])
        for other in others:
            await other.aclose()
        assert not host.machine.store.is_pinned

    assert host.process is not None
    await host.process.spawn(fill())
    assert await hits(host, request) == [b"k"]


@scenario(size=1)
async def test_search_held_open_by_a_slow_client_times_out(cluster: Cluster) -> None:
    host = cluster[0]
    for number in range(600):
        await host.put(b"%d" % number, b"v")

    async def read_slowly() -> None:
        async with aclosing(
            host.service.search(t.SearchRequest(b"v"), ANONYMOUS_CALLER)
        ) as responses:
            await anext(responses)
            await asyncio.sleep(SEARCH_SECONDS_MAX + 1)
            # Compacted history can be swept although the client read nothing.
            assert not host.machine.store.is_pinned
            async for _ in responses:
                pass

    assert host.process is not None
    # Each slice ends at its first budget check.
    budgets = patch.object(RoundRobin, "new_budget", lambda _: CountedBudget(1))
    with budgets, pytest.raises(KvError, match="longer than 60 s"):
        await host.process.spawn(read_slowly())
    assert not host.machine.store.is_pinned


@scenario(size=1)
async def test_invalid_requests_are_rejected(cluster: Cluster) -> None:
    host = cluster[0]
    assert "string is empty" in (await error_of(host, t.SearchRequest())).message
    long = bytes(TEXT_BYTES_MAX + 1)
    assert "1024 bytes" in (await error_of(host, t.SearchRequest(long))).message
    assert "keys, values" in (await error_of(host, t.SearchRequest(b"x", place=9))).message
    assert await search(host, t.SearchRequest(long[1:]))
    future = ErrorKind.FUTURE_REVISION.error()
    assert await error_of(host, t.SearchRequest(b"x", revision=99)) == future
    for method, request, text in (
        ("children", t.ChildrenRequest(separator=long), "1024 bytes"),
        ("children", t.ChildrenRequest(revision=99), future.message),
        ("history", t.HistoryRequest(), "key is not provided"),
        ("revisions", t.RevisionsRequest(revision=99), future.message),
    ):
        with pytest.raises(KvError, match=text):
            await host.call(method, request)


@scenario(size=1)
async def test_compaction_error_names_the_oldest_revision(cluster: Cluster) -> None:
    host = cluster[0]
    for number in range(4):
        await host.put(b"k", b"%d" % number)
        await asyncio.sleep(1)
    await host.call("compact", t.CompactionRequest(4))
    oldest = (await host.call("revisions", t.RevisionsRequest())).oldest
    assert oldest.revision == 4
    hint = "revision 4, written at 2023-11-14T22:13:2"
    for method, request in (
        ("range", t.RangeRequest(b"k", revision=3)),
        ("children", t.ChildrenRequest(revision=3)),
        ("revisions", t.RevisionsRequest(revision=3)),
        ("revisions", t.RevisionsRequest(oldest.time - 1)),
    ):
        with pytest.raises(KvError) as raised:
            await host.call(method, request)
        assert raised.value == ErrorKind.COMPACTED.error()
        assert raised.value.hint.startswith(hint)
    search_error = await error_of(host, t.SearchRequest(b"k", revision=3))
    assert search_error.hint.startswith(hint)
    result = await host.call("revisions", t.RevisionsRequest(oldest.time))
    assert result.asked == oldest


@scenario()
async def test_leaderless_member_serves_serializable_reads(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    await leader.put(b"k", b"v")
    cluster.wire.isolate(leader.member_id)
    await cluster.wait(lambda: not leader.leads)
    assert await hits(leader, t.SearchRequest(b"v", serializable=True)) == [b"k"]
    for method, request in (
        ("children", t.ChildrenRequest(serializable=True)),
        ("history", t.HistoryRequest(b"k", serializable=True)),
        ("revisions", t.RevisionsRequest(serializable=True)),
    ):
        await leader.call(method, request)
        request.serializable = False
        with pytest.raises(KvError) as raised:
            await leader.call(method, request)
        assert raised.value.code in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED)
