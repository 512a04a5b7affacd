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
RULES: Final = """
key_prefix "config/" { policy = "write" }
service_prefix "" { policy = "read" }
node_prefix "" { policy = "read" }
"""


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
    """Three servers with default settings.

    With ``ca_file``, they use TLS and ACLs, and read ``cert.pem`` and ``key.pem`` beside it.
    """

    name = "Consul"

    def __init__(self, ca_file: str = "") -> None:
        self._program = program()
        self._ca_file = ca_file
        self._children: list[NodeProcess] = []
        self._ports: list[dict[str, int]] = []
        self._root_token = ""
        self._user_token = ""
        output = subprocess.check_output([self._program, "version"], text=True)
        self.version = f"Consul {output.split()[1].removeprefix('v')}"

    @property
    def pids(self) -> list[int]:
        """The servers' PIDs."""
        return [child.pid for child in self._children]

    @property
    def urls(self) -> list[str]:
        """The nodes' API URLs."""
        scheme = "https" if self._ca_file else "http"
        return [f"{scheme}://{HOST}:{ports['api']}" for ports in self._ports]

    def start(self, base_dir: Path) -> None:
        """Start the servers, wait for a leader, and create the tokens.

        Raises:
            BenchError: The cluster did not start.
        """
        # Each range has two ports per node, and a server needs three.
        first = gossip = free_first_port()
        while abs(gossip - first) in {0, 100, 200}:
            gossip = free_first_port()
        self._ports = [
            {"api": first + offset, "server": first + offset + 1, "serf_lan": gossip + offset}
            for offset in (0, 100, 200)
        ]
        for number, ports in enumerate(self._ports, start=1):
            directory = base_dir / self.name / f"node{number}"
            directory.mkdir(parents=True)
            config = directory / "config.json"
            config.write_text(json.dumps(self._settings(directory, ports)))
            command = [self._program, "agent", f"-config-file={config}"]
            self._children.append(NodeProcess(directory.name, command, directory / "log"))
        root = self._retry(self.root)
        if self._ca_file:
            token = self._retry(lambda: root.call("PUT", "/v1/acl/bootstrap"))
            self._root_token = token["SecretID"]
            self.root().call("PUT", "/v1/acl/policy", Name="service", Rules=RULES)
            token = self.root().call("PUT", "/v1/acl/token", Policies=[{"Name": "service"}])
            self._user_token = token["SecretID"]

    def _settings(self, directory: Path, ports: dict[str, int]) -> dict[str, Any]:
        listeners = dict.fromkeys(("dns", "grpc", "serf_wan", "http", "https"), -1) | ports
        listeners["https" if self._ca_file else "http"] = listeners.pop("api")
        settings = {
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
        if not self._ca_file:
            return settings
        return settings | {
            "ca_file": self._ca_file,
            "cert_file": str(Path(self._ca_file).with_name("cert.pem")),
            "key_file": str(Path(self._ca_file).with_name("key.pem")),
            "verify_incoming_rpc": True,
            "verify_outgoing": True,
            "acl": {"enabled": True, "default_policy": "deny"},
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
        """Return the leader's API with the management token.

        Raises:
            BenchError: There is no leader.
        """
        for url, ports in zip(self.urls, self._ports, strict=True):
            api = HttpApi(url, self._ca_file, self._root_token)
            if api.call("GET", "/v1/status/leader") == f"{HOST}:{ports['server']}":
                return api
        raise BenchError("Consul has no leader")

    def user(self) -> HttpApi:
        """Return the leader's API with a token that is limited to the workloads."""
        return self._retry(self.root)._replace(token=self._user_token)

    def revision(self) -> int:
        """Return the Raft index of the last write to the configuration."""
        return max(int(key["ModifyIndex"]) for key in self.root().call("GET", "/v1/kv/?recurse"))

    def compact(self) -> None:
        """Do nothing, because Consul keeps no history."""

    def stop(self) -> None:
        """Stop the servers."""
        stop_all(self._children, seconds=STOP_SECONDS)
