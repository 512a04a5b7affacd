"""Tests that share one client among 1,000 watches and 100 threads."""

import asyncio
import re
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvstore import aconnect, connect, op
from kvstore.client import AsyncChanges, AsyncStore, Change, Changes, Store
from kvstore.types import RequestOp
from tests.e2e.cluster import Cluster

pytestmark = pytest.mark.e2e

WATCHES = 1_000
THREADS = 100
PUTS_PER_BATCH = 100
CONNECTIONS_MAX = 5
"""The most connections that 1,000 watches may add."""


def connections(cluster: Cluster) -> int:
    """Return the number of HTTP/1 connections that the members report."""
    total = 0
    for url in cluster.urls:
        with urllib.request.urlopen(f"{url}/metrics") as response:
            shown = re.search(
                rb"^kvstore_http_connections_open (\d+)", response.read(), re.MULTILINE
            )
        assert shown is not None
        total += int(shown[1])
    return total


def keys(variant: str) -> list[str]:
    return [f"{variant}/{number}" for number in range(WATCHES)]


def batches(variant: str) -> list[list[RequestOp]]:
    """Return batches of puts that set each key to its own name."""
    puts = [op.put(key, key) for key in keys(variant)]
    return [puts[at : at + PUTS_PER_BATCH] for at in range(0, WATCHES, PUTS_PER_BATCH)]


def test_thousand_sync_watches_share_few_connections(shared_cluster: Cluster) -> None:
    before = connections(shared_cluster)

    def opened(key: str) -> Changes[Change]:
        return db.watch_key(key).__enter__()

    with connect(shared_cluster.urls) as db, ThreadPoolExecutor(THREADS) as threads:
        watches = list(threads.map(opened, keys("threads")))
        for puts in batches("threads"):
            assert db.txn(then=puts)
        assert [change.key for change in threads.map(next, watches)] == keys("threads")
        assert connections(shared_cluster) - before <= CONNECTIONS_MAX
        for each in watches:
            each.close()


async def use_tasks(cluster: Cluster, db: AsyncStore) -> None:
    before = connections(cluster)
    watches: list[AsyncChanges[Change]] = [db.watch_key(key) for key in keys("tasks")]
    await asyncio.gather(*(each.__aenter__() for each in watches))
    for puts in batches("tasks"):
        assert await db.txn(then=puts)
    changes = await asyncio.gather(*map(anext, watches))
    assert [change.key for change in changes] == keys("tasks")
    assert await asyncio.to_thread(connections, cluster) - before <= CONNECTIONS_MAX
    for each in watches:
        each.close()


def test_thousand_async_watches_share_few_connections(shared_cluster: Cluster) -> None:
    async def use() -> None:
        async with aconnect(shared_cluster.urls) as db:
            await use_tasks(shared_cluster, db)

    asyncio.run(use())


def test_hundred_threads_get_their_own_responses(shared_cluster: Cluster) -> None:
    def use(db: Store, number: int) -> bool:
        key, value = f"own/{number}", "x" * number
        revision = db.put(key, value)
        item = db.get(key)
        return item is not None and (item.text, item.revision) == (value, revision)

    with connect(shared_cluster.urls) as db, ThreadPoolExecutor(THREADS) as threads:
        assert all(threads.map(lambda number: use(db, number), range(2 * THREADS)))
