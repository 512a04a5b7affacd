"""Additional names, client certificates and CA rotation in ``kvstore init``."""

import asyncio
import re
import shutil
from datetime import UTC, date, datetime
from pathlib import Path

import msgspec
import pytest
import yaml

from kvstore.cli.init import commands
from kvstore.health.certificate_checks import (
    SERIALS_REPORTED_MAX,
    check_revocation_lists,
    describe_revocations,
)
from kvstore.health.member_checks import check_certificate_expiry
from kvstore.health.models import Certificate, ClientView, ClusterHealth, MemberHealth
from kvstore.health.setup_warnings import setup_warnings
from kvstore.member.config.tls_ports import Ports, client_port, peer_port
from kvstore.member.metrics.certificates import of_clients, of_ports
from kvstore.provisioning import files
from kvstore.shared.http.tls.contexts import dial_context, server_context
from kvstore.shared.http.tls.expiry import revocation_lists_in
from kvstore.shared.http.tls.self_check import check_handshake
from kvstore.shared.http.tls.settings import TlsSettings
from kvstore.tools.authority import certificates_in, lifetime_days
from kvstore.tools.doctor.probe import revocation_lists_beside
from kvstore.types import (
    AuthUserGetResponse,
    AuthUserListResponse,
    Member,
    MemberAddResponse,
    MemberListResponse,
)
from kvstore.util.revocations import GENERATED_CA, Revocations
from tests.kvstore.cli.support import config_of, contents
from tests.kvstore.shared.http.tls.support import handshake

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
    ports = Ports(client_port(config), peer_port(config))
    return MemberHealth(name=folder.name, certificates=of_ports(ports))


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
    ("removed", "added", "retention", "is_early"),
    [
        ("nothing", "", "24h", True),
        ("auto-compaction-near", "", "24h", True),
        ("auto-compaction", "auto-compaction-near-quota: false\n", "0", False),
    ],
    ids=["new", "older cluster", "kube-apiserver"],
)
def test_new_member_compacts_like_the_others(run, fake, prod, removed, added, retention, is_early):
    for path in prod.glob("*/kvstore.yaml"):
        lines = path.read_text().splitlines(keepends=True)
        path.write_text("".join(line for line in lines if not line.startswith(removed)) + added)
    fake.responses["member_list"] = MemberListResponse()
    fake.responses["member_add"] = MemberAddResponse(member=Member(ID=3))
    assert run("init", "member", str(prod), "n3=10.0.0.3")[0] == 0
    config = config_of(prod / "n3")
    assert config.auto_compaction_retention == retention
    assert config.auto_compaction_near_quota is is_early


@pytest.fixture
def edited(prod):
    for number in (1, 2):
        path = prod / f"n{number}/kvstore.yaml"
        text = path.read_text().replace("client-cert-optional: true", "client-cert-optional: false")
        path.write_text(
            f"{text}\nquota-backend-bytes: 8000000000\nleader-priority: {number}\n"
            f"listen-metrics-urls: https://10.0.0.{number}:2381\n"
        )
    return prod


def test_new_member_gets_the_settings_that_all_others_share(run, fake, edited):
    fake.responses["member_list"] = MemberListResponse()
    fake.responses["member_add"] = MemberAddResponse(member=Member(ID=3))
    code, output, _ = run("init", "member", str(edited), "n3=10.0.0.3")
    assert code == 0
    assert b"if it needs them: leader-priority, listen-metrics-urls.\n" in output
    config = config_of(edited / "n3")
    assert config.quota_backend_bytes == 8_000_000_000
    assert not config.client_tls.is_certificate_optional
    assert (config.name, config.leader_priority, config.listen_metrics_urls) == ("n3", 0, ())


def test_moved_member_keeps_its_own_settings(run, edited, tmp_path):
    moved = tmp_path / "moved"
    code, output, _ = run("init", str(moved), f"--from={edited}", "n1=10.0.0.1", "n2=10.1.0.2")
    assert code == 0
    assert output.count(b"if it needs them") == 1
    assert b"of n2 if it needs them: listen-metrics-urls.\n" in output
    first, second = config_of(moved / "n1"), config_of(moved / "n2")
    assert (first.leader_priority, first.listen_metrics_urls) == (1, ("https://10.0.0.1:2381",))
    assert (second.leader_priority, second.listen_metrics_urls) == (2, ())


