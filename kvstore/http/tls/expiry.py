"""Expiry times of a port's certificates."""

from __future__ import annotations

import datetime
import logging
import warnings
from pathlib import Path

from kvstore.http.tls.settings import TlsSettings

log = logging.getLogger("kvstore.http.tls")


def expiries_by_flag(settings: TlsSettings) -> dict[str, float]:
    """Return the Unix time at which each flag's certificates expire.

    A chain expires with its earliest certificate. A CA bundle expires with its latest, because
    older CAs may be present only during a rotation.
    """
    cert_flag = "auto-tls" if settings.self_signed else "cert-file"
    named = (
        (cert_flag, settings.cert_file, min),
        *((cert_flag, cert, min) for cert, _ in settings.more_certificates),
        ("client-cert-file", settings.dial_cert_file, min),
        ("trusted-ca-file", settings.trusted_ca_file, max),
    )
    expiries: dict[str, float] = {}
    for name, path, choose in named:
        if path:
            try:
                flag, end = settings.flag(name), choose(_ends(path)).timestamp()
                expiries[flag] = min(end, expiries.get(flag, end))
            except (OSError, ValueError, TypeError) as error:
                # OpenSSL accepted the file, but cryptography rejects the names that some older CAs
                # write.
                log.debug("cannot inspect %s: %s", path, error)
    return expiries


def _ends(path: str) -> list[datetime.datetime]:
    # The import takes tens of milliseconds, which only members with TLS should pay.
    from cryptography import x509

    with warnings.catch_warnings():
        # The library warns about empty or overlong names.
        warnings.simplefilter("ignore")
        certificates = x509.load_pem_x509_certificates(Path(path).read_bytes())
        return [each.not_valid_after_utc for each in certificates]
