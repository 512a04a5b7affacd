"""Staged rollouts to ten real instances: Python services, and nginx through ``kvstore render``."""

import contextlib
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.proxies import NGINX
from kvstore import connect
from kvstore.client.settings.config_feed import BaseConfigFeed
from kvstore.client.transport.sync_bridge import run
from kvstore.rollouts.api import RolloutApi
from kvstore.types import InstanceReport
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.commands import Foreground, kvstore
from tests.e2e.conftest import ClusterMaker
from tests.e2e.nginx import NEEDS_NGINX
from tests.e2e.processes import ETCD, Program, read_url, wait_for

pytestmark = pytest.mark.long

PREFIX = "config/shop/"
WAIT_SECONDS = 120.0
SERVICES, PROXIES = 7, 3

SERVICE = """
import dataclasses, signal, sys
import kvstore

@dataclasses.dataclass
class Shop:
    limit: int

def log(new):
    print("saw", new.limit, flush=True)
    if new.limit < 0:
        raise ValueError("the limit must not be negative")

with kvstore.connect(sys.argv[1]) as db:
    with db.settings(Shop, "config/shop/", instance=sys.argv[2], on_change=log) as settings:
        log(settings.value)
        signal.pause()
"""
SERVER = """server {{ listen {address}; client_max_body_size {{{{ key("limit") }}}};
  location / {{ return 200 "{{{{ key("limit") }}}}"; }} }}"""
"""nginx rejects a negative size."""


