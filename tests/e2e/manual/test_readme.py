"""Tests that run every shell block of the user docs verbatim in a new shell."""

import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import pytest
import yaml

from tests.e2e.manual import how_do_i
from tests.e2e.namespaces import may_unshare
from tests.e2e.processes import environment, wait_for

ROOT: Final = Path(__file__).resolve().parents[3]
RUNBOOKS: Final = ROOT / "docs" / "runbooks"
BLOCK_SECONDS: Final = 60.0
START_SECONDS: Final = 40.0
READY: Final = "Ctrl-C stops all nodes."

SHELL: Final = ("bash", "-euo", "pipefail", "-c")
"""A reader would notice any failing line, so exit on the first failure."""

INSTALLS_OR_STARTS: Final = re.compile(
    r"^\s*(\S*/)?(make|docker|git|pip|python\S* -m (pip|venv)|kvstore (cluster|serve))\b",
    re.MULTILINE,
)

SHOWN: Final = {
    "docs/operations/backups.md": (
        "backup.prom\nkvstore-20",
        "Snapshot saved at ",
        "| HASH ",
    ),
    "docs/reference/api.md": ('"value":"Yg=="',),
    "docs/reference/cli.md": ("-hello\n+bonjour\n", "| 10.0.0.7:8080 | 10.0.0.7:8080 | b    |"),
    "docs/guides/console.md": ('"authentication":false',),
    "docs/guides/migrating.md": ("10.0.0.7:8080",),
    "docs/reference/python-client.md": ("['PUT', 'DELETE'] True\nTrue\n",),
    "docs/reference/rest.md": ("host=db1", "event: put", "localhost"),
    "docs/operations/space.md": ("compacted revision",),
    "docs/operations/users.md": (
        "Authentication Enabled",
        "Logged in as web",
        "as it should be",
        "Role web\nKV Read:\n\t[config/web/, config/web0) (prefix config/web/)\nKV Write:\n",
        "Token web-ci revoked",
        "Authentication Status: true",
        "Authentication Disabled",
    ),
}
"""Expected substrings of each page's output."""

OPERATIONS: Final = (
    "started, node1, ",
    "is healthy: successfully committed proposal",
)
"""The same for the health page, whose blocks share one terminal session."""

BLOCK: Final = re.compile(
    r"^ *```sh\n(.*?)^ *```$(?:\n\n```(?:json|text)\n(.*?)^```$)?", re.MULTILINE | re.DOTALL
)
"""Matches commands and their documented output."""

REVISION: Final = re.compile(r'(revision":|^id: |"time":")[\dTZ:.-]+', re.MULTILINE)

CLEAR: Final = """
curl http://127.0.0.1:2379/v3/kv/deleterange -d '{"key": "AA==", "range_end": "AA=="}'
"""

FILES: Final = r"""
file=$(mktemp)
printf 'a\r\nb\n\0' >"$file"
curl -T "$file" http://127.0.0.1:2379/v1/kv/file
curl http://127.0.0.1:22379/v1/kv/file | cmp - "$file"
printf 'a\nb\n' >"$file"
curl -X PUT -d @"$file" http://127.0.0.1:2379/v1/kv/file
rm "$file"
curl http://127.0.0.1:22379/v1/kv/file
"""

LOGIN: Final = """
auth() { curl "http://127.0.0.1:2379/v3/auth/$1" "${@:3}" -d "$2" >/dev/null; }
auth user/add '{"name": "root", "password": "a:b"}'
auth role/add '{"name": "root"}'
auth user/grant '{"user": "root", "role": "root"}'
auth enable '{}'
token=$(curl http://127.0.0.1:2379/v3/auth/authenticate -d '{"name": "root", "password": "a:b"}')
token=${token#*'"token":"'}
token=${token%%'"'*}
trap 'auth disable "{}" -H "Authorization: $token"
auth user/delete "{\\"name\\": \\"root\\"}"
auth role/delete "{\\"role\\": \\"root\\"}"' EXIT
curl -u root:a:b -X PUT http://127.0.0.1:2379/v1/kv/mine -d 'by name, '
curl -u root:a:b http://127.0.0.1:22379/v1/kv/mine
curl -H "Authorization: Bearer $token" http://127.0.0.1:2379/v1/kv/mine
curl http://127.0.0.1:2379/v1/kv/mine || true
"""

USERS_AND_ROLES: Final = """
curl http://127.0.0.1:2379/v3/auth/user/list -d '{}'
curl http://127.0.0.1:2379/v3/auth/role/list -d '{}'
"""

CANARY: Final = """
unset CURL_HOME
kvstore gateway --workers 1 2>/dev/null &
trap 'kill $!; wait' EXIT
examples/canary.sh 0.6
"""


