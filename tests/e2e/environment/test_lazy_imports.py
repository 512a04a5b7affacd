"""A process loads only what it uses, and can load the rest without its files or a descriptor."""

import http.client
import json
import resource
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from kvstore.client import Client
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.forking import ROOT
from tests.e2e.processes import READY_SECONDS, SEGMENT_BYTES, Program, environment, wait_for

pytestmark = [pytest.mark.long, pytest.mark.skipif(sys.platform != "linux", reason="uses prlimit")]

LISTING = (
    "import sys; from kvstore.cli.main import main; main(sys.argv[1:]); print('\\n', *sys.modules)"
)
"""Runs a command, and then prints the loaded modules as the last line."""
LIBRARIES = ["aiohttp", "cryptography", "jsonschema", "prometheus_client", "regex", "yaml"]
ENGINE = ["kvstore.changes.engine", "kvstore.documents.parsing", "kvstore.routes.parsing"]
NOT_IN_COMMANDS = [*LIBRARIES, *ENGINE, "asyncio", "kvstore.member", "ssl"]
NOT_IN_SHORT_COMMANDS = [*NOT_IN_COMMANDS, "hashlib", "kvstore.client.settings", "logging"]


def loaded(output: str, unused: Iterable[str]) -> list[str]:
    modules = output.splitlines()[-1].split()
    assert "kvstore.cli.main" in modules, output
    return [name for name in unused if name in modules]


@contextmanager
def member(directory: Path, *launcher: str) -> Iterator[tuple[Program, int]]:
    """Run a new process as a standalone member, and yield it and its client port."""
    port, peer_port = free_ports(2)
    arguments = [
        "serve",
        f"--data-dir={directory / 'data'}",
        f"--listen-client-urls=http://127.0.0.1:{port}",
        f"--listen-peer-urls=http://127.0.0.1:{peer_port}",
        f"--wal-segment-bytes={SEGMENT_BYTES}",
    ]
    program = Program("member", [*launcher, *arguments], directory / "member.log", is_cold=True)
    program.start()
    try:
        program.wait_output("ready to serve client requests")
        yield program, port
    finally:
        program.discard()


@pytest.fixture
def installation(tmp_path: Path) -> Path:
    """Return a folder with a copy of our packages and their bytecode."""
    for package in ("kvstore", "raft", "wal"):
        shutil.copytree(ROOT / package, tmp_path / "site" / package)
    return tmp_path / "site"


def installed(folder: Path) -> list[str]:
    return ["env", f"PYTHONPATH={folder}", sys.executable, "-P", "-m", "kvstore"]


def upgrade(folder: Path) -> None:
    """Replace each module, as an installer does, with one that cannot be imported."""
    for path in list(folder.rglob("*.py*")):
        path.unlink()
        if path.suffix == ".py":
            path.write_text("raise RuntimeError('this module belongs to the next release')\n")


@pytest.mark.parametrize(
    ("command", "unused"),
    [
        ("get a", [*NOT_IN_SHORT_COMMANDS, "kvstore.changes", "kvstore.types.reports"]),
        ("put a 2", [*NOT_IN_SHORT_COMMANDS, "kvstore.client.store", "kvstore.routes.table"]),
        ("history a", [*NOT_IN_SHORT_COMMANDS, "kvstore.client.recipes"]),
        ("run --prefix app/ -- true", [*NOT_IN_COMMANDS, "kvstore.tools.programs.delivery"]),
    ],
)
def test_command_loads_only_what_it_uses(
    shared_cluster: Cluster, command: str, unused: list[str]
) -> None:
    server = shared_cluster.members[0]
    with server.client() as client:
        client.put(b"a", b"1")
        client.put(b"app/size", b"1")
    variables = environment() | {"KVSTORE_ENDPOINTS": server.client_url}
    arguments = [sys.executable, "-c", LISTING, *command.split()]
    result = subprocess.run(arguments, env=variables, capture_output=True, text=True, check=True)
    assert "Error" not in result.stderr
    assert loaded(result.stdout, unused) == []


