"""TLS for outgoing connections."""

import asyncio

from kvstore.shared.http.tls.contexts import DialContext, Watched, dial_context
from kvstore.shared.http.tls.last_valid import LastValidFiles
from kvstore.shared.http.tls.settings import TlsSettings


class OutgoingTls:
    """The client contexts for outgoing connections. Files are reloaded when they change.

    Args:
        settings: The trusted CAs and the client certificate.

    Raises:
        ConfigError: A file is missing or invalid. The message names the flag.
    """

    def __init__(self, settings: TlsSettings) -> None:
        self._settings = settings
        self._files = LastValidFiles(settings)
        self._contexts: dict[str, Watched[DialContext]] = {}
        """One context per ALPN protocol (RFC 7301)."""
        if settings.files:
            for protocol in ("http/1.1", "h2"):
                self._contexts[protocol] = self._watched(protocol)

    def _watched(self, protocol: str) -> Watched[DialContext]:
        def build() -> DialContext:
            with self._files.usable() as usable:
                context = dial_context(usable)
            context.set_alpn_protocols([protocol])
            return context

        return Watched(build, self._settings.files, self._files.version, self._files.rejected_paths)

    def count_rejected(self) -> int:
        """Return the number of replaced files that are not in effect."""
        return self._files.count_rejected()

    async def options(self, server_name: str, protocol: str) -> tuple[DialContext, str]:
        """Return the TLS arguments for ``create_connection``.

        Args:
            server_name: The host or address that the certificate must match.
            protocol: The ALPN protocol.
        """
        context = self._contexts.get(protocol)
        if context is None:
            # Loading the system's CAs takes as long as thousands of requests.
            context = await asyncio.to_thread(self._watched, protocol)
            self._contexts[protocol] = context
        return context.current(), server_name