@pytest.mark.parametrize(
    ("setting", "needed"),
    [
        ("audit-log: /srv/audit/log", "the writable folder /srv/audit (audit-log)"),
        ("auth-token: jwt,sign-method=HS256,priv-key=/srv/key", "a copy of /srv/key (auth-token)"),
        ("audit-log: audit.log", ""),
        ("audit-log: '-'", ""),
        ("auth-token: simple", ""),
    ],
)
def test_paths_of_inherited_settings_are_named(run, prod, tmp_path, setting, needed):
    for path in prod.glob("*/kvstore.yaml"):
        path.write_text(yaml.safe_dump(yaml.safe_load(path.read_text()) | yaml.safe_load(setting)))
    code, output, _ = run("init", str(tmp_path / "moved"), f"--from={prod}", "a=10.1.0.1")
    assert code == 0
    written = yaml.safe_load((tmp_path / "moved/a/kvstore.yaml").read_text())
    assert written.items() >= yaml.safe_load(setting).items()
    lines = [line for line in output.decode().splitlines() if "its machine needs" in line]
    assert lines == ([f"Before a starts, its machine needs {needed}."] if needed else [])


def test_unedited_folders_leave_nothing_to_repeat(run, prod, tmp_path):
    code, output, _ = run("init", str(tmp_path / "moved"), f"--from={prod}", "a=10.1.0.1")
    assert code == 0
    assert b"if it needs them" not in output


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
        config_of(prod / "n2").peer_tls, trusted_ca_file=str(prod / "ca.pem"), crl_file=""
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


def days_of(prod: Path) -> dict[str, int]:
    paths = [*prod.glob("*/peer.pem"), *prod.glob("clients/*/client.pem")]
    return {path.parent.name: lifetime_days(*certificates_in(path)) for path in paths}


def as_version_0_6(prod: Path) -> None:
    """Remove what that version did not write."""
    for path in (prod / "issued.json", *prod.rglob("crl.pem")):
        path.unlink()
    for path in prod.glob("*/kvstore.yaml"):
        path.write_text(re.sub(r".*-crl-file: .*\n", "", path.read_text()))


def keep_copy(path: Path) -> Path:
    [top] = [each.parent for each in path.parents if each.name == "prod"]
    return Path(shutil.copy(path, top / f"{certificates_in(path)[0].serial_number:x}.pem"))


def accepts(prod: Path, certificate: Path) -> bool:
    """Return whether a port of n1 accepts a certificate."""
    config, pem = config_of(prod / "n1"), str(certificate)
    holder = msgspec.structs.replace(client_of(prod), trusted_ca_file=str(prod / "ca.pem"))
    holder = msgspec.structs.replace(holder, dial_cert_file=pem, dial_key_file=pem)
    return any(
        not check_handshake(server_context(port), dial_context(holder), "10.0.0.1")
        for port in (config.peer_tls, config.client_tls)
    )


def test_certificates_and_the_list_last_as_long_as_the_ca(prod):
    [crl] = revocation_lists_in((prod / "n1/crl.pem").read_bytes())
    ends = {each.not_valid_after_utc for it in prod.rglob("*.pem") for each in certificates_in(it)}
    assert ends == {crl.next_update_utc}


def test_days_are_remembered_by_every_command(run, fake, prod, tmp_path):
    fake.responses["member_list"] = MemberListResponse()
    fake.responses["member_add"] = MemberAddResponse(member=Member(ID=3))
    for days, command in (
        (90, "renew {} --days=90"),
        (90, "member {} n3=10.0.0.3"),
        (90, "client {} web --cert"),
        (7, "client {} job --cert --days=7"),
        (90, "renew {}"),
        (0, "rotate-ca {} trust"),
        (90, "rotate-ca {} issue --force"),
        (0, "rotate-ca {} finish --force"),
        (90, f"{tmp_path}/moved n4=10.0.0.4 --from={{}}"),
    ):
        code, output, _ = run("init", *command.format(prod).split())
        assert code == 0
        if days:
            printed = map(date.fromisoformat, re.findall(r"\d{4}-\d\d-\d\d", output.decode()))
            assert (max(printed) - datetime.now(UTC).date()).days in (days - 1, days)
    assert days_of(prod) == {"n1": 90, "n2": 90, "n3": 90, "api": 90, "web": 90, "job": 7}
    assert days_of(tmp_path / "moved") == {"n4": 90, "api": 90, "web": 90, "job": 7}


@pytest.mark.parametrize("steps_before", range(4))
@pytest.mark.parametrize("file", ["n2/peer.pem", "clients/api/client.pem"])
def test_revocation_covers_all_certificates_at_any_step_of_a_rotation(
    run, prod, file, steps_before
):
    commands = [("rotate-ca", step, "--force") for step in ("trust", "issue", "finish")]
    copies = [keep_copy(prod / file)]
    for command, *arguments in [("renew",), *commands[:steps_before]]:
        assert run("init", command, str(prod), *arguments)[0] == 0
        copies.append(keep_copy(prod / file))
    assert accepts(prod, copies[-1])
    revoke = ("revoke", (prod / file).parent.name, "--force")
    for command, *arguments in [revoke, *commands[steps_before:], ("renew",)]:
        assert run("init", command, str(prod), *arguments)[0] == 0
        assert not any(accepts(prod, each) for each in copies)
        assert accepts(prod, prod / "n1/peer.pem")
    assert not (prod / "ca-previous-key.pem").exists()


