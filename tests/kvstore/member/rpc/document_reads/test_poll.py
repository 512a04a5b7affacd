"""Calls for a view reply exactly once, however they end."""

import asyncio
from collections.abc import Callable
from typing import Any
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.errors import Code, ErrorKind
from kvstore.member.node.sliced_task import DELIVERIES_MAX, QUEUED_DELIVERIES_MAX
from kvstore.member.rpc.context import ANONYMOUS_CALLER
from kvstore.member.rpc.document_reads.poll import WAIT_MS_MAX
from kvstore.member.rpc.document_reads.snapshot import Snapshot
from kvstore.member.rpc.document_reads.views import SharedView
from kvstore.member.rpc.waiter import Tasks
from tests.kvstore.member.rpc.rollouts.support import SHOP, upgraded, values_of, view
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario, scenario


def poll(
    host: Host, revision: int, reply: Callable[[Any], None], wait_ms: int = 9000
) -> Callable[[], None]:
    request = t.ConfigViewRequest(SHOP, revision, "", wait_ms)
    cancel: Callable[[], None] = host.run(
        host.service.config_view, request, ANONYMOUS_CALLER, reply
    )
    return cancel


@scenario(size=1)
async def test_unchanged_view_needs_no_task(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await host.put(b"shop/a", b"1")
    first = await view(host)
    other = await host.put(b"other", b"1")
    with mock.patch.object(Tasks, "start", side_effect=AssertionError):
        second = await view(host)
    assert second.layers is first.layers
    assert second.header is not None
    assert other.header is not None
    assert second.header.revision == other.header.revision


@scenario()
async def test_polls_share_one_load_and_reply_over_several_iterations(cluster: Cluster) -> None:
    await upgraded(cluster)
    host = (await cluster.followers())[0]
    revision, count = (await view(host)).revision, 10 * DELIVERIES_MAX
    replies: list[Any] = []
    seen_by_next_iteration: list[int] = []

    def reply(response: Any) -> None:
        if not replies:
            cluster.loop.call_soon(lambda: seen_by_next_iteration.append(len(replies)))
        replies.append(response)

    for _ in range(count):
        poll(host, revision, reply)
    await asyncio.sleep(1)
    assert not replies
    with mock.patch.object(Snapshot, "load", autospec=True, side_effect=Snapshot.load) as load:
        await host.put(b"shop/a", b"1")
        await asyncio.sleep(10)
    assert [values_of(each) for each in replies] == [{b"shop/a": b"1"}] * count
    assert load.call_count == 1
    assert seen_by_next_iteration[0] <= 3 * DELIVERIES_MAX


@scenario()
async def test_poll_ends_once_on_cancellation_timeout_or_shutdown(cluster: Cluster) -> None:
    await upgraded(cluster)
    host = (await cluster.followers())[0]
    revision = (await view(host)).revision
    replies: list[Any] = []
    host.run(poll(host, revision, replies.append))
    cancel_waiting = poll(host, revision, replies.append)
    cancel_finished = poll(host, revision, replies.append, 1000)
    poll(host, revision, replies.append)
    await asyncio.sleep(0.5)
    host.run(cancel_waiting)
    await asyncio.sleep(1)
    host.run(cancel_finished)
    await host.stop()
    await host.start()
    await asyncio.sleep(10)
    early, waiting, timed_out, stopped = replies
    assert early == waiting == ErrorKind.CANCELED.error()
    assert timed_out.revision == revision
    assert stopped == ErrorKind.STOPPED.error()


@scenario(size=1)
async def test_wait_is_bounded(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    replies: list[Any] = []
    poll(host, 0, replies.append, WAIT_MS_MAX + 1)
    poll(host, 0, replies.append, WAIT_MS_MAX)
    await asyncio.sleep(1)
    assert (replies[0].code, replies[1].revision) == (Code.INVALID_ARGUMENT, 1)


def test_bug_is_reported_without_its_message(caplog: pytest.LogCaptureFixture) -> None:
    async def work(cluster: Cluster) -> None:
        host = await upgraded(cluster)
        replies: list[Any] = []
        with mock.patch.object(SharedView, "values", side_effect=ValueError("hunter2")):
            poll(host, 0, replies.append)
            await asyncio.sleep(1)
        assert [each.code for each in replies] == [Code.INTERNAL]

    run_scenario(work, 1, size=1)
    assert "ValueError" in caplog.text
    assert "hunter2" not in caplog.text


@scenario(size=1)
async def test_polls_of_many_services_share_one_limit_per_iteration(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    replies: list[Any] = []
    replies_in_iteration: list[int] = []

    def count_since(first: int) -> None:
        replies_in_iteration.append(len(replies) - first)

    def reply(response: Any) -> None:
        cluster.loop.call_soon(count_since, len(replies))
        replies.append(response)

    revision = (await view(host)).revision
    for number in range(400):
        reporter = t.Reporter([b"shop/", b"service%d/" % (number % 20)])
        request = t.ConfigViewRequest(reporter, revision, "", 9000)
        host.run(host.service.config_view, request, ANONYMOUS_CALLER, reply)
    await asyncio.sleep(1.0)
    assert not replies
    await host.put(b"shop/a", b"1")
    await asyncio.sleep(1.0)
    assert [each.revision for each in replies] == [revision + 1] * 400
    # A count ends during the next iteration, so it can include parts of two.
    assert max(replies_in_iteration) <= 2 * QUEUED_DELIVERIES_MAX
