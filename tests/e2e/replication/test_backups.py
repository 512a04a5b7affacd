"""Tests for backups under load and disaster recovery on a real cluster."""

import contextlib
import http.client
import re
import shutil
import signal
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from kvstore.client import Client
from kvstore.client.rpc.watch import WatchCanceledError
from kvstore.errors import KvError
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.commands import Foreground, kvstore
from tests.e2e.processes import Member, wait_for

pytestmark = pytest.mark.e2e

KEY: Final = b"backups/n"
UNREACHABLE: Final = 4
WAIT_SECONDS: Final = 20.0


@contextlib.contextmanager
def load(client: Client) -> Iterator[list[int]]:
    """Write 0, 1, 2, ... to a key in the background, and yield the list of response revisions."""
    revisions: list[int] = []
    ended = threading.Event()

    def write() -> None:
        with contextlib.suppress(KvError):
            while not ended.is_set():
                header = client.put(KEY, b"%d" % len(revisions)).header
                assert header is not None
                revisions.append(header.revision)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield revisions
    finally:
        ended.set()
        writer.join()


def scrape(port: int) -> dict[str, float]:
    connection = http.client.HTTPConnection(HOST, port, timeout=5)
    try:
        connection.request("GET", "/metrics")
        text = connection.getresponse().read().decode()
    finally:
        connection.close()
    return {name: float(value) for name, value in re.findall(r"^(\w+) (\S+)$", text, re.MULTILINE)}


@pytest.mark.long
def test_backup_service_runs_under_load_and_exports_metrics(
    shared_cluster: Cluster, tmp_path: Path
) -> None:
    place = tmp_path / "backups"
    (port,) = free_ports(1)
    service = Foreground(
        [
            *("backup", f"--to={place}", "--every=1s", "--keep=1"),
            f"--endpoints={','.join(shared_cluster.urls)}",
            f"--listen-metrics-urls=http://{HOST}:{port}",
        ],
        tmp_path / "output",
    )
    try:
        with shared_cluster.client() as client, load(client):
            service.wait_output("removed ", WAIT_SECONDS)
        samples = scrape(port)
        assert samples["kvstore_backup_last_success_timestamp_seconds"] > 1.7e9
        assert samples["kvstore_backup_size_bytes"] > 0
        assert samples["kvstore_backup_failures_total"] == 0
        assert service.end(signal.SIGTERM) == 0
    finally:
        service.discard()


def create_directory(new: Cluster, *arguments: str) -> str:
    """Create the data directory of a new single-node cluster and return the command's output."""
    (member,) = new.members
    done = kvstore(
        *arguments,
        *(f"--data-dir={member.data_dir}", f"--name={member.name}"),
        f"--initial-cluster={member.name}={member.node.peer_url}",
    )
    output = (done.stdout + done.stderr).decode()
    assert done.returncode == 0, output
    return output


def revision_of(member: Member) -> int:
    """Return a member's last applied revision."""
    header = member.status().header
    assert header is not None
    return header.revision


@pytest.mark.parametrize("left", [0, 1, 2])
@pytest.mark.long
def test_recovery_from_backup_and_one_surviving_log(
    cluster: Cluster, tmp_path: Path, left: int
) -> None:
    """Restore to a point in time after the backup, then to the end of the log."""
    place = tmp_path / "backups"
    back_up = ("backup", f"--to={place}", f"--endpoints={','.join(cluster.urls)}")
    survivor = cluster.members[left]
    others = [member for member in cluster.members if member is not survivor]
    with cluster.client() as client:
        with load(client) as revisions:
            wait_for("some writes", lambda: len(revisions) > 10, WAIT_SECONDS)
            assert kvstore(*back_up).returncode == 0
            count = len(revisions)
            wait_for("more writes", lambda: len(revisions) > count + 10, WAIT_SECONDS)
        moment, last = revisions[-1], len(revisions) - 1
        with load(client):
            wait_for("later writes", lambda: revision_of(survivor) > moment + 5, WAIT_SECONDS)
            for member in others:
                member.kill()
    rejected = kvstore(*back_up, "--command-timeout=1s")
    assert rejected.returncode == UNREACHABLE
    assert b"no endpoint could be reached" in rejected.stderr
    survivor.kill()
    for member in others:
        shutil.rmtree(member.data_dir)
    (file,) = map(str, place.glob("*.backup"))

    without = Cluster(tmp_path / "without", size=1)
    output = create_directory(without, "snapshot", "restore", file, f"--revision={moment}")
    assert "later writes are not in the new cluster" in output

    new = Cluster(tmp_path / "new", size=1)
    log = f"--log={survivor.data_dir}"
    raised = ("--bump-revision=1000000", "--mark-compacted")
    output = create_directory(
        new, "snapshot", "restore", file, log, f"--revision={moment}", *raised
    )
    assert f"restored to revision {moment}" in output
    try:
        new.start()
        with new.client() as client:
            assert client.get(KEY).kvs[0].value == b"%d" % last
            with (
                pytest.raises(WatchCanceledError) as rejection,
                client.watch(KEY, start_revision=moment + 1) as watch,
            ):
                next(iter(watch))
            assert rejection.value.compact_revision == moment + 1_000_000
    finally:
        new.close()

    done = kvstore("recover", str(survivor.data_dir), "--yes")
    assert done.returncode == 0, done.stderr
    assert b"Writes that were acknowledged without this member are lost" in done.stderr
    survivor.start()
    survivor.wait_ready()
    with survivor.client() as client:
        assert client.get(KEY).kvs[0].mod_revision > moment + 5
        client.put(KEY, b"0")
        assert len(client.member_list().members) == 1
