"""A new worker learns which instances are healthy before it serves or reports ready."""

import asyncio
import json
import random

import pytest

from kvstore.gateway import worker as module
from kvstore.gateway.shared_memory import SharedBuffers
from kvstore.gateway.worker import Worker, WorkerSettings
from kvstore.shared.tracing.settings import read_environment
from kvstore.types.omitted_keys import OmittedKeys, key_digest
from tests.kvstore.gateway.support import FakeInstance, Reader, Writer
from tests.kvstore.gateway.workers import Gateways, RunningWorker, running_gateways
from tests.support.waiting import until


class Checked(FakeInstance):
    """An instance that responds with a fixed status, once it is allowed to."""

    def __init__(self, status: int, allowed: asyncio.Event) -> None:
        super().__init__(self._respond_later)
        self._status = status
        self._allowed = allowed

    async def _respond_later(self, head: bytes, reader: Reader, writer: Writer) -> None:
        del head, reader
        await self._allowed.wait()
        writer.write(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n" % self._status)


async def _start(gateways: Gateways, *instances: Checked) -> list[RunningWorker]:
    """Register the instances of ``shop``, and start the two workers of a gateway."""
    for number, each in enumerate(instances):
        await each.start()
        fields = {"address": f"127.0.0.1:{each.port}", "health": "/up", "health_timeout": 60}
        await gateways.db.put(f"services/shop/{number}", json.dumps(fields))
    buffers = SharedBuffers(2)
    for process in range(2):
        settings = WorkerSettings(
            read_environment({}), name=f"g{process}", buffers=buffers, process=process
        )
        gateways.workers.append(RunningWorker(Worker(gateways.db, settings, random.Random(1))))
    await until(lambda: all(each.heads for each in instances))
    return gateways.workers


async def test_first_requests_wait_for_the_first_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "FIRST_CHECKS_SECONDS", 60)
    monkeypatch.setattr(module, "START_SECONDS", 60)
    allowed = asyncio.Event()
    instances = [Checked(status, allowed) for status in (500, 500, 200)]
    async with running_gateways(monkeypatch) as gateways:
        workers = await _start(gateways, *instances)
        statuses = asyncio.gather(*(each.status("http://shop/") for each in workers * 10))
        assert [(await each.monitor("/readyz"))[0] for each in workers] == [503, 503]
        allowed.set()
        assert await statuses == [200] * 20
        for each in workers:
            assert await each.monitor("/readyz") == (200, "ok\n")
            record = each.worker._describe()
            assert (record.aside, record.starting) == (["services/shop/0", "services/shop/1"], [])
    for instance in instances:
        await instance.stop()


async def test_slow_check_delays_only_readiness(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "FIRST_CHECKS_SECONDS", 0)
    monkeypatch.setattr(module, "REPORTED_INSTANCES_MAX", 1)
    allowed = asyncio.Event()
    instances = [Checked(200, allowed), Checked(200, allowed)]
    async with running_gateways(monkeypatch) as gateways:
        first, _ = await _start(gateways, *instances)
        assert await first.status("http://web/") == 200
        assert await first.monitor("/readyz") == (
            503,
            "the first health checks have not finished\n",
        )
        record = first.worker._describe()
        assert (record.starting, record.is_truncated) == (["services/shop/0"], True)
        assert record.omitted == OmittedKeys(starting=frozenset({key_digest("services/shop/1")}))
        assert (await first.metrics())['kvstore_gateway_service_instances{service="shop"}'] == 0
        allowed.set()
        await until(lambda: not first.worker._why_not_ready())
    for instance in instances:
        await instance.stop()
