"""A new registration keeps a manual drain only while another process runs. Times are virtual."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.client.discovery import registry, shared_drain
from kvstore.client.discovery.registry import AsyncRegistration
from kvstore.types.service_drain import clear_draining, mark_draining
from tests.kvstore.client.virtual import serve_all, store
from tests.kvstore.member.rpc.rollouts.support import upgraded
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

KEY = b"services/web/a"
ADDRESS = "127.0.0.1:1"


class Server:
    """The workers of one instance, each with a client of its own."""

    def __init__(self, hosts: tuple[Host, Host, Host]) -> None:
        self._hosts = hosts
        self.leader = hosts[2]
        self.workers: list[contextlib.AsyncExitStack] = []

    async def start(self, address: str = ADDRESS, **options: Any) -> AsyncRegistration:
        self.workers.append(stack := contextlib.AsyncExitStack())
        db = await stack.enter_async_context(store(*self._hosts))
        return await stack.enter_async_context(db.register("web", address, instance="a", **options))

    async def stop(self, index: int) -> None:
        await self.workers.pop(index).aclose()

    async def kill(self, index: int) -> None:
        with mock.patch.object(AsyncRegistration, "_revoke"):
            await self.stop(index)

    @property
    def record(self) -> t.KeyValue:
        record = self.leader.machine.store.get(KEY)
        assert record is not None
        return record

    @property
    def is_drained(self) -> bool:
        return b"draining" in self.record.value

    async def drain(self, *, undo: bool = False) -> int:
        value = (clear_draining if undo else mark_draining)(self.record.value)
        await self.leader.call("put", t.PutRequest(KEY, value, self.record.lease))
        return self.record.mod_revision

    def was_serving_since(self, revision: int) -> bool:
        versions = self.leader.machine.store
        records = (versions.get(KEY, each) for each in range(revision, versions.revision + 1))
        return any(each is not None and b"draining" not in each.value for each in records)


@contextlib.asynccontextmanager
async def serving(cluster: Cluster, workers: int) -> AsyncIterator[Server]:
    await upgraded(cluster)
    server = Server(await serve_all(cluster))
    try:
        for _ in range(workers):
            await server.start()
        yield server
    finally:
        while server.workers:
            await server.stop(0)


@scenario()
async def test_drain_outlasts_all_workers_if_they_are_replaced_in_turn(cluster: Cluster) -> None:
    async with serving(cluster, 2) as server:
        revision = await server.drain()
        with mock.patch.object(registry.log, "warning") as warning:
            for end in (server.stop, server.kill):
                for index in (1, 0, 0, 1):
                    await end(index)
                    await server.start()
        await asyncio.sleep(30)
        assert not server.was_serving_since(revision)
        assert ["stays drained" in each.args[0] for each in warning.mock_calls] == 8 * [True]
        await server.drain(undo=True)
        await server.stop(1)
        await asyncio.sleep(2)
        assert server.record.value == ADDRESS.encode()


@pytest.mark.long
@scenario()
async def test_workers_that_start_together_join_the_drain(cluster: Cluster) -> None:
    async with serving(cluster, 1) as server:
        revision = await server.drain()
        await asyncio.gather(*[server.start() for _ in range(12)])
        assert not server.was_serving_since(revision)


@pytest.mark.long
@scenario()
async def test_many_workers_with_different_details_start_together(cluster: Cluster) -> None:
    async with serving(cluster, 0) as server:

        async def start_many() -> None:
            numbers = range(3 * registry.ATTEMPTS_MAX)
            await asyncio.gather(*[server.start(metadata={"pid": str(n)}) for n in numbers])

        await start_many()
        assert not server.is_drained
        revision = await server.drain()
        await start_many()
        assert not server.was_serving_since(revision)


@pytest.mark.long
@scenario()
async def test_restart_ends_the_drain(cluster: Cluster) -> None:
    async with serving(cluster, 2) as server:
        for end in (server.stop, server.kill):
            await server.drain()
            await asyncio.sleep(2)
            while server.workers:
                await end(0)
            started = await asyncio.gather(server.start(ttl=2), server.start(ttl=2))
            assert not server.is_drained
            await asyncio.sleep(15)
            assert not server.is_drained
            assert not any(each.lost for each in started)


@pytest.mark.long
@scenario()
async def test_new_worker_brings_its_own_details_to_the_drain(cluster: Cluster) -> None:
    async with serving(cluster, 1) as server:
        await server.drain()
        await server.start(version="2")
        assert server.is_drained
        await server.drain(undo=True)
        assert server.record.value == b'{"address":"127.0.0.1:1","version":"2"}'


@pytest.mark.long
@scenario()
async def test_another_address_does_not_join_the_drain(cluster: Cluster) -> None:
    async with serving(cluster, 1) as server:
        await server.drain()
        await server.start("127.0.0.1:2")
        assert server.record.value == b"127.0.0.1:2"


@scenario()
async def test_drain_during_the_start_of_a_worker_is_kept(cluster: Cluster) -> None:
    async with serving(cluster, 1) as server:

        async def read_then_drain(*arguments: Any) -> Any:
            stored = await shared_drain.read_proven(*arguments)
            await server.drain()
            return stored

        with mock.patch.object(registry, "read_proven", read_then_drain):
            await server.start()
        assert server.is_drained


@pytest.mark.long
@scenario()
async def test_only_a_manual_drain_delays_a_registration(cluster: Cluster) -> None:
    async with serving(cluster, 0) as server:
        with mock.patch.object(shared_drain, "POLL_SECONDS", None):
            await (await server.start()).leave()
            await server.start()
        assert not server.is_drained
