"""The client with real event loops, forks and frozen members, on kvstore and on etcd."""

import asyncio
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from kvstore import aconnect, connect
from kvstore.client import Client, KvError, UnknownOutcomeError
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import ETCD, environment, wait_for

pytestmark = pytest.mark.e2e

WAIT_SECONDS = 60
SERVERS = [
    pytest.param(False, id="kvstore"),
    pytest.param(True, id="etcd", marks=pytest.mark.skipif(not ETCD, reason="needs etcd")),
]

FORK = """
import os, sys, threading, kvstore
db = kvstore.connect(sys.argv[1])
changed = threading.Event()
settings = db.mirror("fork/", on_change=lambda change: changed.set())
if os.fork() == 0:
    db.put("fork/a", "new")
    changed.wait(30)
    print(settings["fork/a"].text, changed.is_set(), settings.error, flush=True)
    os._exit(0)
os.wait()
"""


def test_store_outlives_event_loops_and_forks(new_cluster: ClusterMaker) -> None:
    [url] = new_cluster(size=1).urls
    db = aconnect(url)

    async def write_and_watch(key: str) -> str:
        async with db.watch_key(key) as changes:
            await db.put(key, key)
            return (await anext(changes)).key

    keys = [str(number) for number in range(8)]
    with ThreadPoolExecutor(3) as threads:
        assert list(threads.map(lambda key: asyncio.run(write_and_watch(key)), keys)) == keys

    mirror = asyncio.run(db.mirror("").__aenter__())
    assert "its event loop has ended" in str(mirror.error)

    async def enter_again() -> KvError | None:
        async with mirror:
            return mirror.error

    assert asyncio.run(enter_again()) is None

    command = [sys.executable, "-c", FORK, url]
    child = subprocess.run(command, env=environment(), capture_output=True, text=True, check=True)
    assert child.stdout == "new True None\n"


@pytest.mark.long
@pytest.mark.parametrize("etcd", SERVERS)
def test_blocking_consumers_leave_a_frozen_member(new_cluster: ClusterMaker, etcd: bool) -> None:
    cluster = new_cluster(etcd=etcd)
    frozen = cluster.followers()[0]
    others = [url for url in cluster.urls if url != frozen.client_url]
    urls = [frozen.client_url, *others]
    with (
        ThreadPoolExecutor() as threads,
        Client(others) as writer,
        Client(urls) as client,
        connect(urls) as db,
        db.mirror("k") as mirror,
        client.watch("k") as watch,
    ):
        leader = writer.campaign("e", "old", writer.lease_grant(600).ID).leader
        assert leader is not None
        observed: Any = client.observe("e")
        next(observed)
        waiter = threads.submit(client.campaign, "e", "next", writer.lease_grant(600).ID)
        wait_for("the waiter is queued", lambda: writer.get("e/", "e0").count == 2, WAIT_SECONDS)
        event, proclaimed = threads.submit(next, iter(watch)), threads.submit(next, observed)
        frozen.pause()
        writer.put("k", "new")
        writer.proclaim(leader, "new")
        wait_for("the mirror has the key", lambda: "k" in mirror, WAIT_SECONDS)
        assert event.result(WAIT_SECONDS).events[0].kv == client.get("k").kvs[0]
        assert proclaimed.result(WAIT_SECONDS).kv.value == b"new"
        assert isinstance(waiter.exception(WAIT_SECONDS), UnknownOutcomeError)
        observed.close()


@pytest.mark.long
@pytest.mark.parametrize("etcd", SERVERS)
def test_blocking_consumers_survive_quorum_loss(new_cluster: ClusterMaker, etcd: bool) -> None:
    cluster = new_cluster(etcd=etcd)
    statuses: list[KvError | None] = []
    with (
        ThreadPoolExecutor() as threads,
        connect(cluster.urls, timeout=3) as db,
        Client(cluster.urls, 3) as client,
        db.mirror("k") as mirror,
        client.watch("k", on_status=statuses.append) as watch,
    ):
        lease = client.lease_grant(600).ID
        client.lock("lock", lease)
        lock = db.lock("lock", ttl=5)
        waiter = threads.submit(lock.__enter__)
        wait_for(
            "the waiter is queued", lambda: client.get("lock/", "lock0").count == 2, WAIT_SECONDS
        )
        place = client.get(lock.key).kvs[0].create_revision
        event = threads.submit(next, iter(watch))
        for member in cluster.members[1:]:
            member.kill()
        wait_for("both are stale", lambda: mirror.error and watch.error, WAIT_SECONDS)
        with pytest.raises(TimeoutError):
            waiter.result(15)
        assert mirror.error is not None
        cluster.start()
        with cluster.client() as writer:
            writer.put("k", "new")
            writer.lease_revoke(lease)
        assert event.result(WAIT_SECONDS).events[0].kv == client.get("k").kvs[0]
        assert waiter.result(WAIT_SECONDS).fence == place
        lock.__exit__(None, None, None)
        wait_for(
            "the client catches up", lambda: "k" in mirror and mirror.error is None, WAIT_SECONDS
        )
        assert [status is None for status in statuses] == [False, True]
