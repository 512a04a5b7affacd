"""Tests for building and reloading TLS contexts."""

import logging
import os
import ssl
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import serialization

from kvstore.client import Client, Tls, TlsError
from kvstore.errors import ConfigError
from kvstore.shared.http.tls import contexts
from kvstore.shared.http.tls.contexts import (
    FILE_BYTES_MAX,
    Watched,
    dial_context,
    reason,
    server_context,
)
from kvstore.shared.http.tls.settings import TLS12_SUITES, TlsSettings
from tests.kvstore.shared.http.tls.support import meet, served_name
from tests.support.certificates import HOSTS, Authority
from tests.support.tools import needs


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


@pytest.fixture
def settings(authority: Authority) -> TlsSettings:
    cert, key = authority.pair("server")
    return TlsSettings(port="client", cert_file=cert, key_file=key)


def but(settings: TlsSettings, **changes: Any) -> TlsSettings:
    return msgspec.structs.replace(settings, **changes)


def encrypted(path: str) -> str:
    key = serialization.load_pem_private_key(Path(path).read_bytes(), None)
    locked = key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(b"secret"),
    )
    target = Path(path).with_name("locked.pem")
    target.write_bytes(locked)
    return str(target)


def test_peers_connect_and_both_show_their_certificates(
    authority: Authority, settings: TlsSettings
) -> None:
    peers = but(settings, port="peer", trusted_ca_file=authority.file)
    session = meet(server_context(peers), dial_context(peers))
    assert session.version() == "TLSv1.3"
    with pytest.raises(ssl.SSLCertVerificationError, match="Hostname mismatch"):
        meet(server_context(peers), dial_context(peers), "elsewhere.example")


def test_disallowed_peer_is_disconnected(authority: Authority, settings: TlsSettings) -> None:
    peers = but(settings, port="peer", trusted_ca_file=authority.file)
    for changes in ({"allowed_names": ("other",)}, {"allowed_hosts": ("other.example",)}):
        with pytest.raises(ssl.SSLError) as caught:
            meet(server_context(peers), dial_context(but(peers, **changes)))
        assert "certificate" in reason(caught.value)
    allowed = but(peers, allowed_names=("server",), allowed_hosts=("localhost",))
    assert meet(server_context(peers), dial_context(allowed)).version()


def test_a_self_signed_peer_is_accepted_without_a_check(settings: TlsSettings) -> None:
    peers = but(settings, port="peer", self_signed=True)
    assert meet(server_context(peers), dial_context(peers), "elsewhere.example").version()


def test_peers_may_dial_with_a_separate_certificate(
    authority: Authority, settings: TlsSettings
) -> None:
    cert, key = authority.pair("dial")
    peers = but(
        settings,
        port="peer",
        trusted_ca_file=authority.file,
        dial_cert_file=cert,
        dial_key_file=key,
    )
    assert len(dial_context(peers).get_ca_certs()) == 1
    with pytest.raises(ConfigError, match=r"^--peer-client-key-file .* does not match --peer-cl"):
        dial_context(but(peers, dial_key_file=settings.key_file))


def test_versions_and_ciphers_follow_the_settings(
    authority: Authority, settings: TlsSettings
) -> None:
    name = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"
    client = Tls(ca_file=authority.file).context()
    chosen = but(settings, cipher_suites=(name,), max_version="TLS1.2")
    spoken = meet(server_context(chosen), client).cipher()
    assert spoken is not None
    assert spoken[0] == TLS12_SUITES[name]
    only_new = server_context(but(settings, cipher_suites=("TLS_AES_128_GCM_SHA256",)))
    assert only_new.minimum_version == ssl.TLSVersion.TLSv1_3
    client.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises(ssl.SSLError):
        meet(server_context(but(settings, min_version="TLS1.3")), client)


