"""Additional names, client certificates and CA rotation in ``kvstore init``."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from kvstore.cli.init import commands, files
from kvstore.shared.http.tls.contexts import dial_context, server_context
from kvstore.shared.http.tls.expiry import authorities_by_flag
from kvstore.shared.http.tls.self_check import check_handshake
from kvstore.shared.http.tls.settings import TlsSettings
from kvstore.tools.doctor.member_checks import check_certificate_expiry
from kvstore.tools.doctor.models import Certificate, ClusterHealth, MemberHealth
from kvstore.tools.doctor.setup_warnings import setup_warnings
from kvstore.types import (
    AuthUserGetResponse,
    AuthUserListResponse,
    Member,
    MemberAddResponse,
    MemberListResponse,
)
from tests.kvstore.cli.test_init_command import config_of, contents

DAY = 86_400


@pytest.fixture
def prod(run, tmp_path, monkeypatch):
    monkeypatch.setattr(commands, "BCRYPT_COST", 4)
    options = "--tls-san=LB.example.com,10.0.0.9", "--tls-san=*.kv.example.com", "--client-certs"
    members = "n1=10.0.0.1", "n2=10.0.0.2"
    assert run("init", str(tmp_path / "prod"), *members, *options, "--encrypt")[0] == 0
    assert run("init", "client", str(tmp_path / "prod"), "api", "--cert")[0] == 0
    return tmp_path / "prod"


def client_of(prod: Path) -> TlsSettings:
    folder = prod / "clients/api"
    pem, ca = str(folder / "client.pem"), str(folder / "ca.pem")
    return TlsSettings(port="peer", dial_cert_file=pem, dial_key_file=pem, trusted_ca_file=ca)


def connects(folder: Path, host: str) -> bool:
    server = server_context(config_of(folder).client_tls)
    return not check_handshake(server, dial_context(client_of(folder.parent)), host)


def report(folder: Path) -> MemberHealth:
    """Return what a member that runs from a folder reports about its certificates."""
    config = config_of(folder)
    flags = authorities_by_flag(config.client_tls) | authorities_by_flag(config.peer_tls)
    certificates = [Certificate(flag=flag, authorities=names) for flag, names in flags.items()]
    return MemberHealth(name=folder.name, certificates=tuple(certificates))


def test_new_member_inherits_names_encryption_and_client_certificates(run, fake, prod):
    fake.responses["member_list"] = MemberListResponse()
    fake.responses["member_add"] = MemberAddResponse(member=Member(ID=3))
    assert run("init", "renew", str(prod), "--tls-san=later.example.com")[0] == 0
    assert run("init", "member", str(prod), "n3=10.0.0.3")[0] == 0
    for host in ("lb.example.com", "10.0.0.9", "a.kv.example.com", "later.example.com", "10.0.0.3"):
        assert connects(prod / "n3", host)
    assert not connects(prod / "n3", "10.0.0.1")
    assert config_of(prod / "n3").client_tls.is_certificate_optional
    assert len({path.read_bytes() for path in prod.glob("*/encryption.key")}) == 3


@pytest.mark.parametrize(
    ("removed", "retention", "is_early"),
    [
        ("nothing", "24h", True),
        ("auto-compaction-near", "24h", False),
        ("auto-compaction", "0", False),
    ],
    ids=["new", "older cluster", "kube-apiserver"],
)
def test_new_member_compacts_like_the_others(run, fake, prod, removed, retention, is_early):
    for path in prod.glob("*/kvstore.yaml"):
        lines = path.read_text().splitlines(keepends=True)
        path.write_text("".join(line for line in lines if not line.startswith(removed)))
    fake.responses["member_list"] = MemberListResponse()
    fake.responses["member_add"] = MemberAddResponse(member=Member(ID=3))
    assert run("init", "member", str(prod), "n3=10.0.0.3")[0] == 0
    config = config_of(prod / "n3")
    assert config.auto_compaction_retention == retention
    assert config.auto_compaction_near_quota is is_early


def test_client_certificate_cannot_have_a_members_name(run, prod):
    code, _, error = run("init", "client", str(prod), "kvstore-peer", "--cert")
    assert (code, "reserved" in error) == (2, True)


def test_client_certificate_does_not_inherit_unlisted_roles(run, fake, prod):
    fake.responses.update(role_get=None, user_grant_role=None)
    fake.responses["user_list"] = AuthUserListResponse(users=["ann"])
    fake.responses["user_get"] = AuthUserGetResponse(roles=["root", "web"])
    command = "init", "client", str(prod), "ann", "--cert", "--role=web"
    before = contents(prod)
    code, _, error = run(*command)
    assert (code, contents(prod)) == (2, before)
    assert "would also have the roles: root." in error
    code, output, _ = run(*command, "--role=root")
    assert (code, b"The certificate expires on " in output) == (0, True)


def test_doctor_warns_until_a_rotation_is_finished(run, prod):
    def titles() -> list[str]:
        member = msgspec.structs.replace(report(prod / "n1"), up_seconds=1.0)
        warnings = setup_warnings(ClusterHealth(members=(member,)))
        return [each.title for each in warnings if each.id == "ca-rotation-unfinished"]

    assert not titles()
    for step in ("trust", "issue", "finish"):
        assert run("init", "rotate-ca", str(prod), step, "--force")[0] == 0
        assert titles() == ([] if step == "finish" else ["A CA rotation is not finished on n1"])


def test_each_step_waits_for_the_members_and_can_be_repeated(run, prod, monkeypatch):
    def rotate(step: str, *, running: list[MemberHealth] | None = None) -> str:
        members = running or [report(prod / "n1"), report(prod / "n2")]
        monkeypatch.setattr(commands, "_members", lambda _: members)
        before = contents(prod)
        code, _, error = run("init", "rotate-ca", str(prod), step)
        assert code == 0 or contents(prod) == before
        assert connects(prod / "n1", "lb.example.com")
        return str(error)

    old_ca, at_start = (prod / "ca.pem").read_bytes(), report(prod / "n2")
    assert "run the step 'trust' first" in rotate("issue")
    assert rotate("trust") == rotate("trust") == ""
    assert (prod / "clients/api/ca.pem").read_bytes().count(b"BEGIN") == 2
    trusting = report(prod / "n2")
    assert "run the step 'issue' first" in rotate("finish")
    assert "n2 still has the old ca.pem" in rotate("issue", running=[at_start])
    assert "still have the old ca.pem" in rotate("issue", running=[at_start, at_start])
    assert "cannot check the certificates of n2" in rotate(
        "issue", running=[MemberHealth(name="n2")]
    )
    assert rotate("issue") == rotate("issue") == ""
    assert "run its step 'finish' first" in rotate("trust")
    assert "n2 still has a certificate from the old CA" in rotate("finish", running=[trusting])
    assert rotate("finish") == rotate("finish") == ""
    bundles = {path.read_bytes() for path in prod.rglob("ca.pem")}
    assert [(each.count(b"BEGIN"), each == old_ca) for each in bundles] == [(1, False)]
    assert run("init", "renew", str(prod))[0] == 0


def test_removed_member_is_locked_out_by_a_rotation(run, prod, monkeypatch):
    monkeypatch.setattr(commands, "_members", lambda _: [report(prod / "n1")])
    removed = msgspec.structs.replace(
        config_of(prod / "n2").peer_tls, trusted_ca_file=str(prod / "ca.pem")
    )
    for step in ("trust", "issue", "finish"):
        assert run("init", "rotate-ca", str(prod), step)[0] == 0
        server = server_context(config_of(prod / "n1").peer_tls)
        assert bool(check_handshake(server, dial_context(removed), "10.0.0.1")) == (
            step == "finish"
        )


@pytest.mark.parametrize("step", ["trust", "issue", "finish"])
def test_interrupted_step_is_completed_by_running_it_again(run, prod, monkeypatch, step):
    replace, written = files.replace, []

    def fail_second(path: Path, data: bytes) -> None:
        written.append(path)
        if len(written) == 2:
            raise OSError(28, "No space left on device", str(path))
        replace(path, data)

    for each in ("trust", "issue", "finish"):
        if each == step:
            monkeypatch.setattr(files, "replace", fail_second)
            assert run("init", "rotate-ca", str(prod), each, "--force")[0] != 0
        assert run("init", "rotate-ca", str(prod), each, "--force")[0] == 0
    assert connects(prod / "n2", "10.0.0.2")
    assert (prod / "n2/ca.pem").read_bytes().count(b"BEGIN") == 1


def test_expiry_of_a_ca_is_reported_earlier_and_names_the_command():
    assert not list(check_certificate_expiry(20 * DAY, "of n1", "n1", "--peer-cert-file"))
    [problem] = check_certificate_expiry(20 * DAY, "of n1", "n1", "--peer-trusted-ca-file")
    assert problem.title.startswith("The CA of n1 expires")
    assert "kvstore init rotate-ca" in problem.advice
