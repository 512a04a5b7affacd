"""A member logs certificate problems at startup."""

import datetime
import logging
import ssl
import warnings
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from kvstore.errors import ConfigError
from kvstore.member.config.server import ServerConfig
from kvstore.member.config.tls_ports import client_port, peer_port
from tests.support.certificates import DAY, Authority

NOW = datetime.datetime.now(datetime.UTC)


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


def config_of(pair: tuple[str, str], ca: str, **more: str) -> ServerConfig:
    return ServerConfig(
        listen_peer_urls=("https://127.0.0.1:1",),
        peer_cert_file=pair[0],
        peer_key_file=pair[1],
        peer_trusted_ca_file=ca,
        **more,  # type: ignore[arg-type]
    )


def test_valid_certificates_log_their_expiry(
    authority: Authority, caplog: pytest.LogCaptureFixture
) -> None:
    pair = authority.pair("server", "member", ends=NOW + 300 * DAY)
    with caplog.at_level(logging.INFO, "kvstore"):
        peer_port(config_of(pair, authority.file, peer_cert_allowed_cn="member"))
    assert [record.levelno for record in caplog.records] == [logging.INFO]
    assert "CN=member" in caplog.text
    assert f"is valid until {(NOW + 300 * DAY).date()}" in caplog.text


def test_errors_that_peers_will_hit_are_logged(
    authority: Authority, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / "else").mkdir()
    stranger = Authority(tmp_path / "else").pair("stranger")
    pair = authority.pair("server")
    elsewhere = authority.pair("elsewhere", hosts=("other.example",))
    # The address is right, but the name is not UTF-8.
    odd = authority.pair_with_raw_names("odd", b"\x30\x0a\x82\x02\xff\xfe\x87\x04\x7f\0\0\1")
    for config, words in (
        (config_of(stranger, authority.file), "unable to get local issuer certificate"),
        (config_of(elsewhere, authority.file), "IP address mismatch"),
        (config_of(pair, authority.file, peer_cert_allowed_cn="x"), "'server' is not allowed"),
        (config_of(odd, authority.file), "cannot parse the peer's certificate"),
    ):
        caplog.clear()
        peer_port(config)
        assert words in caplog.text
        assert "--peer-cert-file, --peer-trusted-ca-file and the host 127.0.0.1" in caplog.text


@pytest.mark.parametrize(
    ("ends", "level", "words"),
    [
        (NOW - DAY, logging.ERROR, "has expired"),
        (NOW + 10 * DAY, logging.WARNING, "must be replaced soon"),
    ],
)
def test_near_or_past_expiry_is_logged(
    authority: Authority,
    caplog: pytest.LogCaptureFixture,
    ends: datetime.datetime,
    level: int,
    words: str,
) -> None:
    cert, key = authority.pair("server", ends=ends)
    client_port(ServerConfig(listen_client_urls=("https://a:1",), cert_file=cert, key_file=key))
    assert [(record.levelno, words in record.message) for record in caplog.records] == [
        (level, True)
    ]


def write_self_signed(path: Path, name: str | None, ends: datetime.datetime) -> tuple[str, str]:
    """Write a certificate and key with this Common Name."""
    key = ec.generate_private_key(ec.SECP256R1())
    with warnings.catch_warnings():
        # OpenSSL accepts names that cryptography rejects or warns about.
        warnings.simplefilter("ignore")
        common = x509.NameAttribute(NameOID.COMMON_NAME, name or "", _validate=False)
    subject = x509.Name([common] if name is not None else [])
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(NOW - 400 * DAY)
        .not_valid_after(ends)
    )
    made = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    path.write_bytes(made)
    key_path = path.with_suffix(".key")
    key_path.write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
    )
    return str(path), str(key_path)


