"""A member's TLS configuration for listening and for dialing peers."""

import datetime
import logging
import ssl
import warnings
from collections.abc import Sequence
from pathlib import Path
from typing import Final

lazy from cryptography import x509

from kvstore.shared.http.addresses import is_https
from kvstore.shared.http.tls.client_certificates import ClientCertificates
from kvstore.shared.http.tls.contexts import (
    DialContext,
    Watched,
    dial_context,
    server_context,
)
from kvstore.shared.http.tls.expiry import (
    authorities_by_flag,
    expiries_by_file,
    expiries_by_flag,
    revocation_lists_in,
    revocations_by_issuer,
)
from kvstore.shared.http.tls.last_valid import LastValidFiles
from kvstore.shared.http.tls.self_check import check_handshake
from kvstore.shared.http.tls.server import IncomingTls
from kvstore.shared.http.tls.settings import TlsSettings
from kvstore.util.revocations import GENERATED_CA, Revocations

log = logging.getLogger("kvstore.http.tls")

EXPIRY_WARNING_PERIOD: Final = datetime.timedelta(days=14)
EXPIRIES_LOGGED_MAX: Final = 8
"""A system CA bundle may contain many expiring certificates."""
NAME_CHARACTERS_MAX: Final = 256


class Port:
    """The TLS contexts of a member's client or peer port.

    Args:
        settings: The port's settings.
        urls: Its listen and advertise URLs.
        clients: Records the certificates that clients present.

    Raises:
        ConfigError: A file needed for listening is missing or invalid.
    """

    def __init__(
        self, settings: TlsSettings, urls: Sequence[str], clients: ClientCertificates | None = None
    ) -> None:
        self._settings = settings
        self._dial: Watched[DialContext] | None = None
        self._listen: Watched[ssl.SSLContext] | None = None
        self._files = LastValidFiles(settings)
        self._ends: dict[str, float] = {}
        self._ends_by_file: dict[str, float] = {}
        self.authorities: dict[str, tuple[str, ...]] = {}
        """The CAs in, or the issuer of, each flag's file, as of ``certificate_expiries``."""
        self.revocations: dict[str, Revocations] = {}
        """Each CA's revocation list, as of ``certificate_expiries``."""
        self.dropped_serials: dict[str, frozenset[int]] = {}
        """The serial numbers that only an earlier list of each generated CA had."""
        self.unreachable_hosts: list[str] = []
        """The hosts for which ``self_check`` has failed."""
        self.client_certificates = clients
        if any(is_https(url) for url in urls):
            self._listen = Watched(
                self._build, settings.files, self._files.version, self._files.rejected_paths
            )

    def _build(self) -> ssl.SSLContext:
        with self._files.usable() as usable:
            context = server_context(usable, allows_unused=self._listen is not None)
            self._ends = expiries_by_flag(usable)
            self.authorities = authorities_by_flag(usable)
            if usable.crl_file:
                self._update_revocations(revocations_by_issuer(usable.crl_file))
            self._ends_by_file = expiries_by_file(self._settings, usable)
        _log_certificates(self._settings, self._files.rejected_paths())
        return context

    def _update_revocations(self, lists: dict[str, Revocations]) -> None:
        dropped = {}
        for issuer, old in self.revocations.items():
            if issuer not in lists or not issuer.startswith(GENERATED_CA):
                continue
            known = old.serials.union(self.dropped_serials.get(issuer, ()))
            if serials := known - lists[issuer].serials:
                dropped[issuer] = serials
                log.warning(
                    "%s lacks %d of the earlier revocations, so those certificates work again; "
                    "run 'kvstore doctor'",
                    self._settings.crl_file,
                    len(serials),
                )
        self.revocations, self.dropped_serials = lists, dropped
        if self.client_certificates is not None:
            self.client_certificates.forget_revoked(lists)

    def certificate_expiries(self) -> dict[str, float]:
        """Return the Unix expiry time of the active certificates, by flag."""
        if self._listen is not None:
            # Reload replaced files now, instead of at the next connection.
            self._listen.current()
        return self._ends

    def check_files(self) -> None:
        """Raise ``ConfigError`` if a new process could not load the files, or work with them."""
        if self._settings.self_signed:
            # A start generates these files again.
            return
        if self._listen is not None:
            server_context(self._settings, allows_unused=False)
        if self._dial is not None:
            dial_context(self._settings)
        if self._listen is not None or self._dial is not None:
            self._files.check()

    def incoming(self) -> IncomingTls:
        """Return the TLS settings for a listener."""
        assert self._listen is not None, "the port was created without an https URL"
        clients = self.client_certificates
        return IncomingTls(
            self._listen,
            self._settings,
            lambda: self._ends_by_file,
            clients,
            self._files.count_rejected,
        )

    def serve_clients_at(self, hosts: Sequence[str], peer_ca_file: str) -> None:
        """Require of renewed certificates that clients can still verify them for these hosts."""
        self._files.client_hosts = tuple(dict.fromkeys(hosts))
        self._files.peer_ca_file = peer_ca_file

    def self_check(self, hosts: Sequence[str]) -> None:
        """Log the TLS errors that other members will hit when they connect to this one.

        Renewed certificates get the same check.
        """
        if self._listen is None:
            return
        self._files.peer_hosts = tuple(dict.fromkeys(hosts))
        server, dial = self._listen.current(), self.dial_context()
        for host in self._files.peer_hosts:
            problem = check_handshake(server, dial, host)
            if problem:
                self.unreachable_hosts.append(host)
                log.error(
                    "other members will fail to connect to this one; check %s, %s and the host "
                    "%s: %s",
                    self._settings.flag("cert-file"),
                    self._settings.flag("trusted-ca-file"),
                    host,
                    problem,
                )

    def dial_context(self) -> DialContext:
        """Return the context for dialing an https peer.

        Raises:
            ConfigError: A file is invalid. A member that does not listen on https reads them here
                for the first time.
        """
        if self._dial is None:
            self._dial = Watched(
                self._build_dial,
                self._settings.files,
                self._files.version,
                self._files.rejected_paths,
            )
        return self._dial.current()

    def _build_dial(self) -> DialContext:
        with self._files.usable() as usable:
            return dial_context(usable)


