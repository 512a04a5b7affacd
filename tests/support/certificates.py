"""A certificate authority for tests."""

import datetime
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from kvstore.client import Tls

HOSTS: Final = ("localhost", "127.0.0.1")
DAY: Final = datetime.timedelta(days=1)


class Authority:
    """Issues and revokes certificates, and writes them to files.

    Args:
        directory: The output directory.
        name: The base name of the CA's own files.
    """

    def __init__(self, directory: Path, name: str = "ca") -> None:
        self._directory = directory
        self._ca = trustme.CA()
        self.file = str(directory / f"{name}.pem")
        self._ca.cert_pem.write_to_path(self.file)
        self._own = x509.load_pem_x509_certificate(self._ca.cert_pem.bytes())
        self._key: Any = serialization.load_pem_private_key(self._ca.private_key_pem.bytes(), None)

    def _write(self, name: str, cert: bytes, key: bytes) -> tuple[str, str]:
        files = self._directory / f"{name}.pem", self._directory / f"{name}-key.pem"
        files[0].write_bytes(cert)
        files[1].write_bytes(key)
        return str(files[0]), str(files[1])

    def pair(
        self,
        name: str,
        common_name: str = "",
        hosts: Sequence[str] = HOSTS,
        ends: datetime.datetime | None = None,
    ) -> tuple[str, str]:
        """Write a new certificate and key, valid for servers and clients, under this name."""
        made = self._ca.issue_cert(*hosts, common_name=common_name or name, not_after=ends)
        chain = b"".join(part.bytes() for part in made.cert_chain_pems)
        return self._write(name, chain, made.private_key_pem.bytes())

    def pair_for(
        self, name: str, purpose: x509.ObjectIdentifier, begins: datetime.datetime | None = None
    ) -> tuple[str, str]:
        """Like ``pair``, but for one purpose, and valid from yesterday or from ``begins``."""
        hosts = x509.SubjectAlternativeName([x509.DNSName(HOSTS[0])])
        return self._sign(name, [hosts, x509.ExtendedKeyUsage([purpose])], begins)

    def pair_with_raw_names(self, name: str, alternatives: bytes) -> tuple[str, str]:
        """Like ``pair``, but with raw DER subject alternative names, which may be malformed."""
        oid = x509.SubjectAlternativeName.oid
        return self._sign(name, [x509.UnrecognizedExtension(oid, alternatives)])

    def _sign(
        self,
        name: str,
        extensions: Sequence[x509.ExtensionType],
        begins: datetime.datetime | None = None,
    ) -> tuple[str, str]:
        now = datetime.datetime.now(datetime.UTC)
        key = ec.generate_private_key(ec.SECP256R1())
        builder = (
            x509.CertificateBuilder()
            .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)]))
            .issuer_name(self._own.subject)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(begins or now - DAY)
            .not_valid_after(now + DAY)
        )
        for extension in extensions:
            builder = builder.add_extension(extension, critical=False)
        pem = serialization.Encoding.PEM
        secret = key.private_bytes(
            pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        return self._write(name, builder.sign(self._key, hashes.SHA256()).public_bytes(pem), secret)

    def client(self, name: str, **more: datetime.datetime) -> Tls:
        """Return the TLS settings of a client with its own certificate."""
        cert, key = self.pair(name, **more)  # type: ignore[arg-type]
        return Tls(ca_file=self.file, cert_file=cert, key_file=key)

    def revoke(self, *certs: str, ends: datetime.datetime | None = None) -> str:
        """Write a CRL of exactly these certificates, valid for a day or until ``ends``."""
        now = datetime.datetime.now(datetime.UTC)
        builder = (
            x509.CertificateRevocationListBuilder()
            .issuer_name(self._own.subject)
            .last_update(now - DAY)
            .next_update(ends or now + DAY)
        )
        for cert in certs:
            serial = x509.load_pem_x509_certificate(Path(cert).read_bytes()).serial_number
            revoked = x509.RevokedCertificateBuilder().serial_number(serial)
            builder = builder.add_revoked_certificate(revoked.revocation_date(now - DAY).build())
        signed = builder.sign(self._key, hashes.SHA256())
        path = self._directory / "crl.pem"
        path.write_bytes(signed.public_bytes(serialization.Encoding.PEM))
        return str(path)
