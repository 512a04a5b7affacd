"""The merged document in other languages: their parsers, and the Go and TypeScript examples."""

import json
import shutil
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore import connect
from kvstore.documents.output import encode_document
from tests.clients.typescript_client import COMPILER, MODULES, OPTIONS, node
from tests.e2e.agent import Agent
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.commands import kvstore
from tests.e2e.processes import Program, read_url, wait_for
from tests.support import yaml_documents
from tests.support.documents import TRICKY, documents, strings
from tests.support.tools import require_go, require_java, require_node

pytestmark = [pytest.mark.e2e, pytest.mark.long]

EXAMPLES = Path(__file__).parents[2] / "examples"
SECONDS = 120.0
NEEDS_GO = pytest.mark.skipif(shutil.which("go") is None, reason="go is not installed")
READ_YAML = """
const text = require("fs").readFileSync(0, "utf8");
console.log(JSON.stringify(require("js-yaml").load(text)));
"""
READ_STRICT_YAML = """
const text = require("fs").readFileSync(0, "utf8");
console.log(JSON.stringify(require("yaml").parse(text, { version: process.argv[1] })));
"""
READ_PROPERTIES = """
String hex(Object text) {
    return HexFormat.of().formatHex(text.toString().getBytes(StandardCharsets.UTF_8));
}

void main() throws IOException {
    var properties = new Properties();
    properties.load(System.in);
    properties.forEach((name, value) -> IO.println(hex(name) + "=" + hex(value)));
}
"""


