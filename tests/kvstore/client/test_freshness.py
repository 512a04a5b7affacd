"""Mirrors, watches and waiters are current or report that they are not. All times are virtual."""

import asyncio
import contextlib
from collections.abc import Iterator
from typing import Any

import pytest

from kvstore.client import KvError, LeaseLostError
from kvstore.client.transport import websocket
from kvstore.types import LeaseRevokeRequest
from tests.kvstore.client.virtual import name_of, serve, serve_all, store
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.operator import Operator
from tests.support.scenario import run_scenario, scenario

NOTICE_SECONDS = 10


@contextlib.contextmanager
def fault(kind: str, db: Any, host: Host) -> Iterator[None]:
    """Make a member useless to the client without closing a connection."""
    if kind == "frozen":
        host.running.pause()
    elif kind == "partitioned":
        partition(host)
    else:
        # Only the established stream is lost; the member itself passes every check.
        db.transport.streams[db.transport.endpoints[0]]._duplex._writer.transport.pause_reading()
    yield
    host.cluster.wire.heal()
    if kind == "frozen":
        host.running.resume()


def partition(host: Host) -> None:
    """Cut a member off from its peers, but not from clients."""
    for peer in host.cluster.hosts:
        host.cluster.wire.cut(host.member_id, peer.member_id)
        host.cluster.wire.cut(peer.member_id, host.member_id)


def split(cluster: Cluster) -> None:
    for host in cluster.hosts:
        partition(host)


