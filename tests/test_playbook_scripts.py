"""The scripts with which the playbook checks a cluster's folder and a service's port."""

import json
import os
import runpy
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from kvstore.version import PREVIOUS_VERSION
from tests.e2e.cluster import free_ports

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(sys.platform != "linux", reason="the scripts read Linux's /proc"),
]

SCRIPTS: Final = Path(__file__).resolve().parents[1] / "deploy/ansible/roles/kvstore/files"
VAULTED: Final = "$ANSIBLE_VAULT;1.1;AES256\n6162\n"
PRIVATE_KEY: Final = "-----BEGIN PRIVATE KEY-----"
SERVICE: Final = """
import socket, sys
server = socket.create_server(("127.0.0.1", int(sys.argv[1])))
print(flush=True)
sys.stdin.read()
"""


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("original") / "prod"
    init = [sys.executable, "-m", "kvstore", "init", str(folder), "--encrypt"]
    subprocess.run([*init, "n1=10.0.0.1", "n2=[fd00::2]:2479"], check=True, capture_output=True)
    client = folder / "clients/gateway"
    client.mkdir(parents=True)
    (client / "token").write_text("kvs_secret\n")
    (client / "client.yaml").write_text("token-file: token\n")
    return folder


@pytest.fixture
def folder(original: Path, tmp_path: Path) -> Path:
    return Path(shutil.copytree(original, tmp_path / "prod"))


def inspect(folder: Path, capsys: pytest.CaptureFixture[str]) -> Any:
    runpy.run_path(str(SCRIPTS / "inspect_folder.py"))["main"](folder)
    return json.loads(capsys.readouterr().out)


def test_generated_folder_is_usable_and_shows_its_addresses(folder: Path, capsys) -> None:
    addresses = {"n1": "10.0.0.1:2379:2380", "n2": "[fd00::2]:2479:2480"}
    assert inspect(folder, capsys) == {"unusable": {}, "addresses": addresses}


def test_playbook_names_the_previous_release() -> None:
    variables = yaml.safe_load((SCRIPTS.parent / "vars/main.yml").read_text())
    assert variables["kvstore_previous_version"] == PREVIOUS_VERSION


def test_every_vaulted_file_is_unusable(folder: Path, capsys) -> None:
    paths = [path for path in folder.rglob("*") if path.is_file()]
    for path in paths:
        path.write_text(VAULTED)
    names = [str(path.relative_to(folder)) for path in paths]
    expected = dict.fromkeys(names, "is encrypted with ansible-vault")
    assert inspect(folder, capsys)["unusable"] == expected


@pytest.mark.parametrize("content", [b"", b"\0GITCRYPT\0\xff\xfe", b"key: ENC[a]\nsops: {}\n"])
def test_empty_or_otherwise_encrypted_files_are_unusable(
    folder: Path, content: bytes, capsys
) -> None:
    paths = [*folder.glob("n1/*"), *folder.glob("clients/gateway/*")]
    for path in paths:
        path.write_bytes(content)
    names = {str(path.relative_to(folder)) for path in paths}
    assert set(inspect(folder, capsys)["unusable"]) == names


@pytest.mark.parametrize("name", ["ca.pem", "crl.pem", "peer.pem", "encryption.key"])
def test_truncated_file_is_unusable(folder: Path, name: str, capsys) -> None:
    path = folder / "n1" / name
    path.write_bytes(path.read_bytes()[:-40])
    assert list(inspect(folder, capsys)["unusable"]) == [f"n1/{name}"]


def test_certificate_needs_its_own_key_unless_the_settings_name_another_file(
    folder: Path, capsys
) -> None:
    server, settings = folder / "n1/server.pem", folder / "n1/kvstore.yaml"
    certificate, _, key = server.read_text().partition(PRIVATE_KEY)
    other_key = (folder / "n2/server.pem").read_text().partition(PRIVATE_KEY)[2]
    for content in (certificate + PRIVATE_KEY + other_key, certificate):
        server.write_text(content)
        assert "private key" in inspect(folder, capsys)["unusable"]["n1/server.pem"]

    (folder / "n1/own.pem").write_text(PRIVATE_KEY + key)
    settings.write_text(settings.read_text().replace("key-file: server.pem", "key-file: own.pem"))
    assert inspect(folder, capsys)["unusable"] == {}


