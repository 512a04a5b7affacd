"""The Python client suite and examples on a three-node cluster and etcd: ``make client-suite``.

``tests/kvstore/testing`` runs the same suite against the in-memory server in every test run.
"""

import asyncio
import subprocess
import sys
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any, Final

import pytest

from kvstore import aconnect, connect
from tests.e2e.processes import environment
from tests.support.async_adapter import AsyncAdapter
from tests.support.client_suite import PARTS, SOON, Die, count, stop

EXAMPLES: Final = Path(__file__).parents[2] / "examples"


@pytest.fixture(params=["threads", "asyncio"])
async def db(request: pytest.FixtureRequest, urls: str) -> AsyncIterator[Any]:
    """Yield a sync or async store."""
    async with (
        aconnect(urls) if request.param == "asyncio" else AsyncAdapter(lambda: connect(urls)) as db
    ):
        yield db


@pytest.mark.parametrize("part", PARTS, ids=lambda part: part.__name__)
async def test_client_suite(
    db: Any, part: Callable[[Any, str, Die], Awaitable[None]], request: pytest.FixtureRequest
) -> None:
    earlier_threads = set(threading.enumerate())
    # The sync and async clients share a server.
    await part(db, request.node.name, stop)
    # A block that has ended or died leaves no loop running.
    for thread in set(threading.enumerate()) - earlier_threads:
        if thread.name.endswith(("._keep", "._restore")):
            await asyncio.to_thread(thread.join, SOON)
            assert not thread.is_alive(), thread.name


async def test_counter_example(db: Any, request: pytest.FixtureRequest) -> None:
    await count(db, request.node.name, asyncio.Event())


def start(urls: str, name: str) -> subprocess.Popen[str]:
    """Start an unmodified example in its own process."""
    return subprocess.Popen(
        [sys.executable, "-u", EXAMPLES / f"{name}.py"],
        stdout=subprocess.PIPE,
        env=environment() | {"KVSTORE_ENDPOINTS": urls},
        text=True,
    )


def test_standby_worker_takes_over_when_the_first_is_killed(urls: str) -> None:
    fences = []
    for _ in range(2):
        with start(urls, "one_worker") as worker:
            assert worker.stdout is not None
            fences.append(int(worker.stdout.readline().removeprefix("working, number ")))
            worker.kill()
    assert fences == sorted(set(fences))


def test_the_daily_report_is_written_once(urls: str) -> None:
    words = [start(urls, "daily_report").communicate(timeout=60)[0] for _ in range(2)]
    assert words[0].startswith("writing the report, number ")
    assert words[1] == "the report was already written\n"