def output_of(command: list[Any], directory: Path, stdin: bytes = b"") -> bytes:
    done = subprocess.run(command, cwd=directory, input=stdin, capture_output=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def samples(strategy: st.SearchStrategy[Any], count: int = 100) -> list[Any]:
    """Collect examples, so that a slow interpreter starts only once."""
    collected: list[Any] = []

    @settings(max_examples=count)
    @given(strategy)
    def collect(example: Any) -> None:
        collected.append(example)

    collect()
    return collected


def test_yaml_1_2_parser_reads_the_same_document() -> None:
    require_node("js-yaml")
    generated = samples(documents | yaml_documents.documents)
    document = {"samples": generated} | {text: text for text in TRICKY}
    parsed = output_of(["node", "-e", READ_YAML], MODULES.parent, encode_document(document, "yaml"))
    # JavaScript has only floating-point numbers.
    assert json.loads(parsed, parse_int=float) == json.loads(json.dumps(document), parse_int=float)


@pytest.mark.parametrize("version", ["1.1", "1.2"])
def test_strict_yaml_parser_reads_the_same_document(version: str) -> None:
    require_node("yaml")
    document = {"samples": samples(yaml_documents.documents, 500)}
    command = ["node", "-e", READ_STRICT_YAML, version]
    parsed = output_of(command, MODULES.parent, encode_document(document, "yaml"))
    assert json.loads(parsed, parse_int=float) == json.loads(json.dumps(document), parse_int=float)


def test_node_reads_the_same_dotenv(tmp_path: Path) -> None:
    require_node("typescript")
    document = {}
    for number, text in enumerate(
        [*TRICKY, "pa$$'w0rd", '["it\'s"]', "C:\\a\\", *samples(strings)]
    ):
        with suppress(ValueError):
            encode_document({"a": text}, "dotenv")
            document[f"V{number}"] = text
    assert len(document) > 100
    (tmp_path / "a.env").write_bytes(encode_document(document, "dotenv"))
    command = ["node", "--env-file=a.env", "-p", "JSON.stringify(process.env)"]
    variables = json.loads(output_of(command, tmp_path))
    assert {name: variables.get(name) for name in document} == document


def test_java_reads_the_same_properties(tmp_path: Path) -> None:
    require_java()
    document = dict(samples(st.tuples(strings, strings))) | {text: text for text in TRICKY}
    (tmp_path / "Read.java").write_text(READ_PROPERTIES)
    lines = output_of(["java", "Read.java"], tmp_path, encode_document(document, "properties"))
    pairs = (map(bytes.fromhex, line.split("=")) for line in lines.decode().splitlines())
    assert {name.decode(): value.decode() for name, value in pairs} == document


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    cluster = Cluster(tmp_path_factory.mktemp("documents"), size=1)
    try:
        cluster.start()
        yield cluster.urls[0]
    finally:
        cluster.close()


def test_head_and_large_events_over_a_socket(url: str) -> None:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    target = f"{url}/v1/config?prefix=large/&format=env"
    with connect(url) as db, opener.open(f"{target}&watch", timeout=SECONDS) as stream:
        events = (json.loads(line[5:]) for line in stream if line.startswith(b"data:"))
        assert "no keys under large/" in next(events)["error"]["message"]
        for value in ("small", "x" * 1_000_000):
            db.put("large/a", value)
            assert next(events)["document"] == read_url(target).decode() == f"A='{value}'\n"
            head = urllib.request.Request(target, method="HEAD")
            with opener.open(head, timeout=SECONDS) as response:
                assert (response.status, response.read()) == (200, b"")


def build(language: str, directory: Path) -> list[str]:
    """Compile an example, and return its command."""
    if language == "go":
        require_go(EXAMPLES / "go")
        output_of(["go", "build", "-o", "service", EXAMPLES / "go/main.go"], directory)
        return [str(directory / "service")]
    require_node("typescript-latest")
    types = ("--typeRoots", MODULES / "@types", "--types", "node", "--skipLibCheck")
    source = EXAMPLES / "typescript/service.ts"
    node(directory, COMPILER, *OPTIONS, *types, "--outDir", ".", source)
    return ["node", str(directory / "service.js")]


@pytest.mark.parametrize("language", [pytest.param("go", marks=NEEDS_GO), "typescript"])
def test_example_follows_confirms_and_registers(language: str, url: str, tmp_path: Path) -> None:
    dead, port = free_ports(2)
    agent = Agent(tmp_path, [f"http://{HOST}:{dead}", url])
    cut_off = Agent(tmp_path, [f"http://{HOST}:{dead}"], options=[f"--listen={HOST}:{agent.port}"])
    variables = ["env", f"KVSTORE_ENDPOINTS=http://{HOST}:{agent.port}", "KVSTORE_TOKEN="]
    command = [*variables, *build(language, tmp_path), language, f"{HOST}:{port}"]
    program = Program(language, command, tmp_path / "log")
    (source := tmp_path / "source").mkdir()

    def roll_out(greeting: str) -> subprocess.CompletedProcess[bytes]:
        (source / "greeting").write_text(greeting)
        options = ("--prefix=config/shop/", "--steps=1", "--bake=100ms", "--timeout=2m")
        return kvstore("--endpoints", url, "rollout", str(source), *options)

    with connect(url) as db:

        def errors() -> list[str]:
            status = json.loads(read_url(f"{url}/v1/rollouts/config/"))
            return [each["error"] for each in status["instances"]]

        def greeting() -> str:
            with suppress(OSError):
                return read_url(f"http://{HOST}:{port}").decode()
            return ""

        db.put("config/shop/greeting", "hello")
        try:
            program.start()
            agent.start()
            wait_for("the report", lambda: errors() == [""], SECONDS)
            wait_for("the registration", lambda: db.items("services/shop/"), SECONDS)
            assert read_url(f"http://{HOST}:{port}") == b"hello"
            [instance] = json.loads(read_url(f"{url}/v1/rollouts/config/"))["instances"]
            assert instance["registration"] == f"services/shop/{language}"

            assert (accepted := roll_out("grüezi ${x}")).returncode == 0, accepted
            rejected = roll_out("")
            assert rejected.returncode == 1
            assert b"greeting must not be empty" in rejected.stdout + rejected.stderr
            wait_for("the rollback", lambda: errors() == [""], SECONDS)
            assert "new configuration: greeting must not be empty" in program.output()

            db.put("config/base/broken.json", '{"a": ')
            wait_for("the rejection", lambda: "invalid JSON" in "".join(errors()), SECONDS)
            db.delete("config/base/broken.json")
            wait_for("the recovery", lambda: errors() == [""], SECONDS)
            assert read_url(f"http://{HOST}:{port}").decode() == "grüezi ${x}"

            assert program.stop() == 0
            assert (errors(), list(db.items("services/shop/"))) == ([], [])

            agent.stop()
            cut_off.start()
            program.start()
            assert wait_for("a start from the copy", greeting, SECONDS) == "grüezi ${x}"
        finally:
            for each in (program, agent, cut_off):
                each.discard()


@pytest.mark.parametrize("language", [pytest.param("go", marks=NEEDS_GO), "typescript"])
def test_example_rejects_a_response_of_another_server(language: str, tmp_path: Path) -> None:
    other_port, port = free_ports(2)
    (tmp_path / "v1").mkdir()
    (tmp_path / "v1/config").write_text("<html>not an agent</html>")
    serve = [sys.executable, "-m", "http.server", f"--bind={HOST}", f"--directory={tmp_path}"]
    other = Program("other", [*serve, str(other_port)], tmp_path / "other.log")
    variables = ["env", f"KVSTORE_ENDPOINTS=http://{HOST}:{other_port}", "KVSTORE_TOKEN="]
    command = [*variables, *build(language, tmp_path), language, f"{HOST}:{port}"]
    program = Program(language, command, tmp_path / "log")
    try:
        other.start()
        program.start()
        program.wait_output("<html>not an agent</html>", SECONDS)
        assert "new configuration" not in program.output()
        assert program.is_running
    finally:
        for each in (program, other):
            each.discard()
