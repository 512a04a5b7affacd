"""The default clients of openapi-python-client, oapi-codegen and openapi-generator work."""

import json
import os
import shutil
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.clients.typescript_client import COMPILER, node
from tests.e2e.cluster import Cluster
from tests.support.tools import require_go, require_java, require_node

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SOURCE = Path(__file__).with_name("generated")
PROGRAMS = Path(__file__).parents[2] / ".make/generators/bin"
GENERATOR_JAR = PROGRAMS.with_name("openapi-generator-cli.jar")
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


def test_typescript_fetch_client_compiles_and_reads_a_document(url: str, tmp_path: Path) -> None:
    require_java()
    require_node("typescript-latest")
    if not GENERATOR_JAR.exists():
        pytest.skip("needs `make generators`")
    # Optimizing would cost more CPU time than it saves in such a short run.
    java = ("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-jar", GENERATOR_JAR)
    run(tmp_path, *java, "generate", "-i", "openapi.json", "-g", "typescript-fetch", "-o", "client")
    shutil.copy(SOURCE / "fetch.ts", tmp_path)
    node(tmp_path, COMPILER, "--strict", "--target", "esnext", "--module", "commonjs", "fetch.ts")
    main = "require('./fetch.js').run(process.argv[1]).then(JSON.stringify).then(console.log)"
    result = json.loads(node(tmp_path, "--eval", main, url))
    assert result == {
        "document": {"db": {"port": 5432}},
        "env": "DB__PORT='5432'\n",
        "value": "5432",
        "listed": ["fetch/db/port"],
    }
