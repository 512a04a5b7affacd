"""A manual drain of gunicorn, whose workers each register the server's address."""

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvstore import connect
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.commands import kvstore
from tests.e2e.processes import environment, read_url, wait_for

pytestmark = pytest.mark.long

WAIT_SECONDS = 120.0
CONFIG = """
import kvstore, os

def post_worker_init(worker):
    worker.registration = kvstore.connect({urls!r}).register("recycled", {address!r}, ttl=60)
    worker.registration.__enter__()
    os.write(2, b"registered %d\\n" % os.getpid())

def worker_exit(server, worker):
    if worker.pid == os.getpid():
        worker.registration.__exit__(None, None, None)

def application(environ, start_response):
    start_response("200 OK", [])
    return [b"ok"]
"""


@contextlib.contextmanager
def gunicorn(directory: Path, address: str) -> Iterator[None]:
    """Run gunicorn, and then kill it together with its workers."""
    options = ["--no-control-socket", "--workers=2", "--max-requests=1", f"--bind={address}"]
    command = [sys.executable, "-m", "gunicorn", *options, "--config=app.py", "app"]
    with (
        (directory / "log").open("a") as log,
        subprocess.Popen(
            command, cwd=directory, env=environment(), stderr=log, start_new_session=True
        ) as server,
    ):
        try:
            yield
        finally:
            os.killpg(server.pid, signal.SIGKILL)


def test_drain_outlasts_max_requests_but_not_a_restart(
    shared_cluster: Cluster, tmp_path: Path
) -> None:
    address = f"{HOST}:{free_ports(1)[0]}"
    (tmp_path / "app.py").write_text(CONFIG.format(urls=shared_cluster.urls, address=address))
    log = tmp_path / "log"

    def wait_registered(count: int) -> None:
        wait_for("workers", lambda: log.read_text().count("registered ") >= count, WAIT_SECONDS)

    with connect(shared_cluster.urls) as db:
        with gunicorn(tmp_path, address):
            wait_registered(2)
            environ = {"KVSTORE_ENDPOINTS": ",".join(shared_cluster.urls)}
            assert kvstore("service", "drain", "recycled", address, environ=environ).returncode == 0
            for count in range(3, 9):
                read_url(f"http://{address}/")
                wait_registered(count)
                assert [each.status for each in db.instances("recycled")] == ["draining"]
            assert log.read_text().count("stays drained") == 6
        with gunicorn(tmp_path, address):
            wait_for("traffic", lambda: db.instances("recycled", passing=True), WAIT_SECONDS)
