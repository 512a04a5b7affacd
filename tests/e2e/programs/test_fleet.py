"""A fleet under constant requests, through changes, failures and an outage of the store."""

import contextlib
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import kvstore.types as t
from kvstore.client import KvError, Store, connect
from kvstore.client.lowlevel import run
from kvstore.rollouts.api import RolloutApi
from tests.e2e.cluster import Cluster
from tests.e2e.commands import Foreground
from tests.e2e.conftest import Record
from tests.e2e.nginx import NEEDS_NGINX
from tests.e2e.processes import wait_for
from tests.e2e.programs.fleet import WAIT_SECONDS, Gunicorn, Instance, Nginx, SlowProgram, Traffic
from tests.support.tools import needs

pytestmark = [pytest.mark.e2e, pytest.mark.release, NEEDS_NGINX, pytest.mark.timeout(900)]

KINDS = (Gunicorn, SlowProgram, Nginx)
SIZE = 3
POLL_SECONDS = 0.2


class Fleet:
    """Three services, each with its own prefix, that go through every change together."""

    def __init__(self, db: Store, endpoints: str, root: Path, stack: contextlib.ExitStack) -> None:
        self.db = db
        self.root = root
        self._endpoints = endpoints
        self._stack = stack
        self.services: dict[str, list[Instance]] = {
            kind.service: [kind(number + 1, root, endpoints) for number in range(SIZE)]
            for kind in KINDS
        }
        for instance in self.instances:
            stack.callback(instance.stop)

    @property
    def instances(self) -> list[Instance]:
        return [instance for instances in self.services.values() for instance in instances]

    def put(self, release: str) -> None:
        for service in self.services:
            self.db.put(f"config/{service}/release", release)

    def roll_out(self, release: str, *options: str) -> list[Foreground]:
        """Start one rollout command for each service."""
        commands = []
        for service in self.services:
            source = self.root / f"{service}.yaml"
            source.write_text(f"prefix: config/{service}/\nkeys:\n  release: '{release}'\n")
            command = Foreground(
                ["rollout", str(source), "--steps=1,100%", f"--timeout={WAIT_SECONDS}s", *options],
                self.root / f"{service}.log",
                cwd=self.root,
                environ={"KVSTORE_ENDPOINTS": self._endpoints},
            )
            self._stack.callback(command.discard)
            commands.append(command)
        return commands

    def reached(self, release: str) -> list[int]:
        """Count, for each service, the instances that were ever given a release."""
        return [sum(one.has_seen(release) for one in each) for each in self.services.values()]

    def status(self) -> t.RolloutStatusResponse:
        with contextlib.suppress(KvError):
            return run(RolloutApi(self.db.transport).status(b"config/"))
        return t.RolloutStatusResponse()

    def serves(self, release: str) -> bool:
        return all(each.request() == release for each in self.instances)

    def settle(self, release: str) -> None:
        """Wait until every instance serves a release, and has saved and reported it as stable."""
        expected = sorted((each.name, True, "", "", "") for each in self.instances)

        def is_reported() -> bool:
            return expected == [
                (each.name, each.revision > 0, each.rollout, each.error, each.turn)
                for each in self.status().instances
            ]

        wait(f"{release} is saved", lambda: all(each.has_saved(release) for each in self.instances))
        wait(f"{release} is reported", is_reported)
        wait(f"{release} is served", lambda: self.serves(release))
        stored = [self.db.get(f"config/{service}/release") for service in self.services]
        assert [item and item.text for item in stored] == [release] * len(KINDS)


def wait(what: str, condition: Callable[[], object]) -> None:
    wait_for(what, condition, WAIT_SECONDS, interval=POLL_SECONDS)


def expect(commands: list[Foreground], code: int, *fragments: str) -> None:
    for command in commands:
        assert command.process.wait(2 * WAIT_SECONDS) == code, command.output()
        assert all(each in command.output() for each in fragments), command.output()


@pytest.fixture
def fleet(cluster: Cluster, tmp_path: Path) -> Iterator[Fleet]:
    with connect(cluster.urls, timeout=WAIT_SECONDS) as db, contextlib.ExitStack() as stack:
        fleet = Fleet(db, ",".join(cluster.urls), tmp_path, stack)
        everyone = fleet.instances
        yield fleet
        (tmp_path / "hold-detached").unlink(missing_ok=True)
        for program in (program for instance in everyone for program in instance.programs):
            sys.stdout.write(f"--- log of {program.name}\n{program.log()}\n")


def good_change(fleet: Fleet) -> None:
    servers = [each for each in fleet.instances if isinstance(each, Gunicorn)]
    commands = fleet.roll_out("good", "--bake=0", "--check=until test -e go; do sleep 0.1; done")
    wait("the canaries have the change", lambda: fleet.reached("good") == [1, 1, 1])
    before = {server: server.workers_started() for server in servers}
    wait(
        "every server has recycled a worker",
        lambda: all(each.workers_started() > count for each, count in before.items()),
    )
    (fleet.root / "go").touch()
    expect(commands, 0, "was committed")
    fleet.settle("good")


