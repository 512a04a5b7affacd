"""OpenSSL contexts that are reloaded when their files change.

Each handshake first checks the files' metadata, so a replaced certificate, key, CA or CRL applies
to the next connection. ``last_valid.py`` decides which of the new files take effect.
"""

import logging
import os
import ssl
import stat
import time
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Any, Final, NoReturn

from kvstore.errors import ConfigError
from kvstore.file_advice import why_unreadable
from kvstore.shared.http.tls import hostnames, sni
from kvstore.shared.http.tls.settings import DEFAULT_TLS12, TLS12_SUITES, VERSIONS, TlsSettings

log = logging.getLogger("kvstore.http.tls")

FILE_BYTES_MAX: Final = 16 * 1024 * 1024
"""A misconfigured path may name anything, even a device."""

BUILD_RETRY_SECONDS: Final = 1.0
"""The retry interval for a context that could not be built. Each attempt takes milliseconds, and
clients can connect at any rate.
"""


class _ClientHandshake(ssl.SSLObject):
    """An SSL object that checks the server's name before any data is sent."""

    settings: TlsSettings

    def do_handshake(self) -> None:
        super().do_handshake()
        allowed_names, allowed_hosts = self.settings.allowed_names, self.settings.allowed_hosts
        try:
            problem = hostnames.mismatch(self.getpeercert(), allowed_names, allowed_hosts)
        except ValueError as error:
            problem = f"cannot parse the peer's certificate: {error}"
        if problem:
            raise ssl.SSLError(ssl.SSL_ERROR_SSL, problem)


class DialContext(ssl.SSLContext):
    """A client context that rejects servers whose names are not allowed."""

    settings: TlsSettings

    def wrap_bio(self, *args: Any, **kwargs: Any) -> ssl.SSLObject:
        """Create the SSL object for a connection."""
        self.sslobject_class = _ClientHandshake
        handshake = super().wrap_bio(*args, **kwargs)
        assert isinstance(handshake, _ClientHandshake)
        handshake.settings = self.settings
        return handshake


def server_context(settings: TlsSettings, *, allows_unused: bool = False) -> ssl.SSLContext:
    """Create the context for incoming connections.

    With several certificates, the first one serves the clients that request none of their names.
    Certificates for the same names with different key types share a context, in which OpenSSL picks
    the one that the client supports. A certificate that would never be selected is an error, or
    only a warning with ``allows_unused``.

    Raises:
        ConfigError: A file is missing or invalid. The message names the flag.
    """
    default = _server_context(settings, settings.cert_file, settings.key_file)
    if not settings.more_certificates:
        return default
    by_name: dict[str, ssl.SSLContext] = {}
    by_names: dict[frozenset[str], ssl.SSLContext] = {}
    seen: set[sni.Coverage] = set()
    for cert, key in ((settings.cert_file, settings.key_file), *settings.more_certificates):
        context = _server_context(settings, cert, key) if seen else default
        coverage = sni.coverage_of(cert, read_file("--cert-file", cert))
        if coverage.names in by_names and coverage not in seen:
            load_pair(by_names[coverage.names], settings, "cert-file", cert, key)
        elif seen and all(name in by_name for name in coverage.names):
            problem = (
                f"--cert-file {cert}: would never be selected, because it has no DNS name that an "
                "earlier certificate lacks; remove it or list it first"
            )
            if not allows_unused:
                raise ConfigError(problem)
            log.warning("%s", problem)
        else:
            by_names[coverage.names] = context
            for name in coverage.names:
                by_name.setdefault(name, context)
        seen.add(coverage)
    sni.select_by_name(default, by_name)
    return default


def _server_context(settings: TlsSettings, cert: str, key: str) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    _configure(context, settings)
    context.options |= ssl.OP_CIPHER_SERVER_PREFERENCE
    load_pair(context, settings, "cert-file", cert, key)
    if settings.port == "client":
        context.set_alpn_protocols(list(settings.alpn))
    if settings.trusted_ca_file:
        _trust(context, settings)
        optional = settings.is_certificate_optional
        context.verify_mode = ssl.CERT_OPTIONAL if optional else ssl.CERT_REQUIRED
        # A session ticket would skip the expiry and revocation checks.
        context.num_tickets = 0
        context.options |= ssl.OP_NO_TICKET
    return context


def dial_context(settings: TlsSettings) -> DialContext:
    """Create the context for outgoing connections.

    Raises:
        ConfigError: A file is missing or invalid. The message names the flag.
    """
    context = DialContext(ssl.PROTOCOL_TLS_CLIENT)
    context.settings = settings
    _configure(context, settings)
    if settings.self_signed and not settings.trusted_ca_file:
        # No CA signed the certificate, so this stops eavesdropping but not impersonation.
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    elif settings.trusted_ca_file:
        _trust(context, settings)
    else:
        context.load_default_certs(ssl.Purpose.SERVER_AUTH)
    if settings.dial_cert_file:
        cert, key = settings.dial_cert_file, settings.dial_key_file
        load_pair(context, settings, "client-cert-file", cert, key)
    elif settings.cert_file:
        load_pair(context, settings, "cert-file", settings.cert_file, settings.key_file)
    return context


def _configure(context: ssl.SSLContext, settings: TlsSettings) -> None:
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_COMPRESSION
    context.minimum_version = VERSIONS[settings.min_version]
    if settings.max_version:
        context.maximum_version = VERSIONS[settings.max_version]
    chosen = [TLS12_SUITES[name] for name in settings.cipher_suites if name in TLS12_SUITES]
    if settings.cipher_suites and not chosen:
        context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.set_ciphers(":".join(chosen) or DEFAULT_TLS12)


