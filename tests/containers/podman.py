"""A private Podman installation that stands in for Docker, without a daemon or an image registry.

Its settings and storage are separate from the machine's. A network namespace without a route plays
the host, so bridges, firewall rules and published ports stay inside it.
"""

import os
import resource
import shutil
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tests.containers.base_image import (
    BASE_IMAGE,
    BUILD_SECONDS,
    BUILDERS,
    INPUTS_LABEL,
    ROOT,
    STORAGE,
    SUBSTITUTE,
    Debian,
    call,
    digest,
    locked,
)

__all__ = ["BUILD_OPTIONS", "BUILD_SECONDS", "PROGRAMS", "ROOT", "Podman", "problem"]

REGISTRY_VARIABLE: Final = "BASE_IMAGE_REGISTRY"
"""Names a registry and namespace that has the official base image."""
PROGRAMS: Final = (*BUILDERS, "podman", "podman-compose", "catatonit", "nft", "ip", "nsenter")
BUILD_OPTIONS: Final = ("--format=docker", "--network=host")
"""Only builds use the machine's network."""

_SETTINGS: Final = """\
[containers]
init_path = "{init}"
log_driver = "k8s-file"
seccomp_profile = "{prefix}/share/containers/seccomp.json"
# Podman's defaults can exceed the machine's hard limits.
default_ulimits = ["nofile={files}:{files}", "nproc=4096:4096"]
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
lock_type = "file"
pull_policy = "never"
tmp_dir = "{run}/libpod"
conmon_path = ["{prefix}/bin/conmon"]
helper_binaries_dir = ["{prefix}/lib/podman", "{prefix}/bin", "/usr/bin"]
[engine.runtimes]
runc = ["{runtime}"]
[network]
network_backend = "netavark"
firewall_driver = "nftables"
network_config_dir = "{run}/networks"
"""
_DOCKER: Final = """\
#!/bin/sh
[ "$1" = compose ] || exec podman "$@"
shift
# Every service's image is tagged already. Even from the cache, each build would take 20 seconds.
# Without systemd, Podman runs no health checks, so --wait would never return.
for word; do
    shift
    case $word in --build) ;; --wait) set -- "$@" --detach ;; *) set -- "$@" "$word" ;; esac
done
# In Docker, naming a service enables its profile.
case "$*" in *secure[123]*) set -- --profile=tls "$@" ;; esac
case "$*" in *gateway[12]*) set -- --profile=gateway "$@" ;; esac
case "$*" in *admin*) set -- --profile=admin "$@" ;; esac
# As in Docker: no pod, an image format with health checks, and no implicit /tmp or /run.
BUILDAH_FORMAT=docker PYTHONPATH=$HOME/hook exec podman-compose --in-pod=false \\
    --podman-run-args='--read-only-tmpfs=false --tmpfs=/dev/shm' "$@"
"""
_COMPOSE_HOOK: Final = """\
# podman-compose 1.6 defines four classes for each string in the file, which takes seconds per call.
import contextlib

with contextlib.suppress(ImportError, AttributeError):
    import podman_compose

    slow = podman_compose.var_interpolate
    podman_compose.var_interpolate = lambda text, env: slow(text, env) if "$" in text else text
"""


def problem() -> str:
    """Return why Podman cannot run the tests, or "" if it can."""
    if missing := [name for name in PROGRAMS if not shutil.which(name)]:
        return f"needs {', '.join(missing)}"
    return "needs root for Podman" if os.geteuid() else ""


def _prefix() -> Path:
    """Return the directory in which Podman and its helpers are installed."""
    return Path(shutil.which("podman") or "podman").resolve().parents[1]


