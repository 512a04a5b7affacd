"""A runner that executes the containers of a manifest or the Compose file as processes.

Each container has its own network and volumes. Commands, variables, mounts, ports and probes come
from the files. This module emulates what Kubernetes and Docker add: DNS names, persistent volumes
and restarts.
"""

import functools
import os
import re
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from tests.chaos import sandbox
from tests.e2e.processes import environment, wait_for
from tests.support import chart
from tests.support.certificates import Authority

STOP_SECONDS: Final = 30.0
READY_SECONDS: Final = 60.0
PROBE_SECONDS: Final = 3.0
ROOT: Final = "/srv"
NEW_ROOT: Final = """
mount -t tmpfs pods "$1"
for entry in /*; do
    if [ -L "$entry" ] || [ "$entry" = /etc ]; then
        cp -a "$entry" "$1"
    elif [ -d "$entry" ] && [ "$entry" != "$1" ]; then
        mkdir "$1$entry"
        mount --rbind "$entry" "$1$entry"
    fi
done
mount -t tmpfs pods "$1/var/lib"
echo 'hosts: files' >"$1/etc/nsswitch.conf" # never query a name server
"""
NO_NAMESPACES: Final = 77
RESTART_LOOP: Final = """
trap 'kill $pid 2>/dev/null; wait $pid; exit' TERM
while true; do "$@" & pid=$!; wait $pid || true; sleep 1; done
"""
"""A shell loop that restarts a command whenever it exits, and stops it on a signal."""
# Image entrypoints. Debian's Alertmanager binary has a longer name.
ENTRYPOINTS: Final = {
    "kvstore": ["kvstore"],
    "prom/prometheus": ["prometheus"],
    "prom/alertmanager": ["prometheus-alertmanager"],
}

# --- Kernel namespaces ----------------------------------------------------------------------------