def test_current_member_and_unknown_name_are_not_revoked(run, fake, prod):
    fake.responses["member_list"] = MemberListResponse(members=[Member(2, "n2")])
    before = contents(prod)
    assert "member remove 2" in run("init", "revoke", str(prod), "n2")[2]
    assert "no certificate for ../prod" in run("init", "revoke", str(prod), "../prod")[2]
    assert contents(prod) == before


class Connection(asyncio.BaseTransport):
    def is_closing(self) -> bool:
        return False


def test_revoked_client_needs_no_renewal(run, prod):
    config = config_of(prod / "n1")
    ports = Ports(client_port(config), peer_port(config))
    incoming = ports.client.incoming()
    assert run("init", "client", str(prod), "job", "--cert")[0] == 0
    for name in ("api", "job"):
        pem = str(prod / "clients" / name / "client.pem")
        holder = msgspec.structs.replace(client_of(prod), dial_cert_file=pem, dial_key_file=pem)
        _, tls = handshake(incoming.context(), dial_context(holder), "10.0.0.1")
        info = {"ssl_object": tls, "peercert": tls.getpeercert()}
        assert not incoming.rejection_reason(Connection(info))
    assert sorted(each.name for each in of_clients(ports)) == ["api", "job"]
    assert run("init", "revoke", str(prod), "api")[0] == 0
    of_ports(ports)
    assert [each.name for each in of_clients(ports)] == ["job"]
    code, _, error = run("init", "renew", str(prod), str(prod / "clients/api"))
    assert (code, "does not exist" in error) == (2, True)


def test_revocation_survives_renewal_of_a_copy_and_loss_of_the_record(run, prod, tmp_path):
    copy = shutil.copytree(prod / "clients/api", tmp_path / "copy")
    assert run("init", "renew", str(prod), str(copy))[0] == 0
    assert run("init", "revoke", str(prod), "api")[0] == 0
    assert b"already revoked" in run("init", "revoke", str(prod), "api")[1]
    assert "is revoked" in run("init", "renew", str(prod), str(copy))[2]
    (prod / "issued.json").unlink()
    assert run("init", "renew", str(prod))[0] == 0
    assert run("init", "client", str(prod), "api", "--cert")[0] == 0
    assert accepts(prod, prod / "clients/api/client.pem")
    assert not accepts(prod, copy / "client.pem")


def test_old_members_are_revoked_at_new_addresses(run, prod, tmp_path):
    assert run("init", str(moved := tmp_path / "moved"), "n1=10.0.0.1", f"--from={prod}")[0] == 0
    files = ("n1/peer.pem", "n2/peer.pem", "clients/api/client.pem")
    assert [accepts(moved, prod / each) for each in files] == [False, False, True]
    assert accepts(moved, moved / "n1/peer.pem")


@pytest.mark.parametrize("days", [30, 3650])
def test_existing_cluster_gets_the_list_and_keeps_its_lifetimes(run, prod, days):
    run("init", "renew", str(prod), f"--days={days}")
    run("init", "renew", str(prod), str(prod / "clients/api"), "--days=365")
    as_version_0_6(prod)
    before = keep_copy(prod / "n2/peer.pem")
    code, output, _ = run("init", "renew", str(prod))
    assert (code, b"Added peer-crl-file and client-crl-file" in output) == (0, True)
    assert days_of(prod) == {"n1": days, "n2": days, "api": 365}
    assert (b"--days=3650" in output) == (days < 3650)
    assert "not on record" in run("init", "revoke", str(prod), "n2", "--force")[2]
    assert not accepts(prod, before)


def test_list_is_enabled_only_once_every_ca_has_one(run, prod, tmp_path):
    as_version_0_6(prod)
    other = tmp_path / "other"
    run("init", str(other), "n9=10.0.0.9")
    for path in prod.rglob("ca.pem"):
        path.write_bytes(path.read_bytes() + (other / "ca.pem").read_bytes())
    assert "has no revocation list" in run("init", "renew", str(prod))[2]
    assert not config_of(prod / "n1").peer_crl_file
    (prod / "crl.pem").write_bytes(
        (prod / "crl.pem").read_bytes() + (other / "crl.pem").read_bytes()
    )
    assert run("init", "renew", str(prod))[2] == ""
    assert config_of(prod / "n1").peer_crl_file
    assert accepts(prod, other / "n9/peer.pem")


