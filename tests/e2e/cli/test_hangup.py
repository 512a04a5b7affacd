"""SIGHUP leaves servers running, and ends other commands."""

import os
import re
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.commands import KVSTORE
from tests.e2e.processes import Program, is_alive, read_url, wait_for

pytestmark = pytest.mark.long

IGNORED = "ignoring SIGHUP"
SECONDS = 60.0
Start = Callable[..., Program]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    with ExitStack() as stack:

        def start(*command: str) -> Program:
            program = Program("kvstore", command, tmp_path / "log", is_cold=True)
            program.start()
            stack.callback(lambda: program.is_running and program.stop())
            return program

        yield start


def hang_up_during_startup(program: Program) -> None:
    """Send SIGHUP as soon as the entry point has run, while the modules still load."""

    def is_protected() -> bool:
        status = Path(f"/proc/{program.pid}/status").read_text()
        masks = re.findall(r"Sig(?:Blk|Cgt):\s*(\w+)", status)
        return any(int(mask, 16) >> (signal.SIGHUP - 1) & 1 for mask in masks)

    wait_for("SIGHUP is blocked or handled", is_protected, SECONDS)
    program.send_signal(signal.SIGHUP)
    program.wait_output(IGNORED)


def wait_healthy(url: str) -> None:
    def responds() -> bool:
        with suppress(OSError):
            return bool(read_url(url))
        return False

    wait_for(f"{url} responds", responds, SECONDS)


def test_node_survives(start: Start, tmp_path: Path) -> None:
    url, peer_url = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    flags = f"--listen-client-urls={url}", f"--listen-peer-urls={peer_url}"
    node = start(*KVSTORE, "serve", f"--data-dir={tmp_path / 'data'}", *flags)
    hang_up_during_startup(node)
    wait_healthy(f"{url}/health")
    node.send_signal(signal.SIGHUP)
    wait_for("it is logged again", lambda: node.output().count(IGNORED) == 2, SECONDS)
    assert b"true" in read_url(f"{url}/health")
    assert node.stop() == 0


@pytest.mark.parametrize(("workers", "processes"), [(1, 1), (2, 3)])
def test_gateway_survives(
    start: Start, shared_cluster: Cluster, workers: int, processes: int
) -> None:
    address, metrics = (f"127.0.0.1:{port}" for port in free_ports(2))
    flags = f"--listen={address}", f"--listen-metrics={metrics}", "--shutdown-delay=0"
    gateway = start(
        *KVSTORE, "gateway", f"--endpoints={shared_cluster.urls[0]}", f"--workers={workers}", *flags
    )
    hang_up_during_startup(gateway)
    wait_healthy(f"http://{metrics}/readyz")
    children = Path(f"/proc/{gateway.pid}/task/{gateway.pid}/children")
    wait_for("all workers run", lambda: len(children.read_text().split()) == processes - 1, SECONDS)
    before = children.read_text()
    os.killpg(gateway.pid, signal.SIGHUP)
    wait_for("each logs it", lambda: gateway.output().count(IGNORED) == 1 + processes, SECONDS)
    wait_healthy(f"http://{metrics}/readyz")
    assert children.read_text() == before
    assert gateway.stop() == 0


def test_other_commands_end(start: Start, shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        client.put("hangup/key", "first")
    watch = start(
        *KVSTORE, "watch", "hangup/key", "--rev=1", f"--endpoints={shared_cluster.urls[0]}"
    )
    watch.wait_output("first")
    assert watch.end(signal.SIGHUP) == -signal.SIGHUP


@pytest.mark.parametrize("nohup", [False, True])
def test_local_cluster_stops_its_nodes_unless_under_nohup(
    start: Start, tmp_path: Path, nohup: bool
) -> None:
    port, peer_port = free_ports(2)
    flags = f"--base-dir={tmp_path}", f"--client-ports={port}", f"--peer-ports={peer_port}"
    cluster = start(*(["nohup"] if nohup else []), *KVSTORE, "cluster", *flags)
    cluster.wait_output("Ctrl-C stops all nodes.")
    node = int(re.findall(r"pid (\d+)", cluster.output())[0])
    cluster.send_signal(signal.SIGHUP)
    if nohup:
        # Only a cluster command that is still supervising reports this.
        os.kill(node, signal.SIGKILL)
        cluster.wait_output("node1 was killed by SIGKILL")
    assert cluster.wait_end() == int(nohup)
    assert not is_alive(node)