def test_all_configurable_ciphers_exist_and_defaults_are_secure(
    settings: TlsSettings,
) -> None:
    every = {cipher["name"] for cipher in server_context(settings).get_ciphers()}
    assert not {name for name in every if "GCM" not in name and "CHACHA20" not in name}
    for name, spelled in TLS12_SUITES.items():
        context = server_context(but(settings, cipher_suites=(name,)))
        assert spelled in {cipher["name"] for cipher in context.get_ciphers()}


@pytest.mark.parametrize("port", ["client", "peer"])
def test_unusable_file_error_names_its_flag(
    authority: Authority, settings: TlsSettings, tmp_path: Path, port: str
) -> None:
    _, other_key = authority.pair("other")
    none, huge = str(tmp_path / "none.pem"), tmp_path / "huge.pem"
    with huge.open("wb") as file:
        file.truncate(FILE_BYTES_MAX + 1)
    broken = tmp_path / "broken.pem"
    broken.write_text("-----BEGIN CERTIFICATE-----\nnonsense\n-----END CERTIFICATE-----\n")
    der = tmp_path / "crl.der"
    der.write_bytes(b"\x30\x82")
    prefix = "peer-" if port == "peer" else ""
    cases = [
        ({"cert_file": none}, "cert-file", "cannot be read: No such file"),
        ({"key_file": none}, "key-file", "cannot be read: No such file"),
        ({"cert_file": str(huge)}, "cert-file", "larger than"),
        ({"cert_file": settings.key_file}, "cert-file", "contains no PEM certificate"),
        ({"key_file": settings.cert_file}, "key-file", "contains no PEM private key"),
        ({"key_file": other_key}, "key-file", f"does not match --{prefix}cert-file"),
        ({"key_file": encrypted(settings.key_file)}, "key-file", "openssl pkey"),
        ({"cert_file": str(broken)}, "key-file", "cannot be used with"),
        (
            {"trusted_ca_file": settings.key_file},
            "trusted-ca-file",
            "expected the CA's certificate",
        ),
        ({"trusted_ca_file": none}, "trusted-ca-file", "cannot be read"),
        ({"trusted_ca_file": authority.file, "crl_file": str(der)}, "crl-file", "openssl crl"),
    ]
    for changes, flag, words in cases:
        with pytest.raises(ConfigError) as caught:
            server_context(but(settings, port=port, **changes))
        own = f"--{port}-{flag}" if flag == "crl-file" else f"--{prefix}{flag}"
        assert str(caught.value).startswith(own + " "), caught.value
        assert words in str(caught.value)


@pytest.mark.skipif(os.geteuid() == 0, reason="this user can read any file")
def test_unreadable_key_error_mentions_the_user(settings: TlsSettings) -> None:
    Path(settings.key_file).chmod(0)
    with pytest.raises(ConfigError, match=r"cannot be read: .*; give user \d+ read permission"):
        server_context(settings)


def test_missing_crl_of_the_ca_rejects_all_clients(
    authority: Authority, settings: TlsSettings, tmp_path: Path
) -> None:
    (tmp_path / "else").mkdir()
    foreign = Authority(tmp_path / "else").revoke()
    context = server_context(but(settings, trusted_ca_file=authority.file, crl_file=foreign))
    with pytest.raises(ssl.SSLCertVerificationError, match="unable to get certificate CRL"):
        meet(context, authority.client("client").context())


# --- Changes --------------------------------------------------------------------------------------


def shown(context: ssl.SSLContext, authority: Authority) -> int:
    data = meet(context, Tls(ca_file=authority.file).context()).getpeercert(binary_form=True)
    assert data is not None
    return x509.load_der_x509_certificate(data).serial_number


def watch(build: Callable[[], ssl.SSLContext], settings: TlsSettings) -> Watched[ssl.SSLContext]:
    return Watched(build, settings.files, lambda: contexts.file_versions(settings.files))


def test_context_is_rebuilt_only_when_a_file_changes(
    authority: Authority, settings: TlsSettings
) -> None:
    watched = watch(lambda: server_context(settings), settings)
    first = watched.current()
    assert watched.current() is first
    serial = shown(first, authority)
    authority.pair("server")
    assert shown(watched.current(), authority) != serial


