"""An agent process across restarts, leader failures and outages, with a real gateway."""

import stat
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvstore.agent import registry
from kvstore.client import Client
from tests.e2e.agent import SECONDS, Agent, ConsulApi, agent_thread, finish, token_for
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.commands import KVSTORE
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.gateway_requests import get
from tests.e2e.processes import Program, wait_for

pytestmark = pytest.mark.long

PASSING = {"TTL": "1h", "Status": "passing"}


@pytest.fixture
def agent(cluster: Cluster, tmp_path: Path) -> Iterator[Agent]:
    # The leader comes first, so that the agent's connections go to it.
    agent = Agent(
        tmp_path, [cluster.leader().client_url, *(m.client_url for m in cluster.followers())]
    )
    try:
        agent.start()
        yield agent
        assert "Traceback" not in agent.log(1000)
    finally:
        agent.discard()
        sys.stdout.write(agent.log())


def test_registrations_survive_restarts_and_expire_without_the_agent(
    agent: Agent, cluster: Cluster
):
    api, key = agent.api, "services/web/host1:web"
    api.register(Name="web", Port=80, Check=PASSING)
    api.register(Name="idle", Port=81)
    api.put("agent/service/maintenance/idle?enable=true")
    before = api.get("health/service/web?passing")
    waiting = api.start("GET", f"health/service/web?passing&index={before.consul_index}")
    api.get("kv/anything")
    assert agent.stop() == 0
    assert finish(waiting).status == 503
    modes = {stat.S_IMODE(p.stat().st_mode) for p in (agent.data_dir, *agent.data_dir.rglob("*"))}
    assert modes == {0o600, 0o700}
    agent.start()
    agent.kill()
    agent.start()
    after = api.get("health/service/web?passing")
    assert after.body == before.body
    assert after.consul_index >= before.consul_index
    assert api.get("agent/checks").json()["_service_maintenance:idle"]["Status"] == "critical"
    assert api.put("agent/check/fail/service:web").status == 200
    assert api.get("health/service/web?passing").json() == []
    agent.kill()
    with cluster.client() as client:
        wait_for("the lease expires", lambda: not client.get(key).kvs, SECONDS)


def test_leader_kill_and_loss_of_quorum(agent: Agent, cluster: Cluster):
    api = agent.api
    api.register(Name="web", Port=80, Check=PASSING)
    api.put("kv/a", b"1")
    assert api.get("kv/a").headers["X-Consul-LastContact"] == "0"
    waiting = api.start("GET", f"kv/a?raw&index={api.get('kv/a').consul_index}")
    old_leader = api.get("status/leader").json()
    cluster.leader().kill()
    wait_for("a write succeeds", lambda: api.put("kv/a", b"2").status == 200, SECONDS)
    assert finish(waiting).body == b"2"
    assert api.get("status/leader").json() not in ("", old_leader)
    assert len(api.get("health/service/web?passing").json()) == 1

    cluster.leader().kill()
    stale = api.get("kv/a?raw&stale")
    assert (stale.body, stale.headers["X-Consul-KnownLeader"]) == (b"2", "false")
    assert int(stale.headers["X-Consul-LastContact"]) > 86_400_000
    assert api.put("agent/check/warn/service:web").status == 200
    cluster.start()
    wait_for(
        "the status is published", lambda: b"web" in api.get("health/state/warning").body, SECONDS
    )