def bad_change(fleet: Fleet) -> None:
    # The extra words are a syntax error for nginx.
    commands = fleet.roll_out("bad for nginx too", "--bake=10m")
    expect(commands[:1], 1, "was rolled back", "crashed")
    expect(commands[1:], 1, "was rolled back", "rejected the change")
    fleet.settle("good")
    assert fleet.reached("bad") == [1, 1, 1]


def rollback_at_the_last_step(fleet: Fleet) -> None:
    check = f'--check=test "$(echo "$KVSTORE_CANARIES" | wc -l)" -lt {SIZE}'
    expect(fleet.roll_out("late", "--bake=0", check), 1, "step 2 of 2", "the check exited")
    assert fleet.reached("late") == [SIZE] * len(KINDS)
    fleet.settle("good")


def scale_down(fleet: Fleet) -> None:
    """Shut down each service's canary while it bakes."""
    commands = fleet.roll_out(
        "smaller", "--bake=0", "--check=until test -e scaled; do sleep 0.1; done"
    )
    for command, instances in zip(commands, fleet.services.values(), strict=True):
        command.wait_output("baking", WAIT_SECONDS)
        (canary,) = (each for each in instances if each.has_seen("smaller"))
        fleet.db.delete(f"services/shop/{canary.name}")
        canary.stop()
        instances.remove(canary)
    (fleet.root / "scaled").touch()
    expect(commands, 0, "starting again with the replacement", "was committed")
    fleet.settle("smaller")


def leader_kill(fleet: Fleet, cluster: Cluster) -> None:
    """Kill the leader while it waits for the canaries of the rollouts that it drives."""
    (fleet.root / "hold-detached").touch()
    expect(fleet.roll_out("detached", "--detach", "--bake=1s"), 0, "the leader drives")
    wait("the canaries are loading the change", lambda: fleet.reached("detached") == [1, 1, 1])
    cluster.leader().kill()
    (fleet.root / "hold-detached").unlink()

    def results() -> list[tuple[str, str]]:
        rollouts = fleet.status().rollouts
        has_ended = not any(each.in_progress for each in rollouts)
        return [(each.state_name, each.reason) for each in rollouts if has_ended]

    outcomes = wait_for("the rollouts end", results, WAIT_SECONDS, interval=POLL_SECONDS)
    assert outcomes == [("committed", "")] * len(KINDS)
    fleet.settle("detached")


def wait_routes(fleet: Fleet) -> None:
    """Wait until each proxy's file lists every instance of the other services."""
    upstreams = [each.address for each in fleet.instances if not isinstance(each, Nginx)]
    files = [each.directory / "nginx.conf" for each in fleet.services["edge"]]
    wait(
        "the proxies know all instances",
        lambda: all(address in file.read_text() for file in files for address in upstreams),
    )


def restart_without_the_store(fleet: Fleet, cluster: Cluster) -> None:
    proxies = [each for each in fleet.instances if isinstance(each, Nginx)]

    def proxies_api() -> bool:
        return all(proxy.request("/api") == "detached" for proxy in proxies)

    for instance in fleet.instances:
        instance.stop()
    assert not any(each.request() for each in fleet.instances)
    for instance in fleet.instances:
        instance.start()
    assert all(proxy.first_render for proxy in proxies)
    wait("the fleet serves without the store", lambda: fleet.serves("detached") and proxies_api())
    assert not any(member.is_running for member in cluster.members)


@needs("curl")
def test_every_service_keeps_serving(
    fleet: Fleet, cluster: Cluster, record_property: Record
) -> None:
    fleet.put("first")
    for instance in fleet.services["shop"]:
        fleet.db.put(f"services/shop/{instance.name}", instance.address)
    for instance in fleet.instances:
        instance.start()
    fleet.settle("first")

    traffic = Traffic(list(fleet.services.values()))
    with traffic.flowing():
        for phase in (good_change, bad_change, rollback_at_the_last_step, scale_down):
            traffic.phase = phase.__name__
            phase(fleet)
        traffic.phase = "leader_kill"
        leader_kill(fleet, cluster)
        traffic.phase = "store down"
        wait_routes(fleet)
        cluster.close()
    restart_without_the_store(fleet, cluster)
    with traffic.flowing():
        traffic.phase = "store back"
        cluster.start()
        fleet.settle("detached")
        fleet.put("last")
        fleet.settle("last")

    record_property("requests served by the fleet", traffic.served)
    assert traffic.outages == set()
    assert all(traffic.served.values())
