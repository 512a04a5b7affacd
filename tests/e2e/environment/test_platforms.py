"""Real processes on simulated macOS and Windows; see ``platforms/sitecustomize.py``."""

import subprocess
import sys
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.commands import Foreground
from tests.e2e.processes import READY_SECONDS, environment, wait_for

SIMULATOR = str(Path(__file__).with_name("platforms"))
PRELUDE = """
import os, shlex
from kvstore.cli.main import main

def kvstore(line):
    return main(shlex.split(line))
"""


def simulating(system: str, directory: Path) -> dict[str, str]:
    log = str(directory / "syncs")
    return {"PYTHONPATH": SIMULATOR, "SIMULATED_PLATFORM": system, "FULL_SYNC_LOG": log}


def run(script: str, system: str, directory: Path, url: str) -> subprocess.CompletedProcess[str]:
    variables = environment() | simulating(system, directory) | {"KVSTORE_ENDPOINTS": url}
    command = [sys.executable, "-c", PRELUDE + script]
    result = subprocess.run(command, cwd=directory, env=variables, capture_output=True, text=True)
    assert result.returncode == 0, result.stderr
    return result


def status_of(url: str) -> int:
    try:
        with urlopen(url, timeout=READY_SECONDS) as response:
            return response.status
    except HTTPError as error:
        with error:
            return error.code


@pytest.mark.long
def test_windows_runs_client_commands_and_rejects_servers(
    shared_cluster: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "template").write_text("port {{ key('db/port') }}")
    script = """
import asyncio
from kvstore import aconnect, connect

async def write():
    async with aconnect() as db:
        await db.put("windows/db/port", "1")

asyncio.run(write())
assert kvstore("--help") == 0
assert kvstore("export windows/ keys") == 0
with open("keys/db/port", "r+") as file:
    assert file.read().strip() == "1"
    file.seek(0)
    file.write("2")
assert kvstore("apply --yes keys") == 0
assert kvstore("export windows/ keys") == 0
assert kvstore("run --prefix windows/ -- sh -c 'exit $DB_PORT'") == 2
assert kvstore("lock windows-lock -- sh -c 'exit 3'") == 3
for _ in range(2):
    assert kvstore("render --prefix windows/ --once --check 'test -s {}' template out") == 0
    with connect() as db:
        db.put("windows/db/port", "3")
assert kvstore("snapshot save saved") == 0
assert kvstore("snapshot status saved") == 0
assert kvstore("backup --to backups") == 0
for line in ("serve", "cluster", "gateway", "snapshot restore saved", "recover", "import saved"):
    assert kvstore(line) == 1
"""
    result = run(script, "windows", tmp_path, shared_cluster.urls[0])
    assert (tmp_path / "out").read_text() == "port 3"
    assert len(list((tmp_path / "backups").iterdir())) == 1
    assert result.stderr.count("requires Linux or macOS") == 6


@pytest.mark.long
def test_macos_runs_servers_and_uses_only_full_syncs(tmp_path: Path) -> None:
    url, peer_url, gateway_url = (f"http://127.0.0.1:{port}" for port in free_ports(3))
    variables = simulating("macos", tmp_path) | {"KVSTORE_ENDPOINTS": url}
    flags = [f"--{kind}-client-urls={url}" for kind in ("listen", "advertise")]
    flags += [f"--{kind}-peer-urls={peer_url}" for kind in ("listen", "initial-advertise")]
    flags += [f"--initial-cluster=default={peer_url}", "--data-dir=data"]
    commands = (["serve", *flags], ["gateway", f"--listen={gateway_url.removeprefix('http://')}"])
    node, gateway = (
        Foreground(each, tmp_path / f"{each[0]}.log", cwd=tmp_path, environ=variables)
        for each in commands
    )
    try:
        node.wait_output("ready to serve client requests")
        gateway.wait_output("serving on")
        script = """
assert kvstore("snapshot save saved") == 0
assert kvstore("backup --to backups") == 0
assert kvstore("snapshot restore saved --data-dir restored") == 0
"""
        run(script, "macos", tmp_path, url)
        # The status is 503 until a worker has read the store.
        wait_for("the gateway", lambda: status_of(f"{gateway_url}/absent/") == 404, READY_SECONDS)
    finally:
        gateway.discard()
        node.discard()
    synced = {Path(line) for line in (tmp_path / "syncs").read_text().splitlines()}
    wal = tmp_path / "data/member/wal"
    assert {wal, tmp_path, tmp_path / "saved.part", tmp_path / "backups"} <= synced
    assert {wal, tmp_path / "backups"} <= {path.parent for path in synced}
