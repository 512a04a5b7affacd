"""Tests for ``kvstore cluster``, which starts three nodes with persistent data."""

import os
import re
import shlex
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest

from kvstore import connect
from kvstore.client import Client
from tests.e2e.cluster import free_ports
from tests.e2e.commands import KVSTORE, Foreground, kvstore, log_is_clean
from tests.e2e.processes import wait_for
from tests.support.backups import SAVED

ROOT = Path(__file__).resolve().parents[3]
LAST_STARTUP_LINE = "Ctrl-C stops all nodes."


class LocalCluster:
    """A ``kvstore cluster`` process on free ports."""

    def __init__(self, directory: Path) -> None:
        ports = list(map(str, free_ports(6)))
        self.ports = ports[:3]
        self.base_dir = directory / "data"
        self._arguments = (
            "cluster",
            f"--base-dir={self.base_dir}",
            f"--client-ports={','.join(ports[:3])}",
            f"--peer-ports={','.join(ports[3:])}",
        )
        self._output = directory / "output"
        self.command: Foreground | None = None

    def start(self, *options: str) -> Foreground:
        """Start the cluster and wait until it is ready."""
        self.command = Foreground((*self._arguments, *options), self._output)
        self.command.wait_output(LAST_STARTUP_LINE)
        return self.command

    def data_dirs(self) -> list[Path]:
        """Return the nodes' data directories."""
        return [self.base_dir / f"node{number}" for number in (1, 2, 3)]


@pytest.fixture
def local_cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    cluster = LocalCluster(tmp_path)
    yield cluster
    if cluster.command is not None:
        cluster.command.discard()


def output_of(line: str) -> str:
    """Run a suggested command and return its output."""
    # Without --fail, an HTTP error would look like success.
    command = f'curl() {{ command curl -sS --fail-with-body "$@"; }}; {line}'
    return subprocess.run(
        ["bash", "-c", command], capture_output=True, text=True, check=True
    ).stdout


def test_make_run_is_kvstore_cluster() -> None:
    # The other tests run the command directly, because `make` only adds an environment.
    recipe = subprocess.run(
        ["make", "--no-print-directory", "--dry-run", "run"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=True,
    ).stdout
    assert recipe.rstrip().endswith("kvstore cluster")


@pytest.mark.skipif(shutil.which("curl") is None, reason="curl is not installed")
@pytest.mark.long
def test_cluster_serves_stops_on_ctrl_c_and_keeps_its_data(
    local_cluster: LocalCluster,
) -> None:
    command = local_cluster.start()
    printed = re.findall(r"^  (curl .*)$", command.output(), re.MULTILINE)
    put, get = printed
    output_of(put)
    assert output_of(get) == "hello"
    (console,) = re.findall(r"console at (\S+)", command.output())
    assert "<html" in output_of(f"curl {console}")

    # With authentication enabled, nodes reject anonymous status requests.
    with Client(f"127.0.0.1:{local_cluster.ports[0]}") as client:
        client.user_add("root", "secret")
        client.role_add("root")
        client.user_grant_role("root", "root")
        client.auth_enable()
    assert command.end(signal.SIGINT) == 0, command.output()
    assert "the data is kept" in command.output()
    assert all(log_is_clean(directory) for directory in local_cluster.data_dirs())

    again = local_cluster.start()
    assert ": leader, term " in again.output()
    root = "--user=root:secret"
    for port in local_cluster.ports:
        endpoint = f"--endpoints=127.0.0.1:{port}"
        result = kvstore("get", "demo/greeting", "--print-value-only", endpoint, root)
        assert (result.returncode, result.stdout) == (0, b"hello\n"), result.stderr
    assert again.end(signal.SIGTERM) == 0, again.output()
    assert all(log_is_clean(directory) for directory in local_cluster.data_dirs())


@pytest.mark.long
def test_last_node_keeps_running_and_printed_command_restores_quorum(
    local_cluster: LocalCluster, tmp_path: Path
) -> None:
    command = local_cluster.start()
    pids = dict(re.findall(r"^(node\d) \S+ pid (\d+): ", command.output(), re.MULTILINE))
    for name in ("node1", "node2"):
        os.kill(int(pids[name]), signal.SIGKILL)
        command.wait_output(f"{name} was killed by SIGKILL")
    last = f"--endpoints=127.0.0.1:{local_cluster.ports[2]}"
    assert kvstore("get", "x", "--consistency=s", last).returncode == 0
    (again,) = re.findall(r"^node1 was .*To restart it: (.*)$", command.output(), re.MULTILINE)
    arguments = shlex.split(again)
    assert arguments[:3] == [*KVSTORE]
    node = Foreground(arguments[3:], tmp_path / "again")
    try:
        wait_for("a write", lambda: kvstore("put", "x", "1", last).returncode == 0, 40.0)
        restarted = f"127.0.0.1:{local_cluster.ports[0]}"
        with closing(HTTPConnection(restarted, timeout=60)) as connection:
            connection.request("GET", "/v1/kv/x", headers={"Origin": "https://news.example"})
            assert connection.getresponse().status == 403
        assert node.end(signal.SIGTERM) == 0
    finally:
        node.discard()
    assert command.end(signal.SIGINT) == 0, command.output()


def test_readme_shows_start_command_once() -> None:
    assert (ROOT / "README.md").read_text().count("\nmake run ") == 1


def test_modules_in_the_current_directory_are_not_imported(tmp_path: Path) -> None:
    for name in ("secrets", "asyncio", "raft", "yaml"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('imported from the project')\n")
    port, peer_port = free_ports(2)
    arguments = ["cluster", f"--client-ports={port}", f"--peer-ports={peer_port}"]
    command = Foreground(arguments, tmp_path / "output", cwd=tmp_path)
    try:
        command.wait_output(LAST_STARTUP_LINE)
        assert command.stop() == 0
    finally:
        command.discard()


def test_cluster_starts_from_a_backup_only_once(
    local_cluster: LocalCluster, tmp_path: Path
) -> None:
    (tmp_path / "backup").write_bytes(SAVED)
    option = f"--from-backup={tmp_path / 'backup'}"
    local_cluster.start(option)
    for port in reversed(local_cluster.ports):
        with connect(f"127.0.0.1:{port}") as store:
            assert len(list(store.items())) == 2
    client_port, peer_port = free_ports(2)
    ports = f"--client-ports={client_port}", f"--peer-ports={peer_port}"
    again = kvstore("cluster", f"--base-dir={local_cluster.base_dir}", *ports, option)
    assert b"already has data: omit --from-backup" in again.stderr
