"""A gateway and ``kvstore service`` stay current or report that they are stale."""

import json
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from kvstore import connect
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.commands import KVSTORE, kvstore
from tests.e2e.gateway_requests import get
from tests.e2e.processes import Program, wait_for

pytestmark = pytest.mark.long

WAIT_SECONDS = 60.0
Start = Callable[..., Program]


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path / "store")
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.close()


@pytest.fixture
def start(store: Cluster, tmp_path: Path) -> Iterator[Start]:
    programs: list[Program] = []

    def start(*arguments: str) -> Program:
        command = [*KVSTORE, *arguments, f"--endpoints={','.join(store.urls)}"]
        programs.append(Program(arguments[0], command, tmp_path / f"{len(programs)}.log"))
        programs[-1].start()
        return programs[-1]

    yield start
    for program in programs:
        program.discard()


class Followers:
    """A gateway and ``kvstore service watch``."""

    def __init__(self, store: Cluster, start: Start) -> None:
        self._store = store
        self.port, self.metrics_port = free_ports(2)
        listen = f"--listen={HOST}:{self.port}", f"--listen-metrics={HOST}:{self.metrics_port}"
        self.gateway = start("gateway", "--workers=1", *listen)
        self.watch = start("service", "watch")
        self.change("first")

    def change(self, name: str) -> None:
        """Write a route and an instance, and wait until both followers have them."""
        with connect(self._store.urls[1:], timeout=WAIT_SECONDS) as db:
            db.get("leader")  # Unlike a write, a read is retried during an election.
            db.put("gateway/routes/probe", f"path: /probe\nservice: route-{name}")
            db.put(f"services/{name}/1", f"{HOST}:1")
        wait_for("the new route", lambda: f"route-{name}" in get(self.port, "/probe"), WAIT_SECONDS)
        self.watch.wait_output(f"up {name}/1")
        self.wait_connected(1)

    def wait_connected(self, value: int) -> None:
        sample = f"\nkvstore_gateway_store_connected {value}"
        wait_for(sample, lambda: sample in get(self.metrics_port, "/metrics"), WAIT_SECONDS)


def test_followers_leave_a_frozen_member(store: Cluster, start: Start) -> None:
    followers = Followers(store, start)
    store.members[0].pause()
    followers.change("second")


def test_followers_report_stale_without_a_leader(store: Cluster, start: Start) -> None:
    followers = Followers(store, start)
    for member in store.members[1:]:
        member.kill()
    followers.gateway.wait_output("stopped following gateway/routes/")
    followers.watch.wait_output("the list is stale")
    followers.wait_connected(0)
    assert "route-first" in get(followers.port, "/probe")
    assert get(followers.metrics_port, "/readyz") == "ok\n"
    status = kvstore("gateway", "status", "-w=json", f"--endpoints={','.join(store.urls)}")
    assert (status.returncode, b"may be outdated" in status.stderr) == (1, True)
    assert json.loads(status.stdout)["gateways"][0]["state"].startswith("stale")
    store.start()
    followers.gateway.wait_output("resumed following gateway/routes/")
    followers.watch.wait_output("the list is current again")
    followers.change("second")


def test_followers_reload_from_a_cluster_with_a_lower_revision(
    store: Cluster, start: Start
) -> None:
    with connect(store.urls) as db:
        for number in range(200):
            db.put("filler", str(number))
    followers = Followers(store, start)
    store.close()
    for member in store.members:
        shutil.rmtree(member.data_dir)
    store.start()
    followers.change("second")
    followers.watch.wait_output("down first/1")
    assert 'service="first"' not in get(followers.metrics_port, "/metrics")
    assert "the cluster was replaced or restored" in followers.gateway.output()


def test_followers_reload_from_a_cluster_with_another_id(store: Cluster, start: Start) -> None:
    followers = Followers(store, start)
    # Paused followers never see the new cluster at a lower revision, so only its ID differs.
    followers.gateway.pause()
    followers.watch.pause()
    store.close()
    for member in store.members:
        shutil.rmtree(member.data_dir)
        member._arguments.append("--initial-cluster-token=replacement")
    store.start()
    with connect(store.urls) as db:
        db.put("services/early/1", f"{HOST}:1")
        for number in range(200):
            db.put("filler", str(number))
    followers.gateway.resume()
    followers.watch.resume()
    followers.gateway.wait_output("replaced or restored; reloaded services/")
    followers.watch.wait_output("down first/1")
    followers.change("second")
    metrics = get(followers.metrics_port, "/metrics")
    assert ('service="early"' in metrics, 'service="first"' in metrics) == (True, False)


@pytest.mark.parametrize("leaving", [0, 1])
def test_address_stays_listed_when_one_of_two_registrations_ends(
    store: Cluster, start: Start, leaving: int
) -> None:
    key = f"services/web/{HOST}:1"
    leases: list[int] = []
    programs = []
    with connect(store.urls) as db:

        def new_lease() -> int:
            item = db.get(key)
            return item.lease if item and item.lease not in leases else 0

        for _ in range(2):
            programs.append(start("service", "register", "--name=web", f"--address={HOST}:1"))
            leases.append(wait_for("the registration", new_lease, WAIT_SECONDS))
        programs[leaving].stop()
        del leases[1 - leaving]
        wait_for("the other registration", new_lease, WAIT_SECONDS)
        assert [instance.draining for instance in db.instances("web")] == [False]
