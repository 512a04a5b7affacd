"""TLS for incoming connections."""

import asyncio
import datetime
import ssl
from collections.abc import Callable

from kvstore.shared.http.tls import hostnames
from kvstore.shared.http.tls.client_certificates import ClientCertificates
from kvstore.shared.http.tls.contexts import Watched
from kvstore.shared.http.tls.settings import TlsSettings


def wall_clock() -> float:
    """Return the Unix time, for certificate expiry."""
    return datetime.datetime.now(datetime.UTC).timestamp()


class IncomingTls:
    """A listener's TLS context and client checks.

    Args:
        contexts: The reloading context.
        settings: The allowed client certificates.
        expiries: Returns the expiry times of the files in the current context.
        clients: Records the certificates of allowed clients.
        count_rejected: Returns the number of replaced files that are not in effect.
    """

    def __init__(
        self,
        contexts: Watched[ssl.SSLContext],
        settings: TlsSettings,
        expiries: Callable[[], dict[str, float]] = dict,
        clients: ClientCertificates | None = None,
        count_rejected: Callable[[], int] = int,
    ) -> None:
        self.count_rejected = count_rejected
        self._clients = clients
        self._expiries = expiries
        self._contexts = contexts
        self._settings = settings

    def context(self) -> ssl.SSLContext:
        """Return the context for a new connection."""
        return self._contexts.current()

    def expiries(self) -> dict[str, float]:
        """Reload any replaced files, and return the Unix expiry time of each one in effect."""
        self._contexts.current()
        return self._expiries()

    def rejection_reason(self, transport: asyncio.BaseTransport) -> str:
        """Return why the client is not allowed, or record its certificate and return ""."""
        settings = self._settings
        certificate = transport.get_extra_info("peercert")
        problem = hostnames.mismatch(certificate, settings.allowed_names, settings.allowed_hosts)
        if not certificate:
            return problem
        expiry, now = ssl.cert_time_to_seconds(certificate["notAfter"]), wall_clock()
        if expiry < now:
            # OpenSSL does not reverify a client that resumes a TLS 1.2 session, for up to two
            # hours.
            return f"its certificate was valid until {certificate['notAfter']}"
        if self._clients is not None and not problem:
            self._clients.record(hostnames.common_name(certificate) or "", expiry, transport, now)
        return problem