def in_namespaces(test: Callable[[Path], None]) -> Callable[..., None]:
    """Run the decorated test in a separate pytest process with its own kernel namespaces."""

    def run(tmp_path: Path, request: pytest.FixtureRequest) -> None:
        if sandbox.is_inside():
            sandbox.prepare()
            enter_root()
            test(tmp_path)
            return
        if sandbox.is_led():
            pytest.exit("the machine allows no networks of our own", NO_NAMESPACES)
        arguments = [f"--basetemp={tmp_path / 'inside'}", request.node.nodeid]
        done = subprocess.run(
            [sys.executable, "-m", "tests.e2e.pods", *arguments],
            cwd=request.config.rootpath,
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode == NO_NAMESPACES:
            pytest.skip("needs network namespaces")
        assert done.returncode == 0, done.stdout + done.stderr

    functools.update_wrapper(run, test)
    # Otherwise pytest would request the wrapped test's arguments as fixtures.
    del vars(run)["__wrapped__"]
    return run


def enter_root() -> None:
    """Give this process a new root directory with a private ``/etc``.

    Pods can then mount volumes at their manifest paths without changing the host. The new root
    exposes all host files, so never delete anything through ``ROOT``.
    """
    subprocess.run(["sh", "-ec", NEW_ROOT, "-", ROOT], check=True)
    os.chdir(ROOT)
    # After a mere chroot, a unit with PrivateUsers= could not create its user namespace.
    subprocess.run(["mount", "--no-mtab", "--move", ROOT, "/"], check=True)
    os.chroot(".")
    os.chdir("/")


# --- Manifest parsing -----------------------------------------------------------------------------


def container_env(
    container: Mapping[str, Any], pod: str, secrets: Mapping[str, str], address: str = ""
) -> dict[str, str]:
    """Return a container's environment, resolving references to pod fields and secrets."""
    fields = {"metadata.name": pod, "status.podIP": address}
    variables: dict[str, str] = {}
    for row in container.get("env", ()):
        source = row.get("valueFrom", {})
        if "fieldRef" in source:
            variables[row["name"]] = fields[source["fieldRef"]["fieldPath"]]
        elif "secretKeyRef" in source:
            variables[row["name"]] = secrets[source["secretKeyRef"]["name"]]
        elif "configMapKeyRef" in source:
            # ``Namespace`` has replaced the references to keys that exist.
            assert source["configMapKeyRef"]["optional"]
        else:
            variables[row["name"]] = _expand(row["value"], variables)
    return variables


def _expand(text: str, variables: Mapping[str, str]) -> str:
    """Replace each ``$(NAME)`` that refers to a variable, as the kubelet does."""
    return re.sub(r"\$\((\w+)\)", lambda name: variables.get(name[1], name[0]), text)


def value_of(text: object) -> str:
    """Expand the variables in a Compose value to their defaults."""
    return re.sub(r"\$\{\w+:-(\w*)\}", r"\1", str(text)).replace("$$", "$")


def mounts_of(service: Mapping[str, Any]) -> list[str]:
    """Return a Compose service's volumes as ``SOURCE[/SUBPATH]:TARGET[:ro]``."""
    return [
        mount
        if isinstance(mount, str)
        else "{source}/{volume[subpath]}:{target}".format(**mount) + ":ro" * mount["read_only"]
        for mount in service.get("volumes", ())
    ]


def container_from_compose(service: Mapping[str, Any]) -> dict[str, Any]:
    """Convert a Compose service to a Kubernetes container spec."""
    mounts = [mount.split(":")[:2] for mount in mounts_of(service)]
    configs = service.get("configs", ())
    mounts += [[f"configs/{config['source']}", config["target"]] for config in configs]
    image = service.get("image", "kvstore:").rpartition(":")[0]
    return {
        "command": [value_of(word) for word in service.get("entrypoint", ENTRYPOINTS[image])],
        "args": [value_of(word) for word in service.get("command", ["serve"])],
        "env": [
            {"name": name, "value": value_of(value)}
            for name, value in service.get("environment", {}).items()
        ],
        "volumeMounts": [{"name": source, "mountPath": target} for source, target in mounts],
        "workingDir": service.get("working_dir", "/"),
    }


# --- Pods -----------------------------------------------------------------------------------------


class Network:
    """The pod network, which assigns a new address on every start and publishes it in DNS."""

    def __init__(self) -> None:
        self._given = 0
        self._addresses = {"localhost": "127.0.0.1"}

    def join(self) -> tuple[str, str]:
        """Create a network namespace and return its name and address."""
        self._given += 1
        name = f"pod{self._given}"
        return name, sandbox.make_network(name, self._given)

    def name(self, host: str, address: str) -> None:
        """Map a host name to an address for all pods. An empty address removes the name."""
        self._addresses[host] = address
        lines = [f"{where} {name}\n" for name, where in self._addresses.items() if where]
        new = Path("/etc/hosts.new")
        new.write_text("".join(lines))
        new.replace("/etc/hosts")


class Pod:
    """A container with a network, volumes and variables that restarts when it exits.

    Args:
        name: The pod name.
        network: The network shared by all pods.
        container: The Kubernetes container spec.
        volumes: Directories and files by volume name.
        secrets: The only value of each secret, by name.
        host: The DNS name while the pod exists. Defaults to the pod name.
    """

    def __init__(
        self,
        name: str,
        network: Network,
        container: Mapping[str, Any],
        volumes: Mapping[str, Path],
        secrets: Mapping[str, str] | None = None,
        host: str = "",
    ) -> None:
        self.name = name
        self.address = ""
        self.environ = container_env(container, name, secrets or {})
        self._link = ""
        self._host = host or name
        self._network = network
        self._container = container
        self._volumes = volumes
        self._process: subprocess.Popen[bytes] | None = None

    def _join(self) -> None:
        if self._link:
            # Packets to the old address get no response.
            sandbox.set_link(self._link, up=False)
        self._link, self.address = self._network.join()

    def sidecar(self, container: Mapping[str, Any]) -> Pod:
        """Start another container in this running pod's network."""
        other = Pod(self.name, self._network, container, self._volumes)
        other._link, other.address = self._link, self.address
        other.environ = container_env(container, self.name, {}, self.address)
        other._process = subprocess.Popen(**other._inside(launcher=RESTART_LOOP))
        return other

    def _inside(self, command: Sequence[str] = (), launcher: str = 'exec "$@"') -> dict[str, Any]:
        """Build the arguments that run a command (default: the container's) inside the pod."""
        script = ["set -e"]
        for mount in self._container.get("volumeMounts", ()):
            target, source = mount["mountPath"], self._volumes.get(mount["name"])
            if target == "/tmp":  # the program itself may be installed there
                continue
            assert source is not None, f"{self.name} mounts an unknown volume: {mount}"
            if source.is_dir():
                script.append(f"mkdir -p {target}; mount --bind {source} {target}")
            else:
                script.append(f"mkdir -p {Path(target).parent}; cp {source} {target}")
        script += [f"cd {self._container.get('workingDir', '/')}", launcher]
        inside = ["unshare", "--mount", "sh", "-c", "\n".join(script), "-"]
        words = [*self._container["command"], *self._container.get("args", ())]
        own = [_expand(word, self.environ) for word in words]
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        return {
            "args": ["ip", "netns", "exec", self._link, *inside, *(command or own)],
            "env": environment() | {"PATH": path} | self.environ,
        }

    def execute(self, *command: str) -> str:
        """Run a command like ``kubectl exec`` and return its output. Defaults to the job's own.

        Raises:
            AssertionError: The command failed.
        """
        if not self._link:
            self._join()
        done = subprocess.run(**self._inside(command), capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{self.name}: {command}: {done.stdout}{done.stderr}"
        return str(done.stdout)

    def start(self) -> None:
        """Start the container and restart it whenever it exits."""
        self._join()
        self._network.name(self._host, self.address)
        self._process = subprocess.Popen(**self._inside(launcher=RESTART_LOOP))

    def delete(self, *, pre_stop: bool = False) -> None:
        """Terminate the pod like the kubelet does, keeping its volumes."""
        assert self._process is not None, f"{self.name} was never started"
        if hook := self._container.get("lifecycle", {}).get("preStop") if pre_stop else None:
            self.execute(*hook["exec"]["command"])
        self._process.terminate()
        self._process.wait(STOP_SECONDS)
        self._network.name(self._host, "")

    def _is_ready(self) -> bool:
        probe = self._container["readinessProbe"]["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in self._container["ports"]}
        connection = HTTPConnection(self.address, ports[probe["port"]], timeout=PROBE_SECONDS)
        with closing(connection), suppress(OSError, HTTPException):
            connection.request("GET", probe["path"])
            return connection.getresponse().status == HTTPStatus.OK
        return False

    def wait_ready(self) -> None:
        """Wait for the readiness probe."""
        wait_for(f"{self.name} is ready", self._is_ready, READY_SECONDS)


class Namespace:
    """The pods of a manifest and their DNS names.

    Args:
        resources: The manifest's resources.
        directory: Parent of the volume directories, which are named after volume and pod.
    """

    def __init__(self, resources: list[dict[str, Any]], directory: Path) -> None:
        self.secrets = {"kvstore-root": "top secret", "kvstore-gateway": "it's $ecret"}
        self._directory = directory
        self._network = Network()
        self.apply(resources)
        replicas = self.find("StatefulSet", chart.RELEASE)["spec"]["replicas"]
        self.members = [self.member(ordinal) for ordinal in range(replicas)]

    def apply(self, resources: list[dict[str, Any]]) -> None:
        """Use these resources for pods created from now on."""
        self._resources = resources
        for each in resources:
            if each["kind"] == "Certificate":
                files = self._directory / each["spec"]["secretName"]
                if not files.exists():
                    _sign(each["spec"], files)

    def find(self, kind: str, name: str) -> dict[str, Any]:
        """Return a resource by kind and name."""
        names = ((each["kind"], each["metadata"]["name"]) for each in self._resources)
        return self._resources[list(names).index((kind, name))]

    def _pod(self, name: str, spec: Mapping[str, Any], claims: Sequence[str], host: str) -> Pod:
        volumes = {claim: self._directory / f"{claim}-{name}" for claim in claims}
        for volume in spec.get("volumes", ()):
            volumes[volume["name"]] = self._volume(volume, name)
        for path in volumes.values():
            path.mkdir(exist_ok=True)
        container = spec["containers"][0]
        container = container | {"env": [self._variable(row) for row in container.get("env", ())]}
        return Pod(name, self._network, container, volumes, self.secrets, host)

    def _variable(self, row: dict[str, Any]) -> dict[str, Any]:
        """Resolve a variable that refers to an existing key of a ConfigMap."""
        if reference := row.get("valueFrom", {}).get("configMapKeyRef"):
            data = self.find("ConfigMap", reference["name"])["data"]
            if reference["key"] in data:
                return {"name": row["name"], "value": data[reference["key"]]}
        return row

    def _volume(self, volume: Mapping[str, Any], pod: str) -> Path:
        """Return a volume's directory, with its files from Secrets and ConfigMaps."""
        sources = volume.get("projected", {"sources": [volume]})["sources"]
        path = self._directory / f"{volume['name']}-{pod}"
        config_maps = [each["configMap"]["name"] for each in sources if "configMap" in each]
        chart.mount_config_maps(self._resources, config_maps, path)
        for secret in (each["secret"] for each in sources if "secret" in each):
            name: str = secret.get("secretName") or secret["name"]
            if "items" not in secret:
                return self._directory / name
            path.mkdir(exist_ok=True)
            for item in secret["items"]:
                text = self.secrets.get(name) or (self._directory / name / item["key"]).read_text()
                (path / item["path"]).write_text(text)
        return path

    def replica(self, deployment: Mapping[str, Any], name: str) -> Pod:
        """Return the first container of a Deployment's pod."""
        return self._pod(name, deployment["spec"]["template"]["spec"], (), "")

    def member(self, ordinal: int) -> Pod:
        """Return a StatefulSet pod, with its DNS name from the headless Service."""
        stateful_set = self.find("StatefulSet", chart.RELEASE)
        spec = stateful_set["spec"]
        service = self.find("Service", spec["serviceName"])["spec"]
        assert service["clusterIP"] == "None"
        assert service["publishNotReadyAddresses"]
        assert service["selector"].items() <= spec["template"]["metadata"]["labels"].items()
        pod = f"{chart.RELEASE}-{ordinal}"
        host = (
            f"{pod}.{spec['serviceName']}.{stateful_set['metadata']['namespace']}.svc.cluster.local"
        )
        claims = [claim["metadata"]["name"] for claim in spec["volumeClaimTemplates"]]
        return self._pod(pod, spec["template"]["spec"], claims, host)

    def job(self, kind: str, name: str) -> Pod:
        """Return the pod of a Job or CronJob."""
        spec = self.find(kind, f"{chart.RELEASE}-{name}")["spec"]
        spec = spec.get("jobTemplate", {"spec": spec})["spec"]
        return self._pod(name, spec["template"]["spec"], (), "")

    def start(self) -> None:
        """Start all members concurrently and publish the client Service's name."""
        for pod in self.members:
            pod.start()
        for pod in self.members:
            pod.wait_ready()
        self.route_service()

    def route_service(self) -> None:
        """Point the client Service at the first member."""
        space = self.find("Service", chart.RELEASE)["metadata"]["namespace"]
        # Kubernetes might choose this one.
        address = self.members[0].address
        self._network.name(f"{chart.RELEASE}.{space}.svc.cluster.local", address)


def _sign(certificate: Mapping[str, Any], files: Path) -> None:
    """Issue the manifest's certificate, as cert-manager would."""
    files.mkdir()
    authority = Authority(files, "ca")
    hosts = [*certificate["dnsNames"], *certificate["ipAddresses"]]
    pair = authority.pair("tls", certificate["commonName"], hosts)
    for path, name in zip((authority.file, *pair), ("ca.crt", "tls.crt", "tls.key"), strict=True):
        Path(path).rename(files / name)


class Compose:
    """The services of the Compose file.

    Args:
        directory: Parent of the volume directories.
    """

    def __init__(self, directory: Path) -> None:
        compose = yaml.safe_load((chart.DEPLOY.parent / "docker-compose.yml").read_text("utf-8"))
        recipe = yaml.safe_load((chart.DEPLOY / "services/compose.yaml").read_text("utf-8"))
        self.services = compose["services"] | recipe["services"]
        self._network = Network()
        self._volumes = {name: directory / name for name in compose["volumes"]}
        for volume in self._volumes.values():
            volume.mkdir()
        for mount in (each for it in self.services.values() for each in mounts_of(it)):
            self._volumes[mount.partition(":")[0]] = directory / mount.partition(":")[0]
        self._volumes["./deploy"] = chart.DEPLOY
        for name, config in compose["configs"].items():
            file = self._volumes[f"configs/{name}"] = directory / f"{name}.config"
            file.write_text(value_of(config["content"]), encoding="utf-8")

    def pod(self, name: str) -> Pod:
        """Return a service's container, named after the service."""
        return Pod(name, self._network, container_from_compose(self.services[name]), self._volumes)


if __name__ == "__main__":
    sys.exit(sandbox.lead("pytest", sys.argv[1:]))