def test_edited_and_linked_files_are_usable(folder: Path, capsys) -> None:
    for path in folder.glob("n1/*"):
        path.write_bytes(f"# Edited\n{path.read_text()}".replace("\n", "\r\n").encode())
    with (folder / "n1/encryption.key").open("a") as keys:
        keys.write(f"{'ab' * 32}  # the former key\nnone\n")
    (folder / "n2/ca.pem").unlink()
    (folder / "n2/ca.pem").symlink_to("../ca.pem")
    (folder / "n2/loop").symlink_to(".")
    (folder / "n2/notes.txt").touch()
    (folder / "clients/gateway/token").write_text("kvs_secret\r\n", "utf-16")
    assert inspect(folder, capsys)["unusable"] == {}


def test_broken_link_is_unusable(folder: Path, capsys) -> None:
    (folder / "n1/extra.pem").symlink_to("absent")
    assert inspect(folder, capsys)["unusable"] == {"n1/extra.pem": "is not a readable file"}


@contextmanager
def service(port: int, *options: str, wrapper: tuple[str, ...] = ()) -> Iterator[int]:
    """Run a process that has these options and listens on a port, and yield its ID."""
    command = [*wrapper, sys.executable, "-c", SERVICE, str(port), *options]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout
        assert process.stdout.readline()
        yield process.pid


def wait_for_listener(
    directory: Path, *pids: int, seconds: int = 60
) -> subprocess.CompletedProcess[str]:
    """Run the script for a unit whose process is each of these in turn, and then the last."""
    (directory / "pids").write_text("".join(f"{pid}\n" for pid in pids))
    systemctl = directory / "systemctl"
    systemctl.write_text("#!/bin/sh\nhead -n1 pids; sed -i '1 { $!d; }' pids\n")
    systemctl.chmod(0o755)
    return subprocess.run(
        ["sh", SCRIPTS / "wait-for-listener.sh", "unit", "--metrics", str(seconds)],
        cwd=directory,
        env={"PATH": f"{directory}:{os.environ['PATH']}"},
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.parametrize("wrapper", [(), ("sh", "-c", '"$@"; true', "sh")])
def test_own_listener_is_accepted(tmp_path: Path, wrapper: tuple[str, ...]) -> None:
    (port,) = free_ports(1)
    url = f"http://127.0.0.1:{port}"
    with service(port, "--metrics=:1", "--metrics", f"{url}/,other", wrapper=wrapper) as pid:
        result = wait_for_listener(tmp_path, 0, pid)
    assert (result.returncode, result.stdout) == (0, f"{url}\n")


def test_other_program_on_the_port_is_named(tmp_path: Path) -> None:
    port, unrelated = free_ports(2)
    with service(port) as other, service(unrelated, f"--metrics=127.0.0.1:{port}") as pid:
        result = wait_for_listener(tmp_path, pid, 0)
    assert result.returncode == 3
    assert f"cannot listen on 127.0.0.1:{port}" in result.stderr
    assert f"(process {other}) has that port" in result.stderr


def test_same_port_on_another_address_is_no_conflict(tmp_path: Path) -> None:
    port, unrelated = free_ports(2)
    with (
        socket.create_server(("127.0.0.2", port)),
        service(unrelated, f"--metrics=127.0.0.1:{port}") as pid,
    ):
        result = wait_for_listener(tmp_path, pid, 0, seconds=1)
    assert (result.returncode, result.stderr) == (1, "unit is not listening after 1 seconds.\n")


def test_process_without_the_option_has_no_address(tmp_path: Path) -> None:
    result = wait_for_listener(tmp_path, os.getpid())
    assert (result.returncode, result.stdout) == (0, "")
