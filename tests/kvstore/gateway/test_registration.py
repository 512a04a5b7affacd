"""A worker's status record."""

import asyncio
from itertools import chain, repeat

import pytest

from kvstore.client.discovery.gateway_status import Gateway
from kvstore.gateway import registration
from kvstore.gateway.registration import WorkerRegistration
from kvstore.testing import MemoryServer
from kvstore.types.prefixes import GATEWAYS_TEXT
from kvstore.types.recent_traffic import RecentTraffic, TrafficReport, TrafficWindow, recent_traffic

pytest_plugins = ["kvstore.testing.fixtures"]
KEY = f"{GATEWAYS_TEXT}a/1"


async def test_record_follows_changes_and_is_deleted_on_exit(kvstore_server, monkeypatch):
    monkeypatch.setattr(registration, "PAUSE_SECONDS", 0)
    records = [Gateway(address="b:80")]
    counted: asyncio.Queue[int] = asyncio.Queue()
    async with kvstore_server.aconnect() as db, db.watch_key(KEY) as changes:
        await db.put(f"{GATEWAYS_TEXT}other/1", "{}")
        await db.put(f"{GATEWAYS_TEXT}other/2", "{}")
        member = WorkerRegistration(db, "a/1", lambda: records[-1], counted.put_nowait)
        task = asyncio.create_task(member.run())
        await member.begun.wait()
        assert (await anext(changes)).item.json(Gateway) == records[-1]
        assert await counted.get() == 2
        records.append(Gateway(address="b:80", requests={"services/web/1": 1}))
        member.changed.set()
        assert (await anext(changes)).item.json(Gateway) == records[-1]
        # Finished requests are noticed without a notification.
        records.append(Gateway(address="b:80"))
        assert (await anext(changes)).item.json(Gateway) == records[-1]
        task.cancel()
        assert (await anext(changes)).item is None
        with pytest.raises(asyncio.CancelledError):
            await task


async def test_flapping_faults_are_written_once_but_do_not_delay_other_changes(
    kvstore_server, monkeypatch
):
    monkeypatch.setattr(registration, "PAUSE_SECONDS", 0)
    monkeypatch.setattr(registration, "POLL_SECONDS", 0)
    healthy, failing = Gateway(), Gateway(faults={"services/web/1": "connection reset"})
    draining = Gateway(requests={"services/web/1": 1})
    records = chain([healthy, failing] * 10, repeat(draining))
    async with kvstore_server.aconnect() as db, db.watch_key(KEY) as changes:
        task = asyncio.create_task(
            WorkerRegistration(db, "a/1", lambda: next(records), lambda _: None).run()
        )
        written = [(await anext(changes)).item.json(Gateway) for _ in range(3)]
        assert written == [healthy, failing, draining]
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task


async def test_registration_keeps_retrying_without_a_store(caplog):
    with MemoryServer() as server:
        db = server.aconnect()
    member = WorkerRegistration(db, "a/1", Gateway, lambda _: None)
    task = asyncio.create_task(member.run())
    await member.begun.wait()
    assert not task.done()
    assert "draining will not wait for this gateway" in caplog.text
    task.cancel()


@pytest.mark.parametrize("iterations", range(4))
async def test_record_is_deleted_if_a_change_coincides_with_the_shutdown(
    kvstore_server: MemoryServer, iterations: int
) -> None:
    async with kvstore_server.aconnect() as db:
        counted = asyncio.Event()
        record = WorkerRegistration(db, "a/1", Gateway, lambda _: counted.set())
        task = asyncio.create_task(record.run())
        await counted.wait()
        record.changed.set()
        for _ in range(iterations):
            await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task], timeout=10)
        assert task.cancelled()
        assert [each async for each in db.items(GATEWAYS_TEXT)] == []


async def test_frequent_changes_do_not_repeat_the_traffic_of_a_large_fleet(
    kvstore_server, monkeypatch
):
    monkeypatch.setattr(registration, "PAUSE_SECONDS", 0)
    monkeypatch.setattr(registration, "POLL_SECONDS", 0)
    window = TrafficWindow(60, 600, 0, 3, (100, 400, 100))
    recent = {"web": window} | {f"services/web/{number}": window for number in range(300)}
    records = [
        Gateway(revisions={"services/": revision}, rates={"web": (10.0, 0.0)}, recent=recent)
        for revision in range(150)
    ]
    source = chain(records, repeat(records[-1]))
    async with kvstore_server.aconnect() as db, db.watch_key(KEY) as changes:
        task = asyncio.create_task(
            WorkerRegistration(db, "a/1", lambda: next(source), lambda _: None).run()
        )
        written = [(await anext(changes)).item.json(Gateway) for _ in records]
        assert [each.revisions for each in written] == [each.revisions for each in records]
        assert written[:10] == records[:10]
        assert sum(each.recent == recent for each in written) < 100

        short = next(each for each in written if each.recent != recent)
        reports = [TrafficReport(short.rates, recent=short.recent, omits_recent=short.omits_recent)]
        assert recent_traffic(reports, "web") == RecentTraffic(10.0, 0.0, None, None, True)
        instance = recent_traffic(reports, "web", "0")
        assert instance is not None
        assert instance.median_ms is not None

        monkeypatch.setattr(registration, "RECENT_BURST_SECONDS", 3600)
        while written[-1] != records[-1]:
            written.append((await anext(changes)).item.json(Gateway))
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
