"""A TLS file that cannot work replaces none that does, and does not block the others."""

import datetime
import logging
import ssl
from collections.abc import Callable
from pathlib import Path

import pytest
from cryptography.x509.oid import ExtendedKeyUsageOID as Purpose

from kvstore.errors import ConfigError
from kvstore.shared.http.tls import last_valid
from kvstore.shared.http.tls.client import OutgoingTls
from kvstore.shared.http.tls.contexts import server_context
from kvstore.shared.http.tls.hostnames import common_name
from kvstore.shared.http.tls.node_tls import Port
from kvstore.shared.http.tls.self_check import check_handshake
from kvstore.shared.http.tls.server import IncomingTls
from kvstore.shared.http.tls.settings import TlsSettings
from tests.kvstore.shared.http.tls.support import meet, served_name
from tests.support.certificates import DAY, Authority

HOSTS = ("a.test", "b.test", "c.test")
END = datetime.datetime(2099, 1, 1, tzinfo=datetime.UTC)
NOW = datetime.datetime.now(datetime.UTC)


def _serve(authority: Authority, trusted_ca_file: str = "") -> IncomingTls:
    (cert, key), *more = (authority.pair(host, "old", [host], END) for host in HOSTS)
    settings = TlsSettings(
        port="client",
        cert_file=cert,
        key_file=key,
        more_certificates=tuple(more),
        trusted_ca_file=trusted_ca_file,
    )
    return Port(settings, ["https://:1"]).incoming()


@pytest.mark.parametrize("host", HOSTS[:2])
@pytest.mark.parametrize("damage", ["missing", "truncated", "wrong key"])
def test_other_certificates_are_renewed(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, host: str, damage: str
) -> None:
    authority = Authority(tmp_path)
    tls, bad = _serve(authority), tmp_path / f"{host}.pem"
    later = END + datetime.timedelta(days=1)
    for each in HOSTS:
        authority.pair(each, "new", [each], later)
    if damage == "missing":
        bad.unlink()
    else:
        other = (tmp_path / "c.test.pem").read_bytes()
        bad.write_bytes(other[:100] if damage == "truncated" else other)
    for each in HOSTS:
        name, end = ("old", END) if each == host else ("new", later)
        assert served_name(tls.context(), each) == name
        assert tls.expiries()[str(tmp_path / f"{each}.pem")] == end.timestamp()
    assert caplog.text.count(f"keeping the previous version of {bad}") == 1
    authority.pair(host, "repaired", [host])
    assert served_name(tls.context(), host) == "repaired"


def test_previous_version_is_kept_without_memfd(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr("os.memfd_create", raising=False)
    tls = _serve(Authority(tmp_path))
    (tmp_path / "b.test.pem").unlink()
    assert served_name(tls.context(), "b.test") == "old"


@pytest.mark.skipif(not Path("/dev/shm").is_dir(), reason="only Linux has this folder")
def test_renewal_works_with_a_read_only_root(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr("os.memfd_create", raising=False)
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "missing"))
    authority = Authority(tmp_path)
    tls = _serve(authority)
    authority.pair("a.test", "new", ["a.test"])
    assert served_name(tls.context(), "a.test") == "new"