def test_unusable_file_keeps_the_previous_context_and_logs_once(
    authority: Authority, settings: TlsSettings, caplog: pytest.LogCaptureFixture
) -> None:
    watched = watch(lambda: server_context(settings), settings)
    first = watched.current()
    key = Path(settings.key_file)
    right = key.read_bytes()
    with caplog.at_level(logging.WARNING, "kvstore"):
        key.unlink()
        assert watched.current() is watched.current() is first
        assert len(caplog.records) == 1
        key.write_bytes(b"half")
        assert watched.current() is first
        assert len(caplog.records) == 2
    key.write_bytes(right)
    assert watched.current() is not first


def test_unusable_file_is_not_retried_on_every_connection(
    authority: Authority, settings: TlsSettings, monkeypatch: pytest.MonkeyPatch
) -> None:
    seconds = 1000.0
    monkeypatch.setattr(contexts, "time", SimpleNamespace(monotonic=lambda: seconds))
    tries: list[float] = []

    def build() -> ssl.SSLContext:
        tries.append(seconds)
        return server_context(settings)

    watched = watch(build, settings)
    Path(settings.key_file).write_bytes(b"half")
    for seconds in (1001.0, 1001.5, 1001.9, 1002.0, 1002.5):  # noqa: B007 (the clock's)
        watched.current()
    assert tries == [1000.0, 1001.0, 1002.0]
    authority.pair("server")
    first = watched.current()
    assert tries[-1] == 1002.5, "what has changed is not looked at"
    assert watched.current() is first


def test_pipe_is_rejected_without_blocking(settings: TlsSettings, tmp_path: Path) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    with pytest.raises(ConfigError, match=r"key-file .*pipe: is a pipe; use a regular file"):
        server_context(but(settings, key_file=str(pipe)))


# --- Clients --------------------------------------------------------------------------------------


def test_client_error_names_the_unusable_file(authority: Authority, tmp_path: Path) -> None:
    cert, key = authority.pair("a")
    _, other = authority.pair("b")
    for tls, words in (
        (Tls(ca_file=str(tmp_path / "x")), "the CA file .*x: No such file"),
        (Tls(ca_file=key), "contains no PEM certificate"),
        (Tls(cert_file=cert), "must be given together"),
        (Tls(cert_file=cert, key_file=str(tmp_path / "x")), "the key .*x: No such file"),
        (Tls(cert_file=cert, key_file=other), "do not match"),
        (Tls(cert_file=key, key_file=key), "are not valid PEM"),
        (Tls(cert_file=cert, key_file=encrypted(key)), "is encrypted"),
    ):
        with pytest.raises(TlsError, match=words):
            Client(["https://a:1"], tls=tls)


def test_endpoint_without_a_scheme_uses_https_with_tls_options(
    authority: Authority,
) -> None:
    tls = Tls(ca_file=authority.file)
    with Client(["a:1", "http://b:2"], tls=tls) as client:
        first, second = client.transport.endpoints
        assert (first.url, second.url) == ("https://a:1", "http://b:2")
        assert first.context is not None
        assert second.context is None
        with client.clone() as other:
            assert other.transport.tls == tls
    with Client(["a:1"]) as client:
        assert client.transport.endpoints[0].url == "http://a:1"


def test_reason_is_brief() -> None:
    assert reason(ConnectionResetError(104, "Connection reset")) == "Connection reset"
    assert reason(OSError()) == "OSError"


