"""The clusters under test, started with the same topology and their own default settings."""

import random
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import trustme

from bench import go, releases
from bench.figures import BenchError
from bench.http_api import HttpApi
from kvstore.cli.serve.cluster_nodes import HOST, LocalNode, ask, check_ports, plan
from kvstore.cli.serve.processes import NodeProcess, port_is_free, stop_all
from kvstore.version import KVSTORE_VERSION, PREVIOUS_VERSION

READY_SECONDS: Final = 60.0
STOP_SECONDS: Final = 2.0
"""An etcd leader with no member to transfer leadership to takes longer, and is killed."""


class System:
    """A cluster whose nodes run with default settings plus the ``extra`` flags.

    With ``ca_file``, all URLs use TLS, and ``extra`` must name the certificates. Such a cluster
    does not support ``leader``.
    """

    def __init__(
        self,
        name: str,
        version: str,
        program: Sequence[str],
        first_port: int,
        *,
        nodes: int = 3,
        extra: Sequence[str] = (),
        ca_file: str = "",
    ) -> None:
        self.name = name
        self.version = version
        self.ca_file = ca_file
        self._program = list(program)
        self._extra = list(extra)
        self._client_ports = tuple(range(first_port, first_port + 100 * nodes, 100))
        self._nodes: list[LocalNode] = []
        self._children: list[NodeProcess] = []

    @property
    def peer_ports(self) -> tuple[int, ...]:
        """The nodes' peer ports."""
        return tuple(port + 1 for port in self._client_ports)

    @property
    def urls(self) -> list[str]:
        """The nodes' client URLs."""
        return [self._url(node.client_port) for node in self._nodes]

    @property
    def pids(self) -> list[int]:
        """The nodes' PIDs, in node order."""
        return [child.pid for child in self._children]

    def start(self, base_dir: Path) -> None:
        """Start the nodes and wait until they have a leader.

        Args:
            base_dir: Directory for data and logs.

        Raises:
            BenchError: The cluster did not start.
        """
        self._nodes = plan(base_dir / self.name, self._client_ports, self.peer_ports)
        check_ports(self._nodes)
        self._children = [self._child(node) for node in self._nodes]
        self.wait_ready()

    def stop_node(self, position: int, seconds: float) -> None:
        """Stop one node gracefully, or kill it after some seconds."""
        stop_all([self._children[position]], seconds=seconds)

    def restart(self, position: int) -> None:
        """Restart an exited node without waiting for it."""
        self._children[position] = self._child(self._nodes[position])

    def wait_ready(self, seconds: float = READY_SECONDS) -> None:
        """Wait until each node knows a leader.

        Raises:
            BenchError: A node exited, or the timeout expired.
        """
        deadline = time.monotonic() + seconds
        while not all(map(self._has_leader, self._nodes)):
            self.check_alive()
            if time.monotonic() > deadline:
                raise BenchError(f"{self.name} has no leader after {seconds:.0f} s")
            time.sleep(0.1)

    def _has_leader(self, node: LocalNode) -> bool:
        if not self.ca_file:
            return ask(node).has_leader
        try:
            # Unlike the status, this needs no login. It fails without a leader.
            HttpApi(self._url(node.client_port), self.ca_file).call("GET", "/health")
        except BenchError:
            return False
        return True

    def _child(self, node: LocalNode) -> NodeProcess:
        peers = {one.name: self._url(one.peer_port) for one in self._nodes}
        arguments = [
            *self._program,
            f"--name={node.name}",
            f"--data-dir={node.data_dir.absolute()}",
            f"--listen-client-urls={self._url(node.client_port)}",
            f"--advertise-client-urls={self._url(node.client_port)}",
            f"--listen-peer-urls={self._url(node.peer_port)}",
            f"--initial-advertise-peer-urls={peers[node.name]}",
            f"--initial-cluster={','.join(f'{name}={url}' for name, url in peers.items())}",
            "--initial-cluster-state=new",
            *self._extra,
        ]
        return NodeProcess(node.name, arguments, node.log_path)

    def _url(self, port: int) -> str:
        return f"{'https' if self.ca_file else 'http'}://{HOST}:{port}"

    def stop(self) -> None:
        """Stop the nodes."""
        stop_all(self._children, seconds=STOP_SECONDS)

    def check_alive(self) -> None:
        """Check that all nodes are running.

        Raises:
            BenchError: A node exited. The message includes the end of its log.
        """
        for child in self._children:
            if not child.is_alive():
                raise BenchError(
                    f"{self.name}: {child.name} {child.describe_exit()}:\n{child.log_tail()}"
                )

    def leader(self) -> int:
        """Return the index of the current leader.

        Raises:
            BenchError: There is no leader, or a node exited.
        """
        self.check_alive()
        deadline = time.monotonic() + READY_SECONDS
        while time.monotonic() < deadline:
            for position, node in enumerate(self._nodes):
                if ask(node).leads:
                    return position
            time.sleep(0.1)
        raise BenchError(f"{self.name} has lost its leader")


