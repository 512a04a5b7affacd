"""The Compose and Kubernetes recipes behind the shipped gateways, with nginx as the program."""

import secrets
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from tests.e2e.commands import Foreground
from tests.e2e.init_site import repeating
from tests.e2e.pod_members import SECONDS, end, log_in_as_root, succeeds
from tests.e2e.pods import Compose, Namespace, Pod, in_namespaces
from tests.e2e.processes import Program, stores, wait_for
from tests.e2e.rolling_deploy import GATEWAY_PORT, Load, nginx, wait_for_all_workers
from tests.support import chart
from tests.support.tools import needs

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(shutil.which("nginx") is None, reason="needs nginx"),
]


@in_namespaces
def test_compose_replaces_an_instance_without_failing_a_request(tmp_path: Path) -> None:
    compose = Compose(tmp_path)
    # There is no collector for traces.
    compose.services["gateway1"]["environment"].pop("OTEL_EXPORTER_OTLP_ENDPOINT")
    *nodes, gateway = map(compose.pod, ("node1", "node2", "node3", "gateway1"))
    for pod in nodes:
        pod.start()
    wait_for("the store is ready", partial(succeeds, nodes[0], "kvstore", "get", "a"), 2 * SECONDS)
    gateway.start()
    load = Load(GATEWAY_PORT, gateway.address)

    def start(name: str) -> Pod:
        compose.services["web"]["command"] = nginx(tmp_path, 8000, name)
        pod = compose.pod("web")
        pod.start()
        wait_for(f"{name} gets requests", partial(load.reaches, name), SECONDS)
        return pod

    old = start("old")
    wait_for_all_workers(partial(nodes[0].execute, "kvstore"))
    with repeating(load.send):
        new = start("new")
        old.delete()
    assert nodes[0].execute("kvstore", "get", "--prefix", "--keys-only", "services/").split() == [
        f"services/web/{new.address}:8000"
    ]
    end([new, gateway, *nodes])


def check_gateway_privileges(gateway: Pod) -> None:
    assert gateway.execute("ls", "/etc/kvstore/client") == "ca.crt\n"
    for command in ("get config/a", "put gateway/routes/a b", "put services/web/a b"):
        with pytest.raises(AssertionError, match="permission denied"):
            gateway.execute("kvstore", *command.split())


def check_nothing_is_stored_in_plain_text(space: Namespace, directory: Path, key: Path) -> None:
    space.members[0].execute("kvstore", "put", "config/a", "marker-of-plain-text")
    space.job("CronJob", "backup").execute()
    (backup,) = directory.glob("backups-backup/*.backup.age")
    volumes = list(directory.glob("data-kvstore-*"))
    assert volumes
    assert not [volume for volume in volumes if stores(volume, "marker-of-plain-text")]
    assert b"marker-of-plain-text" not in backup.read_bytes()
    assert b"marker-of-plain-text" in subprocess.check_output(["age", "-d", "-i", key, backup])


@needs("curl")
@pytest.mark.skipif(not (chart.HELM and shutil.which("age")), reason="needs helm and age")
@in_namespaces
def test_encrypted_release_replaces_a_pod_without_failing_a_request(tmp_path: Path) -> None:
    subprocess.run(["age-keygen", "-o", key := tmp_path / "backup.key"], check=True)
    recipient = subprocess.check_output(["age-keygen", "-y", key], text=True).strip()
    (tmp_path / "keys").mkdir()
    (tmp_path / "keys/encryption.key").write_text(secrets.token_hex(32))
    values = f"encryption.existingSecret=keys,disasterRecovery.encryptTo={{{recipient}}}"
    resources = chart.resources_of(chart.render("kvstore-gateway", "--set", values))
    space = Namespace(resources, tmp_path)
    space.start()
    log_in_as_root(space)
    (job,) = (it for it in resources if "-gateway-user-" in it["metadata"]["name"])
    space.job("Job", job["metadata"]["name"].removeprefix("kvstore-")).execute()
    gateway = space.replica(chart.only(resources, "Deployment"), "gateway")
    gateway.start()
    gateway.wait_ready()
    check_gateway_privileges(gateway)

    run = partial(space.members[0].execute, "kvstore")
    run("role", "add", "web")
    run("role", "grant-permission", "web", "readwrite", "--prefix", "services/web/")
    run("role", "grant-permission", "web", "read", "--prefix", "config/web/")
    run("put", "config/web/mode", "a")
    (secret := tmp_path / "web-kvstore").mkdir()
    token = space.secrets["web-kvstore"] = run("token", "create", "web", "--role", "web").strip()
    (secret / "token").write_text(token)
    shutil.copy(tmp_path / "kvstore-tls/ca.crt", secret)
    (recipe,) = chart.resources_of((chart.DEPLOY / "services/kubernetes.yaml").read_text())
    containers = recipe["spec"]["template"]["spec"]["containers"]
    load = Load(GATEWAY_PORT, gateway.address)

    def start(name: str) -> tuple[Pod, Pod]:
        containers[0] = containers[0] | {"command": nginx(tmp_path, 8080, name)}
        pod = space.replica(recipe, name)
        pod.start()
        sidecar = pod.sidecar(containers[1])
        wait_for(f"{name} gets requests", partial(load.reaches, name), SECONDS)
        return pod, sidecar

    old = start("old")
    wait_for_all_workers(run)
    with repeating(load.send), ThreadPoolExecutor() as pool:
        new = start("new")
        # The kubelet stops a pod's containers concurrently.
        deletions = [pool.submit(each.delete, pre_stop=True) for each in old]
        check_nothing_is_stored_in_plain_text(space, tmp_path, key)
        for deletion in deletions:
            deletion.result()
    listed = run("get", "--prefix", "--keys-only", "services/")
    assert listed.split() == [f"services/web/{new[0].address}:8080"]
    agent = new[0].sidecar(recipe["spec"]["template"]["spec"]["initContainers"][0])
    read = 'curl -sf "$CONFIG_URL" || true'
    document = wait_for("the agent responds", partial(new[0].execute, "sh", "-c", read), SECONDS)
    assert document.strip() == '{"mode":"a"}'
    end([agent, *reversed(new), gateway, *space.members])


@in_namespaces
def test_kubernetes_recipe_registers_an_ipv6_pod(tmp_path: Path) -> None:
    (recipe,) = chart.resources_of((chart.DEPLOY / "services/kubernetes.yaml").read_text())
    sidecar = recipe["spec"]["template"]["spec"]["containers"][1]
    arguments = [word.replace("$(POD_IP)", "::1") for word in sidecar["command"] + sidecar["args"]]
    server = Program(
        "web", nginx(tmp_path, 8080, "six", "listen [::1]:8080;"), tmp_path / "web.log"
    )
    with ExitStack() as stack:
        stack.callback(server.discard)
        server.start()
        for command in (
            ["serve", f"--data-dir={tmp_path / 'data'}"],
            ["gateway", "--workers=1", "--shutdown-delay=0s", f"--data-dir={tmp_path / 'gateway'}"],
            [*arguments[1:], "--min-drain=0s", f"--ready-file={tmp_path / 'registered'}"],
        ):
            stack.callback(Foreground(command, tmp_path / f"{command[0]}.log").discard)
        wait_for("the pod is ready", (tmp_path / "registered").exists, SECONDS)
        wait_for("the pod gets requests", partial(Load(GATEWAY_PORT).reaches, "six"), SECONDS)
