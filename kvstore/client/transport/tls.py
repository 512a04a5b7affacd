"""Client TLS settings."""

from pathlib import Path
lazy import ssl

import msgspec

from kvstore.file_advice import why_unreadable


class TlsError(ValueError):
    """A certificate or key file cannot be loaded."""


class Tls(msgspec.Struct, frozen=True, kw_only=True):
    """TLS settings for HTTPS endpoints.

    Attributes:
        ca_file: A PEM file of trusted CA certificates. Defaults to the system's CAs.
        cert_file: A PEM file with the client certificate and its chain, for mutual TLS.
        key_file: A PEM file with the client's private key.
        skip_verification: Accept any server certificate. Traffic is still encrypted, but the server
            can be impersonated.
    """

    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""
    skip_verification: bool = False

    def context(self) -> ssl.SSLContext:
        """Load the files into an SSL context.

        Raises:
            TlsError: A file is missing or invalid.
        """
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.set_alpn_protocols(["http/1.1"])
        # As in Go, trust any certificate in the CA file, even an intermediate one.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        if self.skip_verification:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        elif self.ca_file:
            self._load_cas(context)
        else:
            context.load_default_certs(ssl.Purpose.SERVER_AUTH)
        if self.cert_file or self.key_file:
            self._load_client_certificate(context)
        return context

    def _load_cas(self, context: ssl.SSLContext) -> None:
        _check_readable("the CA file", self.ca_file)
        try:
            context.load_verify_locations(self.ca_file)
        except (ssl.SSLError, OSError) as error:
            raise TlsError(f"the CA file {self.ca_file} contains no PEM certificate") from error

    def _load_client_certificate(self, context: ssl.SSLContext) -> None:
        if not self.cert_file or not self.key_file:
            raise TlsError("a client certificate and its key must be given together")
        _check_readable("the certificate", self.cert_file)
        _check_readable("the key", self.key_file)

        def reject_password() -> str:
            raise TlsError(f"the key {self.key_file} is encrypted; decrypt it with 'openssl pkey'")

        try:
            context.load_cert_chain(self.cert_file, self.key_file, password=reject_password)
        except (ssl.SSLError, OSError) as error:
            reason = getattr(error, "reason", None) or str(error)
            problem = (
                "do not match"
                if reason == "KEY_VALUES_MISMATCH"
                else f"are not valid PEM: {reason}"
            )
            raise TlsError(f"the files {self.cert_file} and {self.key_file} {problem}") from error


type TlsOption = Tls | ssl.SSLContext


def context_of(tls: TlsOption | None) -> ssl.SSLContext:
    """Return the context for HTTPS endpoints. An application's own context is used unchanged."""
    return tls if isinstance(tls, ssl.SSLContext) else (tls or Tls()).context()


def _check_readable(label: str, path: str) -> None:
    """Check that a file is readable, because OpenSSL does not report which one is missing."""
    try:
        with Path(path).open("rb"):
            pass
    except OSError as error:
        raise TlsError(f"cannot read {label} {path}: {why_unreadable(error)}") from error


# A lazy import is resolved per module, and cannot be resolved at exit. These checks are here so
# that a finalizer can use them: every TLS connection has passed through ``context_of``.


def is_encrypted(connection: object) -> bool:
    """Return whether a socket uses TLS."""
    return isinstance(connection, ssl.SSLSocket)


def is_waiting_for_data(error: OSError) -> bool:
    """Return whether a nonblocking TLS read failed only because no data has arrived."""
    return isinstance(error, ssl.SSLWantReadError)