def free_first_port() -> int:
    """Return a first port for three nodes, so that several benchmarks can run concurrently.

    Raises:
        BenchError: All candidates are in use.
    """
    candidates = range(20_000, 22_000, 2)
    for first in random.sample(candidates, len(candidates)):
        if all(port_is_free(HOST, first + offset) for offset in (0, 1, 100, 101, 200, 201)):
            return first
    raise BenchError(f"no free ports between {candidates.start} and {candidates.stop}")


def ours(
    first_port: int = 12479, *, nodes: int = 3, extra: Sequence[str] = (), ca_file: str = ""
) -> System:
    """Return a kvstore cluster that runs from this source tree."""
    program = [sys.executable, "-m", "kvstore.cli", "serve"]
    version = f"kvstore {KVSTORE_VERSION}"
    return System(
        "kvstore", version, program, first_port, nodes=nodes, extra=extra, ca_file=ca_file
    )


def previous(
    first_port: int = 14479, *, nodes: int = 3, extra: Sequence[str] = (), ca_file: str = ""
) -> System:
    """Return a cluster of kvstore's previous release, which is named after its version.

    Raises:
        BenchError: The release could not be installed.
    """
    program = [releases.previous(), "serve"]
    version = f"kvstore {PREVIOUS_VERSION}"
    return System(
        PREVIOUS_VERSION, version, program, first_port, nodes=nodes, extra=extra, ca_file=ca_file
    )


def etcd(
    first_port: int = 13479, *, nodes: int = 3, extra: Sequence[str] = (), ca_file: str = ""
) -> System:
    """Return a cluster of the pinned etcd version.

    Raises:
        BenchError: etcd could not be built.
    """
    program = go.etcd()
    response = subprocess.run([program, "--version"], capture_output=True, text=True, check=True)
    version = f"etcd {response.stdout.splitlines()[0].rpartition(' ')[2]}"
    quiet = ["--log-level=error", *extra]
    return System("etcd", version, [program], first_port, nodes=nodes, extra=quiet, ca_file=ca_file)


def write_certificates(directory: Path) -> tuple[str, list[str]]:
    """Write a CA and one certificate for all nodes, and return the CA's path and the TLS flags."""
    ca_file, cert, key = (str(directory / f"{name}.pem") for name in ("ca", "cert", "key"))
    authority = trustme.CA()
    authority.cert_pem.write_to_path(ca_file)
    issued = authority.issue_cert(HOST)
    issued.cert_chain_pems[0].write_to_path(cert)
    issued.private_key_pem.write_to_path(key)
    Path(key).chmod(0o600)
    return ca_file, [
        f"--cert-file={cert}",
        f"--key-file={key}",
        f"--peer-cert-file={cert}",
        f"--peer-key-file={key}",
        f"--peer-trusted-ca-file={ca_file}",
        "--peer-client-cert-auth",
    ]
