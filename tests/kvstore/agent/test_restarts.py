"""A graceful stop is no worse for the agent's clients than a kill, and neither hides a problem."""

import json
import shutil
import socket
from collections.abc import Iterator
from contextlib import closing
from http.client import IncompleteRead
from pathlib import Path
from typing import Any

import pytest

import kvstore
from kvstore.agent import local, queries, registry, server
from kvstore.agent.config_url import endpoints, keeper, members
from kvstore.client import Client, prefix_end
from kvstore.types import PermissionType
from kvstore.types.service_health import FAILING
from tests.e2e.agent import SECONDS, ConsulApi, agent_thread, finish, token_for
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.processes import read_url, wait_for

pytestmark = pytest.mark.e2e

SHOP = "config?prefix=shop/&format=json"
PASSING = {"TTL": "1h", "Status": "passing"}


@pytest.fixture(scope="module")
def store(new_cluster_of_module: ClusterMaker) -> Cluster:
    return new_cluster_of_module(size=1)


@pytest.fixture
def down(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The endpoints of a cluster that is down."""
    for module in (local, registry):
        monkeypatch.setattr(module, "QUORUM_SECONDS", 0.05)
    return [f"http://127.0.0.1:{port}" for port in free_ports(1)]


@pytest.fixture
def silent() -> Iterator[list[str]]:
    """The endpoints of a cluster that hangs."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield [f"http://127.0.0.1:{listener.getsockname()[1]}"]


def health(api: ConsulApi) -> Any:
    return json.loads(read_url(f"http://127.0.0.1:{api.port}/health"))


def status_of(api: ConsulApi, service: str) -> bytes:
    return api.get(f"agent/health/service/id/{service}?format=text").body


def copy_when_saved(directory: Path, text: bytes) -> Path:
    """Return the files that a kill would leave, once they contain a string."""
    agent = directory / "host1"

    def is_saved() -> bool:
        return any(text in file.read_bytes() for file in agent.rglob("[!.]*.json"))

    wait_for(f"{text!r} is saved", is_saved, SECONDS)
    shutil.copytree(agent, directory / "killed/host1", ignore=shutil.ignore_patterns(".*"))
    return directory / "killed"


@pytest.fixture
def without_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a stop fail the test unless it ends every request before its deadline."""
    monkeypatch.setattr(server, "SHUTDOWN_SECONDS", 2 * SECONDS)
    monkeypatch.setattr(members, "STREAM_SILENCE_SECONDS", 2 * SECONDS)


@pytest.mark.usefixtures("without_deadline")
def test_stop_fails_every_wait(store: Cluster, tmp_path: Path):
    with agent_thread(tmp_path, store.urls) as api:
        api.put("kv/shop/port", b"80")
        paths = ("kv/shop/port", "kv/missing", "catalog/services", "health/state/any")
        blocking = [f"{path}?index={api.get(path).consul_index}" for path in paths]
        for path in blocking:
            assert api.get(f"{path}&wait=1ms").status in (200, 404)
        revision = api.get(SHOP).headers["X-Kvstore-Revision"]
        polls = (f"{SHOP}&wait=600&revision={revision}", "services/none?wait=600")
        waiting = [api.start("GET", path) for path in (*blocking, *polls)]
        streams = [api.start("GET", path) for path in (f"{SHOP}&watch", "services?watch")]
        responses = [each.getresponse() for each in streams]
    replies = [finish(each) for each in waiting]
    assert {each.status for each in replies} == {503}
    assert all(b"the agent is stopping" in each.body for each in replies)
    for stream, response in zip(streams, responses, strict=True):
        with closing(stream), pytest.raises(IncompleteRead):
            response.read()


@pytest.mark.usefixtures("without_deadline")
def test_stop_fails_reads_that_wait_for_a_member(
    store: Cluster, silent: list[str], tmp_path: Path, monkeypatch
):
    monkeypatch.setattr(endpoints, "FALLBACK_SECONDS", SECONDS)
    with agent_thread(tmp_path, store.urls) as api:
        assert api.get(SHOP).status == 200
    with agent_thread(tmp_path, silent) as api:
        waiting = [api.start("GET", path) for path in (SHOP, "catalog/services")]
        assert health(api)["copies"] == 1
    assert [finish(each).status for each in waiting] == [503, 503]


@pytest.mark.parametrize("is_killed", [False, True])
def test_check_that_fails_during_an_outage_stays_critical(
    store: Cluster, down: list[str], tmp_path: Path, monkeypatch, is_killed: bool
):
    with agent_thread(tmp_path, store.urls) as api:
        for name in ("bad", "good"):
            api.register(Name=name, Port=80, Check=PASSING)
    if is_killed:
        monkeypatch.setattr(registry, "RENEWAL_SECONDS", 0.05)
    with agent_thread(tmp_path, down) as api:
        assert api.put("agent/check/fail/service:bad?note=broken").status == 200
        directory = copy_when_saved(tmp_path, b"broken") if is_killed else tmp_path
    with agent_thread(directory, down) as api:
        assert (status_of(api, "bad"), status_of(api, "good")) == (b"critical", b"passing")


def test_rejected_registration_stays_critical_until_it_is_accepted(
    new_cluster_of_module: ClusterMaker, down: list[str], tmp_path: Path
):
    secured = new_cluster_of_module(size=1, flags=["--bcrypt-cost=4"])
    with secured.client() as client:
        add_users(client)
    with Client(secured.urls, SECONDS, user="root", password="root-secret") as root:
        token = token_for(root, "web", write="services/web/")
        with agent_thread(tmp_path, secured.urls) as api:
            ConsulApi(api.port, token).register(Name="web", Port=80)
        keys = b"services/web/", prefix_end(b"services/web/")
        root.role_revoke_permission("web", *keys)
        with agent_thread(tmp_path, secured.urls):
            directory = copy_when_saved(tmp_path, b"permission denied")
        with agent_thread(directory, down) as api:
            assert status_of(ConsulApi(api.port, token), "web") == b"critical"
        root.role_grant_permission("web", PermissionType.READWRITE, *keys)
    with agent_thread(directory, secured.urls) as api:
        owner = ConsulApi(api.port, token)
        wait_for("the service passes", lambda: status_of(owner, "web") == b"passing", SECONDS)


def test_outage_lasts_until_a_member_responds(
    store: Cluster, down: list[str], tmp_path: Path, monkeypatch
):
    monkeypatch.setattr(keeper, "REFRESH_SECONDS", 0.05)
    with agent_thread(tmp_path, store.urls) as api:
        api.get(SHOP)
    with agent_thread(tmp_path, down) as api:
        assert (health(api)["outage"], health(api)["idle_copies"]) == (False, 1)
        api.get(SHOP)
        assert (health(api)["outage"], health(api)["idle_copies"]) == (True, 0)
        directory = copy_when_saved(tmp_path, b'"is_outage":true')
    with agent_thread(directory, down) as api:
        assert health(api)["outage"]
    with agent_thread(directory, store.urls) as api:
        wait_for("the outage ends", lambda: not health(api)["outage"], SECONDS)


def test_failed_consul_requests_are_an_outage(store: Cluster, down: list[str], tmp_path: Path):
    with agent_thread(tmp_path, store.urls) as api:
        assert api.get("kv/missing").status == 404
        assert not health(api)["outage"]
    with agent_thread(tmp_path, down) as api:
        assert api.get("kv/missing").status == 500
        assert api.get("agent/self").status == 200
        assert health(api)["outage"]
    with agent_thread(tmp_path, store.urls) as api:
        assert health(api)["outage"]
        assert api.get("kv/missing").status == 404
        wait_for("the outage ends", lambda: not health(api)["outage"], 10)


@pytest.mark.long
def test_failing_instance_stays_critical_without_a_quorum(
    new_cluster_of_module: ClusterMaker, tmp_path: Path, monkeypatch
):
    cluster = new_cluster_of_module(size=2)
    survivor, other = cluster.members
    with kvstore.connect(cluster.urls, timeout=SECONDS) as db, cluster.client() as client:
        db.put("services/web/good", '{"address": "127.0.0.1:1", "health": "/up"}')
        revision = db.put("services/web/bad", '{"address": "127.0.0.1:2", "health": "/up"}')
        status = {"revisions": {"services/": revision}, "unhealthy": ["services/web/bad"]}
        client.put("gateway/members/g/0", json.dumps(status), lease=client.lease_grant(600).ID)
    with agent_thread(tmp_path, [survivor.client_url]) as api:
        assert api.get("health/state/critical").json()[0]["Output"] == FAILING
        directory = copy_when_saved(tmp_path, FAILING.encode())
    other.kill()
    monkeypatch.setattr(queries, "QUORUM_SECONDS", 0.2)
    with agent_thread(directory, [survivor.client_url]) as api:
        passing = api.get("health/service/web?passing&stale").json()
    assert [each["Service"]["ID"] for each in passing] == ["good"]
