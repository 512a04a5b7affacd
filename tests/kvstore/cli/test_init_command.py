"""The files that ``kvstore init`` generates."""

import os
import random
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import msgspec
import pytest

from kvstore.cli.backup.restore import no_loop
from kvstore.cli.init import commands
from kvstore.client.config import from_file
from kvstore.errors import ConfigError
from kvstore.member.backup.file import Backup, new_machine
from kvstore.member.backup.restore import restore_state
from kvstore.member.config.sources import load
from kvstore.member.node.identity import LOCKED_ROOT
from kvstore.member.node.root_reset import request_path
from kvstore.shared.http.tls.contexts import dial_context, server_context
from kvstore.shared.http.tls.self_check import check_handshake
from kvstore.store.apply.new_cluster import enable_initial_auth
from kvstore.store.auth.passwords import check_password, hash_password
from kvstore.types import AuthDisableRequest, Member, MemberAddResponse, MemberListResponse
from tests.kvstore.cli.support import config_of, contents
from tests.support.backups import SENT
from wal.disk import OsDisk

MEMBERS = ("n1=10.0.0.1", "n2=[fd00::2]:4001", "nö3=N3.example.com:1:2", "n4=fd00::4")


@pytest.fixture
def prod(run, tmp_path, monkeypatch):
    monkeypatch.setattr(commands, "BCRYPT_COST", 4)
    assert run("init", str(tmp_path / "prod"), *MEMBERS)[0] == 0
    return tmp_path / "prod"


def test_member_folder_is_self_contained_and_relocatable(prod, tmp_path):
    admin = from_file(prod / "admin.yaml")
    folder = (prod / "n2").rename(tmp_path / "elsewhere")
    config = config_of(folder)
    assert config.data_dir == str(folder / "data")
    assert config.retention.seconds == 24 * 3600
    assert config.initial_cluster == {
        "n1": ("https://10.0.0.1:2380",),
        "n2": ("https://[fd00::2]:4002",),
        "nö3": ("https://n3.example.com:2",),
        "n4": ("https://[fd00::4]:2380",),
    }
    assert check_password(admin["password"], config.initial_root_password_hash)
    everything = b"".join(contents(folder).values())
    assert (prod / "ca-key.pem").read_bytes() not in everything
    assert admin["password"].encode() not in everything
    assert not check_handshake(
        server_context(config.peer_tls), dial_context(config.peer_tls), "fd00::2"
    )


@pytest.mark.parametrize("port", ["client", "peer"])
def test_variable_cannot_turn_off_the_tls_of_a_file(prod, port):
    flag, variable = f"listen-{port}-urls", f"ETCD_LISTEN_{port.upper()}_URLS"

    def urls(value: str, flags: dict[str, str]) -> object:
        flags = {"config-file": str(prod / "n1" / "kvstore.yaml"), **flags}
        config, _ = load(flags, {variable: value}, lambda path: Path(path).read_bytes())
        return getattr(config, flag.replace("-", "_"))

    with pytest.raises(ConfigError, match=f"{variable}=http://0.0.0.0:1 would turn off the TLS"):
        urls("http://0.0.0.0:1", {})
    assert urls("https://0.0.0.0:1", {}) == ("https://0.0.0.0:1",)
    assert urls("http://0.0.0.0:1", {flag: "https://0.0.0.0:2"}) == ("https://0.0.0.0:2",)


@pytest.mark.parametrize("source", ["no root", "root", "enabled"])
def test_restore_with_a_generated_file_always_has_authentication(prod, source):
    machine, old_hash = new_machine(()), hash_password("old", bytes(16), 4)
    if source != "no root":
        enable_initial_auth(machine, old_hash)
    if source == "root":
        machine.auth.apply(AuthDisableRequest())
    config = config_of(prod / "n1")
    backup = cast("Backup", SimpleNamespace(machine=machine, digest=b""))
    restored = restore_state(OsDisk(no_loop), backup, config, random.Random(1))
    assert (machine.auth.enabled, machine.auth.is_root("root")) == (True, True)
    assert (restored.identity.root_hash, restored.has_new_root) == (
        LOCKED_ROOT,
        source != "enabled",
    )
    expected = old_hash if source == "enabled" else config.initial_root_password_hash
    root = machine.auth.user("root")
    assert root is not None
    assert root.hashed_password == expected


