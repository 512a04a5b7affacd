"""Tests that ``kvstore serve`` without flags persists data and shuts down cleanly on SIGTERM."""

import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvstore.cli.serve.processes import port_is_free
from tests.e2e.cluster import free_ports
from tests.e2e.commands import START_SECONDS, Foreground, kvstore, log_is_clean
from tests.e2e.processes import READY_LINE

DEFAULT_PORTS = (2379, 2380)


class SingleNode:
    """A node started with ``kvstore serve`` and no flags, in its own directory."""

    def __init__(self, directory: Path) -> None:
        ports = list(DEFAULT_PORTS)
        self._environ: dict[str, str] = {}
        if not all(port_is_free("127.0.0.1", port) for port in DEFAULT_PORTS):
            # If the default ports are in use, choose others through variables rather than flags.
            ports = free_ports(2)
            client, peer = (f"http://127.0.0.1:{port}" for port in ports)
            self._environ = {
                "KVSTORE_LISTEN_CLIENT_URLS": client,
                "KVSTORE_LISTEN_PEER_URLS": peer,
            }
        self.endpoint = f"127.0.0.1:{ports[0]}"
        self.directory = directory
        self.data_dir = directory / "default.kvstore"
        self.command: Foreground | None = None

    def start(self, **environ: str) -> Foreground:
        """Start the node and wait until it is ready."""
        environ |= self._environ
        log = self.directory / "log"
        self.command = Foreground(["serve"], log, cwd=self.directory, environ=environ, is_cold=True)
        self.command.wait_output(READY_LINE.decode())
        return self.command

    def get(self, key: str) -> bytes:
        """Read a key with the CLI."""
        result = kvstore("get", "--print-value-only", key, f"--endpoints={self.endpoint}")
        assert result.returncode == 0, result.stderr
        return result.stdout


@pytest.fixture
def node(tmp_path: Path) -> Iterator[SingleNode]:
    node = SingleNode(tmp_path)
    yield node
    if node.command is not None:
        node.command.discard()


def check_second_node_fails(node: SingleNode, command: Foreground) -> None:
    """Check that a second node on the same data fails to start and names the owning process."""
    ports = free_ports(2)
    arguments = [
        "serve",
        f"--data-dir={node.data_dir}",
        f"--listen-client-urls=http://127.0.0.1:{ports[0]}",
        f"--listen-peer-urls=http://127.0.0.1:{ports[1]}",
        "--initial-advertise-peer-urls=http://localhost:2380",
        "--initial-cluster=default=http://localhost:2380",
    ]
    second = Foreground(arguments, node.directory / "second")
    assert second.process.wait(START_SECONDS) == 1, second.output()
    assert "cannot start" in second.output()
    assert str(command.process.pid) in second.output()


def test_serve_without_flags_persists_data_and_notifies_service_manager(node: SingleNode) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        # The kernel chooses a free abstract address.
        manager.bind("")
        manager.settimeout(START_SECONDS)
        command = node.start(NOTIFY_SOCKET="@" + manager.getsockname()[1:].decode())
        assert manager.recv(100) == b"READY=1"
        put = kvstore("put", "kept", "by default", f"--endpoints={node.endpoint}")
        assert put.returncode == 0, put.stderr
        assert command.end(signal.SIGTERM) == 0, command.output()
        assert manager.recv(100) == b"STOPPING=1"
    assert log_is_clean(node.data_dir)

    command = node.start()
    assert node.get("kept") == b"by default\n"
    check_second_node_fails(node, command)
    assert command.end(signal.SIGKILL) == -signal.SIGKILL
    assert not log_is_clean(node.data_dir)
