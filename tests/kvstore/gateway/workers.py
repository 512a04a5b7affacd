"""Complete gateway workers in the test process, with an in-memory store and one instance."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any
from urllib.parse import urlsplit

import pytest

from kvstore.client import AsyncStore
from kvstore.client.transport import json_codec
from kvstore.gateway import worker as worker_module
from kvstore.gateway.listeners import ListeningSockets, open_sockets
from kvstore.gateway.worker import Worker, WorkerSettings
from kvstore.shared.tracing.settings import read_environment
from kvstore.testing import MemoryServer
from kvstore.types import CompactionRequest
from tests.kvstore.gateway.support import FakeInstance, echo_request
from tests.support.waiting import until


async def _get(port: int, url: str) -> tuple[int, str]:
    parts = urlsplit(url)
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    head = f"GET {parts.path} HTTP/1.1\r\nHost: {parts.netloc}\r\nConnection: close\r\n\r\n"
    writer.write(head.encode())
    response = (await reader.read()).decode()
    writer.close()
    return int(response.split()[1]), response.partition("\r\n\r\n")[2]


class RunningWorker:
    """A worker that serves requests and metrics on free ports."""

    def __init__(self, worker: Worker, listening: ListeningSockets | None = None) -> None:
        self.worker = worker
        sockets = [
            each or open_sockets("--listen", ["127.0.0.1:0"], None) for each in (listening, None)
        ]
        self._port, self._metrics_port = (each.plain[0].getsockname()[1] for each in sockets)
        self.task = asyncio.create_task(worker.run(*sockets))

    async def status(self, url: str) -> int:
        """Send a request through the gateway and return the status code."""
        return (await _get(self._port, url))[0]

    async def monitor(self, path: str) -> tuple[int, str]:
        """Return the status code and body of a monitoring endpoint."""
        return await _get(self._metrics_port, f"http://gateway{path}")

    async def metrics(self) -> dict[str, float]:
        """Return the value of each series."""
        lines = (await self.monitor("/metrics"))[1].splitlines()
        samples = (line.rsplit(" ", 1) for line in lines if not line.startswith("#"))
        return {series: float(value) for series, value in samples}

    def has_applied(self, key: str, revision: int) -> bool:
        """Return whether a write is in effect."""
        is_resolved = self.worker._documents.is_resolved.is_set()
        return is_resolved and self.worker._describe().has_applied(key, revision)

    async def stop(self) -> None:
        """Shut down gracefully."""
        self.worker.stopping.set()
        await self.task


class Gateways:
    """Starts workers and writes to their store."""

    server: MemoryServer

    def __init__(self, db: AsyncStore) -> None:
        self.db = db
        self.workers: list[RunningWorker] = []

    async def start(self, sockets: ListeningSockets | None = None, **options: Any) -> RunningWorker:
        """Start a worker with these settings and wait until it routes."""
        settings = WorkerSettings(read_environment({}), name=f"g{len(self.workers)}", **options)
        worker = Worker(self.db, settings, random.Random(1))
        self.workers.append(running := RunningWorker(worker, sockets))
        await until(lambda: worker.proxy.is_loaded and worker._documents.is_resolved.is_set())
        return running

    async def put(self, key: str, *values: str, compact: bool = False) -> None:
        """Write each value unchecked, and wait until all workers have it; optionally compact."""
        revision = max([await self.db.put(key, value, force=True) for value in values])
        running = [worker for worker in self.workers if not worker.task.done()]
        await until(lambda: all(worker.has_applied(key, revision) for worker in running))
        if compact:
            request = json_codec.encode(CompactionRequest(revision=revision))
            await self.db.transport.request("/v3/kv/compaction", request, safe=False)


@asynccontextmanager
async def running_gateways(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Gateways]:
    """Provide a store in which the service ``web`` has one instance."""
    # The garbage collector belongs to the whole test run.
    monkeypatch.setattr(worker_module, "tune_gc", lambda: None)
    fake = await FakeInstance(echo_request).start()
    with MemoryServer() as server:
        async with server.aconnect() as db:
            await db.put("services/web/1", f"127.0.0.1:{fake.port}")
            gateways = Gateways(db)
            gateways.server = server
            try:
                yield gateways
            finally:
                await asyncio.gather(*(worker.stop() for worker in gateways.workers))
                await fake.stop()
