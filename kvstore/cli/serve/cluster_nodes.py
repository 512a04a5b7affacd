"""The nodes of a local cluster: their ports, command lines and status."""

import http.client
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from kvstore.cli.common.import_path import runs_from_checkout
from kvstore.cli.serve.processes import NodeProcess, port_is_free
from kvstore.client import Client, UnreachableError
from kvstore.errors import ConfigError, KvError, KvstoreError
from kvstore.util.quoting import command

HOST: Final = "127.0.0.1"
CLIENT_PORTS: Final = (2379, 22379, 32379)
PEER_PORTS: Final = (2380, 22380, 32380)
POLL_SECONDS: Final = 0.4
METRICS_SECONDS: Final = 2.0
"""The first metrics request to a new node is slow."""


class PortInUseError(KvstoreError):
    """Another process is listening on a port that a node needs."""


class LocalNode(msgspec.Struct, frozen=True, kw_only=True):
    """The ports and paths of one node."""

    name: str
    client_port: int
    peer_port: int
    data_dir: Path
    log_path: Path

    @property
    def client_url(self) -> str:
        """The URL for clients."""
        return f"http://{HOST}:{self.client_port}"

    @property
    def peer_url(self) -> str:
        """The URL for peers."""
        return f"http://{HOST}:{self.peer_port}"


class NodeState(msgspec.Struct, frozen=True, kw_only=True):
    """A node's status. ``error`` is set if the node did not respond."""

    leads: bool = False
    has_leader: bool = False
    term: int = 0
    revision: int = 0
    size_bytes: int = 0
    error: str = ""


def plan(base_dir: Path, client_ports: Sequence[int], peer_ports: Sequence[int]) -> list[LocalNode]:
    """Lay out the nodes of a cluster.

    Raises:
        ConfigError: The port lists differ in length, or contain a duplicate.
    """
    if len(client_ports) != len(peer_ports):
        raise ConfigError(
            f"--client-ports and --peer-ports must be the same length, not {len(client_ports)} "
            f"and {len(peer_ports)}"
        )
    ports = [*client_ports, *peer_ports]
    if len(set(ports)) != len(ports):
        raise ConfigError("--client-ports and --peer-ports contain a duplicate port")
    return [
        LocalNode(
            name=f"node{number}",
            client_port=client_port,
            peer_port=peer_port,
            data_dir=base_dir / f"node{number}",
            log_path=base_dir / f"node{number}.log",
        )
        for number, (client_port, peer_port) in enumerate(
            zip(client_ports, peer_ports, strict=True), start=1
        )
    ]


def serve_arguments(node: LocalNode, nodes: Sequence[LocalNode]) -> list[str]:
    """Return the command that runs a node. It works from any directory."""
    return [
        sys.executable,
        *([] if runs_from_checkout() else ["-P"]),
        "-m",
        "kvstore.cli",
        "serve",
        f"--name={node.name}",
        f"--data-dir={node.data_dir.absolute()}",
        f"--listen-client-urls={node.client_url}",
        f"--advertise-client-urls={node.client_url}",
        f"--listen-peer-urls={node.peer_url}",
        f"--initial-advertise-peer-urls={node.peer_url}",
        f"--initial-cluster={','.join(f'{one.name}={one.peer_url}' for one in nodes)}",
        "--initial-cluster-state=new",
    ]


def check_ports(nodes: Sequence[LocalNode]) -> None:
    """Check that the nodes' ports are free.

    Raises:
        PortInUseError: A port is in use.
    """
    for node in nodes:
        for port in (node.client_port, node.peer_port):
            if not port_is_free(HOST, port):
                raise PortInUseError(
                    f"port {port} on {HOST} is in use, perhaps by a cluster that is still running: "
                    "stop it, or choose others with --client-ports and --peer-ports"
                )


def start(nodes: Sequence[LocalNode], extra: Sequence[str] = ()) -> list[NodeProcess]:
    """Start all nodes, appending ``extra`` to each command line."""
    return [
        NodeProcess(node.name, [*serve_arguments(node, nodes), *extra], node.log_path)
        for node in nodes
    ]


def restart_command(node: LocalNode, nodes: Sequence[LocalNode], extra: Sequence[str]) -> str:
    """Return a shell command that runs one node as ``start`` does."""
    return command(*serve_arguments(node, nodes), *extra)


def ask(node: LocalNode) -> NodeState:
    """Fetch a node's status."""
    try:
        with Client([node.client_url], timeout=POLL_SECONDS) as client:
            status = client.status()
    except UnreachableError as error:
        return NodeState(error=error.message)
    except KvError:
        # With authentication on, Status needs a user. The metrics have the same data, but cost
        # more.
        return _read_metrics(node)
    assert status.header is not None, "a status response has a header"
    return NodeState(
        leads=status.leader == status.header.member_id,
        has_leader=status.leader != 0,
        term=status.raftTerm,
        revision=status.header.revision,
        size_bytes=status.dbSize,
    )


def _read_metrics(node: LocalNode) -> NodeState:
    connection = http.client.HTTPConnection(HOST, node.client_port, timeout=METRICS_SECONDS)
    try:
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
    except (OSError, http.client.HTTPException) as error:
        return NodeState(error=str(error))
    finally:
        connection.close()
    values = dict(line.partition(" ")[::2] for line in lines if not line.startswith("#"))

    def value(name: str) -> int:
        return int(float(values.get(name, 0)))

    return NodeState(
        leads=value("etcd_server_is_leader") == 1,
        has_leader=value("etcd_server_has_leader") == 1,
        term=value("kvstore_raft_term"),
        revision=value("etcd_debugging_mvcc_current_revision"),
        size_bytes=value("etcd_mvcc_db_total_size_in_bytes"),
    )
