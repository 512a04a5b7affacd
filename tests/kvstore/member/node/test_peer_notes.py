"""Members copy each other's notes in pages, send no table twice, and wait at most a second."""

import asyncio
import math
from collections.abc import Iterator

import msgspec
import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.node import peer_notes
from kvstore.member.node.peer_notes import PULL_SECONDS, WAIT_SECONDS_MAX, Topic
from kvstore.member.node.transport.peers import CallReply
from kvstore.member.rpc.readers.table import RESEND_SECONDS
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.restarts import restart
from tests.support.scenario import run_scenario, scenario

SELECTION = (b"shop/",), "json", False


def read(host: Host, count: int = 1, revision: int | None = 1) -> None:
    for number in range(count):
        client = "", f"10.0.{host.number}.{number}"
        host.run(host.service.handlers.readers.record, client, SELECTION, revision)


async def listing(host: Host) -> t.ConfigReadersResponse:
    response: t.ConfigReadersResponse = await host.call("config_readers", t.ConfigReadersRequest())
    return response


def record_pages(host: Host) -> list[list[tuple[str, object]]]:
    """Return a list that receives each page that a member sends."""
    pages: list[list[tuple[str, object]]] = []
    handler = host.node.peers._handlers["notes.pull"]

    def on_pull(body: bytes, reply: CallReply) -> None:
        def record(response: bytes | KvError) -> None:
            assert isinstance(response, bytes)
            pages.append(msgspec.msgpack.decode(response)[0])
            reply(response)

        handler(body, record)

    host.node.peers.serve("notes.pull", on_pull)
    return pages


def readers_in(pages: list[list[tuple[str, object]]]) -> int:
    return sum(name == "readers" for page in pages for name, _ in page)


@pytest.mark.parametrize(("limit", "value"), [("PAGE_NOTES_MAX", 10), ("PAGE_BYTES", 1000)])
def test_table_is_sent_in_pages_and_not_again_while_its_readers_poll(
    limit: str, value: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peer_notes, limit, value)

    async def work(cluster: Cluster) -> None:
        pages = record_pages(cluster[0])
        read(cluster[0], 35)
        await asyncio.sleep(5 * PULL_SECONDS)
        assert readers_in(pages) >= 2 * 35
        assert max(map(len, pages)) <= 10
        pages.clear()
        for _ in range(3):
            read(cluster[0], 35, revision=2)
            await asyncio.sleep(PULL_SECONDS)
        assert pages
        assert readers_in(pages) == 0
        await restart(cluster, cluster[0])
        assert [each.revision for each in (await listing(cluster[0])).readers] == [2] * 35

    run_scenario(work, 1)


@scenario()
async def test_failure_that_has_ended_does_not_return_after_a_crash(cluster: Cluster) -> None:
    for revision in (None, 1):
        read(cluster[0], revision=revision)
        await asyncio.sleep(PULL_SECONDS + 1)
    assert 3 * PULL_SECONDS < RESEND_SECONDS
    await restart(cluster, cluster[0], is_graceful=False)
    for host in cluster.hosts:
        assert [each.failed for each in (await listing(host)).readers] == [False]


@scenario()
async def test_copies_are_listed_but_not_counted_and_claim_no_completeness(
    cluster: Cluster,
) -> None:
    read(cluster[0], revision=None)
    assert cluster[0].service.handlers.readers.table.count_failing() == 1
    await restart(cluster, cluster[0])
    for host in cluster.hosts:
        response = await listing(host)
        (reader,) = response.readers
        assert reader.failed
        assert response.complete_since > reader.time
        assert host.service.handlers.readers.table.count_failing() == 0


@scenario()
async def test_frozen_peer_delays_a_stop_and_a_start_by_at_most_a_second(cluster: Cluster) -> None:
    host, frozen = await cluster.followers()
    read(host)
    frozen.node.peers.serve("notes.stopping", lambda _body, _reply: None)
    frozen.node.peers.serve("notes.pull", lambda _body, _reply: None)
    began = cluster.loop.now
    await host.stop()
    assert cluster.loop.now - began < WAIT_SECONDS_MAX + 0.2
    await host.start()
    await cluster.wait(lambda: all(map(host.node.view.is_linked, host.node.view.others)))
    began = cluster.loop.now
    for _ in range(2):
        assert len((await listing(host)).readers) == 1
    assert cluster.loop.now - began < WAIT_SECONDS_MAX + 0.2


@scenario()
async def test_unknown_topics_and_malformed_pages_are_skipped(cluster: Cluster) -> None:
    host, later, faulty = cluster.hosts
    later.node.notes.share("later", Topic(msgspec.msgpack.decode, lambda _: [1], lambda *_: True))
    faulty.node.peers.serve("notes.pull", lambda _, reply: reply(b"\xc0"))
    read(later)
    await asyncio.sleep(PULL_SECONDS + 1)
    later.kill()
    assert len((await listing(host)).readers) == 1
    await later.start()


@scenario()
async def test_note_that_cannot_be_judged_is_sent_again(cluster: Cluster) -> None:
    host, peer, _ = cluster.hosts
    verdicts = [True, False]

    def once(since: float) -> Iterator[int]:
        return iter([7] if since == -math.inf else [])

    peer.node.notes.share("test", Topic(msgspec.msgpack.decode, once, lambda *_: True))
    host.node.notes.share(
        "test", Topic(msgspec.msgpack.decode, lambda _: [], lambda *_: verdicts.pop())
    )
    await asyncio.sleep(4 * PULL_SECONDS)
    assert verdicts == []


@scenario(size=1)
async def test_pull_has_a_stable_format(cluster: Cluster) -> None:
    host = cluster[0]
    responses: list[bytes | KvError] = []
    host.node.notes._topics.clear()
    host.node.notes.share("t", Topic(msgspec.msgpack.decode, lambda _: [7], lambda *_: True))
    host.node.peers._handlers["notes.pull"](b"\x92\x05\x81\xa1t\x0a", responses.append)
    assert responses == [b"\x92\x91\x92\xa1t\x07\xc2"]