class Podman:
    """Podman under the name ``docker``.

    Attributes:
        variables: The environment in which ``docker`` is this installation.
        on_host: The prefix that runs a command in the stand-in host's network.
        runtime: The program that runs the containers.
    """

    def __init__(self) -> None:
        # Podman records this path in its storage, and it holds sockets, so it is fixed and short.
        self._run = Path("/run") / f"kvstore-podman-{digest(STORAGE)}"
        self._namespace = self._run.name
        self.variables = os.environ | {
            "PATH": f"{self._run}/bin:{os.environ['PATH']}",
            "HOME": str(self._run),
            "CONTAINERS_CONF": f"{self._run}/containers.conf",
            "CONTAINERS_STORAGE_CONF": f"{self._run}/storage.conf",
            "CONTAINERS_REGISTRIES_CONF": f"{self._run}/registries.conf",
            "PODMAN_IGNORE_CGROUPSV1_WARNING": "1",
        }
        # `ip netns exec` would hide Podman's mounts from the next command.
        self.on_host = ["nsenter", f"--net=/run/netns/{self._namespace}"]
        self.runtime = str(_prefix() / "bin" / "runc")

    @contextmanager
    def running(self) -> Iterator[None]:
        """Create the host's network. Test files and clones take turns with the storage."""
        with locked("tests"):
            self._configure()
            self._add_base_image()
            self.stop()
            try:
                self._call("ip", "netns", "add", self._namespace)
                self._call("ip", "-n", self._namespace, "link", "set", "lo", "up")
                yield
            finally:
                self.stop()

    def add_debian(self, name: str, system: Debian) -> None:
        """Build a minimal Debian image, unless the cache has it."""
        if not self._has_image(name, system.label):
            self._call("podman", "import", "--quiet", *system.import_arguments(name))

    def add_derived(self, name: str, base: str, steps: str, context: Path) -> None:
        """Build an image, unless the cache has it. The name must identify the context's files."""
        base_id = self._call("podman", "image", "inspect", "--format={{.Id}}", base)
        label = f"{INPUTS_LABEL}={digest(base_id, steps)}"
        if not self._has_image(name, label):
            (context / "Dockerfile").write_text(f"FROM {base}\n{steps}\nLABEL {label}\n")
            self.build(context, [name])

    def build(self, context: Path, tags: Iterable[str]) -> None:
        """Build the image with these tags."""
        self._call("podman", "image", "prune", "--force", "--filter=until=24h")
        names = (f"--tag={tag}" for tag in tags)
        self._call("podman", "build", *BUILD_OPTIONS, *names, str(context))

    def save(self, tag: str, archive: Path) -> None:
        """Write an image to a new archive."""
        self._call("podman", "save", "--quiet", f"--output={archive}", tag)

    def stop(self) -> None:
        """Remove all containers, volumes and networks, also those of an interrupted run."""
        if Path("/run/netns", self._namespace).exists():
            self._call(*self.on_host, "podman", "rm", "--all", "--force", "--volumes", "--time=0")
            self._call(*self.on_host, "podman", "volume", "prune", "--force")
            self._call(*self.on_host, "podman", "network", "prune", "--force")
            self._call("ip", "netns", "delete", self._namespace)

    def _has_image(self, name: str, label: str) -> bool:
        listing = ("podman", "images", "--format={{.Repository}}:{{.Tag}}")
        names = self._call(*listing, f"--filter=label={label}").split()
        return name in names or f"{name}:latest" in names

    def _configure(self) -> None:
        settings = _SETTINGS.format(
            init=shutil.which("catatonit"),
            prefix=_prefix(),
            runtime=self.runtime,
            files=resource.getrlimit(resource.RLIMIT_NOFILE)[1],
            run=self._run,
        )
        storage = f'driver = "overlay"\ngraphroot = "{STORAGE}"\nrunroot = "{self._run}/storage"\n'
        files = {
            "containers.conf": settings,
            "storage.conf": f"[storage]\n{storage}",
            "registries.conf": "unqualified-search-registries = []\n",
            ".config/containers/policy.json": '{"default": [{"type": "insecureAcceptAnything"}]}',
            "bin/docker": _DOCKER,
            "hook/sitecustomize.py": _COMPOSE_HOOK,
        }
        for name, text in files.items():
            (self._run / name).parent.mkdir(parents=True, exist_ok=True)
            (self._run / name).write_text(text, encoding="utf-8")
        (self._run / "bin/docker").chmod(0o755)
        (self._run / "networks").mkdir(exist_ok=True)

    def _add_base_image(self) -> None:
        """Pull the official image, or import the substitute."""
        name = f"localhost/{BASE_IMAGE}"
        if registry := os.environ.get(REGISTRY_VARIABLE):
            self._call("podman", "pull", f"{registry}/{BASE_IMAGE}")
            self._call("podman", "tag", f"{registry}/{BASE_IMAGE}", name)
        else:
            self.add_debian(name, SUBSTITUTE)

    def _call(self, *command: str) -> str:
        return call(*command, variables=self.variables)
