"""The certificate authority (CA) of a cluster that ``kvstore init`` created."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from kvstore.errors import ConfigError
from kvstore.shared.http.addresses import is_ip_address

CA_FILE: Final = "ca.pem"
CA_KEY_FILE: Final = "ca-key.pem"
NEXT_CA_FILE: Final = "ca-next.pem"
"""The certificate and key of the new CA, during the first step of a rotation."""
PREVIOUS_KEY_FILE: Final = "ca-previous-key.pem"
"""The old CA's key, which signs its revocation list until the rotation is finished."""
CRL_FILE: Final = "crl.pem"
CA_DAYS: Final = 3650
PEER_NAME: Final = "kvstore-peer"
"""The only Common Name that the peer port accepts."""
SERVER_NAME: Final = "kvstore-server"

_CA_NAME: Final = "kvstore CA"
_CLOCK_SKEW: Final = timedelta(hours=1)


class Authority:
    """A CA certificate, its private key, and the CA file that lists it.

    Attributes:
        name: The CA's subject.
        certificate_pem: The CA file, which has two CAs during a rotation.
    """

    def __init__(
        self, trusted: Sequence[x509.Certificate], key: ec.EllipticCurvePrivateKey
    ) -> None:
        own = [each for each in trusted if each.public_key() == key.public_key()]
        if not own:
            raise ValueError(f"{CA_KEY_FILE} is not the key of {CA_FILE}")
        self._certificate = own[0]
        self._trusted = list(dict.fromkeys(trusted))
        self._key = key
        self.name = own[0].subject.rfc4514_string()
        self.certificate_pem = _pem(self._trusted)
        self.key_pem = _key_pem(key)

    @classmethod
    def create(cls) -> Authority:
        """Generate a new CA."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = _subject(f"{_CA_NAME} {x509.random_serial_number() % 2**32:08x}")
        builder = _builder(name, key, datetime.now(UTC) + timedelta(CA_DAYS), is_ca=True)
        return cls([builder.issuer_name(name).sign(key, hashes.SHA256())], key)

    @classmethod
    def load(cls, directory: Path, *, allow_expired: bool = False) -> Authority:
        """Read the CA in a cluster's directory.

        Raises:
            ConfigError: The files are missing or invalid, or the CA has expired.
        """
        authority = cls._read([], directory / CA_FILE, directory / CA_KEY_FILE)
        if not allow_expired and authority.expiry(1) <= datetime.now(UTC):
            raise ConfigError(f"{directory / CA_FILE} has expired; run 'kvstore init rotate-ca'")
        return authority

    @classmethod
    def all_in(cls, directory: Path) -> list[Authority]:
        """Return the CAs whose keys are in a cluster's directory. A rotation has two."""
        current = cls.load(directory, allow_expired=True)
        authorities = [current]
        if (path := directory / NEXT_CA_FILE).exists():
            authorities.append(current.succeeded_by(path))
        if (path := directory / PREVIOUS_KEY_FILE).exists() and current.has_predecessor:
            authorities.append(cls._read([], directory / CA_FILE, path))
        return authorities

    @classmethod
    def _read(cls, trusted: Sequence[x509.Certificate], path: Path, key_path: Path) -> Authority:
        try:
            certificates = x509.load_pem_x509_certificates(path.read_bytes())
            key = serialization.load_pem_private_key(key_path.read_bytes(), None)
            if isinstance(key, ec.EllipticCurvePrivateKey):
                return cls([*trusted, *certificates], key)
        except (OSError, ValueError, TypeError) as error:
            raise ConfigError(
                f"cannot load the CA in {path.parent}: {error}; "
                f"pass the directory that 'kvstore init' created, and decrypt {key_path.name} if "
                "you have encrypted it"
            ) from error
        raise ConfigError(f"{key_path} is not the EC key of {CA_FILE}")

    def succeeded_by(self, path: Path) -> Authority:
        """Return the CA whose certificate and key are in a file. It also trusts this one."""
        return self._read(self._trusted, path, path)

    def without_predecessors(self) -> bytes:
        """Return the CA file without other generated CAs. Those that were added by hand stay."""
        return _pem(
            each
            for each in self._trusted
            if each == self._certificate or f"CN={_CA_NAME} " not in each.subject.rfc4514_string()
        )

    @property
    def has_predecessor(self) -> bool:
        """Whether the CA file lists another generated CA."""
        return self.without_predecessors() != self.certificate_pem

    def expiry(self, days: int) -> datetime:
        """Return when a certificate issued now expires, which is no later than the CA does."""
        return min(datetime.now(UTC) + timedelta(days), self._certificate.not_valid_after_utc)

    def issue(self, common_name: str, hosts: Sequence[str], days: int) -> bytes:
        """Return a new certificate and key as one PEM file, so that one rename replaces both.

        A certificate without hosts is for a client.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        uses = [ExtendedKeyUsageOID.SERVER_AUTH] if hosts else []
        if common_name == PEER_NAME or not hosts:
            uses.append(ExtendedKeyUsageOID.CLIENT_AUTH)
        names = [
            x509.IPAddress(ip_address(host)) if is_ip_address(host) else x509.DNSName(host)
            for host in dict.fromkeys(hosts)
        ]
        builder = (
            _builder(_subject(common_name), key, self.expiry(days), is_ca=False)
            .issuer_name(self._certificate.subject)
            .add_extension(self._key_identifier(), critical=False)
            .add_extension(x509.ExtendedKeyUsage(uses), critical=False)
        )
        if names:
            builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
        return _pem([builder.sign(self._key, hashes.SHA256())]) + _key_pem(key)

    def limited_to(self, constraints: x509.NameConstraints) -> x509.Certificate:
        """Return another certificate of this CA, which is valid only for some servers."""
        own = self._certificate
        return (
            _builder(own.subject, self._key, own.not_valid_after_utc, is_ca=True)
            .issuer_name(own.subject)
            .add_extension(constraints, critical=True)
            .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
            .sign(self._key, hashes.SHA256())
        )

    def revocation_list(self, revoked: Mapping[int, datetime]) -> x509.CertificateRevocationList:
        """Sign a list of serial numbers, each with the time of its revocation.

        Members reject every certificate while a list is not valid, so it is valid exactly as long
        as the CA, whatever their clocks say. Lists only grow, so the length is the CRL number.
        """
        entries = [
            x509.RevokedCertificateBuilder().serial_number(serial).revocation_date(time).build()
            for serial, time in sorted(revoked.items())
        ]
        return (
            x509.CertificateRevocationListBuilder(revoked_certificates=entries)
            .issuer_name(self._certificate.subject)
            .last_update(self._certificate.not_valid_before_utc)
            .next_update(self._certificate.not_valid_after_utc)
            .add_extension(self._key_identifier(), critical=False)
            .add_extension(x509.CRLNumber(len(entries)), critical=False)
            .sign(self._key, hashes.SHA256())
        )

    def _key_identifier(self) -> x509.AuthorityKeyIdentifier:
        return x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())

    def has_issued(self, path: Path) -> bool:
        """Return whether a file has a certificate from a CA in the CA file, even an expired one."""
        for authority in self._trusted:
            with suppress(ValueError, TypeError, InvalidSignature):
                certificate = x509.load_pem_x509_certificate(path.read_bytes())
                certificate.verify_directly_issued_by(authority)
                return True
        return False

    def hosts_of(self, path: Path) -> list[str]:
        """Return the hosts in a member's certificate, or raise ``ConfigError``."""
        extensions = self._issued(path, "member").extensions
        return [
            str(name.value)
            for each in extensions
            if isinstance(each.value, x509.SubjectAlternativeName)
            for name in each.value
        ]

    def name_of(self, path: Path) -> str:
        """Return the Common Name of a client's certificate, or raise ``ConfigError``."""
        [name] = self._issued(path, "client").subject.get_attributes_for_oid(NameOID.COMMON_NAME)
        return str(name.value)

    def _issued(self, path: Path, holder: str) -> x509.Certificate:
        if not self.has_issued(path):
            raise ConfigError(
                f"{path} is not a {holder} certificate from this CA; if the {holder} was removed, "
                "delete its folder"
            )
        return x509.load_pem_x509_certificate(path.read_bytes())


def certificates_in(path: Path) -> list[x509.Certificate]:
    """Return the certificates in a file, or none if it is missing or invalid."""
    try:
        return x509.load_pem_x509_certificates(path.read_bytes())
    except FileNotFoundError, NotADirectoryError, ValueError:
        return []


def lifetime_days(certificate: x509.Certificate) -> int:
    """Return the number of days for which a certificate was issued."""
    lifetime = certificate.not_valid_after_utc - certificate.not_valid_before_utc - _CLOCK_SKEW
    return max(1, round(lifetime / timedelta(1)))


def _pem(certificates: Iterable[x509.Certificate]) -> bytes:
    return b"".join(each.public_bytes(serialization.Encoding.PEM) for each in certificates)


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
