"""A short host that has named a service never falls back to the path."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from kvstore.gateway.discovery import short_hosts
from kvstore.gateway.discovery.short_hosts import ShortHosts
from kvstore.gateway.discovery.store_cache import PrefixCache
from kvstore.types.health_rule import SHORT_HOSTS
from tests.kvstore.gateway.workers import Gateways, running_gateways
from tests.support.waiting import until


@pytest.fixture
async def gateways(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Gateways]:
    monkeypatch.setattr("kvstore.gateway.worker.IDLE_GRACE_SECONDS", 0.01)
    async with running_gateways(monkeypatch) as running:
        yield running


@pytest.mark.parametrize("source", ["store", "data directory"])
async def test_restarted_gateway_does_not_send_a_call_to_the_service_in_its_path(
    gateways: Gateways, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: str
) -> None:
    copy = None if source == "store" else tmp_path / "gateway.copy"
    web = await gateways.db.get("services/web/1")
    assert web is not None
    await gateways.put("services/cart/1", web.text)
    first = await gateways.start(copy=copy)
    for url in ("http://cart/web/7", "http://gateway/web/7", "http://web.internal/"):
        assert await first.status(url) == 200
    await until(lambda: first.worker.proxy.table.services.short_hosts == {b"cart"})
    await gateways.db.delete("services/cart/1")
    await until(lambda: not first.worker.proxy.table.services.instances("cart"))
    await first.stop()
    if copy:
        monkeypatch.setattr("kvstore.gateway.worker.START_SECONDS", 0.01)
        monkeypatch.setattr(PrefixCache, "follow", lambda _: asyncio.Event().wait())
    second = await gateways.start(copy=copy)
    assert await second.status("http://cart/web/7") == 503
    assert await second.status("http://gateway/web/7") == 200


@pytest.mark.parametrize("first_key", ["services/cart/1", "gateway/routes/api"])
async def test_restarted_gateway_keeps_the_hosts_of_a_service_from_a_route_without_a_host(
    gateways: Gateways, first_key: str
) -> None:
    web = await gateways.db.get("services/web/1")
    assert web is not None
    values = {"services/cart/1": web.text, "gateway/routes/api": "{service: web, path: /api/*}"}
    first = await gateways.start()
    await gateways.put(first_key, values.pop(first_key))
    await gateways.put(*values.popitem())
    await until(lambda: b"cart" in first.worker.proxy.table.services.short_hosts)
    await gateways.db.delete("services/cart/1")
    await until(lambda: not first.worker.proxy.table.services.instances("cart"))
    await first.stop()
    second = await gateways.start()
    assert await second.status("http://cart.internal/api/7") == 503
    assert await second.status("http://cart/api/7") == 503
    assert await second.status("http://gateway.internal/api/7") == 200


async def test_workers_add_to_each_others_hosts_and_the_oldest_is_forgotten(
    gateways: Gateways, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(short_hosts, "HOSTS_MAX", 3)
    await gateways.db.put(SHORT_HOSTS, "oldest\nold\n")
    seen: list[frozenset[bytes]] = []
    workers = {host: ShortHosts(gateways.db, seen.append) for host in (b"a", b"b")}
    tasks = [asyncio.create_task(workers[b"a"].cache.follow())]
    for host, worker in workers.items():
        worker.add(host)
        tasks.append(asyncio.create_task(worker.run()))
    await until(lambda: {b"old", b"a", b"b"} in seen)
    for task in tasks:
        task.cancel()
