"""Static checks of the container files. ``tests/e2e/deployment/test_containers.py`` runs them."""

import http.client
import json
import re
from pathlib import Path
from typing import Any
from unittest.mock import Mock
from urllib.parse import urlsplit

import pytest
import yaml

from kvstore.cli.gateway.commands import gateway
from kvstore.member.config.sources import load
from kvstore.version import KVSTORE_VERSION
from tests.e2e.pods import container_env, container_from_compose, mounts_of
from tests.support import chart
from tests.support.etcd_config import read_nothing

ROOT = Path(__file__).resolve().parent.parent
PEER_PORT = 2380
CLIENT_PORT = 2379
METRICS_PORT = 2381


@pytest.fixture(scope="module")
def compose() -> dict[str, Any]:
    loaded = yaml.safe_load((ROOT / "docker-compose.yml").read_text(encoding="utf-8"))
    assert isinstance(loaded, dict)
    return loaded


def _nodes(compose: dict[str, Any]) -> dict[str, Any]:
    """Return the services that start without a profile."""
    return {name: it for name, it in compose["services"].items() if "profiles" not in it}


def _dockerfile() -> str:
    return (ROOT / "Dockerfile").read_text(encoding="utf-8")


def test_all_nodes_share_an_initial_cluster_that_lists_them(
    compose: dict[str, Any],
) -> None:
    # Member IDs are derived from the list, so a node with another list forms another cluster.
    services = _nodes(compose)
    expected = ",".join(f"{name}=http://{name}:{PEER_PORT}" for name in sorted(services))
    assert len(services) == 3
    assert {s["environment"]["ETCD_INITIAL_CLUSTER"] for s in services.values()} == {expected}


def test_each_service_advertises_itself(compose: dict[str, Any]) -> None:
    for name, service in _nodes(compose).items():
        environment = service["environment"]
        assert environment["ETCD_NAME"] == service["hostname"] == name
        assert environment["ETCD_ADVERTISE_CLIENT_URLS"] == f"http://{name}:{CLIENT_PORT}"
        assert environment["ETCD_INITIAL_ADVERTISE_PEER_URLS"] == f"http://{name}:{PEER_PORT}"


def test_nodes_recognize_all_their_environment_variables(compose: dict[str, Any]) -> None:
    services = compose["services"].values()
    nodes = [
        container_from_compose(it) for it in services if "ETCD_NAME" in it.get("environment", {})
    ]
    assert len(nodes) == 3
    for variant in chart.VARIANTS:
        resources = chart.resources_of(chart.manifest_of(variant).read_text(encoding="utf-8"))
        (members,) = [each["spec"] for each in resources if each["kind"] == "StatefulSet"]
        nodes += members["template"]["spec"]["containers"]
    for node in nodes:
        warnings = load({}, container_env(node, "kvstore-0", {}), read_nothing).warnings
        # Probes and Prometheus have no certificates, even when clients need TLS.
        assert [text for text in warnings if f":{METRICS_PORT} is http" not in text] == []


def test_each_node_has_its_own_data_volume(compose: dict[str, Any]) -> None:
    data_directory = re.search(r"^VOLUME (\S+)$", _dockerfile(), re.MULTILINE)
    assert data_directory is not None
    volumes = []
    for service in compose["services"].values():
        named = [mount for mount in mounts_of(service) if not mount.startswith(".")]
        writable = [mount.partition(":") for mount in named if not mount.endswith(":ro")]
        volumes += [name for name, _, _ in writable]
        if "build" in service:
            assert {target for _, _, target in writable} <= {data_directory[1], "/certificates"}
    # `admin` adds clients and members to the folder that `certificates` creates.
    assert sorted(volumes) == sorted([*compose["volumes"], "certificates"])
    for service in _nodes(compose).values():
        assert service["environment"]["ETCD_DATA_DIR"] == data_directory[1]


def test_one_service_builds_each_tag(compose: dict[str, Any]) -> None:
    # Docker builds services in parallel, and two exports of one tag can fail (docker/buildx#3576).
    tags = [it["image"] for it in compose["services"].values() if {"build", "image"} <= it.keys()]
    assert tags == [f"kvstore:{KVSTORE_VERSION}"]


def test_upgrade_builds_every_image_and_restarts_each_gateway(compose: dict[str, Any]) -> None:
    page = (ROOT / "docs/operations/compose.md").read_text("utf-8")
    procedure = page.partition("\n## Upgrade\n")[2].partition("\n### With Podman\n")[0]
    built = {name: it for name, it in compose["services"].items() if "build" in it}
    profiles = {profile for it in built.values() for profile in it.get("profiles", ())}
    assert profiles == set(re.findall(r"--profile (\w+)", procedure))
    gateways = [name for name in built if name.startswith("gateway")]
    assert gateways == re.findall(r"up --wait (gateway\d)", procedure) != []


def test_nodes_publish_the_ports_of_make_run_on_loopback(
    compose: dict[str, Any],
) -> None:
    ports = [port for s in _nodes(compose).values() for port in s["ports"]]
    assert ports == [f"127.0.0.1:{host}:{CLIENT_PORT}" for host in (2379, 22379, 32379)]