class Network:
    """The three nodes of ``make run``, in a network namespace where their ports are free."""

    def __init__(self, directory: Path, user: Sequence[str]) -> None:
        self._output = directory / "output"
        command = f"ip link set lo up; exec {sys.executable} -m kvstore.cli cluster"
        with self._output.open("wb") as sink:
            self._process = subprocess.Popen(
                ["unshare", "--net", *user, "sh", "-c", f"{command} --base-dir={directory}/data"],
                stdin=subprocess.DEVNULL,
                stdout=sink,
                stderr=subprocess.STDOUT,
                cwd=ROOT,
                env=environment() | {"KVSTORE_BCRYPT_COST": "4"},
            )
        self._enter = ["nsenter", f"--target={self._process.pid}", "--net"]
        if user:
            self._enter += ["--user", "--preserve-credentials"]
        # Without this, an HTTP error would look like success.
        (directory / ".curlrc").write_text("silent\nshow-error\nfail-with-body\n")
        self._environment = environment() | {
            "CURL_HOME": str(directory),
            "XDG_STATE_HOME": str(directory),
        }

    def wait_ready(self) -> None:
        """Wait until the cluster reports that it is ready."""

        def is_ready() -> bool:
            printed = self._output.read_text()
            assert self._process.poll() is None, f"the cluster ended: {printed}"
            return READY in printed

        wait_for(f"the text {READY!r}", is_ready, START_SECONDS)

    def run(self, block: str) -> str:
        """Run a block in a new shell with kvstore on its path, and return its output."""
        done = subprocess.run(
            [*self._enter, *SHELL, f". .venv/bin/activate\n{block}"],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            cwd=ROOT,
            env=self._environment,
            timeout=BLOCK_SECONDS,
            check=False,
        )
        printed = done.stdout.decode(errors="replace")
        assert done.returncode == 0, f"exit code {done.returncode} of:\n{block}\n{printed}"
        return printed

    def end(self) -> None:
        """Stop the cluster."""
        self._process.terminate()
        self._process.wait(START_SECONDS)


@pytest.fixture(scope="module")
def network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Network]:
    if not (ROOT / ".venv" / "bin" / "kvstore").exists():
        pytest.skip("no .venv; run `make setup`")
    if not all(map(shutil.which, ("curl", "openssl"))):
        pytest.skip("needs curl and openssl")
    for user in ((), ("--map-root-user",)):
        if may_unshare(user):
            break
    else:
        pytest.skip("needs a network namespace, because the pages use fixed ports")
    network = Network(tmp_path_factory.mktemp("readme"), user)
    try:
        network.wait_ready()
        yield network
    finally:
        network.end()


def shell_blocks(page: str) -> list[tuple[str, str]]:
    """Return a page's shell blocks that need a running cluster, with their documented output."""
    blocks = BLOCK.findall((ROOT / page).read_text())
    return [(block, shown) for block, shown in blocks if not INSTALLS_OR_STARTS.search(block)]


def run_page(network: Network, page: str) -> str:
    """Run all blocks of a page and compare their output with any that it documents."""
    network.run(CLEAR)
    blocks = shell_blocks(page)
    assert blocks, f"{page} shows no commands"
    printed = []
    for block, shown in blocks:
        printed.append(network.run(block))
        if shown:
            # Revisions carry over between pages, and times differ.
            actual, expected = (REVISION.sub(r"\1N", text.strip()) for text in (printed[-1], shown))
            assert actual == expected, f"{page} documents different output for:\n{block}"
    return "".join(printed)


@pytest.mark.long
@pytest.mark.parametrize("page", SHOWN)
def test_each_block_runs_in_a_new_shell_and_leaves_no_users(network: Network, page: str) -> None:
    printed = run_page(network, page)
    for shown in SHOWN[page]:
        assert shown in printed, f"{shown!r} is missing from the output of {page}:\n{printed}"
    # This would fail if authentication were still enabled.
    left = network.run(USERS_AND_ROLES)
    assert '"users"' not in left, left
    assert '"roles"' not in left, left


def run_in_one_terminal(network: Network, *pages: str, setup: str = "") -> None:
    """Run the blocks of the pages in one shell, and look for the output that they document."""
    network.run(CLEAR)
    blocks = [block for page in pages for block in shell_blocks(page)]
    assert any(shown for _, shown in blocks), f"{pages} document no output"
    printed = network.run("\n".join([setup, *(block for block, _ in blocks)]))
    for _, shown in blocks:
        assert shown.strip() in printed


