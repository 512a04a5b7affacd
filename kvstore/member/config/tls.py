"""A node's TLS settings and their validation.

Names and meanings match etcd's. ``kvstore.shared.http.tls`` implements them.
"""

import re
from typing import Annotated, Final

import msgspec

from kvstore.errors import ConfigError
from kvstore.member.config.setting import Setting
from kvstore.shared.http.addresses import is_https
from kvstore.shared.http.tls.settings import TLS12_SUITES, TlsSettings, checked_suites

INIT_PEER_NAME: Final = "kvstore-peer"
_VERSIONS: Final = ("TLS1.2", "TLS1.3")
_WEAK_SUITES: Final = re.compile(
    r"TLS_(RSA|ECDHE_RSA|ECDHE_ECDSA)_WITH_"
    r"(RC4_128|3DES_EDE_CBC|AES_128_CBC|AES_256_CBC|AES_128_GCM|AES_256_GCM)_SHA(256|384)?"
)
"""The suites that Go supports but that lack forward secrecy or use a broken cipher."""


class TlsConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The TLS settings of ``ServerConfig``."""

    cert_file: Annotated[str, Setting("PEM certificate chain for HTTPS client URLs.")] = ""
    key_file: Annotated[str, Setting("PEM private key for --cert-file.")] = ""
    trusted_ca_file: Annotated[
        str, Setting("PEM file of CAs; clients must present a certificate signed by one of them.")
    ] = ""
    client_cert_auth: Annotated[
        bool, Setting("Authenticate tokenless gRPC calls by the certificate's Common Name.")
    ] = False
    client_cert_optional: Annotated[
        bool, Setting("With --trusted-ca-file, also accept clients that present no certificate.")
    ] = False
    client_crl_file: Annotated[str, Setting("PEM revocation list for client certificates.")] = ""
    client_cert_allowed_hostname: Annotated[
        str,
        Setting(
            "Comma-separated host names allowed in client certificates.",
            shown_default="all",
            listed=True,
        ),
    ] = ""
    client_cert_file: Annotated[str, Setting("Unused; accepted for etcd compatibility.")] = ""
    client_key_file: Annotated[str, Setting("Unused; accepted for etcd compatibility.")] = ""
    auto_tls: Annotated[
        bool, Setting("Generate a self-signed certificate for HTTPS client URLs.")
    ] = False
    peer_cert_file: Annotated[str, Setting("PEM certificate chain for HTTPS peer URLs.")] = ""
    peer_key_file: Annotated[str, Setting("PEM private key for --peer-cert-file.")] = ""
    peer_trusted_ca_file: Annotated[
        str, Setting("PEM file of CAs that sign peer certificates; enables mutual TLS.")
    ] = ""
    peer_client_cert_auth: Annotated[
        bool,
        Setting("Require a certificate from connecting peers; implied by --peer-trusted-ca-file."),
    ] = False
    peer_crl_file: Annotated[str, Setting("PEM revocation list for peer certificates.")] = ""
    peer_cert_allowed_cn: Annotated[
        str,
        Setting(
            "Comma-separated Common Names allowed in peer certificates.",
            shown_default="all",
            listed=True,
        ),
    ] = ""
    peer_cert_allowed_hostname: Annotated[
        str,
        Setting(
            "Comma-separated host names allowed in peer certificates.",
            shown_default="all",
            listed=True,
        ),
    ] = ""
    peer_client_cert_file: Annotated[
        str,
        Setting(
            "PEM certificate for outgoing peer connections.",
            shown_default="same as --peer-cert-file",
        ),
    ] = ""
    peer_client_key_file: Annotated[
        str,
        Setting(
            "PEM private key for --peer-client-cert-file.", shown_default="same as --peer-key-file"
        ),
    ] = ""
    peer_auto_tls: Annotated[
        bool, Setting("Generate a self-signed certificate for HTTPS peer URLs; skip verification.")
    ] = False
    self_signed_cert_validity_years: Annotated[
        int,
        Setting(
            "Validity of --auto-tls and --peer-auto-tls certificates, in years.",
            minimum=1,
            maximum=100,
        ),
    ] = 1
    cipher_suites: Annotated[
        str,
        Setting(
            "Comma-separated TLS 1.2 cipher suites, by IANA name.",
            shown_default="ECDHE with AES-GCM or ChaCha20",
            listed=True,
        ),
    ] = ""
    tls_min_version: Annotated[str, Setting("Minimum TLS version.", choices=_VERSIONS)] = "TLS1.2"
    tls_max_version: Annotated[
        str, Setting("Maximum TLS version.", choices=("", *_VERSIONS), shown_default="latest")
    ] = ""

    @property
    def is_from_init(self) -> bool:
        """Whether ``kvstore init`` made the cluster, as the name of its peer certificates shows."""
        return INIT_PEER_NAME in _parts(self.peer_cert_allowed_cn)

    @property
    def client_tls(self) -> TlsSettings:
        """The settings of the client port, used if any of its URLs is HTTPS."""
        return TlsSettings(
            port="client",
            cert_file=self.cert_file,
            key_file=self.key_file,
            trusted_ca_file=self.trusted_ca_file,
            is_certificate_optional=self.client_cert_optional,
            crl_file=self.client_crl_file,
            allowed_hosts=_parts(self.client_cert_allowed_hostname),
            self_signed=self.auto_tls and not self.cert_file,
            cipher_suites=_suites(self.cipher_suites),
            min_version=self.tls_min_version,
            max_version=self.tls_max_version,
            # A proxy that offers both sends gRPC calls over the protocol that we select.
            alpn=("h2", "http/1.1"),
        )

    @property
    def peer_tls(self) -> TlsSettings:
        """The settings of the peer port and of outgoing peer connections, used for HTTPS."""
        return TlsSettings(
            port="peer",
            cert_file=self.peer_cert_file,
            key_file=self.peer_key_file,
            dial_cert_file=self.peer_client_cert_file,
            dial_key_file=self.peer_client_key_file,
            trusted_ca_file=self.peer_trusted_ca_file,
            crl_file=self.peer_crl_file,
            allowed_names=_parts(self.peer_cert_allowed_cn),
            allowed_hosts=_parts(self.peer_cert_allowed_hostname),
            self_signed=self.peer_auto_tls and not self.peer_cert_file,
            cipher_suites=_suites(self.cipher_suites),
            min_version=self.tls_min_version,
            max_version=self.tls_max_version,
        )


def _suites(text: str) -> tuple[str, ...]:
    """Parse a suite list, dropping the weak ones that etcd allows unless no others remain."""
    names = _parts(text)
    return tuple(name for name in names if not _is_weak(name)) or names


def _is_weak(suite: str) -> bool:
    return suite not in TLS12_SUITES and _WEAK_SUITES.fullmatch(suite) is not None


def _parts(text: str) -> tuple[str, ...]:
    return tuple(part for part in (part.strip() for part in text.split(",")) if part)


def check_tls(config: TlsConfig, client_urls: tuple[str, ...], peer_urls: tuple[str, ...]) -> None:
    """Reject TLS settings that conflict, or that would only appear to provide protection.

    Args:
        config: The settings.
        client_urls: The listen URLs that use the client-facing certificate.
        peer_urls: The listen URLs that use the peer certificate.

    Raises:
        ConfigError: The settings are invalid. The message names the flags and the fix.
    """
    suites = checked_suites(_suites(config.cipher_suites))
    if config.tls_max_version and config.tls_max_version < config.tls_min_version:
        raise ConfigError("--tls-max-version: must not be lower than --tls-min-version")
    if suites and config.tls_min_version == "TLS1.3":
        raise ConfigError("--cipher-suites: apply to TLS 1.2, which --tls-min-version excludes")
    if suites and config.tls_max_version == "TLS1.2" and not {*suites} & TLS12_SUITES.keys():
        raise ConfigError(
            "--cipher-suites: must include a TLS 1.2 suite if --tls-max-version is TLS1.2"
        )
    _check_port(config.client_tls, client_urls, "--listen-client-urls", config.client_cert_auth)
    _check_port(config.peer_tls, peer_urls, "--listen-peer-urls", config.peer_client_cert_auth)
    if config.client_cert_optional and config.client_cert_allowed_hostname:
        raise ConfigError(
            "--client-cert-optional: --client-cert-allowed-hostname needs a certificate from every "
            "client; remove one of them"
        )
    if bool(config.peer_client_cert_file) != bool(config.peer_client_key_file):
        raise ConfigError("--peer-client-cert-file and --peer-client-key-file must be set together")


def _check_port(
    settings: TlsSettings, urls: tuple[str, ...], urls_flag: str, requires_cert: bool
) -> None:
    cert, key, ca = map(settings.flag, ("cert-file", "key-file", "trusted-ca-file"))
    if bool(settings.cert_file) != bool(settings.key_file):
        present, missing = (cert, key) if settings.cert_file else (key, cert)
        raise ConfigError(f"{present}: requires {missing}")
    secure = [url for url in urls if is_https(url)]
    if secure and not settings.cert_file and not settings.self_signed:
        auto = settings.flag("auto-tls")
        raise ConfigError(f"{secure[0]}: requires a certificate; set {cert} and {key}, or {auto}")
    auth_flag = settings.flag("client-cert-auth")
    if requires_cert and not settings.trusted_ca_file:
        raise ConfigError(f"{auth_flag}: requires {ca} to verify certificates")
    if requires_cert and not secure:
        raise ConfigError(
            f"{auth_flag}: none of the {urls_flag} is https, so no certificate would be requested"
        )
    restrictions = {
        settings.flag("crl-file"): settings.crl_file,
        "--client-cert-optional": settings.is_certificate_optional,
        "--peer-cert-allowed-cn": settings.allowed_names,
        f"--{settings.port}-cert-allowed-hostname": settings.allowed_hosts,
    }
    for flag, value in restrictions.items():
        if value and not settings.trusted_ca_file:
            raise ConfigError(
                f"{flag}: has no effect without {ca}, which enables certificate checks"
            )


def tls_warnings(
    config: TlsConfig, client_urls: tuple[str, ...], peer_urls: tuple[str, ...]
) -> list[str]:
    """Return warnings about settings that have no effect. See ``check_tls``."""
    warnings = []
    weak = [name for name in _parts(config.cipher_suites) if _is_weak(name)]
    if weak:
        warnings.append(f"--cipher-suites: ignoring weak suites {', '.join(weak)}")
    for settings, urls in ((config.client_tls, client_urls), (config.peer_tls, peer_urls)):
        if settings.files or settings.self_signed:
            warnings += [
                f"{url} is http, so it is served without TLS despite {settings.flag('cert-file')} "
                "and related flags"
                for url in urls
                if not is_https(url)
            ]
    for flag, auto, cert in (
        ("--auto-tls", config.auto_tls, config.cert_file),
        ("--peer-auto-tls", config.peer_auto_tls, config.peer_cert_file),
    ):
        if auto and cert:
            warnings.append(f"{flag} is ignored because a certificate file is set")
    return warnings
