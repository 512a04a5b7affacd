"""Tests that run the containers of the manifests and the Compose file as processes."""

import json
import shutil
from functools import partial
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest

from tests.e2e.pod_members import SECONDS, end, log_in_as_root, members_of, succeeds, voters
from tests.e2e.pods import Compose, Namespace, in_namespaces
from tests.e2e.processes import wait_for
from tests.support import chart


def bootstrap_cluster(directory: Path, variant: str = "kvstore") -> Namespace:
    """Start all pods of a manifest concurrently to bootstrap a cluster."""
    space = Namespace(chart.resources_of(chart.manifest_of(variant).read_text()), directory)
    space.start()
    log_in_as_root(space)
    space.members[0].execute("kvstore", "put", "a", "before")
    return space


def lose_a_disk(space: Namespace, directory: Path) -> None:
    """Check that a pod that restarts with an empty disk is replaced automatically."""
    first, lost, *_ = space.members
    old = members_of(first)[lost.name]["ID"]
    lost.delete()
    volume = directory / f"data-{lost.name}"
    shutil.rmtree(volume)
    volume.mkdir()
    lost.start()

    def is_replaced() -> bool:
        member = members_of(first).get(lost.name, {})
        return member.get("ID", old) != old and not member.get("isLearner")

    lost.wait_ready()
    wait_for("the lost member is replaced", is_replaced, SECONDS)
    assert lost.execute("kvstore", "get", "a") == "a\nbefore\n"


def scale(space: Namespace) -> None:
    """Scale from three members to five and back, following the chart's README."""
    first = space.members[0]
    before = {pod.name for pod in space.members}
    more = [space.member(ordinal) for ordinal in (3, 4)]
    for pod in more:
        pod.start()
    for pod in more:
        url = pod.environ["KVSTORE_INITIAL_ADVERTISE_PEER_URLS"]
        first.execute("kvstore", "member", "add", pod.name, "--promote", f"--peer-urls={url}")
        pod.wait_ready()
    assert voters(first) == before | {pod.name for pod in more}
    for pod in reversed(more):
        member_id = members_of(first)[pod.name]["ID"]
        first.execute("kvstore", "member", "remove", f"{int(member_id):x}")
    for pod in more:
        pod.delete()
    assert voters(first) == before
    first.execute("kvstore", "put", "a", "after")


def take_backup(space: Namespace, directory: Path) -> None:
    space.job("CronJob", "backup").execute()
    (taken,) = (directory / "backups-backup").glob("*.backup")
    assert taken.stat().st_size


@in_namespaces
@pytest.mark.release
def test_pods_bootstrap_cluster_and_replace_member_with_lost_disk(tmp_path: Path) -> None:
    space = bootstrap_cluster(tmp_path)
    lose_a_disk(space, tmp_path)
    end(space.members)


@pytest.mark.release
@in_namespaces
def test_cluster_scales_up_and_down_and_is_backed_up(tmp_path: Path) -> None:
    space = bootstrap_cluster(tmp_path)
    # All pods stop simultaneously and restart with new addresses.
    end(space.members)
    space.start()
    assert space.members[0].execute("kvstore", "get", "a") == "a\nbefore\n"
    scale(space)
    take_backup(space, tmp_path)
    end(space.members)


@pytest.mark.long
@in_namespaces
def test_pod_lifecycle_with_tls_and_authentication(tmp_path: Path) -> None:
    space = bootstrap_cluster(tmp_path, "kvstore-secure")
    lose_a_disk(space, tmp_path)
    scale(space)
    # No hook has run yet.
    for pod in space.members:
        with pytest.raises(AssertionError, match="user name is empty"):
            pod.execute("env", "-u", "KVSTORE_USER", "kvstore", "get", "a")
    space.job("Job", "users").execute()
    take_backup(space, tmp_path)
    end(space.members)


@pytest.mark.long
@in_namespaces
def test_compose_tls_profile_creates_certificates_and_serves(tmp_path: Path) -> None:
    compose = Compose(tmp_path)
    for _ in range(2):  # A second `up` renews the certificates.
        compose.pod("certificates").execute()
    nodes = [compose.pod(name) for name in compose.services if name.startswith("secure")]
    for node in nodes:
        node.start()
    for node in nodes:
        kind, *check = compose.services[node.name]["healthcheck"]["test"]
        assert kind == "CMD"
        wait_for(f"{node.name} is healthy", partial(succeeds, node, *check), SECONDS)
        assert not {"ca-key.pem", "admin.yaml"} & set(node.execute("ls", "/etc/kvstore").split())
        assert len(compose.services[node.name]["volumes"]) == 2
    admin = compose.pod("admin")
    admin.execute("kvstore", "put", "a", "1")
    assert admin.execute("kvstore", "get", "a", "--endpoints=secure3:2379") == "a\n1\n"
    assert "true" in admin.execute("kvstore", "auth", "status")
    end(nodes)


@pytest.mark.long
@pytest.mark.skipif(
    not (shutil.which("prometheus") and shutil.which("prometheus-alertmanager")),
    reason="needs prometheus and prometheus-alertmanager",
)
@in_namespaces
def test_compose_prometheus_scrapes_nodes(tmp_path: Path) -> None:
    compose = Compose(tmp_path)
    names = [name for name in compose.services if name.startswith("node")]
    pods = [compose.pod(name) for name in (*names, "prometheus", "alertmanager")]
    for pod in pods:
        pod.start()
    prometheus = pods[-2]
    command = ("curl", "--fail", "http://localhost:9090/-/ready")
    wait_for("Prometheus is ready", partial(succeeds, prometheus, *command), SECONDS)

    def query(what: str) -> Any:
        with urlopen(f"http://{prometheus.address}:9090/api/v1/{what}") as response:
            return json.load(response)["data"]

    def are_scraped() -> bool:
        targets = query("targets?state=active")["activeTargets"]
        nodes = [each for each in targets if each["labels"]["job"] == "etcd"]
        return [each["health"] for each in nodes] == ["up"] * 3

    wait_for("Prometheus scrapes the nodes", are_scraped, SECONDS)
    assert len(query("rules")["groups"]) > 1
    managers = query("alertmanagers")["activeAlertmanagers"]
    assert [each["url"] for each in managers] == ["http://alertmanager:9093/api/v2/alerts"]
    end(pods)