class Fleet:
    """The instances. Each logs ``saw N`` for every limit that reaches it."""

    def __init__(self, cluster: Cluster, directory: Path, stack: contextlib.ExitStack) -> None:
        self.endpoints = ",".join(cluster.urls)
        self.db = stack.enter_context(connect(self.endpoints))
        self.db.put(f"{PREFIX}limit", "1")
        self._directory, self._stack = directory, stack
        self._logs: list[Path] = []
        self._ports = free_ports(PROXIES)
        self._commands = 0
        self._instances: list[Program] = []
        for number in range(SERVICES):
            name = f"python-{number}"
            self._logs.append(directory / f"{name}.log")
            command = [sys.executable, "-c", SERVICE, self.endpoints, name]
            self._instances.append(self._start(name, command, self._logs[-1]))
        for number, port in enumerate(self._ports):
            self._start_nginx(f"nginx-{number}", port)
        self.wait_all("1")

    def _start(self, name: str, command: list[str], log: Path) -> Program:
        program = Program(name, command, log)
        program.start()
        self._stack.callback(lambda: program.is_running and program.stop())
        return program

    def _start_nginx(self, name: str, port: int) -> None:
        directory = self._directory / name
        directory.mkdir()
        template, file = directory / "nginx.conf.j2", directory / "nginx.conf"
        servers = SERVER.format(address=f"{HOST}:{port}")
        template.write_text(NGINX.format(directory=directory, servers=servers))
        render = [
            "render",
            str(template),
            str(file),
            f"--prefix={PREFIX}",
            "--endpoints",
            self.endpoints,
        ]
        assert kvstore(*render, "--once").returncode == 0
        self._start(name, ["nginx", "-e", "stderr", "-c", str(file)], directory / "nginx.log")
        wait_for(f"{name} serves", lambda: _get(port), WAIT_SECONDS)
        self._logs.append(directory / "seen.log")
        self._logs[-1].write_text("saw 1\n")
        log = rf"sed -n 's/.*body_size \(.*\);/saw \1/p' {{}} >> {self._logs[-1]}"
        options = [
            f"--instance={name}",
            f"--check={log} && nginx -e stderr -t -c {{}}",
            f"--reload=nginx -e stderr -c {file} -s reload",
        ]
        self._instances.append(Foreground([*render, *options], directory / "render.log"))
        self._stack.callback(self._instances[-1].discard)

    def command(self, *arguments: str) -> Foreground:
        """Start ``kvstore rollout``."""
        self._commands += 1
        log = self._directory / f"rollout-{self._commands}.log"
        command = Foreground(["rollout", *arguments, "--endpoints", self.endpoints], log)
        self._stack.callback(command.discard)
        return command

    def roll_out(self, limit: str, *options: str) -> Foreground:
        source = self._directory / "shop.yaml"
        source.write_text(f"prefix: {PREFIX}\nkeys:\n  limit: '{limit}'\n")
        return self.command(str(source), "--steps=1,25%,100%", "--bake=2s", "-m", limit, *options)

    def reached(self, limit: str) -> list[int]:
        """Return how often each instance has seen a limit, in descending order."""
        lines = (log.read_text().splitlines() for log in self._logs)
        return sorted((each.count(f"saw {limit}") for each in lines), reverse=True)

    def reports(self) -> list[InstanceReport]:
        return run(RolloutApi(self.db.transport).status(PREFIX.encode())).instances

    def has_canary(self) -> bool:
        rollouts = run(RolloutApi(self.db.transport).status(PREFIX.encode())).rollouts
        return any(rollout.canaries for rollout in rollouts)

    def wait_all(self, limit: str) -> None:
        """Wait until the limit is stored, and every instance has confirmed it and serves it."""
        item = self.db.get(f"{PREFIX}limit")
        assert item is not None
        assert item.text == limit

        def confirmed() -> bool:
            states = [(r.revision >= item.revision, r.error, r.rollout) for r in self.reports()]
            return states == [(True, "", "")] * (SERVICES + PROXIES)

        wait_for(f"all instances confirm {limit}", confirmed, WAIT_SECONDS)
        wait_for("nginx serves it", lambda: set(map(_get, self._ports)) == {limit}, WAIT_SECONDS)

    def check_rolled_back(self, command: Foreground, bad: str, stable: str) -> None:
        assert command.process.wait(WAIT_SECONDS) == 1, command.log()
        assert "was rolled back" in command.output()
        assert "rejected the change" in command.output()
        self.wait_all(stable)
        # `render` retries a rejected change, so its instance may see it more than once.
        assert self.reached(bad).count(0) == SERVICES + PROXIES - 1

    def check_committed(self, command: Foreground, good: str) -> None:
        assert command.process.wait(WAIT_SECONDS) == 0, command.log()
        self.wait_all(good)
        # Exactly once: the final transaction must not make the canaries reload.
        assert self.reached(good) == [1] * (SERVICES + PROXIES)
        assert self.db.history(f"{PREFIX}limit")[-1].message == good

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Freeze the instances, so that a test can act before the first one responds."""
        for program in self._instances:
            program.pause()
        try:
            yield
        finally:
            for program in self._instances:
                program.resume()


def _get(port: int) -> str:
    with contextlib.suppress(OSError):
        return read_url(f"http://{HOST}:{port}/", 5).decode()
    return ""


@pytest.fixture
def fleet(cluster: Cluster, tmp_path: Path) -> Iterator[Fleet]:
    with contextlib.ExitStack() as stack:
        yield Fleet(cluster, tmp_path, stack)


@NEEDS_NGINX
def test_bad_change_reaches_one_instance_and_good_one_all(cluster: Cluster, fleet: Fleet) -> None:
    fleet.check_rolled_back(fleet.roll_out("-2"), "-2", "1")
    fleet.check_committed(fleet.roll_out("2", "--check=true"), "2")

    # The leader is killed before the canary has seen the change, and then during a bake.
    leader = cluster.leader()
    with fleet.paused():
        command = fleet.roll_out("-3")
        wait_for("there is a canary", fleet.has_canary, WAIT_SECONDS)
        leader.kill()
    fleet.check_rolled_back(command, "-3", "2")
    cluster.start()
    leader = cluster.leader()
    command = fleet.roll_out("3")
    command.wait_output("(25%): confirmed")
    leader.kill()
    fleet.check_committed(command, "3")
    cluster.start()

    # The command is killed at the same two points.
    with fleet.paused():
        command = fleet.roll_out("-4")
        wait_for("there is a canary", fleet.has_canary, WAIT_SECONDS)
        command.kill()
    wait_for("it rejects", lambda: any(each.error for each in fleet.reports()), WAIT_SECONDS)
    fleet.check_rolled_back(fleet.command("resume"), "-4", "3")
    command = fleet.roll_out("4", "--bake=4s")
    command.wait_output("(25%): confirmed")
    command.kill()
    status = ("rollout", "status", PREFIX, "--endpoints", fleet.endpoints)
    wait_for("it pauses", lambda: b"is paused" in kvstore(*status).stdout, WAIT_SECONDS)
    assert sum(fleet.reached("4")) == 3
    assert [each.value for each in fleet.db.items(PREFIX)] == [b"3"]
    fleet.check_committed(fleet.command("resume", PREFIX), "4")


@pytest.mark.skipif(ETCD is None, reason="etcd is not installed")
def test_feed_follows_etcd_without_reports(new_cluster: ClusterMaker) -> None:
    with connect(new_cluster(size=1, etcd=True).urls) as db:
        db.put("base/a", "1")
        feed = BaseConfigFeed(db.transport, ["base/", "prod/"], instance="a")
        run(feed.open())
        for expected in (({b"a": b"1"}, {}), ({b"a": b"1"}, {b"a": b"2"})):
            view = run(feed.next(WAIT_SECONDS))
            assert view is not None
            assert (view.layers, feed.error) == (expected, None)
            run(feed.applied(view))
            db.put("prod/a", "2")
        run(feed.close())
        assert [item.key for item in db.items()] == ["base/a", "prod/a"]
