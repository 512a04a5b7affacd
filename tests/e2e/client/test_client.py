"""Tests for the sync and async clients during leader failures, and for the client guide."""

import asyncio
import re
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from kvstore import aconnect, connect
from kvstore.client.recipes.lock import BaseLock
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import ETCD, environment
from tests.support.async_adapter import AsyncAdapter
from tests.support.client_suite import add_up, count, miss_changes, run_transactions, stop

pytestmark = pytest.mark.e2e

ROOT = Path(__file__).resolve().parents[3]
EXAMPLES = ROOT / "examples"
PAGE = ROOT / "docs" / "guides" / "python-client.md"
SHELLS: list[Callable[[str], Any]] = [lambda urls: AsyncAdapter(lambda: connect(urls)), aconnect]


HOLDER = """
import contextlib, sys, threading, kvstore
name = sys.argv[1]
def add():
    with contextlib.suppress(kvstore.client.KvError):
        while True:
            db.add(f"{name}/sum")
with (
    kvstore.connect() as db,
    db.lock(f"{name}/shared", shared=True, ttl=2),
    db.elect(f"{name}/boss", "first", ttl=2),
    db.register(name, "a:1", ttl=2),
    db.take(f"{name}/queue", ttl=2),
    db.barrier(f"{name}/barrier", ttl=2),
):
    threading.Thread(target=add, daemon=True).start()
    db.once(f"{name}/once", lambda lock: (print(lock.fence), input()), ttl=2)
"""


async def inherit(db: Any, name: str, urls: list[str], killed: asyncio.Event) -> None:
    """Take over everything that a process holds when it is killed."""
    await db.push(f"{name}/queue", "a task")
    # A two-second lease may expire during an election, and may be requested during one.
    await killed.wait()
    holder = await asyncio.create_subprocess_exec(
        *(sys.executable, "-uc", HOLDER, name),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=environment() | {"KVSTORE_ENDPOINTS": ",".join(urls)},
    )
    assert holder.stdout is not None
    fence = int(await holder.stdout.readline())
    for scope in (db.lock(f"{name}/shared", timeout=0), db.take(f"{name}/queue", timeout=0)):
        with pytest.raises(TimeoutError):
            await scope.__aenter__()
    with pytest.raises(TimeoutError):
        await db.wait_barrier(f"{name}/barrier", timeout=0)
    assert (await db.leader(f"{name}/boss")).text == "first"
    assert [each.address for each in await db.instances(name)] == ["a:1"]
    holder.kill()
    await holder.wait()
    total = await db.add(f"{name}/sum")
    assert await db.add(f"{name}/sum") == total + 1
    await db.wait_barrier(f"{name}/barrier", timeout=20)

    async with (
        db.lock(f"{name}/shared", timeout=20),
        db.elect(f"{name}/boss", "second", timeout=20),
        db.take(f"{name}/queue", timeout=20) as task,
    ):
        assert task.text == "a task"
        assert (await db.leader(f"{name}/boss")).text == "second"
    fences: list[int] = []

    async def work(lock: BaseLock) -> None:
        fences.append(lock.fence)

    assert await db.once(f"{name}/once", work)
    assert not await db.once(f"{name}/once", work)
    assert fences > [fence]
    assert await db.instances(name) == []


async def run_suite(cluster: Cluster) -> None:
    kill, killed = asyncio.Event(), asyncio.Event()

    async def kill_leader() -> None:
        await kill.wait()
        await asyncio.to_thread(lambda: cluster.leader().kill())
        killed.set()

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(kill_leader())
        for number, make in enumerate(SHELLS):
            db = make(",".join(cluster.urls))
            tasks.create_task(use(db, f"shell{number}", cluster.urls, kill, killed))


async def use(
    db: Any, name: str, urls: list[str], kill: asyncio.Event, killed: asyncio.Event
) -> None:
    async with db, asyncio.TaskGroup() as tasks:
        tasks.create_task(count(db, f"{name}/count", kill))
        tasks.create_task(run_transactions(db, f"{name}/txn", stop))
        tasks.create_task(inherit(db, name, urls, killed))


@pytest.mark.long
def test_sync_and_async_clients_survive_leader_kill(cluster: Cluster, tmp_path: Path) -> None:
    with ThreadPoolExecutor() as threads:
        done = [threads.submit(run_page, cluster, tmp_path), threads.submit(run_examples, cluster)]
    for each in done:
        each.result()
    asyncio.run(run_suite(cluster))


@pytest.mark.skipif(ETCD is None, reason="etcd is not installed")
async def test_sync_and_async_clients_work_with_etcd(new_cluster: ClusterMaker) -> None:
    """Run a subset of ``make client-suite``."""
    etcd = new_cluster(size=1, etcd=True)
    for number, make in enumerate(SHELLS):
        async with make(etcd.urls[0]) as db:
            for part in (run_transactions, miss_changes, add_up):
                await part(db, f"{part.__name__}{number}", stop)


def run_page(cluster: Cluster, directory: Path) -> None:
    """Run each example in the guide, changing only the address."""
    urls = ",".join(cluster.urls)
    blocks = re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)
    assert len(blocks) >= 2
    program = "\n".join(re.sub(r'connect\("http[^"]*"\)', "connect()", block) for block in blocks)
    done = subprocess.run(
        [sys.executable, "-c", program],
        cwd=directory,
        env=environment() | {"KVSTORE_ENDPOINTS": urls},
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    first, second, *_ = done.stdout.splitlines()
    assert first.startswith("config/shop/db/host db1 ")
    assert second == "config/shop/db/host db2"


def run_examples(cluster: Cluster) -> None:
    """Run the worker example until it is killed, and the daily job example."""
    place = environment() | {"KVSTORE_ENDPOINTS": ",".join(cluster.urls)}

    def start(name: str) -> subprocess.Popen[str]:
        program = EXAMPLES / f"{name}.py"
        return subprocess.Popen(
            [sys.executable, program], stdout=subprocess.PIPE, env=place, text=True
        )

    with start("one_worker") as worker, start("daily_report") as report:
        assert worker.stdout is not None
        assert worker.stdout.readline().startswith("working, number ")
        worker.kill()
        assert report.communicate(timeout=30)[0].startswith("writing the report, number ")


@pytest.mark.long
def test_examples_pass_type_checking(tmp_path: Path) -> None:
    files = [path for path in EXAMPLES.glob("*.py") if "fastapi" not in path.read_text()]
    assert files
    for number, block in enumerate(re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)):
        files.append(tmp_path / f"example{number}.py")
        files[-1].write_text(block)
    # Report only the examples' errors, as for an installed package. `make types` covers the rest.
    done = subprocess.run(
        [sys.executable, "-m", "mypy", "--strict", "--follow-imports=silent", *map(str, files)],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout
