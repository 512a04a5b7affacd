"""Worker shutdown."""

import asyncio
import random
from collections.abc import AsyncIterator

import pytest

from kvstore.gateway import worker as module
from kvstore.gateway.listeners import ListeningSockets, open_sockets
from kvstore.gateway.worker import Worker, WorkerSettings
from kvstore.shared.tracing.settings import read_environment
from kvstore.testing import MemoryServer
from kvstore.version import KVSTORE_VERSION

GET = b"GET /web/ HTTP/1.1\r\nHost: x\r\n\r\n"


class Running:
    """A running worker."""

    def __init__(self, worker: Worker, sockets: ListeningSockets) -> None:
        self.worker = worker
        self.port = sockets.plain[0].getsockname()[1]
        self.task = asyncio.create_task(worker.run(sockets))


@pytest.fixture
async def running(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Running]:
    # The garbage collector belongs to the whole test run.
    monkeypatch.setattr(module, "tune_gc", lambda: None)
    with MemoryServer() as server:
        async with server.aconnect() as db:
            worker = Worker(db, WorkerSettings(read_environment({})), random.Random(1))
            started = Running(worker, open_sockets("--listen", ["127.0.0.1:0"], None))
            yield started
            worker.stopping.set()
            async with asyncio.timeout(20):
                await started.task


async def test_status_has_the_version(running: Running) -> None:
    assert running.worker._describe().version == KVSTORE_VERSION


async def test_request_that_races_with_shutdown_is_served(
    running: Running,
) -> None:
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(GET)
    head = await reader.readuntil(b"\r\n\r\n")
    await reader.readuntil(b"}\n")
    assert b"Connection: close" not in head
    running.worker.stopping.set()
    while not running.worker._server.is_draining:  # noqa: ASYNC110 - there is no event to wait for
        await asyncio.sleep(0)
    writer.write(GET)
    response = await reader.read()
    writer.close()
    assert response.startswith(b"HTTP/1.1 404")
    assert b"Connection: close\r\n" in response


async def test_idle_client_does_not_delay_shutdown(
    running: Running, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "IDLE_GRACE_SECONDS", 0.0)
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(GET)
    await reader.readuntil(b"}\n")
    assert running.worker._measure().connections_open == 1
    running.worker.stopping.set()
    assert await reader.read() == b""
    writer.close()