def test_start_command_after_a_restore_repeats_the_overriding_flags(run, prod, tmp_path):
    (tmp_path / "backup").write_bytes(SENT)
    flags = (f"--config-file={prod / 'n1/kvstore.yaml'}", f"--data-dir={tmp_path / 'new'}")
    code, _, error = run("snapshot", "restore", str(tmp_path / "backup"), *flags)
    assert code == 0
    assert f"start it with: kvstore serve {' '.join(flags)} …" in error


def test_member_in_place_of_the_directory_is_rejected(run, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for arguments in (MEMBERS, MEMBERS[:1], ("cluster", *MEMBERS), ("member", MEMBERS[0])):
        code, _, error = run("init", *arguments)
        assert (code, "DIR is missing" in error) == (2, True)
    assert contents(tmp_path) == {}
    assert run("init", "./env=prod", MEMBERS[0])[0] == 0
    assert run("init", "renew", "env=prod")[0] == 0


def test_only_ca_certificates_are_readable_by_others(prod):
    assert {path.name for path in (prod, *prod.rglob("*")) if path.stat().st_mode & 0o077} <= {
        "ca.pem"
    }


def test_client_port_certificate_is_not_a_peer_certificate(prod):
    config = config_of(prod / "n1")
    peer = config.peer_tls
    other = msgspec.structs.replace(peer, cert_file=config.cert_file, key_file=config.key_file)
    assert check_handshake(server_context(peer), dial_context(other), "10.0.0.1")
    assert check_handshake(server_context(other), dial_context(peer), "10.0.0.1")


def test_existing_files_are_never_overwritten(run, fake, prod):
    fake.responses["member_list"] = MemberListResponse(members=[Member(1, "n1")])
    assert run("init", "client", str(prod), "web")[0] == 0
    assert "password" not in from_file(prod / "clients/web/client.yaml")
    before = contents(prod)
    for arguments in (
        (str(prod), "n9=10.0.0.9"),
        ("client", str(prod), "web"),
        ("member", str(prod), "n1=127.0.0.1"),
    ):
        code, _, error = run("init", *arguments)
        assert (code, "already exists" in error) == (2, True)
    assert contents(prod) == before


@pytest.mark.parametrize(
    "members",
    [
        "n1",
        "../a=h",
        "a,b=h",
        "a=h:0",
        "a=h:65535",
        "a=h:1:1",
        "a=0.0.0.0",
        "a=10.0.0.256",
        "a=http://h",
        "a=é",
        "a=h A=i",
        "a=h b=h:2380",
        "ca.pem=h",
    ],
)
def test_invalid_members_are_rejected(run, tmp_path, monkeypatch, members):
    monkeypatch.setattr(commands, "BCRYPT_COST", 4)
    assert run("init", str(tmp_path / "prod"), *members.split())[0] == 2
    assert not (tmp_path / "prod").exists()


def test_renewal_replaces_only_certificates_and_keeps_hosts_and_modes(run, prod):
    (prod / "n1/peer.pem").chmod(0o640)
    before = contents(prod)
    assert run("init", "renew", str(prod))[0] == 0
    changed = [path.name for path, data in contents(prod).items() if before.get(path) != data]
    assert sorted(changed) == ["issued.json"] + ["peer.pem"] * 4 + ["server.pem"] * 4
    assert (prod / "n1/peer.pem").stat().st_mode & 0o777 == 0o640
    peer = config_of(prod / "nö3").peer_tls
    assert not check_handshake(server_context(peer), dial_context(peer), "n3.example.com")


def test_renewal_rejects_a_member_of_another_cluster(run, prod, tmp_path):
    run("init", str(tmp_path / "other"), "n1=10.0.0.1")
    code, _, error = run("init", "renew", str(prod), str(tmp_path / "other/n1"))
    assert (code, "not a member certificate from this CA" in error) == (2, True)


@pytest.mark.parametrize("is_replica", [False, True])
def test_member_is_added_as_a_learner_or_a_replica(run, fake, prod, is_replica):
    url = "https://10.0.0.5:2380"
    added = Member(ID=5, peerURLs=(url,), isLearner=True, isReplica=is_replica)
    fake.responses["member_list"] = MemberListResponse()
    fake.responses["member_add"] = MemberAddResponse(member=added)
    code, out, _ = run("init", "member", str(prod), "n5=10.0.0.5", *["--replica"] * is_replica)
    assert (code, b"member promote 5" in out) == (0, not is_replica)
    options = {"learner": not is_replica, "replica": is_replica}
    assert fake.calls[-1] == ("member_add", ([url],), options)
    assert config_of(prod / "n5").initial_cluster == {"n5": (url,)}


def test_waiting_voter_is_not_mistaken_for_a_replica(run, fake, prod):
    waiting = Member(ID=5, peerURLs=("https://10.0.0.5:2380",))
    fake.responses["member_list"] = MemberListResponse(members=[waiting])
    code, _, error = run("init", "member", str(prod), "n5=10.0.0.5", "--replica")
    assert (code, "was not added as a replica" in error) == (2, True)
    assert not (prod / "n5").exists()


def test_variables_of_another_cluster_do_not_override_the_admin_file(run, fake, prod, monkeypatch):
    for name in ("ENDPOINTS", "TOKEN", "PASSWORD", "CACERT"):
        monkeypatch.setenv(f"KVSTORE_{name}", "other")
    fake.responses["token_create"] = SimpleNamespace(token="new")
    assert run("init", "client", str(prod), "web", "--role=web")[0] == 0
    admin = from_file(prod / "admin.yaml")
    _, endpoints, _, user, password, tls = fake.calls[0]
    assert (",".join(endpoints), user, password, tls.ca_file) == tuple(
        admin[name] for name in ("endpoints", "user", "password", "cacert")
    )


def test_client_keeps_its_token_file_at_new_addresses(run, fake, prod, tmp_path):
    fake.responses["token_create"] = SimpleNamespace(token="secret")
    assert run("init", "client", str(prod), "web", "--role=web")[0] == 0
    code, output, _ = run("init", str(tmp_path / "moved"), f"--from={prod}", "n1=new")
    assert (code, b"moved/clients/web" in output) == (0, True)
    folder = tmp_path / "moved/clients/web"
    assert from_file(folder / "client.yaml") == {
        "endpoints": "https://new:2379",
        "cacert": str(folder / "ca.pem"),
        "token-file": str(folder / "token"),
    }
    assert (folder / "token").read_text() == "secret\n"
    assert not (prod / "clients/web/token").stat().st_mode & 0o077


@pytest.fixture
def reset_password(run, tmp_path, monkeypatch):
    """Return a function that runs ``init reset-password`` on a pipe that stays open."""
    monkeypatch.setattr(commands, "BCRYPT_COST", 4)
    (request_path(str(tmp_path)).parent / "wal").mkdir(parents=True)
    reader, writer = os.pipe()
    with open(reader, encoding="utf-8") as stdin, open(writer, "wb", buffering=0) as pipe:
        monkeypatch.setattr(sys, "stdin", stdin)

        def reset(data):
            pipe.write(data)
            if data.startswith("".encode("utf-16")) or b"\n" not in data:
                pipe.close()  # Such input is read to its end.
            return run("init", "reset-password", str(tmp_path), "--password-stdin")

        yield reset


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_reset_password_warns_of_other_output_in_the_pipe(reset_password, tmp_path, encoding):
    code, _, err = reset_password("#0 building\n\n#1 DONE\nnew\n".encode(encoding))
    assert code == 0
    assert "more than one line" in err
    assert check_password("#0 building", request_path(str(tmp_path)).read_text())


def test_reset_password_decodes_only_the_first_line(reset_password, tmp_path):
    code, _, err = reset_password(b"new\n\xff\0\n")
    assert code == 0
    assert "more than one line" in err
    assert check_password("new", request_path(str(tmp_path)).read_text())


@pytest.mark.parametrize("data", [b"new", b"new\n", b"new\r\n\r\n", "new\r\n".encode("utf-16")])
def test_reset_password_accepts_one_line(reset_password, tmp_path, data):
    code, _, err = reset_password(data)
    assert (code, err) == (0, "")
    assert check_password("new", request_path(str(tmp_path)).read_text())
