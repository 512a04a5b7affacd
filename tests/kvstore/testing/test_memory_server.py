"""The in-memory server behaves like a real one."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest

from kvstore.client import KvError, LeaseLostError, NoTaskError, UnreachableError, op
from kvstore.testing import MemoryServer
from tests.support.async_adapter import AsyncAdapter
from tests.support.client_suite import PARTS, SOON, count, stop

pytest_plugins = ["kvstore.testing.fixtures"]


@pytest.fixture(params=["threads", "asyncio"])
async def db(request, kvstore_server):
    if request.param == "asyncio":
        async with kvstore_server.aconnect() as store:
            yield store
    else:
        with kvstore_server.connect() as store:
            yield AsyncAdapter(lambda: store)


@pytest.mark.long
async def test_passes_the_client_suite(db, kvstore_server):
    async def die(block):
        await stop(block)
        await asyncio.to_thread(kvstore_server.advance, SOON)

    await count(db, "numbers", asyncio.Event())
    for part in PARTS:
        await part(db, part.__name__, die)


async def test_listings_search_and_history(db):
    for number in range(3):
        await db.put(f"app/{number}", f"value {number}")
    await db.put("top", "of all")
    await db.delete("top")
    assert [(child.name, child.keys) async for child in db.children()] == [("app/", 3)]
    first = [child async for child in db.children("", revision=5)]
    assert [child.name for child in first] == ["app/", "top"]
    found = db.search("VALUE 2", "app/", ignore_case=True)
    assert [(hit.key, hit.excerpt) async for hit in found] == [("app/2", b"value 2")]
    put, deleted = await db.history("top")
    assert (put.item.text, deleted.item, deleted.revision) == ("of all", None, 6)
    assert put.time <= deleted.time
    revisions = await db.revisions(deleted.time)
    assert (revisions.current.revision, revisions.asked.revision) == (6, 6)


@pytest.mark.parametrize("advance", [timedelta(0), timedelta(days=2)])
def test_revisions_have_the_real_time_plus_the_advance(kvstore_server, advance):
    kvstore_server.advance(advance.total_seconds())
    with kvstore_server.connect() as db:
        before = datetime.now(UTC).replace(microsecond=0)
        db.put("key", "value")
        assert before <= db.history("key")[0].time - advance <= datetime.now(UTC)


async def test_advancing_the_clock_expires_leases_and_locks(db, kvstore_server):
    lost = asyncio.Event()
    loop = asyncio.get_running_loop()

    async def work():
        async with db.lock("job", on_lost=lambda: loop.call_soon_threadsafe(lost.set)) as lock:
            kvstore_server.advance(5)
            lock.check()
            kvstore_server.advance(20)
            assert lock.lost
            await lost.wait()

    with pytest.raises(LeaseLostError, match="'job' may be lost"):
        await work()
    assert await db.leader("job") is None
    async with db.lock("job", timeout=0):
        pass


@pytest.mark.parametrize("end", ["cancel", "stand still"])
async def test_canceled_waiter_leaves_the_queue(kvstore_server, end):
    async with kvstore_server.aconnect() as db, db.lock("job", ttl=3600) as lock:

        async def work():
            async with db.lock("job"):
                pytest.fail("two have it")

        async with db.watch("job/", after=lock.fence) as changes:
            working = asyncio.create_task(work())
            assert (await anext(changes)).item is not None
            if end == "cancel":
                working.cancel()
            else:
                await asyncio.to_thread(kvstore_server.advance, 20)
            with pytest.raises((asyncio.CancelledError, LeaseLostError)):
                await working
            assert (await anext(changes)).item is None


async def test_waiting_for_a_task_takes_no_real_time(db, kvstore_server):
    async def work():
        async with db.take("queue", timeout=3600, ttl=7200):
            pytest.fail("there is none")

    working = asyncio.create_task(work())
    while not working.done():
        await asyncio.to_thread(kvstore_server.advance, 600)
    with pytest.raises(NoTaskError):
        await working


async def test_users_and_permissions_are_enforced(kvstore_server):
    async with kvstore_server.aconnect(user="ann", password="pw") as store:
        # No password is needed while authentication is disabled.
        await store.put("k", "v")
    with kvstore_server.connect() as db, pytest.raises(KvError, match="key is not provided"):
        db.put("", "v")


def test_store_raises_after_its_server_stops():
    with MemoryServer() as server:
        db = server.connect()
        mirror = db.mirror("")
        changes = db.watch("")
    with pytest.raises(UnreachableError, match="has stopped"):
        db.get("k")
    assert dict(mirror) == {}
    changes.close()
    mirror.close()


def test_server_raises_before_it_starts():
    with pytest.raises(RuntimeError, match="the server has not started"):
        MemoryServer().connect()


def test_advancing_the_clock_does_not_time_out_requests_in_flight(kvstore_server):
    with kvstore_server.connect() as db, ThreadPoolExecutor(2) as threads:
        for number in range(20):
            writing = threads.submit(db.put, "k", str(number))
            kvstore_server.advance(600)
            writing.result()


def test_large_response_is_complete(kvstore_server):
    """The response arrives in chunks, and the first may be empty."""
    with kvstore_server.connect() as store:
        for start in range(0, 1200, 100):
            puts = [op.put(f"k{number:04}", "x") for number in range(start, start + 100)]
            store.txn(then=puts)
        assert len(list(store.items("k"))) == 1200
