"""The clients that openapi-python-client and oapi-codegen generate by default work on a cluster."""

import json
import os
import shutil
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster
from tests.support.tools import require_go

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SOURCE = Path(__file__).with_name("generated")
PROGRAMS = Path(__file__).parents[2] / ".make/generators/bin"
VALUES = ["host=db1", "1.10", '{"a":  1}', '"quoted"', "", "grüße\n"]
EXPECTED = {"read": VALUES, "listed": VALUES, "addresses": ["127.0.0.1:8080"]}


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    cluster = Cluster(tmp_path_factory.mktemp("cluster"), size=3)
    try:
        cluster.start()
        yield cluster.urls[0]
    finally:
        cluster.close()


@pytest.fixture(autouse=True)
def _document(url: str, tmp_path: Path) -> None:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"{url}/openapi.json", timeout=30) as response:
        (tmp_path / "openapi.json").write_bytes(response.read())


def run(directory: Path, *command: str | Path) -> str:
    # The Python generator formats its output with the ruff of its own environment.
    env = os.environ | {"PATH": f"{PROGRAMS}{os.pathsep}{os.environ['PATH']}"}
    # The Go compiler trades memory for CPU time.
    env["GOGC"] = "400"
    done = subprocess.run(command, cwd=directory, env=env, capture_output=True, check=False)
    assert done.returncode == 0, (done.stdout + done.stderr).decode()[-4000:]
    return done.stdout.decode()


def test_python_client_returns_values_unchanged(url: str, tmp_path: Path) -> None:
    if not (PROGRAMS / "openapi-python-client").exists():
        pytest.skip("needs `make generators`")
    run(tmp_path, "openapi-python-client", "generate", "--path", "openapi.json")
    project = tmp_path / "kvstore-client"
    shutil.copy(SOURCE / "client.py.txt", project / "main.py")
    assert json.loads(run(project, PROGRAMS / "python", "main.py", url, *VALUES)) == EXPECTED


def test_go_client_compiles_and_returns_values_unchanged(url: str, tmp_path: Path) -> None:
    require_go(SOURCE / "go")
    shutil.copytree(SOURCE / "go", tmp_path, dirs_exist_ok=True)
    code = run(tmp_path, "go", "tool", "oapi-codegen", "-package", "api", "openapi.json")
    (tmp_path / "api/api.go").write_text(code)
    # Optimizing the generated package would double the time to compile it.
    flags = "-gcflags=kvstore.test/generated/api=-N -l"
    assert json.loads(run(tmp_path, "go", "run", flags, "main.go", url, *VALUES)) == EXPECTED