def _trust(context: ssl.SSLContext, settings: TlsSettings) -> None:
    load_authorities(context, settings.flag("trusted-ca-file"), settings.trusted_ca_file)
    # As in Go, trust every certificate in the file, including intermediate CAs.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if settings.crl_file:
        load_revocations(context, settings.flag("crl-file"), settings.crl_file)


def load_revocations(context: ssl.SSLContext, flag: str, path: str) -> None:
    """Make a context reject the certificates in a revocation list, or raise ``ConfigError``."""
    if b"-----BEGIN X509 CRL-----" not in read_file(flag, path):
        raise ConfigError(
            f"{flag} {path}: contains no PEM certificate revocation list; "
            "convert DER with 'openssl crl -inform DER -in FILE -out NEW'"
        )
    try:
        context.load_verify_locations(path)
    except ssl.SSLError as error:
        raise ConfigError(f"{flag} {path}: {reason(error)}") from error
    context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF


def load_authorities(context: ssl.SSLContext, flag: str, path: str) -> None:
    """Make a context trust the CAs in a file, or raise ``ConfigError``."""
    data = read_file(flag, path)
    try:
        context.load_verify_locations(cadata=data.decode("ascii", "ignore"))
    except (ssl.SSLError, ValueError) as error:
        raise ConfigError(
            f"{flag} {path}: contains no PEM certificate; expected the CA's certificate"
        ) from error


def load_pair(
    context: ssl.SSLContext, settings: TlsSettings, name: str, cert: str, key: str
) -> None:
    """Load the certificate of the option ``name`` and its key, or raise ``ConfigError``."""
    cert_flag = settings.flag(name)
    key_flag = settings.flag(name.replace("cert-file", "key-file"))
    if b"-----BEGIN CERTIFICATE-----" not in read_file(cert_flag, cert):
        raise ConfigError(f"{cert_flag} {cert}: contains no PEM certificate")
    if b"PRIVATE KEY-----" not in read_file(key_flag, key):
        raise ConfigError(f"{key_flag} {key}: contains no PEM private key")

    def reject() -> NoReturn:
        raise ConfigError(
            f"{key_flag} {key}: encrypted keys are not supported; "
            "decrypt it with 'openssl pkey -in FILE -out NEW'"
        )

    try:
        context.load_cert_chain(cert, key, password=reject)
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            problem = f"does not match {cert_flag} {cert}"
        else:
            problem = f"cannot be used with {cert_flag} {cert}: {reason(error)}"
        raise ConfigError(f"{key_flag} {key}: {problem}") from error
    except OSError as error:
        raise ConfigError(f"{key_flag} {key}: {error.strerror or error}") from error


def read_file(flag: str, path: str) -> bytes:
    """Read a PEM file, or raise a ConfigError that names its flag."""
    try:
        if stat.S_ISFIFO(os.stat(path).st_mode):
            # Opening a pipe would block until another process writes to it.
            raise ConfigError(
                f"{flag} {path}: is a pipe; use a regular file, which can be reloaded"
            )
        with Path(path).open("rb") as file:
            data = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise ConfigError(f"{flag} {path}: cannot be read: {why_unreadable(error)}") from error
    if len(data) > FILE_BYTES_MAX:
        raise ConfigError(f"{flag} {path}: larger than {FILE_BYTES_MAX} bytes")
    return data


def reason(error: BaseException) -> str:
    """Describe a handshake or file error briefly."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"the peer's certificate was rejected: {error.verify_message}"
    # OpenSSL's own errors have a reason such as HTTP_REQUEST, or the peer's TLSV1_ALERT_UNKNOWN_CA.
    code = getattr(error, "reason", None) if isinstance(error, ssl.SSLError) else None
    if code:
        return str(code).lower().replace("_", " ")
    return getattr(error, "strerror", None) or str(error) or type(error).__name__


class Watched[C: ssl.SSLContext]:
    """A context that is rebuilt when its files change.

    Args:
        build: Builds the context from the files, or raises ConfigError.
        files: The paths of the files, for the log.
        version: Returns a value that changes whenever ``build`` would load other contents.
        rejected: Returns the files whose previous contents ``build`` loads.

    Raises:
        ConfigError: The first build failed.
    """

    def __init__(
        self,
        build: Callable[[], C],
        files: tuple[str, ...],
        version: Callable[[], object],
        rejected: Callable[[], Collection[str]] = tuple,
    ) -> None:
        self._build = build
        self._files = files
        self._version = version
        self._rejected = rejected
        self._seen = version()
        self._failed: object = None
        self._retry_at = 0.0
        self._context = build()

    def current(self) -> C:
        """Return the context for a new connection, or the last valid one if the files are
        unusable.
        """
        seen = self._version()
        now = time.monotonic()
        if seen != self._seen and (seen != self._failed or now >= self._retry_at):
            self._retry_at = now + BUILD_RETRY_SECONDS
            try:
                self._context = self._build()
            except ConfigError as error:
                if self._failed != seen:
                    self._failed = seen
                    log.warning("keeping the previous TLS configuration: %s", error)
            else:
                self._seen = seen
                rejected = self._rejected()
                if loaded := [path for path in self._files if path not in rejected]:
                    log.info("reloaded %s", ", ".join(loaded))
        return self._context


def file_versions(paths: tuple[str, ...]) -> list[tuple[int, ...] | None]:
    """Return the file metadata that identifies the current contents."""
    versions: list[tuple[int, ...] | None] = []
    for path in paths:
        try:
            status = os.stat(path)
        except OSError:
            versions.append(None)
        else:
            # The change time also reveals corrected permissions.
            times = status.st_mtime_ns, status.st_ctime_ns
            versions.append((status.st_dev, status.st_ino, status.st_size, *times))
    return versions