@pytest.mark.long
def test_service_guides_run_in_one_terminal(network: Network, tmp_path: Path) -> None:
    names = ("languages.md", "rollouts.md", "promotion.md")
    pages = [f"docs/guides/{name}" for name in names]
    (put,) = re.findall(r"(?m)^\$ (kvstore put .*)", (ROOT / "docs/guides/secrets.md").read_text())
    try:
        run_in_one_terminal(network, *pages, setup=f"export TMPDIR={tmp_path}")
        network.run("kvstore policy set config/shop/ --require-message")
        network.run(f"cd {tmp_path}; echo sesame > password.txt; {put}")
        network.run("kvstore policy delete config/shop/db/password --force")
    finally:
        for prefix in ("config/shop/", "secrets/shop/"):
            network.run(f"curl -X DELETE 'http://127.0.0.1:2379/v1/policies/{prefix}?force'")


@pytest.mark.long
@pytest.mark.timeout(600)
def test_how_do_i_commands_run_in_order(network: Network, tmp_path: Path) -> None:
    network.run(CLEAR)
    sections = (ROOT / "docs/how-do-i.md").read_text().split("\n### ")[1:]
    printed = {}
    for section in sections:
        ((block, _),) = BLOCK.findall(section)
        printed[section.partition("\n")[0]] = network.run(f"cd {tmp_path}{how_do_i.SETUP}{block}")
    network.run("kvstore policy delete config/shop/; kvstore policy delete secrets/ --force")
    network.run("kvstore policy delete config/shop.; kvstore policy delete secrets/shop. --force")
    network.run("kvstore token revoke shop; kvstore role list | xargs -rn1 kvstore role delete")
    assert printed.keys() == how_do_i.PRINTED.keys()
    for task, pattern in how_do_i.PRINTED.items():
        assert re.search(pattern, printed[task], re.DOTALL), f"{task}:\n{printed[task]}"


@pytest.mark.long
def test_operations_commands_run_in_one_terminal(network: Network) -> None:
    text = (ROOT / "docs" / "operations" / "health.md").read_text()
    blocks = re.findall(r"^ *```sh\n(.*?)^ *```$", text, re.MULTILINE | re.DOTALL)
    printed = network.run("\n".join(blocks))
    for shown in OPERATIONS:
        assert shown in printed, f"{shown!r} is missing from the output:\n{printed}"


@pytest.mark.long
@pytest.mark.parametrize("path", sorted(RUNBOOKS.glob("*.md")), ids=lambda path: path.stem)
def test_runbook_commands_run(network: Network, path: Path) -> None:
    text = path.read_text()
    blocks = re.findall(r"^ *```sh\n(.*?)^ *```$", text, re.MULTILINE | re.DOTALL)
    network.run("\n".join(blocks))


def test_rest_guide_curl_examples_send_files_and_credentials(network: Network) -> None:
    assert network.run(FILES) == "ab"
    assert network.run(LOGIN).startswith("by name, by name, curl: (22)")
    assert '"users"' not in network.run(USERS_AND_ROLES)


@pytest.mark.long
def test_canary_example_shifts_traffic_without_failures(network: Network) -> None:
    printed = network.run(CANARY)
    responses = dict(re.findall(r"(\d+) %: ([12!]*)", printed))
    assert list(responses) == ["0", "5", "50", "100"], printed
    assert "2" not in responses["0"], printed
    assert "2" in responses["100"], printed
    assert "!" not in printed


def test_failing_block_is_reported(network: Network) -> None:
    for block in ("false\ntrue", "false | true", "echo $unset", "curl http://127.0.0.1:2379/x"):
        with pytest.raises(AssertionError, match=r"exit code [1-9]"):
            network.run(block)


def test_install_and_start_blocks_are_recognized() -> None:
    for line in ("make run  # x", "docker compose up", ".venv/bin/kvstore serve", "pip install x"):
        assert INSTALLS_OR_STARTS.search(f"true\n{line}\n"), line
    for line in ("kvstore put make run", "curl http://a/make", ". .venv/bin/activate"):
        assert not INSTALLS_OR_STARTS.search(line), line


def test_user_pages_run_nothing_from_the_virtual_environment_of_a_clone() -> None:
    for page in (ROOT / "README.md", *(ROOT / "docs").rglob("*.md")):
        if "internals" not in page.parts:
            for block, _ in BLOCK.findall(page.read_text()):
                assert not re.search(r"(?m)^[^#\n]*\.venv/", block), page


def test_readme_kills_and_starts_a_node_of_the_default_compose_cluster() -> None:
    commands = re.findall(r"`docker compose (kill|start) (\w+)`", (ROOT / "README.md").read_text())
    assert commands == [("kill", "node3"), ("start", "node3")]
    services = yaml.safe_load((ROOT / "docker-compose.yml").read_text())["services"]
    assert "profiles" not in services["node3"]
