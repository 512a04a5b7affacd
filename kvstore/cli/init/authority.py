"""The certificate authority (CA) of a cluster that ``kvstore init`` created."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from kvstore.cli.init.addresses import is_ip_address
from kvstore.errors import ConfigError

CA_FILE: Final = "ca.pem"
CA_KEY_FILE: Final = "ca-key.pem"
CA_DAYS: Final = 3650
PEER_NAME: Final = "kvstore-peer"
"""The only Common Name that the peer port accepts."""
SERVER_NAME: Final = "kvstore-server"

_CLOCK_SKEW: Final = timedelta(hours=1)


class Authority:
    """A CA certificate and its private key."""

    def __init__(self, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> None:
        self._certificate = certificate
        self._key = key
        self.certificate_pem = certificate.public_bytes(serialization.Encoding.PEM)
        self.key_pem = _key_pem(key)

    @classmethod
    def create(cls) -> Authority:
        """Generate a new CA."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = _subject(f"kvstore CA {x509.random_serial_number() % 2**32:08x}")
        builder = _builder(name, key, datetime.now(UTC) + timedelta(CA_DAYS), is_ca=True)
        return cls(builder.issuer_name(name).sign(key, hashes.SHA256()), key)

    @classmethod
    def load(cls, directory: Path) -> Authority:
        """Read the CA in a cluster's directory.

        Raises:
            ConfigError: The files are missing or invalid, or the CA has expired.
        """
        try:
            certificate = x509.load_pem_x509_certificate((directory / CA_FILE).read_bytes())
            key = serialization.load_pem_private_key((directory / CA_KEY_FILE).read_bytes(), None)
        except (OSError, ValueError, TypeError) as error:
            raise ConfigError(
                f"cannot load the CA in {directory}: {error}; "
                "pass the directory that 'kvstore init' created"
            ) from error
        if (
            not isinstance(key, ec.EllipticCurvePrivateKey)
            or key.public_key() != certificate.public_key()
        ):
            raise ConfigError(f"{directory / CA_KEY_FILE} is not the EC key of {CA_FILE}")
        if certificate.not_valid_after_utc <= datetime.now(UTC):
            raise ConfigError(f"{directory / CA_FILE} has expired; create a new CA")
        return cls(certificate, key)

    def expiry(self, days: int) -> datetime:
        """Return when a certificate issued now expires, which is no later than the CA does."""
        return min(datetime.now(UTC) + timedelta(days), self._certificate.not_valid_after_utc)

    def issue(self, common_name: str, hosts: Sequence[str], days: int) -> bytes:
        """Return a new certificate and key as one PEM file, so that one rename replaces both."""
        key = ec.generate_private_key(ec.SECP256R1())
        uses = [ExtendedKeyUsageOID.SERVER_AUTH]
        if common_name == PEER_NAME:
            uses.append(ExtendedKeyUsageOID.CLIENT_AUTH)
        names = [
            x509.IPAddress(ip_address(host)) if is_ip_address(host) else x509.DNSName(host)
            for host in dict.fromkeys(hosts)
        ]
        issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        certificate = (
            _builder(_subject(common_name), key, self.expiry(days), is_ca=False)
            .issuer_name(self._certificate.subject)
            .add_extension(issuer, critical=False)
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .add_extension(x509.ExtendedKeyUsage(uses), critical=False)
            .sign(self._key, hashes.SHA256())
        )
        return certificate.public_bytes(serialization.Encoding.PEM) + _key_pem(key)

    def hosts_of(self, path: Path) -> list[str]:
        """Return the hosts in a certificate that this CA issued, even if it has expired.

        Raises:
            ConfigError: The file is not such a certificate.
        """
        try:
            certificate = x509.load_pem_x509_certificate(path.read_bytes())
            certificate.verify_directly_issued_by(self._certificate)
            names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
        except (ValueError, TypeError, InvalidSignature, x509.ExtensionNotFound) as error:
            raise ConfigError(f"{path} is not a member certificate from this CA") from error
        return [str(name.value) for name in names.value]


def _subject(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _builder(
    subject: x509.Name, key: ec.EllipticCurvePrivateKey, expiry: datetime, *, is_ca: bool
) -> x509.CertificateBuilder:
    usage = x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(datetime.now(UTC) - _CLOCK_SKEW)
        .not_valid_after(expiry)
        .add_extension(x509.BasicConstraints(is_ca, 0 if is_ca else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _key_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