def test_new_certificates_wait_for_the_new_list(run, prod, monkeypatch):
    old_list = (prod / "crl.pem").read_bytes()
    run("init", "rotate-ca", str(prod), "trust")
    (prod / "n2/crl.pem").write_bytes(old_list)
    members = [report(prod / "n1"), report(prod / "n2")]
    monkeypatch.setattr(commands, "_members", lambda _: members)
    assert "crl.pem of n2 has no list" in run("init", "rotate-ca", str(prod), "issue")[2]
    [problem] = check_revocation_lists(ClusterHealth(members=tuple(members)), None)
    assert problem.member == "n2"


def test_doctor_compares_the_lists_with_the_directory(run, prod):
    def outdated(member: MemberHealth) -> bool:
        view = ClientView(revocation_lists=revocation_lists_beside(str(prod / "ca.pem")))
        return any(check_revocation_lists(ClusterHealth(members=(member,)), view))

    with_old_list = report(prod / "n1")
    as_version_0_6(prod)
    without_list = report(prod / "n1")
    run("init", "renew", str(prod))
    assert not outdated(without_list)
    run("init", "revoke", str(prod), "api")
    members = with_old_list, without_list, report(prod / "n1")
    assert list(map(outdated, members)) == [True, True, False]


@pytest.mark.parametrize("name", ["other", "n2"], ids=["same length", "longer"])
def test_revocation_from_an_older_copy_is_reported_and_merged(run, prod, tmp_path, name):
    def titles(member: MemberHealth, directory: Path) -> list[str]:
        view = ClientView(revocation_lists=revocation_lists_beside(str(directory / "ca.pem")))
        return [it.title for it in check_revocation_lists(ClusterHealth(members=(member,)), view)]

    run("init", "client", str(prod), "other", "--cert")
    older = shutil.copytree(prod, tmp_path / "older")
    run("init", "revoke", str(prod), "api")
    config = config_of(prod / "n1")
    running = Ports(client_port(config), peer_port(config))

    def revoke_and_copy() -> MemberHealth:
        assert run("init", "revoke", str(older), name, "--force")[0] == 0
        Path(shutil.copy(older / "crl.pem", tmp_path)).replace(prod / "n1/crl.pem")
        return MemberHealth(name="n1", certificates=of_ports(running))

    expected = ["n1 accepts a revoked certificate on its client port"]
    assert titles(revoke_and_copy(), older) == expected
    assert titles(report(prod / "n1"), prod) == expected
    with (older / "crl.pem").open("ab") as file:
        file.write((prod / "crl.pem").read_bytes())
    merged = revoke_and_copy()
    assert titles(merged, older) == titles(merged, prod) == []
    assert "is revoked" in run("init", "renew", str(older))[2]


@pytest.mark.parametrize(("known", "advice"), [({1, 2}, "Copy the current list"), ({1}, "merges")])
def test_list_that_dropped_a_revocation_is_merged_only_without_a_newer_one(known, advice):
    own = describe_revocations(GENERATED_CA, Revocations(1, frozenset({1})), dropped=1)
    local = describe_revocations(GENERATED_CA, Revocations(len(known), frozenset(known)))
    ca_file = Certificate(revocation_lists=(own,), authorities=(GENERATED_CA,))
    cluster = ClusterHealth(members=(MemberHealth(certificates=(ca_file,)),))
    [problem] = check_revocation_lists(cluster, ClientView(revocation_lists=(local,)))
    assert advice in problem.advice


@pytest.mark.parametrize("serial", [1, 2, 2 * SERIALS_REPORTED_MAX])
def test_list_beyond_the_reported_size_raises_no_false_alarm(serial):
    def listing(*serials: int):
        return (describe_revocations(GENERATED_CA, Revocations(len(serials), frozenset(serials))),)

    even = listing(*range(0, 2 * SERIALS_REPORTED_MAX + 1, 2))
    member = MemberHealth(certificates=(Certificate(revocation_lists=even),))
    view = ClientView(revocation_lists=listing(serial))
    assert any(check_revocation_lists(ClusterHealth(members=(member,)), view)) == bool(serial % 2)


def test_expiry_of_a_ca_is_reported_earlier_and_names_the_command():
    assert not list(check_certificate_expiry(20 * DAY, "of n1", "n1", "--peer-cert-file"))
    [problem] = check_certificate_expiry(20 * DAY, "of n1", "n1", "--peer-trusted-ca-file")
    assert problem.title.startswith("The CA of n1 expires")
    assert "kvstore init rotate-ca" in problem.advice
