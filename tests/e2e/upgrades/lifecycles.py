"""The lifecycles of a running instance's registration, with one version's member and clients.

Each lifecycle yields its steps and their results. It waits only for events that every version
produces, so that a difference shows in a result instead of a timeout.
"""

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import kvstore
from kvstore.client.lowlevel import run
from kvstore.client.recipes.ephemeral_key import RETRY_SECONDS
from kvstore.types import HistoryRequest, calls
from kvstore.types.service_health import DRAINING, registered_status
from tests.e2e.cluster import Cluster
from tests.e2e.processes import wait_for

WAIT_SECONDS: Final = 120.0
RETURN_SECONDS: Final = 15.0
"""Far longer than a watch takes, and far shorter than the interval of a worker's heartbeats."""
PROGRAM: Final = """
load() { cat config.json >> loaded; }
trap load HUP
cat config.json > loaded
while :; do sleep 0.2; done
"""
READY: Final = "test -e loaded && ! grep -q hang config.json loaded"
"""Only a restart cures a program that has loaded ``hang``."""

type Steps = Iterator[tuple[str, str]]


class Service(contextlib.ExitStack):
    """A service with the one instance ``a``. Its processes stop at the end of the block."""

    def __init__(self, source: Path, url: str, directory: Path) -> None:
        super().__init__()
        directory.mkdir()
        self._directory, self._name, self._url = directory, directory.name, url
        self._key = f"services/{self._name}/a".encode()
        self._variables = {"PATH": "/usr/bin:/bin", "PYTHONPATH": str(source)}
        self._variables["XDG_STATE_HOME"] = os.environ["XDG_STATE_HOME"]
        self._db = self.enter_context(kvstore.connect(url, timeout=WAIT_SECONDS))

    def _start(self, *arguments: str) -> subprocess.Popen[bytes]:
        command = [sys.executable, "-P", *arguments]
        process = self.enter_context(
            subprocess.Popen(
                command, cwd=self._directory, env=self._variables, stdin=subprocess.PIPE
            )
        )
        self.callback(process.terminate)
        return process

    def _cli(self, *arguments: str) -> subprocess.Popen[bytes]:
        options = f"--endpoints={self._url}", "--command-timeout=60s"
        return self._start("-m", "kvstore.cli", *options, *arguments)

    def _lease(self) -> int:
        item = self._db.get(self._key)
        return item.lease if item else 0

    @contextlib.contextmanager
    def _registering(self) -> Iterator[None]:
        before = self._lease()
        yield
        wait_for("a new registration", lambda: self._lease() not in (0, before), WAIT_SECONDS)

    def _history(self) -> list[str]:
        history = run(self._db.transport.invoke(calls.HISTORY, HistoryRequest(self._key)))
        return [
            "missing" if each.deleted else self._status(each.value) for each in history.versions
        ]

    def _status(self, value: bytes) -> str:
        return "drained" if registered_status(self._key, value) == DRAINING else "serving"

    def status(self, seconds: float = WAIT_SECONDS) -> str:
        """Return the instance's status, after waiting for a missing one."""
        with contextlib.suppress(AssertionError):
            return self._status(wait_for("the key", lambda: self._db.get(self._key), seconds).value)
        return "missing"

    def first_registration(self) -> str:
        """Wait until the first registration has ended, and return all of its statuses."""
        wait_for("the deregistration", lambda: "missing" in self._history(), WAIT_SECONDS)
        history = self._history()
        return ", ".join(history[: history.index("missing")])

    def start_worker(self, name: str) -> subprocess.Popen[bytes]:
        with self._registering():
            return self._start(
                str(Path(__file__).with_name("lifecycle_worker.py")), self._url, self._name, name
            )

    def supervise(self, *options: str) -> subprocess.Popen[bytes]:
        self._db.put(f"{self._name}/mode", "first")
        with self._registering():
            return self._cli(
                *("run", f"--prefix={self._name}/", "--file=config.json", "--min-uptime=0s"),
                *(f"--service={self._name}", "--instance=a", "--address=127.0.0.1:1", "--ttl=60"),
                *(f"--ready={READY}", *options, "--", "sh", "-c", PROGRAM),
            )

    def command(self, *words: str) -> str:
        assert self._cli("service", *words, self._name, "a").wait(WAIT_SECONDS) == 0
        return self.status()

    def delete_key(self) -> str:
        self._db.delete(self._key)
        return self.status()

    def change(self, mode: str) -> str:
        self._db.put(f"{self._name}/mode", mode)
        wait_for(mode, lambda: mode in (self._directory / "loaded").read_text(), WAIT_SECONDS)
        return self.status()

    def restart(self, mode: str) -> str:
        with self._registering():
            self.change(mode)
        return self.status()


def workers(service: Service) -> Steps:
    oldest, staying, newest = map(service.start_worker, ("oldest", "staying", "newest"))
    oldest.communicate(timeout=WAIT_SECONDS)
    yield "the oldest exits", service.status(0)
    # A worker reads its key once, shortly after its start. That read must not restore the key.
    time.sleep(3 * RETRY_SECONDS)
    newest.communicate(timeout=WAIT_SECONDS)
    yield "the newest exits", service.status(RETURN_SECONDS)
    staying.communicate(timeout=WAIT_SECONDS)
    yield "the last exits", service.status(0)


def drains(service: Service) -> Steps:
    service.supervise()
    yield "drain", service.command("drain")
    yield "restart", service.restart("second")
    yield "delete the key", service.delete_key()
    yield "undo", service.command("drain", "--undo")
    yield "leave", service.command("leave")
    yield "restart after leave", service.restart("third")


def deregistration(service: Service) -> Steps:
    service.supervise()
    yield "while serving", service.command("deregister")
    service.command("drain")
    service.restart("second")
    yield "while drained", service.command("deregister")
    yield "restart", service.restart("third")


def reloads(service: Service) -> Steps:
    supervisor = service.supervise("--signal=HUP")
    yield "reload", service.change("second")
    service.command("drain")
    yield "reload while drained", service.change("third")
    service.command("drain", "--undo")
    supervisor.terminate()
    yield "until the stop", service.first_registration()


def late_reload(service: Service) -> Steps:
    service.supervise("--signal=HUP", "--ready-timeout=10s")
    service.change("hang")
    yield "until the restart", service.first_registration()


LIFECYCLES: Final = (workers, drains, deregistration, reloads, late_reload)


def record(source: Path, directory: Path) -> dict[str, str]:
    """Run all lifecycles concurrently, and return the result of each step."""
    version = ["env", "PYTHONSAFEPATH=1", f"PYTHONPATH={source}"]
    cluster = Cluster(directory / "member", size=1, trace=lambda _: version)

    def follow(lifecycle: Callable[[Service], Steps]) -> list[tuple[str, str]]:
        name = lifecycle.__name__
        with Service(source, cluster.urls[0], directory / name) as service:
            return [(f"{name}: {step}", result) for step, result in lifecycle(service)]

    with contextlib.closing(cluster), ThreadPoolExecutor(len(LIFECYCLES)) as pool:
        cluster.start()
        return dict(step for steps in pool.map(follow, LIFECYCLES) for step in steps)
