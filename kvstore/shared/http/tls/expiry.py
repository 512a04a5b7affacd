"""Expiry times and issuers of a port's certificates, and the contents of its revocation lists."""

import logging
import warnings
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

lazy from cryptography import x509

from kvstore.shared.http.tls.settings import TlsSettings
from kvstore.util.revocations import Revocations

log = logging.getLogger("kvstore.http.tls")

AUTHORITIES_MAX: Final = 8
"""A system CA bundle has hundreds."""


def expiries_by_flag(settings: TlsSettings) -> dict[str, float]:
    """Return the Unix time at which the first of each flag's files expires."""
    expiries: dict[str, float] = {}
    for flag, _, end in _expiries(settings):
        expiries[flag] = min(end, expiries.get(flag, end))
    return expiries


def expiries_by_file(settings: TlsSettings, usable: TlsSettings) -> dict[str, float]:
    """Return the Unix time at which each file expires, reading its counterpart in ``usable``."""
    ends = {path: end for _, path, end in _expiries(usable)}
    pairs = zip(_files(settings), _files(usable), strict=True)
    return {path: ends[source] for (_, path), (_, source) in pairs if source in ends}


def authorities_by_flag(settings: TlsSettings) -> dict[str, tuple[str, ...]]:
    """Return the names of the CAs in a CA file, and of the issuer of each other flag's file."""
    authorities = {}
    for name, path in _files(settings):
        with suppress(OSError, ValueError, TypeError), warnings.catch_warnings(action="ignore"):
            certificates = _certificates(path)
            names = [each.subject for each in certificates[-AUTHORITIES_MAX:]]
            if name != "trusted-ca-file":
                names = [certificates[0].issuer]
            authorities[settings.flag(name)] = tuple(each.rfc4514_string() for each in names)
    return authorities


def revocations_by_issuer(path: str) -> dict[str, Revocations]:
    """Return each issuer's list in a file, or nothing if the file is unreadable."""
    lists = {}
    with suppress(OSError, ValueError, TypeError), warnings.catch_warnings(action="ignore"):
        for each in revocation_lists_in(Path(path).read_bytes())[-AUTHORITIES_MAX:]:
            values = [extension.value for extension in each.extensions]
            numbers = [it.crl_number for it in values if isinstance(it, x509.CRLNumber)]
            serials = frozenset(entry.serial_number for entry in each)
            lists[each.issuer.rfc4514_string()] = Revocations(max(numbers, default=0), serials)
    return lists


def is_revoked(der: bytes, lists: Mapping[str, Revocations]) -> bool:
    """Return whether a certificate is in its issuer's list."""
    with suppress(ValueError, TypeError), warnings.catch_warnings(action="ignore"):
        certificate = x509.load_der_x509_certificate(der)
        revocations = lists.get(certificate.issuer.rfc4514_string())
        return revocations is not None and certificate.serial_number in revocations.serials
    return False


def revocation_lists_in(data: bytes) -> list[x509.CertificateRevocationList]:
    """Parse all lists in a PEM file, or raise ``ValueError``."""
    begin = b"-----BEGIN X509 CRL-----"
    return [x509.load_pem_x509_crl(begin + part) for part in data.split(begin)[1:]]


def _files(settings: TlsSettings) -> list[tuple[str, str]]:
    """Return the option name and the path of each certificate file."""
    cert_flag = "auto-tls" if settings.self_signed else "cert-file"
    named = (
        (cert_flag, settings.cert_file),
        *((cert_flag, cert) for cert, _ in settings.more_certificates),
        ("client-cert-file", settings.dial_cert_file),
        ("trusted-ca-file", settings.trusted_ca_file),
    )
    return [(name, path) for name, path in named if path]


def _expiries(settings: TlsSettings) -> Iterator[tuple[str, str, float]]:
    """Yield the flag, path and Unix expiry time of each file.

    A chain expires with its earliest certificate. A CA bundle expires with its latest, because
    older CAs may be present only during a rotation.
    """
    for name, path in _files(settings):
        choose = max if name == "trusted-ca-file" else min
        try:
            ends = [each.not_valid_after_utc for each in _certificates(path)]
            yield settings.flag(name), path, choose(ends).timestamp()
        except (OSError, ValueError, TypeError) as error:
            # OpenSSL accepted the file, but cryptography rejects the names that some older CAs
            # write.
            log.debug("cannot inspect %s: %s", path, error)


def _certificates(path: str) -> list[x509.Certificate]:
    # The library warns about empty or overlong names.
    with warnings.catch_warnings(action="ignore"):
        return x509.load_pem_x509_certificates(Path(path).read_bytes())