def test_gateways_buffer_on_disk(compose: dict[str, Any]) -> None:
    service = compose["services"]["gateway1"]
    assert f"gateway1:{service['environment']['TMPDIR']}" in service["volumes"]
    unit = (ROOT / "deploy/systemd/kvstore-gateway.service").read_text().splitlines()
    assert {"Environment=TMPDIR=%S/kvstore-gateway", "StateDirectory=kvstore-gateway"} <= set(unit)
    manifests = yaml.safe_load_all((ROOT / "deploy/kubernetes/kvstore-gateway.yaml").read_text())
    [pod] = [it["spec"]["template"]["spec"] for it in manifests if it["kind"] == "Deployment"]
    assert {"name": "tmp", "emptyDir": {}} in pod["volumes"]


def test_gateways_and_services_find_the_nodes_and_each_other(compose: dict[str, Any]) -> None:
    services = compose["services"]
    nodes = ",".join(f"{name}:{CLIENT_PORT}" for name in _nodes(compose))
    ours = {name: it for name, it in services.items() if "gateway" in it.get("profiles", ())}
    traces = urlsplit(ours["gateway1"]["environment"]["OTEL_EXPORTER_OTLP_ENDPOINT"])
    del ours[traces.hostname]
    assert set(ours) == {"gateway1", "gateway2", "shop", "prices"}
    for name, service in ours.items():
        assert service["environment"]["KVSTORE_ENDPOINTS"] == nodes
        assert service["profiles"] == ["gateway"]
        if name.startswith("gateway"):
            _, *options = service["command"]
            gateway.commands["run"].make_context("run", options)  # rejects unknown options
            assert "gateway" in service["networks"]["cluster"]["aliases"]
        else:
            source, target, _ = service["volumes"][0].split(":")
            assert (ROOT / source).exists()
            assert f"python {target} {name} " in service["entrypoint"][-1]


def test_bind_mount_sources_exist(compose: dict[str, Any]) -> None:
    mounts = [mount for it in compose["services"].values() for mount in mounts_of(it)]
    for mount in mounts:
        if mount.startswith("."):
            assert (ROOT / mount.partition(":")[0]).exists(), mount


def _content(compose: dict[str, Any], name: str) -> Any:
    return yaml.safe_load(compose["configs"][name]["content"])


def test_prometheus_scrapes_all_nodes_and_loads_all_rules(compose: dict[str, Any]) -> None:
    found = _content(compose, "prometheus")
    jobs = {job["job_name"]: job for job in found["scrape_configs"]}
    # Alerts and dashboards select this job name.
    (nodes,) = jobs["etcd"]["static_configs"]
    assert nodes["targets"] == [f"{name}:{CLIENT_PORT}" for name in _nodes(compose)]
    rules = sorted((ROOT / "deploy").glob("*-alerts.yaml"))
    assert sorted(found["rule_files"]) == [f"deploy/{path.name}" for path in rules]
    (managers,) = found["alerting"]["alertmanagers"]
    for target in managers["static_configs"][0]["targets"]:
        assert target.partition(":")[0] in compose["services"]


def test_grafana_finds_prometheus_jaeger_and_all_dashboards(compose: dict[str, Any]) -> None:
    sources = _content(compose, "grafana-datasources")["datasources"]
    assert {urlsplit(source["url"]).hostname for source in sources} == {"prometheus", "jaeger"}
    (provider,) = _content(compose, "grafana-dashboards")["providers"]
    mounts = [mount.split(":") for mount in compose["services"]["grafana"]["volumes"]]
    assert {Path(target).parent for _, target, _ in mounts} == {Path(provider["options"]["path"])}
    dashboards = (ROOT / "deploy").glob("*-dashboard.json")
    assert {Path(source).name for source, _, _ in mounts} == {path.name for path in dashboards}


def test_copied_files_exist_and_are_in_the_build_context() -> None:
    sources = re.findall(r"^COPY (?!--from)(.+) \S+$", _dockerfile(), re.MULTILINE)
    names = {name for line in sources for name in line.split()}
    admitted = set(re.findall(r"^!(\S+)$", (ROOT / ".dockerignore").read_text(), re.MULTILINE))
    assert names == admitted
    assert {name for name in names if not (ROOT / name).exists()} == set()


def test_image_has_a_non_root_user_and_a_health_check() -> None:
    last_stage = _dockerfile().rpartition("\nFROM ")[2]
    assert re.search(r"^USER 10001:10001$", last_stage, re.MULTILINE)
    assert "XDG_STATE_HOME=/var/lib/kvstore " in last_stage
    assert re.search(r"^HEALTHCHECK .*\n?.*/health", last_stage, re.MULTILINE)
    assert 'ENTRYPOINT ["kvstore"]' in last_stage


@pytest.mark.parametrize(
    ("plain", "tls", "is_healthy"),
    [(200, None, True), (503, None, False), (400, 200, True), (400, 503, False)],
)
def test_image_health_check_switches_to_https_on_a_tls_port(monkeypatch, plain, tls, is_healthy):
    for name, status in (("HTTPConnection", plain), ("HTTPSConnection", tls)):
        connection = Mock()
        connection.request.return_value = None
        connection.getresponse.return_value.status = status
        monkeypatch.setattr(http.client, name, Mock(return_value=connection))
    [command] = re.findall(r"^HEALTHCHECK .* CMD (.*)", _dockerfile().replace("\\\n", ""), re.M)
    with pytest.raises(SystemExit) as result:
        exec(json.loads(command)[-1], {})
    assert result.value.code == (not is_healthy)