def test_service_token_lists_and_deregisters_without_a_quorum(
    new_cluster: ClusterMaker, tmp_path: Path, monkeypatch
):
    # Only a revocation can remove the key in time.
    monkeypatch.setattr(registry, "LEASE_SECONDS", 3600)
    cluster = new_cluster(size=2, flags=["--bcrypt-cost=4"])
    with cluster.client() as client:
        add_users(client)
    with Client(cluster.urls, SECONDS, user="root", password="root-secret") as root:
        token = token_for(root, "web", write="services/web/")
    survivor, other = cluster.members
    with agent_thread(tmp_path, [survivor.client_url]) as anonymous:
        api = ConsulApi(anonymous.port, token)
        api.register(Name="web", Port=80)
        other.kill()
        stale = api.get("catalog/services?stale")
        assert (stale.json(), stale.headers["X-Consul-KnownLeader"]) == ({"web": []}, "false")
        assert api.put("agent/service/deregister/web").status == 200
        other.start()
        wait_for("the key is deleted", lambda: api.get("catalog/services").body == b"{}", SECONDS)


def test_checks_are_published_while_the_disk_hangs(
    new_cluster: ClusterMaker, tmp_path: Path, monkeypatch
):
    thawed = threading.Event()
    monkeypatch.setattr(registry, "RENEWAL_SECONDS", 1.0)
    with agent_thread(tmp_path, new_cluster(size=1).urls) as api:

        def passing() -> list[object]:
            return list(api.get("health/service/web?passing").json())

        api.register(Name="web", Port=80, Check=PASSING)
        monkeypatch.setattr("os.fsync", lambda _: thawed.wait())
        try:
            api.put("agent/check/fail/service:web")
            wait_for("the instance fails", lambda: not passing(), SECONDS)
            api.put("agent/check/pass/service:web")
            wait_for("the instance passes", passing, SECONDS)
        finally:
            thawed.set()


def test_local_endpoints_respond_without_the_cluster(
    new_cluster: ClusterMaker, tmp_path: Path, monkeypatch
):
    cluster = new_cluster(size=1, flags=["--bcrypt-cost=4"])
    with cluster.client() as client:
        add_users(client)
    with (
        Client(cluster.urls, SECONDS, user="root", password="root-secret") as root,
        agent_thread(tmp_path, cluster.urls) as anonymous,
    ):
        web, mail = (
            ConsulApi(anonymous.port, token_for(root, name, write=f"services/{name}/"))
            for name in ("web", "mail")
        )
        reader, revoked, unknown = (
            ConsulApi(anonymous.port, token_for(root, name, read="services/"))
            for name in ("reader", "revoked", "unknown")
        )
        web.register(Name="web", Port=80, Check=PASSING)
        mail.register(Name="mail", Port=25)
        for caller in (reader, revoked):
            caller.get("health/service/web")
        root.token_revoke("revoked")
        assert revoked.get("agent/services").status == 403
        cluster.members[0].kill()
        monkeypatch.setattr("kvstore.agent.local.QUORUM_SECONDS", 0.05)
        for caller in (web, reader):
            assert list(caller.get("agent/services").json()) == ["web"]
            assert list(caller.get("agent/checks").json()) == ["service:web"]
        for path in ("service/web", "health/service/id/web", "health/service/name/web"):
            callers = web, reader, mail, revoked, unknown, anonymous
            assert [each.get(f"agent/{path}").status for each in callers] == [200] * 2 + [500] * 4
        assert unknown.get("agent/services").status == 500


def test_gateway_routes_only_to_a_passing_instance(agent: Agent, cluster: Cluster, tmp_path: Path):
    (port,) = free_ports(1)
    command = [*KVSTORE, "gateway", "--workers=1", f"--listen=127.0.0.1:{port}"]
    gateway = Program("gateway", [*command, f"--endpoints={cluster.urls[0]}"], tmp_path / "g.log")
    # The agent itself serves as the backend.
    agent.api.register(Name="web", Port=agent.port, Check=PASSING)

    def is_routed() -> bool:
        return get(port, "/web/v1/catalog/datacenters") == '["dc1"]'

    try:
        gateway.start()
        wait_for("the instance gets traffic", is_routed, SECONDS)
        agent.api.put("agent/check/fail/service:web")
        wait_for("the instance gets no traffic", lambda: not is_routed(), SECONDS)
    finally:
        gateway.discard()