def test_certificate_that_became_unused_blocks_nothing(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    tls = _serve(authority)
    authority.pair("a.test", "new", HOSTS[:2])
    assert [served_name(tls.context(), host) for host in HOSTS] == ["new", "new", "old"]


def test_authorities_and_certificates_change_independently(tmp_path: Path) -> None:
    authority, clients = Authority(tmp_path), Authority(tmp_path, "clients")
    tls = _serve(authority, clients.file)
    client = clients.client("client").context()
    client.load_verify_locations(authority.file)
    Path(clients.file).write_text("")
    authority.pair("b.test", "new", ["new.test"])
    assert meet(tls.context(), client, "new.test").version()
    (tmp_path / "c.test.pem").unlink()
    Authority(tmp_path, "clients")
    with pytest.raises(ssl.SSLError, match="CERTIFICATE_VERIFY_FAILED"):
        meet(tls.context(), client, "c.test")


def _peer(authority: Authority, ends: datetime.datetime | None = None) -> Port:
    cert, key = authority.pair("peer", "old", ends=ends)
    settings = TlsSettings(
        port="peer",
        cert_file=cert,
        key_file=key,
        trusted_ca_file=authority.file,
        crl_file=authority.revoke(),
    )
    port = Port(settings, ["https://localhost:1"])
    port.self_check(["localhost"])
    return port


def _peer_problem(port: Port) -> str:
    return check_handshake(port.incoming().context(), port.dial_context(), "localhost")


def _name(port: Port) -> str | None:
    return common_name(meet(port.incoming().context(), port.dial_context()).getpeercert())


@pytest.mark.parametrize(
    ("renew", "reason"),
    [
        (lambda ca, _: ca.pair("peer", ends=NOW - DAY), "has expired"),
        (lambda ca, _: ca.pair_for("peer", Purpose.SERVER_AUTH, NOW + DAY / 2), "not yet valid"),
        (lambda ca, _: ca.pair_for("peer", Purpose.SERVER_AUTH), "certificate purpose"),
        (lambda ca, _: ca.pair_for("peer", Purpose.CLIENT_AUTH), "certificate purpose"),
        (lambda ca, _: ca.pair("peer", hosts=["other.test"]), "mismatch"),
        (lambda ca, _: ca.revoke(ca.pair("peer")[0]), "revoked"),
        (lambda _, folder: Authority(folder, "other").pair("peer"), "issuer"),
    ],
)
def test_peer_certificate_that_cannot_work_is_rejected_and_reported(
    tmp_path: Path, renew: Callable[[Authority, Path], object], reason: str
) -> None:
    authority = Authority(tmp_path)
    port = _peer(authority)
    renew(authority, tmp_path)
    with pytest.raises(ConfigError, match=f"--peer-cert-file .*{reason}"):
        port.check_files()
    assert _peer_problem(port) == ""
    authority.pair("peer", "new")
    assert _name(port) == "new"
    port.check_files()


def test_certificate_of_a_new_authority_waits_for_it(tmp_path: Path) -> None:
    port = _peer(Authority(tmp_path))
    new = Authority(tmp_path, "new")
    new.pair("peer", "new")
    assert _name(port) == "old"
    new.revoke()
    Path(new.file).replace(tmp_path / "ca.pem")
    assert _name(port) == "new"


def test_certificate_is_tried_again_until_it_is_valid(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(last_valid, "RETRY_SECONDS", 0.0)
    authority = Authority(tmp_path)
    tls = _serve(authority)
    authority.pair_for("a.test", Purpose.SERVER_AUTH, NOW + DAY / 2)
    context = tls.context()
    assert tls.count_rejected() == 1
    assert tls.context() is context
    # OpenSSL reads the real clock, so this stands in for the time that passes.
    monkeypatch.setattr(last_valid, "certificate_problem", lambda *_, **__: "")
    assert served_name(tls.context(), "localhost") == "a.test"
    assert tls.count_rejected() == 0


def test_check_that_the_previous_certificate_fails_blocks_no_renewal(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    port = _peer(authority, ends=NOW - DAY)
    authority.pair("peer", "new", ["other.test"])
    port.check_files()
    assert port.certificate_expiries()["--peer-cert-file"] > NOW.timestamp()


def test_expired_revocation_list_hides_no_other_problem(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    port = _peer(authority)
    authority.revoke(ends=NOW - DAY / 2)
    authority.pair_for("peer", Purpose.SERVER_AUTH)
    assert "CRL has expired" in _peer_problem(port)
    authority.revoke()
    assert _peer_problem(port) == ""


@pytest.mark.parametrize("damaged", ["peer-key.pem", "ca.pem"])
def test_revocation_applies_whatever_else_is_wrong(tmp_path: Path, damaged: str) -> None:
    authority = Authority(tmp_path)
    port = _peer(authority)
    (tmp_path / damaged).write_text("half")
    authority.revoke(str(tmp_path / "peer.pem"))
    assert "revoked" in _peer_problem(port)


async def test_certificate_for_instances_needs_client_authentication(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    cert, key = authority.pair("server")
    instance = TlsSettings(
        port="client", cert_file=cert, key_file=key, trusted_ca_file=authority.file
    )
    cert, key = authority.pair("gateway")
    tls = OutgoingTls(
        TlsSettings(
            port="instance", dial_cert_file=cert, dial_key_file=key, trusted_ca_file=authority.file
        )
    )
    for purpose, count in ((Purpose.SERVER_AUTH, 1), (Purpose.CLIENT_AUTH, 0)):
        authority.pair_for("gateway", purpose)
        context, host = await tls.options("localhost", "http/1.1")
        assert check_handshake(server_context(instance), context, host) == ""
        assert tls.count_rejected() == count


@pytest.fixture
def public(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Authority:
    """Return the only CA of the system's trust store."""
    authority = Authority(tmp_path, "public")
    monkeypatch.setenv("SSL_CERT_FILE", authority.file)
    monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path / "none"))
    return authority


def _member(authority: Authority, peer_ca_file: str) -> Port:
    cert, key = authority.pair("server", "old", ["a.test", "127.0.0.1"])
    port = Port(TlsSettings(port="client", cert_file=cert, key_file=key), ["https://:1"])
    port.serve_clients_at(["a.test", "127.0.0.1", "never-covered.test"], peer_ca_file)
    return port


@pytest.mark.usefixtures("public")
@pytest.mark.parametrize("reason", ["advertised host 127.0.0.1", "from no CA"])
def test_server_certificate_that_clients_would_reject_is_not_loaded(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, reason: str
) -> None:
    authority = Authority(tmp_path)
    port = _member(authority, authority.file)
    caplog.set_level(logging.INFO)
    caplog.clear()
    if reason == "from no CA":
        Authority(tmp_path, "other").pair("server", "new", ["a.test", "127.0.0.1"])
    else:
        authority.pair("server", "new", ["a.test"])
    assert served_name(port.incoming().context(), "a.test") == "old"
    assert "reloaded" not in caplog.text
    with pytest.raises(ConfigError, match=reason):
        port.check_files()


@pytest.mark.parametrize("case", ["same", "rotated", "public", "unknown before", "no trust store"])
def test_server_certificate_that_may_work_is_loaded(
    tmp_path: Path, public: Authority, case: str
) -> None:
    authority, other = Authority(tmp_path), Authority(tmp_path, "other")
    port = _member(authority, "" if case == "unknown before" else authority.file)
    if case == "rotated":
        trusted = Path(authority.file)
        trusted.write_text(trusted.read_text() + Path(other.file).read_text())
    elif case == "no trust store":
        Path(public.file).unlink()
    issuer = {"same": authority, "public": public}.get(case, other)
    issuer.pair("server", "new", ["a.test", "127.0.0.1"])
    assert served_name(port.incoming().context(), "a.test") == "new"


def test_rejected_file_is_not_logged_as_reloaded_with_another(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    authority = Authority(tmp_path)
    tls = _serve(authority)
    caplog.set_level(logging.INFO)
    authority.pair("a.test", "new", ["a.test"])
    (tmp_path / "b.test.pem").write_text("half")
    tls.context()
    (line,) = (each for each in caplog.messages if each.startswith("reloaded"))
    assert "a.test.pem" in line
    assert "b.test" not in line
