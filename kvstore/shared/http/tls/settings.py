"""The TLS settings of a port, and the names of cipher suites."""

import ssl
from typing import Final

import msgspec

from kvstore.errors import ConfigError

VERSIONS: Final = {"TLS1.2": ssl.TLSVersion.TLSv1_2, "TLS1.3": ssl.TLSVersion.TLSv1_3}
"""etcd's names for the supported versions. Older ones are insecure (RFC 8996)."""

TLS13_SUITES: Final = frozenset(
    {"TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"}
)
"""These are all secure, and always offered with TLS 1.3."""

_KEY_EXCHANGES: Final = (
    ("ECDHE_ECDSA", "ECDHE-ECDSA-"),
    ("ECDHE_RSA", "ECDHE-RSA-"),
)
_CIPHERS: Final = (
    ("AES_128_GCM_SHA256", "AES128-GCM-SHA256"),
    ("AES_256_GCM_SHA384", "AES256-GCM-SHA384"),
    ("CHACHA20_POLY1305_SHA256", "CHACHA20-POLY1305"),
    # Go's older name.
    ("CHACHA20_POLY1305", "CHACHA20-POLY1305"),
    ("AES_128_CBC_SHA256", "AES128-SHA256"),
    ("AES_128_CBC_SHA", "AES128-SHA"),
    ("AES_256_CBC_SHA", "AES256-SHA"),
)
TLS12_SUITES: Final = {
    f"TLS_{exchange}_WITH_{cipher}": prefix + name
    for exchange, prefix in _KEY_EXCHANGES
    for cipher, name in _CIPHERS
}
"""Maps the IANA names, which etcd uses, to OpenSSL's. All have forward secrecy."""

DEFAULT_TLS12: Final = "ECDHE+AESGCM:ECDHE+CHACHA20"
"""Forward secrecy and authenticated encryption, as RFC 9113 §9.2.2 requires."""


class TlsSettings(msgspec.Struct, frozen=True, kw_only=True):
    """One port's settings.

    Attributes:
        port: ``client``, ``peer``, or ``instance`` for a gateway's outgoing connections.
        cert_file: The PEM certificate chain; empty with ``self_signed``.
        key_file: Its unencrypted PEM key.
        more_certificates: Further pairs of certificate and key files, selected by SNI.
        dial_cert_file: The certificate presented when dialing; defaults to ``cert_file``.
        dial_key_file: Its key.
        trusted_ca_file: The CAs that must have signed client certificates; empty requires none.
        is_certificate_optional: Whether a client may omit its certificate.
        crl_file: A PEM certificate revocation list, or empty.
        allowed_names: The allowed Common Names; empty allows all.
        allowed_hosts: The certificate must match one of these hosts; empty allows all.
        self_signed: Whether to generate a certificate and skip peer verification.
        cipher_suites: IANA names of TLS 1.2 suites; empty selects secure defaults.
        min_version: A key of ``VERSIONS``.
        max_version: A key of ``VERSIONS``; empty selects the newest.
        alpn: The offered protocols, in order of preference.
    """

    port: str
    cert_file: str = ""
    key_file: str = ""
    more_certificates: tuple[tuple[str, str], ...] = ()
    dial_cert_file: str = ""
    dial_key_file: str = ""
    trusted_ca_file: str = ""
    is_certificate_optional: bool = False
    crl_file: str = ""
    allowed_names: tuple[str, ...] = ()
    allowed_hosts: tuple[str, ...] = ()
    self_signed: bool = False
    cipher_suites: tuple[str, ...] = ()
    min_version: str = "TLS1.2"
    max_version: str = ""
    alpn: tuple[str, ...] = ("http/1.1", "h2")

    def flag(self, name: str) -> str:
        """Return the name of a flag for this port."""
        if name == "crl-file":
            return f"--{self.port}-crl-file"
        if self.port == "instance":
            return f"--instance-{name.removeprefix('trusted-').removeprefix('client-')}"
        return f"--peer-{name}" if self.port == "peer" else f"--{name}"

    @property
    def files(self) -> tuple[str, ...]:
        """The paths of all configured files."""
        named = (
            self.cert_file,
            self.key_file,
            *(path for pair in self.more_certificates for path in pair),
            self.dial_cert_file,
            self.dial_key_file,
            self.trusted_ca_file,
            self.crl_file,
        )
        return tuple(dict.fromkeys(name for name in named if name))


def checked_suites(names: tuple[str, ...]) -> tuple[str, ...]:
    """Validate ``--cipher-suites``.

    Raises:
        ConfigError: A suite is unknown or too weak.
    """
    unknown = [name for name in names if name not in TLS12_SUITES and name not in TLS13_SUITES]
    if unknown:
        raise ConfigError(
            f"--cipher-suites: {', '.join(unknown)} is unknown or too weak; "
            f"supported: {', '.join(sorted(TLS12_SUITES))}; always offered with TLS 1.3: "
            f"{', '.join(sorted(TLS13_SUITES))}"
        )
    return names
