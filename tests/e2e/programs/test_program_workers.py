"""Rollouts to real programs whose workers are recycled all the time."""

import contextlib
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pytest

from kvstore import connect
from kvstore.client.lowlevel import run
from kvstore.rollouts.api import RolloutApi
from kvstore.types import RolloutStatusResponse
from tests.e2e.cluster import HOST, free_ports
from tests.e2e.commands import kvstore
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import Program, read_url, wait_for

pytestmark = pytest.mark.long

PREFIX = "config/shop/"
WAIT_SECONDS = 120.0

APP = """
import dataclasses, multiprocessing, os, signal, sys, time
import kvstore

@dataclasses.dataclass
class Shop:
    limit: int

def load():
    return kvstore.connect({endpoints!r}).settings(Shop, {prefix!r}, instance="shop")

def work():
    limit = settings.value.limit
    if limit == 13:
        sys.exit(1)
    return str(limit)

def application(environ, start_response):
    body = work().encode()
    start_response("200 OK", [])
    return [body]

def work_briefly():
    time.sleep(0.4)
    work()

settings = load()

if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    while True:
        context = multiprocessing.get_context(sys.argv[1])
        worker = context.Process(target=work_briefly)
        worker.start()
        worker.join()
"""
SURVIVOR = """
import contextlib, sys, threading, kvstore
from kvstore.client.settings import workers

workers._UNWIND_SECONDS = 600
changed = threading.Event()
db = kvstore.connect(sys.argv[1])
db.settings(dict[str, int], sys.argv[2], instance="shop", on_change=lambda _: changed.set())
with contextlib.suppress(SystemExit):
    sys.exit(1)
print("survived", flush=True)
changed.wait()
"""
POOL = """
import multiprocessing, os, signal, sys, time
import kvstore

settings = kvstore.connect({url!r}).settings(dict[str, int], {prefix!r}, instance="shop", ttl=4)

def work():
    time.sleep(1.5)
    if settings.value["limit"] == 13:
        os.kill(os.getpid(), signal.SIGKILL)

if __name__ == "__main__":
    while True:
        with multiprocessing.get_context(sys.argv[1]).Pool(1) as pool:
            pool.apply_async(work).wait(10)
        print("ended", flush=True)
"""
GUNICORN = ["-m", "gunicorn", "--no-control-socket", "--workers=2", "--max-requests=5"]
PROGRAMS = {
    "gunicorn": [*GUNICORN, "--chdir={directory}", "--bind={address}", "app"],
    "preload": [*GUNICORN, "--chdir={directory}", "--bind={address}", "--preload", "app"],
    **{method: ["{directory}/app.py", method] for method in ("fork", "forkserver", "spawn")},
}


@contextlib.contextmanager
def repeated(action: Callable[[], object]) -> Iterator[None]:
    done = threading.Event()

    def repeat() -> None:
        while not done.wait(0.1):
            with contextlib.suppress(OSError):
                action()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def check_program(arguments: Sequence[str], endpoints: str, directory: Path) -> None:
    address = f"{HOST}:{free_ports(1)[0]}"
    (directory / "app.py").write_text(APP.format(endpoints=endpoints, prefix=PREFIX))
    command = [each.format(directory=directory, address=address) for each in arguments]
    program = Program("app", [sys.executable, *command], directory / "app.log")

    def roll_out(limit: str, bake: str, *options: str) -> str:
        source = directory / "shop.yaml"
        source.write_text(f"prefix: {PREFIX}\nkeys:\n  limit: '{limit}'\n")
        result = kvstore(
            "rollout", str(source), f"--bake={bake}", *options, "--endpoints", endpoints
        )
        return (result.stdout + result.stderr).decode()

    with connect(endpoints) as db, repeated(lambda: read_url(f"http://{address}/", 5)):

        def wait_stable() -> None:
            def poll() -> bool:
                instances = run(RolloutApi(db.transport).status(PREFIX.encode())).instances
                states = [(each.name, each.revision > 0, each.rollout) for each in instances]
                return states == [("shop", True, "")]

            wait_for("one instance has the stable values", poll, WAIT_SECONDS)

        db.put(f"{PREFIX}limit", "1")
        program.start()
        try:
            wait_stable()
            check = f'--check=test "$KVSTORE_CANARIES $KVSTORE_CANARY_ADDRESSES" = "shop {HOST}"'
            assert "was committed" in roll_out("2", "3s", check), program.log()
            for limit, reason in (("many", "shop rejected the change"), ("13", "shop crashed")):
                wait_stable()
                assert reason in roll_out(limit, "1m"), program.log()
            wait_stable()
        finally:
            program.stop()


@pytest.mark.parametrize("name", PROGRAMS)
def test_recycling_is_harmless_and_failures_roll_back(
    new_cluster: ClusterMaker, tmp_path: Path, name: str
) -> None:
    check_program(PROGRAMS[name], ",".join(new_cluster(size=1).urls), tmp_path)


def test_exit_that_was_caught_before_a_rollout_is_not_its_crash(
    new_cluster: ClusterMaker, tmp_path: Path
) -> None:
    (url,) = new_cluster(size=1).urls
    source = tmp_path / "shop.yaml"
    source.write_text(f"prefix: {PREFIX}\nkeys:\n  limit: '2'\n")
    program = Program("app", [sys.executable, "-c", SURVIVOR, url, PREFIX], tmp_path / "app.log")
    with connect(url) as db:

        def status() -> RolloutStatusResponse:
            return run(RolloutApi(db.transport).status(PREFIX.encode()))

        def is_ready() -> bool:
            return "survived" in program.output() and any(it.revision for it in status().instances)

        db.put(f"{PREFIX}limit", "1")
        program.start()
        try:
            wait_for("the instance reports", is_ready, WAIT_SECONDS)
            assert kvstore("rollout", str(source), "--detach", "--endpoints", url).returncode == 0
            exits = wait_for("the instance exits", lambda: status().exits, WAIT_SECONDS)
            assert [(each.name, each.error) for each in exits] == [("shop", "")]
        finally:
            program.stop()


@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
def test_terminated_pool_is_harmless_and_a_killed_worker_rolls_back(
    new_cluster: ClusterMaker, tmp_path: Path, method: str
) -> None:
    (url,) = new_cluster(size=1).urls
    script = tmp_path / "app.py"
    script.write_text(POOL.format(url=url, prefix=PREFIX))
    program = Program("app", [sys.executable, str(script), method], tmp_path / "app.log")

    def roll_out(limit: str, bake: str) -> str:
        options = ("--rollout", f"--bake={bake}", "--endpoints", url)
        result = kvstore("put", f"{PREFIX}limit", limit, *options)
        return (result.stdout + result.stderr).decode()

    with connect(url) as db:
        db.put(f"{PREFIX}limit", "1")
        program.start()
        try:
            wait_for("a pool has ended", lambda: "ended" in program.output(), WAIT_SECONDS)
            assert "was committed" in roll_out("2", "8s"), program.log()
            assert "a process of shop died" in roll_out("13", "1m"), program.log()
        finally:
            program.stop()