def client_log(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [each.levelname for each in caplog.records if each.name == "kvstore.client"]


@pytest.fixture
def server_kind(request, monkeypatch):
    """etcd's websocket proxy drops the header that requires a leader."""
    if request.param == "etcd":
        monkeypatch.setattr(websocket, "REQUIRE_LEADER", {})


@pytest.mark.parametrize(
    ("kind", "server_kind"),
    [
        ("partitioned", "kvstore"),
        ("partitioned", "etcd"),
        ("frozen", "kvstore"),
        ("black hole", "kvstore"),
    ],
    indirect=["server_kind"],
)
@pytest.mark.usefixtures("server_kind")
def test_mirror_and_watch_fail_over_from_a_stale_member(kind):
    async def run(cluster: Cluster) -> None:
        first, second, leader = await serve_all(cluster)
        await leader.put(b"k", b"old")
        async with (
            store(first, second, leader) as db,
            db.mirror("k") as mirror,
            db.watch("k") as changes,
        ):
            await asyncio.sleep(1)
            with fault(kind, db, first):
                await leader.put(b"k", b"new")
                async with asyncio.timeout(NOTICE_SECONDS):
                    assert (await anext(changes)).item.text == "new"
                    await cluster.wait(lambda: mirror["k"].text == "new")
                assert (mirror.error, changes.error) == (None, None)

    run_scenario(run, 1)


@pytest.mark.long
@pytest.mark.parametrize("server_kind", ["kvstore", "etcd"], indirect=True)
@pytest.mark.usefixtures("server_kind")
def test_without_a_leader_mirrors_report_stale_and_watches_retry(caplog):
    caplog.set_level("INFO", "kvstore.client")

    async def run(cluster: Cluster) -> None:
        hosts = await serve_all(cluster)
        await hosts[0].put(b"k", b"old")
        statuses: list[KvError | None] = []
        async with (
            store(*hosts) as db,
            db.mirror("k") as mirror,
            db.watch("k", on_status=statuses.append) as changes,
        ):
            change = asyncio.create_task(anext(changes))
            split(cluster)
            await cluster.wait(lambda: mirror.error and changes.error, NOTICE_SECONDS)
            await asyncio.sleep(15)
            assert mirror["k"].text == "old"
            assert mirror.error is not None
            assert not change.done(), change.exception()
            cluster.wire.heal()
            await (await cluster.wait_leader()).put(b"k", b"new")
            assert (await change).item.text == "new"
            await cluster.wait(lambda: mirror["k"].text == "new" and mirror.error is None)
        assert [status is None for status in statuses] == [False, True]

    run_scenario(run, 1)
    assert client_log(caplog) == ["WARNING", "INFO"], "the mirror logs each transition once"


@pytest.mark.parametrize("is_shared", [True, False], ids=["websocket", "own stream"])
def test_frozen_only_endpoint_is_reported_but_an_idle_one_is_not(is_shared):
    async def run(cluster: Cluster) -> None:
        first, _, _ = await serve_all(cluster)
        statuses: list[KvError | None] = []
        async with store(first) as db:
            db.transport.shares_watches = is_shared
            async with db.mirror("k", on_status=statuses.append) as mirror:
                await asyncio.sleep(10)
                assert statuses == []
                with fault("frozen", db, first):
                    await cluster.wait(lambda: mirror.error, NOTICE_SECONDS)
                    assert name_of(first) in mirror.error.message
                await cluster.wait(lambda: mirror.error is None)

    run_scenario(run, 1)


async def enter(block: Any, name: str, order: list[str]) -> None:
    async with block:
        order.append(name)


@pytest.mark.long
def test_waiters_keep_their_place_without_a_leader_for_longer_than_their_ttl(caplog):
    caplog.set_level("INFO", "kvstore.client")

    async def run(cluster: Cluster) -> None:
        hosts = await serve_all(cluster)
        lease = (await hosts[0].grant(600)).ID
        for key in (b"lock/1", b"barrier/1"):
            await hosts[0].put(key, b"", lease=lease)
        order: list[str] = []
        async with store(*hosts) as db, asyncio.TaskGroup() as group:
            for name, block in {
                "first": db.lock("lock", ttl=3),
                "second": db.elect("lock", "value", ttl=3),
                "task": db.take("queue", ttl=3),
                "round": db.double_barrier("round", 2, ttl=3),
            }.items():
                group.create_task(enter(block, name, order))
                await asyncio.sleep(0.2)
            group.create_task(db.wait_barrier("barrier"))
            await asyncio.sleep(0.2)
            places = (await hosts[0].range(b"lock/", b"lock0")).kvs
            split(cluster)
            await asyncio.sleep(25)
            cluster.wire.heal()
            leader = await cluster.wait_leader()
            await asyncio.sleep(6)
            assert (await leader.range(b"lock/", b"lock0")).kvs == places
            assert order == []
            await leader.call("lease_revoke", LeaseRevokeRequest(lease))
            await cluster.wait(lambda: len(order) == 2)
            await db.push("queue", "work")
            await enter(db.double_barrier("round", 2), "partner", [])
        assert order == ["first", "second", "task", "round"]

    run_scenario(run, 1)
    assert client_log(caplog) == ["WARNING"] * 5 + ["INFO"] * 5


@scenario(1)
async def test_waiter_whose_lease_expired_does_not_get_the_lock(cluster: Cluster) -> None:
    first, _, leader = await serve_all(cluster)
    lease = (await leader.grant(600)).ID
    await leader.put(b"lock/1", b"", lease=lease)
    order: list[str] = []
    async with store(first) as db:
        waiter = asyncio.create_task(enter(db.lock("lock", ttl=3), "waiter", order))
        await asyncio.sleep(0.5)
        with fault("partitioned", db, first):
            await asyncio.sleep(15)
            await leader.call("lease_revoke", LeaseRevokeRequest(lease))
        with pytest.raises(LeaseLostError):
            await waiter
    assert order == []


@scenario(1)
async def test_holder_still_loses_its_lock_without_a_leader(cluster: Cluster) -> None:
    lost = asyncio.Event()

    async def hold(db: Any) -> None:
        async with db.lock("lock", ttl=3, on_lost=lost.set):
            split(cluster)
            await asyncio.sleep(3)

    async with store(*await serve_all(cluster)) as db:
        with pytest.raises(LeaseLostError):
            await hold(db)
        assert lost.is_set()
        cluster.wire.heal()


@scenario(1)
async def test_registration_is_restored_when_another_worker_removes_the_shared_key(
    cluster: Cluster,
) -> None:
    async with store(*await serve_all(cluster)) as db:
        async with db.register("web", "a:1", ttl=60) as staying:
            for seconds in (0, 5):
                async with db.register("web", "a:1"):
                    await asyncio.sleep(seconds)
                await asyncio.sleep(1.5)
                assert (await db.get("services/web/a:1")).lease == staying.id
        await asyncio.sleep(2)
        assert await db.instances("web") == []


@pytest.mark.parametrize("is_shared", [True, False], ids=["websocket", "own stream"])
def test_failover_skips_a_learner(is_shared):
    async def run(cluster: Cluster) -> None:
        first, second, leader = await serve_all(cluster)
        learner = cluster.new_host()
        await Operator(cluster).add(learner, learner=True)
        await serve(learner)
        async with store(first, learner, second) as db:
            db.transport.shares_watches = is_shared
            async with db.watch("k") as changes:
                with fault("frozen", db, first):
                    await leader.put(b"k", b"new")
                    assert (await anext(changes)).item.text == "new"
        async with store(learner, second) as db:
            assert await db.put("k", "newer")
        async with store(learner) as db:
            with pytest.raises(KvError, match="not supported for learner"):
                await db.watch("k").__aenter__()

    run_scenario(run, 1)
