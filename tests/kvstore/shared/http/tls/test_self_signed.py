"""A self-signed certificate is generated once, kept until near expiry, and private."""

import datetime
import ssl
from pathlib import Path

import pytest
from cryptography import x509

from kvstore.errors import ConfigError
from kvstore.member.config.server import ServerConfig
from kvstore.member.config.tls_ports import client_port
from kvstore.shared.http.tls.self_signed import self_signed

NOW = datetime.datetime.now(datetime.UTC)
DAY = datetime.timedelta(days=1)


def made(tmp_path: Path, *hosts: str, years: int = 1, now: datetime.datetime = NOW) -> Path:
    cert, key = self_signed(str(tmp_path / "data"), "client", hosts, years, now)
    assert Path(key) == Path(cert).with_name("key.pem")
    return Path(cert)


def test_certificate_covers_the_given_hosts(tmp_path: Path) -> None:
    cert = made(tmp_path, "a.example", "10.0.0.1", "::", "0.0.0.0", "a.example", years=3)
    found = x509.load_pem_x509_certificate(cert.read_bytes())
    names = found.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["a.example"]
    assert [str(each) for each in names.get_values_for_type(x509.IPAddress)] == ["10.0.0.1"]
    assert abs(found.not_valid_after_utc - NOW - 3 * 365 * DAY) < DAY
    assert oct(cert.with_name("key.pem").stat().st_mode)[-3:] == "600"
    assert oct(cert.parent.stat().st_mode)[-3:] == "700"
    ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(cert, cert.with_name("key.pem"))


def test_certificate_is_kept_until_near_expiry(tmp_path: Path) -> None:
    first = made(tmp_path, "a").read_bytes()
    assert made(tmp_path, "a", now=NOW + 330 * DAY).read_bytes() == first
    assert made(tmp_path, "a", now=NOW + 340 * DAY).read_bytes() != first


def test_readable_key_is_restricted_with_a_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    key = made(tmp_path, "a").with_name("key.pem")
    made(tmp_path, "a")
    assert not caplog.records
    key.chmod(0o644)
    made(tmp_path, "a")
    assert oct(key.stat().st_mode)[-3:] == "600"
    assert f"{key} was readable by others" in caplog.text


def test_incomplete_pair_is_regenerated(tmp_path: Path) -> None:
    cert = made(tmp_path, "a")
    cert.write_bytes(b"nonsense")
    assert made(tmp_path, "a").read_bytes() != b"nonsense"
    cert.with_name("key.pem").unlink()
    assert made(tmp_path, "a").with_name("key.pem").exists()


def test_unwritable_directory_is_named(tmp_path: Path) -> None:
    (tmp_path / "data").write_text("no directory")
    with pytest.raises(ConfigError, match=r"^--auto-tls: cannot store a certificate in .*client"):
        made(tmp_path, "a")


def test_non_ascii_host_is_named(tmp_path: Path) -> None:
    with pytest.raises(
        ConfigError, match=r"^bücher\.example: cannot generate a certificate .*xn--"
    ):
        made(tmp_path, "bücher.example")


def test_plain_http_port_generates_nothing(tmp_path: Path) -> None:
    client_port(ServerConfig(data_dir=str(tmp_path), auto_tls=True))
    assert list(tmp_path.iterdir()) == []
    url = ("https://127.0.0.1:1",)
    config = ServerConfig(data_dir=str(tmp_path), auto_tls=True, listen_client_urls=url)
    client_port(config)
    assert (tmp_path / "fixtures" / "client" / "cert.pem").exists()
