"""One unusable TLS file does not block changes to the others."""

import datetime
import ssl
from pathlib import Path

import pytest

from kvstore.shared.http.tls.node_tls import Port
from kvstore.shared.http.tls.server import IncomingTls
from kvstore.shared.http.tls.settings import TlsSettings
from tests.kvstore.shared.http.tls.support import meet, served_name
from tests.support.certificates import Authority

HOSTS = ("a.test", "b.test", "c.test")
END = datetime.datetime(2099, 1, 1, tzinfo=datetime.UTC)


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