def test_expired_ca_and_crl_are_logged(
    authority: Authority, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    cert, key = authority.pair("server", ends=NOW + 300 * DAY)
    parts = [
        Path(write_self_signed(tmp_path / "part.pem", name, ends)[0]).read_bytes()
        for name, ends in (("over", NOW - DAY), ("soon", NOW + DAY), ("fine", NOW + 300 * DAY))
    ]
    bundle = tmp_path / "bundle.pem"
    bundle.write_bytes(b"".join(parts))
    client_port(
        ServerConfig(
            listen_client_urls=("https://a:1",),
            cert_file=cert,
            key_file=key,
            trusted_ca_file=str(bundle),
            client_crl_file=authority.revoke(ends=NOW - DAY / 2),
        )
    )
    records = [(record.levelno, record.message) for record in caplog.records]
    assert [level for level, _ in records] == [logging.ERROR, logging.WARNING, logging.ERROR]
    assert f"{bundle} (CN=over) is a CA that has expired" in records[0][1]
    assert f"{bundle} (CN=soon) is a CA that must be replaced soon" in records[1][1]
    assert "expired CRL, which rejects all certificates" in records[2][1]


@pytest.mark.parametrize(
    ("name", "shown"),
    [
        (None, "(a subject without a name)"),
        ("", "(CN=)"),
        ("a\nERROR b\x1b[31m", "(CN=a?ERROR b?[31m)"),
        ("n" * 65536, f"(CN={'n' * 253})"),
    ],
    ids=["none", "empty", "control characters", "64 KiB"],
)
def test_any_subject_is_logged_as_one_short_line(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, name: str | None, shown: str
) -> None:
    cert, key = write_self_signed(tmp_path / "own.pem", name, NOW + 300 * DAY)
    with caplog.at_level(logging.INFO, "kvstore.http.tls"):
        client_port(ServerConfig(listen_client_urls=("https://a:1",), cert_file=cert, key_file=key))
    assert len(caplog.records) == 1
    assert f"{cert} {shown} is valid until" in caplog.records[0].message


@pytest.mark.parametrize(
    "encoded", [b"\x14\x04M\xfcll", b"\x03\x04\0\x11\0\0"], ids=["T61", "bits"]
)
def test_unreadable_name_does_not_stop_a_member(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, encoded: bytes
) -> None:
    cert, key = write_self_signed(tmp_path / "own.pem", "name", NOW + 300 * DAY)
    path = Path(cert)
    der = ssl.PEM_cert_to_DER_cert(path.read_text()).replace(b"\x0c\x04name", encoded)
    path.write_text(ssl.DER_cert_to_PEM_cert(der))
    with caplog.at_level(logging.DEBUG, "kvstore.http.tls"):
        client_port(ServerConfig(listen_client_urls=("https://a:1",), cert_file=cert, key_file=key))
    assert f"cannot inspect {cert}" in caplog.text


def test_invalid_host_does_not_stop_a_member(
    authority: Authority, caplog: pytest.LogCaptureFixture
) -> None:
    port = peer_port(config_of(authority.pair("server"), authority.file))
    caplog.clear()
    port.self_check([".example"])
    assert "other members will fail to connect to this one" in caplog.text


def test_missing_dial_ca_is_detected_at_startup(tmp_path: Path) -> None:
    config = ServerConfig(
        initial_cluster={
            "default": ("http://localhost:2380",),
            "other": ("https://localhost:2381",),
        },
        peer_trusted_ca_file=str(tmp_path / "none"),
    )
    with pytest.raises(ConfigError, match=r"^--peer-trusted-ca-file .*none: cannot be read"):
        peer_port(config)


def test_expiry_times_follow_replaced_certificates(authority: Authority, tmp_path: Path) -> None:
    cert, key = authority.pair("server", ends=NOW + 3 * DAY)
    bundle = tmp_path / "bundle.pem"
    bundle.write_bytes(
        b"".join(
            Path(write_self_signed(tmp_path / "part.pem", name, ends)[0]).read_bytes()
            for name, ends in (("old", NOW - DAY), ("new", NOW + 300 * DAY))
        )
    )
    config = ServerConfig(
        listen_client_urls=("https://a:1",),
        cert_file=cert,
        key_file=key,
        trusted_ca_file=str(bundle),
    )
    port = client_port(config)
    whole = NOW.replace(microsecond=0)
    ca_ends = (whole + 300 * DAY).timestamp()
    assert port.certificate_expiries() == {
        "--cert-file": (whole + 3 * DAY).timestamp(),
        "--trusted-ca-file": ca_ends,
    }
    authority.pair("server", ends=NOW + 90 * DAY)
    assert port.certificate_expiries() == {
        "--cert-file": (whole + 90 * DAY).timestamp(),
        "--trusted-ca-file": ca_ends,
    }
    assert client_port(ServerConfig()).certificate_expiries() == {}
