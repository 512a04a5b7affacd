"""A private Docker engine with real Compose, and without an image registry.

The engine has its own socket and storage, and its own network, mount and PID namespaces. Its
network has no route, and plays the host, so bridges, firewall rules and published ports stay inside
it. When the engine's first process exits, the kernel removes the containers' processes, mounts and
networks with it.
"""

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from tests.containers.base_image import (
    BASE_IMAGE,
    BUILDERS,
    ROOT,
    STORAGE,
    SUBSTITUTE,
    call,
    digest,
    locked,
)
from tests.e2e.processes import wait_for

PROGRAMS: Final = (*BUILDERS, "ip", "iptables", "nsenter", "tini-static", "unshare")

_INSTALLATION: Final = ROOT / ".make" / "docker" / "usr"
_DIRECTORY: Final = STORAGE / "docker"
_CGROUP: Final = f"kvstore-docker-{digest(STORAGE)}"
_WAIT_SECONDS: Final = 180.0
_CLIENT_VARIABLES: Final = ("BUILDKIT_", "BUILDX_", "COMPOSE_", "DOCKER_")
"""The user's variables with these prefixes could select another engine, builder or project."""
_ENGINE: Final = """\
# Docker and containerd keep sockets at fixed paths in /run. resolv.conf may be a link into it.
resolvers=$(cat /etc/resolv.conf)
resolvers_file=$(realpath /etc/resolv.conf)
mount -t tmpfs tmpfs /run
[ -e "$resolvers_file" ] || echo "$resolvers" | install -D -m 644 /dev/stdin "$resolvers_file"
ip link set lo up

containerd --config=containerd.toml &
until [ -S /run/containerd/containerd.sock ]; do kill -0 $!; sleep 0.1; done
PATH=$PWD/bin:$PATH dockerd --config-file=daemon.json &

# The input ends when the tests close it, and also when they are killed.
cat
kill $!
wait $!
"""
_CONTAINERD: Final = """\
version = 2
root = "{directory}/containerd"
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]
"""
_BUILD_RUNTIME: Final = """\
#!/bin/sh
# dockerd calls this for the steps of a build, which need the machine's network for apt and pip.
# Containers get their runc from containerd. dockerd itself must stay out of that network: even
# with --bridge=none, it would delete the bridge of the machine's own Docker.
exec nsenter --net="/proc/1/fd/$MACHINE_NETWORK_FD" "{runc}" "$@"
"""
_MODPROBE: Final = """\
#!/bin/sh
# dockerd would load br_netfilter, which applies the machine's firewall to the machine's bridges.
"""


def problem() -> str:
    """Return why the engine cannot run, or "" if it can."""
    if not (_INSTALLATION / "sbin" / "dockerd").exists():
        return "needs Docker's programs, which .ci/install-docker unpacks"
    if os.geteuid():
        return "needs root for a private Docker engine"
    missing = [name for name in PROGRAMS if not shutil.which(name)]
    return f"needs {', '.join(missing)}" if missing else ""


class Docker:
    """The private engine.

    Attributes:
        variables: The environment in which ``docker`` uses this engine.
        on_host: While the engine runs, the prefix that runs a command in its network.
    """

    def __init__(self) -> None:
        self.variables = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(_CLIENT_VARIABLES)
        } | {
            "PATH": f"{_INSTALLATION}/bin:{_INSTALLATION}/sbin:{os.environ['PATH']}",
            "DOCKER_HOST": f"unix://{_DIRECTORY}/docker.sock",
            "DOCKER_CONFIG": f"{_DIRECTORY}/client",
        }
        self.on_host: list[str] = []

    @contextmanager
    def running(self) -> Iterator[None]:
        """Run the engine. Test files and clones take turns with its storage."""
        with locked("docker") as lock:
            self._configure()
            engine = self._start(lock)
            try:
                wait_for(f"Docker starts; see {_DIRECTORY}/log", self._responds, _WAIT_SECONDS)
                self.on_host = ["nsenter", f"--net=/proc/{engine.pid}/ns/net"]
                self._remove_leftovers()
                self._add_base_image()
                yield
            finally:
                _stop(engine)

    def _configure(self) -> None:
        daemon = {
            "hosts": [self.variables["DOCKER_HOST"]],
            "group": "root",
            "data-root": f"{_DIRECTORY}/data",
            "containerd": "/run/containerd/containerd.sock",
            "cgroup-parent": f"/{_CGROUP}",
            "init-path": shutil.which("tini-static"),
            "builder": {"gc": {"enabled": True, "defaultKeepStorage": "4GB"}},
        }
        client = {"cliPluginsExtraDirs": [f"{_INSTALLATION}/libexec/docker/cli-plugins"]}
        files = {
            "daemon.json": json.dumps(daemon),
            "client/config.json": json.dumps(client),
            "containerd.toml": _CONTAINERD.format(directory=_DIRECTORY),
            "bin/runc": _BUILD_RUNTIME.format(runc=_INSTALLATION / "sbin" / "runc"),
            "bin/modprobe": _MODPROBE,
        }
        for name, text in files.items():
            path = _DIRECTORY / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text, encoding="utf-8")
            path.chmod(0o755 if name.startswith("bin/") else 0o644)

    def _start(self, lock: int) -> subprocess.Popen[bytes]:
        """Start the daemons. They inherit the lock, so the next run waits until they are gone."""
        namespaces = ("--net", "--mount", "--pid", "--mount-proc", "--kill-child")
        with Path("/proc/self/ns/net").open("rb") as network, (_DIRECTORY / "log").open("w") as log:
            return subprocess.Popen(
                ["unshare", *namespaces, "tini-static", "--", "sh", "-ec", _ENGINE],
                cwd=_DIRECTORY,
                env=self.variables | {"MACHINE_NETWORK_FD": str(network.fileno())},
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                pass_fds=(lock, network.fileno()),
                start_new_session=True,  # After Ctrl-C, the tests still need it to clean up.
            )

    def _responds(self) -> bool:
        command = ("docker", "version")
        result = subprocess.run(
            command, env=self.variables, capture_output=True, timeout=_WAIT_SECONDS, check=False
        )
        return result.returncode == 0

    def _remove_leftovers(self) -> None:
        """Remove what an interrupted run left, and the images that newer builds have replaced."""
        if containers := self._call("ps", "--all", "--quiet").split():
            self._call("rm", "--force", *containers)
        self._call("volume", "prune", "--all", "--force")
        self._call("network", "prune", "--force")
        self._call("image", "prune", "--force")

    def _add_base_image(self) -> None:
        if not self._call("images", "--quiet", f"--filter=label={SUBSTITUTE.label}", BASE_IMAGE):
            self._call("import", *SUBSTITUTE.import_arguments(BASE_IMAGE))

    def _call(self, *arguments: str) -> str:
        return call("docker", *arguments, variables=self.variables)


def _stop(engine: subprocess.Popen[bytes]) -> None:
    """Stop the engine, and remove its cgroups, which no namespace holds."""
    with engine:
        try:
            engine.communicate(timeout=_WAIT_SECONDS)
        finally:
            engine.kill()
    cgroups = Path("/sys/fs/cgroup")
    for parent in (*cgroups.glob(_CGROUP), *cgroups.glob(f"*/{_CGROUP}")):
        for directory, _, _ in os.walk(parent, topdown=False):
            # With cgroup v1, several names can lead to one hierarchy.
            with suppress(FileNotFoundError):
                Path(directory).rmdir()