@needs("openssl")
def test_documented_commands_create_working_certificates(tmp_path: Path) -> None:
    page = (Path(__file__).resolve().parents[5] / "docs" / "operations" / "tls.md").read_text()
    section = page.partition("\n## Creating certificates\n")[2].partition("\n## ")[0]
    script = section.partition("```bash\n")[2].partition("```")[0]
    assert script.count("openssl") >= 4
    done = subprocess.run(
        ["bash", "-euo", "pipefail", "-c", script],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    names = {name: str(tmp_path / f"{name}.pem") for name in ("ca", "node1", "operator", "crl")}
    keys = {name: str(tmp_path / f"{name}-key.pem") for name in ("node1", "operator")}
    settings = TlsSettings(
        port="client",
        cert_file=names["node1"],
        key_file=keys["node1"],
        trusted_ca_file=names["ca"],
        crl_file=names["crl"],
    )
    client = Tls(ca_file=names["ca"], cert_file=names["node1"], key_file=keys["node1"])
    assert meet(server_context(settings), client.context(), "127.0.0.1").version()
    revoked = Tls(ca_file=names["ca"], cert_file=names["operator"], key_file=keys["operator"])
    with pytest.raises(ssl.SSLCertVerificationError, match="certificate revoked"):
        meet(server_context(settings), revoked.context(), "127.0.0.1")


def test_certificate_is_selected_by_server_name(
    authority: Authority, settings: TlsSettings
) -> None:
    more = (
        authority.pair("wildcard", hosts=("*.shop.test",)),
        authority.pair("exact", hosts=("api.shop.test", "shop.test")),
    )
    context = server_context(but(settings, more_certificates=more))
    expected = {
        "api.shop.test": "exact",
        "SHOP.test": "exact",
        "www.shop.test": "wildcard",
        "a.b.shop.test": "server",
        "localhost": "server",
        "127.0.0.1": "server",
    }
    assert {host: served_name(context, host) for host in expected} == expected


def test_non_ascii_server_name_prints_no_traceback(
    authority: Authority, settings: TlsSettings, monkeypatch: pytest.MonkeyPatch
) -> None:
    reported: list[object] = []
    monkeypatch.setattr(sys, "unraisablehook", reported.append)
    more = (authority.pair("shop", hosts=("shop.test",)),)
    context = server_context(but(settings, more_certificates=more))
    hello, incoming = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(incoming, hello, False, "shop.test")
    with pytest.raises(ssl.SSLWantReadError):
        client.do_handshake()
    incoming.write(hello.read().replace(b"shop.test", "shö.test".encode()))
    with pytest.raises(ssl.SSLError, match="CALLBACK_FAILED"):
        context.wrap_bio(incoming, ssl.MemoryBIO(), server_side=True).do_handshake()
    other: Any = SimpleNamespace(exc_type=OSError, object=None)
    sys.unraisablehook(other)
    assert reported == [other]


def test_every_certificate_requires_the_client_certificate(
    authority: Authority, settings: TlsSettings
) -> None:
    more = (authority.pair("shop", hosts=("shop.test",)),)
    context = server_context(but(settings, more_certificates=more, trusted_ca_file=authority.file))
    assert meet(context, authority.client("client").context(), "shop.test").version()
    with pytest.raises(ssl.SSLError, match="PEER_DID_NOT_RETURN_A_CERTIFICATE"):
        meet(context, Tls(ca_file=authority.file).context(), "shop.test")


def test_rsa_and_ecdsa_certificates_can_share_their_names(
    settings: TlsSettings, tmp_path: Path
) -> None:
    rsa = trustme.CA().issue_cert(*HOSTS, common_name="rsa", key_type=trustme.KeyType.RSA)
    path = str(tmp_path / "rsa.pem")
    rsa.private_key_and_cert_chain_pem.write_to_path(path)
    context = server_context(but(settings, more_certificates=((path, path),)))
    assert served_name(context, "localhost", "ECDHE+aRSA") == "rsa"
    assert served_name(context, "localhost", "ECDHE+aECDSA") == "server"


def test_unreachable_certificate_is_rejected(authority: Authority, settings: TlsSettings) -> None:
    with pytest.raises(ConfigError, match=r"twin.* would never be selected"):
        server_context(but(settings, more_certificates=(authority.pair("twin"),)))