def test_member_loads_no_feature_that_it_does_not_use(tmp_path: Path) -> None:
    with member(tmp_path, sys.executable, "-c", LISTING) as (program, port):
        with Client([f"http://127.0.0.1:{port}"]) as client:
            client.put(b"a", b"1")
            assert client.get(b"a").count == 1
        assert program.stop() == 0
    features = ["kvstore.client", "kvstore.member.server.console", "kvstore.rollouts.driver"]
    lines = [line for line in program.output().splitlines() if line.startswith(" sys ")]
    assert loaded(lines[0], [*LIBRARIES, *ENGINE, *features]) == []


@pytest.mark.parametrize(
    ("profile", "unpinned"),
    [
        # These two load only in applications that have already imported them.
        ("server", ["opentelemetry", "pydantic"]),
        # Only ``doctor`` reads certificates with cryptography.
        ("client", ["cryptography", "opentelemetry", "pydantic"]),
    ],
)
def test_every_lazy_import_is_pinned(installation: Path, profile: str, unpinned: list[str]) -> None:
    script = Path(__file__).with_name("late_imports.py")
    result = subprocess.run(
        [sys.executable, "-P", script, profile, installation],
        env=environment() | {"PYTHONPATH": str(installation)},
        capture_output=True,
        text=True,
    )
    assert result.returncode == 0, result.stderr
    assert result.stdout.split() == unpinned, result.stderr


@pytest.mark.parametrize("has_descriptors", [True, False])
def test_upgraded_member_loads_its_own_features(
    installation: Path, tmp_path: Path, has_descriptors: bool
) -> None:
    with (
        member(tmp_path, *installed(installation)) as (program, port),
        closing(http.client.HTTPConnection("127.0.0.1", port, READY_SECONDS)) as connection,
    ):

        def request(method: str, path: str, body: str = "", kind: str = "json") -> tuple[int, str]:
            connection.request(method, path, body, {"Content-Type": f"application/{kind}"})
            response = connection.getresponse()
            return response.status, response.read().decode()

        assert request("PUT", "/v1/kv/app/size", "1")[0] < 300
        upgrade(installation)
        if not has_descriptors:
            resource.prlimit(program.pid, resource.RLIMIT_NOFILE, (3, 3))
        status, text = request("POST", "/ui/convert/parse?name=a.yaml&prefix=a/", "size: 1")
        assert status == 200, text
        assert request("GET", "/ui/")[0] == request("GET", "/ui/main.js")[0] == 200
        assert request("GET", "/openapi.json")[0] == 200
        assert request("GET", "/metrics")[0] == 200
        status, text = request("PUT", "/v1/config?prefix=app/&dry_run=true", "size: 2", "yaml")
        assert status == 200, text
        policy = json.dumps({"schema": {"required": ["color"]}})
        status, text = request("PUT", "/v1/policies/app/?dry_run=true", policy)
        assert "color" in text, status
        assert "Traceback" not in program.output()


def test_upgraded_run_loads_its_own_modules(
    installation: Path, shared_cluster: Cluster, tmp_path: Path
) -> None:
    server, file = shared_cluster.members[0], tmp_path / "app.yaml"
    arguments = [f"--endpoints={server.client_url}", "--prefix=late/", f"--file={file}"]
    command = ["--no-restart", "--", "sh", "-c", "echo started; exec sleep 300"]
    run = Program(
        "run",
        [*installed(installation), "run", *arguments, *command],
        tmp_path / "run.log",
        is_cold=True,
    )
    with server.client() as client:
        client.put(b"late/size", b"1")
        run.start()
        try:
            run.wait_output("started\n")
            upgrade(installation)
            client.policy_update(b"late/", schema='{"required": ["size"]}')
            client.put(b"late/size", b"2")
            wait_for("the file changes", lambda: "2" in file.read_text(), READY_SECONDS)
        finally:
            run.stop()
    assert "Traceback" not in run.output()
