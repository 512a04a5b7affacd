"""A cluster of three Consul servers on the loopback interface."""

import json
import shutil
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from bench.figures import BenchError
from bench.go import PROGRAMS
from bench.http_api import HttpApi
from bench.systems import READY_SECONDS, STOP_SECONDS, free_first_port
from kvstore.cli.serve.cluster_nodes import HOST
from kvstore.cli.serve.processes import NodeProcess, stop_all

PACKAGE: Final = "consul=1.7.3"
INSTALL_SECONDS_MAX: Final = 600.0


def program() -> str:
    """Return the path of Consul, installing it from conda-forge unless it is in PATH.

    Raises:
        BenchError: Consul is missing and cannot be installed.
    """
    prefix = PROGRAMS / "consul"
    if path := shutil.which("consul") or shutil.which(prefix / "bin" / "consul"):
        return str(path)
    installer = shutil.which("micromamba") or shutil.which("conda")
    if installer is None:
        raise BenchError("Consul is not installed: put consul, micromamba or conda in PATH")
    command = [installer, "create", "-y", "-p", str(prefix), "-c", "conda-forge", PACKAGE]
    result = subprocess.run(
        command, capture_output=True, text=True, timeout=INSTALL_SECONDS_MAX, check=False
    )
    if result.returncode != 0:
        raise BenchError(f"cannot install {PACKAGE}: {result.stderr.strip()}")
    return str(prefix / "bin" / "consul")


class Consul:
    """Three servers with default settings."""

    name = "Consul"

    def __init__(self) -> None:
        self._program = program()
        self._children: list[NodeProcess] = []
        self._ports: list[dict[str, int]] = []
        output = subprocess.check_output([self._program, "version"], text=True)
        self.version = f"Consul {output.split()[1].removeprefix('v')}"

    @property
    def pids(self) -> list[int]:
        """The servers' PIDs."""
        return [child.pid for child in self._children]

    @property
    def urls(self) -> list[str]:
        """The nodes' API URLs."""
        return [f"http://{HOST}:{ports['http']}" for ports in self._ports]

    def start(self, base_dir: Path) -> None:
        """Start the servers, and wait for a leader.

        Raises:
            BenchError: The cluster did not start.
        """
        # Each range has two ports per node, and a server needs three.
        first = gossip = free_first_port()
        while abs(gossip - first) in {0, 100, 200}:
            gossip = free_first_port()
        self._ports = [
            {"http": first + offset, "server": first + offset + 1, "serf_lan": gossip + offset}
            for offset in (0, 100, 200)
        ]
        for number, ports in enumerate(self._ports, start=1):
            directory = base_dir / self.name / f"node{number}"
            directory.mkdir(parents=True)
            config = directory / "config.json"
            config.write_text(json.dumps(self._settings(directory, ports)))
            command = [self._program, "agent", f"-config-file={config}"]
            self._children.append(NodeProcess(directory.name, command, directory / "log"))
        self._retry(self.root)

    def _settings(self, directory: Path, ports: dict[str, int]) -> dict[str, Any]:
        listeners = dict.fromkeys(("dns", "grpc", "serf_wan", "https"), -1) | ports
        return {
            "server": True,
            "bootstrap_expect": len(self._ports),
            "node_name": directory.name,
            "data_dir": str(directory / "data"),
            "bind_addr": HOST,
            "client_addr": HOST,
            "ports": listeners,
            "retry_join": [f"{HOST}:{each['serf_lan']}" for each in self._ports],
            "retry_interval": "1s",
            "disable_update_check": True,
            "disable_anonymous_signature": True,
            "log_level": "err",
        }

    def _retry[T](self, attempt: Callable[[], T]) -> T:
        deadline = time.monotonic() + READY_SECONDS
        while True:
            for child in self._children:
                if not child.is_alive():
                    raise BenchError(f"Consul {child.describe_exit()}:\n{child.log_tail()}")
            try:
                return attempt()
            except BenchError:
                if time.monotonic() > deadline:
                    raise
            time.sleep(0.2)

    def root(self) -> HttpApi:
        """Return the leader's API.

        Raises:
            BenchError: There is no leader.
        """
        for url, ports in zip(self.urls, self._ports, strict=True):
            api = HttpApi(url)
            if api.call("GET", "/v1/status/leader") == f"{HOST}:{ports['server']}":
                return api
        raise BenchError("Consul has no leader")

    def user(self) -> HttpApi:
        """Return the leader's API, which needs no token."""
        return self._retry(self.root)

    def revision(self) -> int:
        """Return the Raft index of the last write to the configuration."""
        return max(int(key["ModifyIndex"]) for key in self.root().call("GET", "/v1/kv/?recurse"))

    def compact(self) -> None:
        """Do nothing, because Consul keeps no history."""

    def stop(self) -> None:
        """Stop the servers."""
        stop_all(self._children, seconds=STOP_SECONDS)
