"""Self-signed certificates for ``--auto-tls`` and ``--peer-auto-tls``.

They encrypt but do not authenticate: a client must skip verification or have a copy of the
certificate. The files use etcd's names, and are regenerated at startup when they are about to
expire::

    data-dir/fixtures/client/cert.pem, key.pem
    data-dir/fixtures/peer/cert.pem, key.pem
"""

import contextlib
import datetime
import ipaddress
import logging
from collections.abc import Iterable
from pathlib import Path
from typing import Final

lazy from cryptography import x509
lazy from cryptography.hazmat.primitives import hashes, serialization
lazy from cryptography.hazmat.primitives.asymmetric import ec
lazy from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from kvstore.atomic_file import replace_file
from kvstore.errors import ConfigError

log = logging.getLogger("kvstore.http.tls")

RENEW_BEFORE: Final = datetime.timedelta(days=30)
_YEAR: Final = datetime.timedelta(days=365)
_CLOCK_SKEW: Final = datetime.timedelta(minutes=5)


def self_signed(
    data_dir: str, port: str, hosts: Iterable[str], years: int, now: datetime.datetime
) -> tuple[str, str]:
    """Return the paths of the member's certificate and key, generating them if needed.

    Args:
        data_dir: The member's data directory.
        port: ``client`` or ``peer``.
        hosts: The names and addresses to include. Wildcard addresses are skipped.
        years: The validity period.
        now: The current time, with a time zone.

    Raises:
        ConfigError: The directory cannot be written.
    """
    directory = Path(data_dir) / "fixtures" / port
    cert, key = directory / "cert.pem", directory / "key.pem"
    try:
        if key.exists() and _is_valid_for(cert, now, min(RENEW_BEFORE, years * _YEAR / 2)):
            _keep_private(key)
            return str(cert), str(key)
        generated = _make([*dict.fromkeys(hosts)], years, now)
        Path(data_dir).parent.mkdir(parents=True, exist_ok=True)
        for each in (Path(data_dir), directory.parent, directory):
            each.mkdir(mode=0o700, exist_ok=True)
        for path, data in zip((key, cert), generated, strict=True):
            replace_file(path, data)
    except OSError as error:
        flag = "--auto-tls" if port == "client" else "--peer-auto-tls"
        raise ConfigError(
            f"{flag}: cannot store a certificate in {directory}: {error.strerror or error}"
        ) from error
    log.info("generated a self-signed certificate, valid for %d years: %s", years, cert)
    return str(cert), str(key)


def _keep_private(key: Path) -> None:
    """Restrict the key's mode, which a restored directory may have lost."""
    if key.stat().st_mode & 0o077:
        # Another user's file cannot be changed, but is still usable.
        with contextlib.suppress(PermissionError):
            key.chmod(0o600)
        log.warning("%s was readable by others; if it may have leaked, delete it and restart", key)


def _is_valid_for(path: Path, now: datetime.datetime, at_least: datetime.timedelta) -> bool:
    try:
        kept = x509.load_pem_x509_certificate(path.read_bytes())
    except FileNotFoundError, ValueError:
        return False
    return kept.not_valid_after_utc - now >= at_least


def _make(hosts: list[str], years: int, now: datetime.datetime) -> tuple[bytes, bytes]:
    """Generate a key and a certificate in PEM."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, "kvstore")])
    uses = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    builder = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _CLOCK_SKEW)
        .not_valid_after(now + years * _YEAR)
        .add_extension(x509.SubjectAlternativeName(_alternatives(hosts)), critical=False)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage(uses), critical=False)
    )
    certificate = builder.sign(key, hashes.SHA256())
    return (
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        ),
        certificate.public_bytes(serialization.Encoding.PEM),
    )


def _alternatives(hosts: list[str]) -> list[x509.GeneralName]:
    names: list[x509.GeneralName] = []
    for host in hosts:
        try:
            address = ipaddress.ip_address(host)
        except ValueError:
            try:
                names.append(x509.DNSName(host))
            except ValueError as error:
                raise ConfigError(
                    f"{host}: cannot generate a certificate for a non-ASCII host name; "
                    "use its Punycode form (xn--…)"
                ) from error
            continue
        if not address.is_unspecified:
            names.append(x509.IPAddress(address))
    return names or [x509.DNSName("localhost")]