def _log_certificates(settings: TlsSettings, rejected: Sequence[str]) -> None:
    now = datetime.datetime.now(datetime.UTC)
    for path, describe in (
        (settings.cert_file, _log_own),
        *((cert, _log_own) for cert, _ in settings.more_certificates),
        (settings.dial_cert_file, _log_own),
        (settings.trusted_ca_file, _log_authorities),
        (settings.crl_file, _log_crls),
    ):
        if not path or path in rejected:
            continue
        try:
            # The library warns about empty or overlong names, which are logged anyway.
            with warnings.catch_warnings(action="ignore"):
                describe(path, Path(path).read_bytes(), now, soon=not settings.self_signed)
        except (OSError, ValueError, TypeError) as error:
            # OpenSSL accepted the file, but cryptography rejects the names that some older CAs
            # write.
            log.debug("cannot inspect %s: %s", path, error)


def _log_own(path: str, data: bytes, now: datetime.datetime, *, soon: bool) -> None:
    certificate = x509.load_pem_x509_certificate(data)
    left = certificate.not_valid_after_utc - now
    level, message = logging.INFO, "is valid until"
    if left < datetime.timedelta():
        level, message = logging.ERROR, "has expired; it was valid until"
    elif certificate.not_valid_before_utc > now:
        level, message = logging.ERROR, "is not valid yet (check the clock); it expires"
    elif left < EXPIRY_WARNING_PERIOD and soon:
        level, message = logging.WARNING, "must be replaced soon: it is valid until"
    _log(
        level, path, certificate.subject.rfc4514_string(), message, certificate.not_valid_after_utc
    )


def _log_authorities(path: str, data: bytes, now: datetime.datetime, *, soon: bool) -> None:
    ending = [
        each
        for each in x509.load_pem_x509_certificates(data)
        if each.not_valid_after_utc - now < EXPIRY_WARNING_PERIOD
    ]
    for each in ending[:EXPIRIES_LOGGED_MAX]:
        level, message = logging.WARNING, "is a CA that must be replaced soon: it is valid until"
        if each.not_valid_after_utc < now:
            level, message = (
                logging.ERROR,
                "is a CA that has expired; it was valid until",
            )
        elif not soon:
            continue
        _log(level, path, each.subject.rfc4514_string(), message, each.not_valid_after_utc)


def _log_crls(
    path: str,
    data: bytes,
    now: datetime.datetime,
    *,
    soon: bool,  # noqa: ARG001
) -> None:
    lists = revocation_lists_in(data)
    # CRLs last only days or weeks, so an upcoming expiry is normal.
    expired = [each for each in lists if each.next_update_utc and each.next_update_utc < now]
    for each in expired[:EXPIRIES_LOGGED_MAX]:
        assert each.next_update_utc is not None
        message = "is an expired CRL, which rejects all certificates; it was valid until"
        _log(logging.ERROR, path, each.issuer.rfc4514_string(), message, each.next_update_utc)


def _log(level: int, path: str, name: str, message: str, end: datetime.datetime) -> None:
    # A name can contain anything that its CA allowed, including newlines.
    printable = "".join(each if each.isprintable() else "?" for each in name[:NAME_CHARACTERS_MAX])
    shown = printable or "a subject without a name"
    until = end.isoformat(sep=" ", timespec="minutes")
    log.log(level, "%s (%s) %s %s", path, shown, message, until)
