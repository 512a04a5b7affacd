"""A blocking HTTP connection that uses this process's resolver."""

import http.client
import ssl

from kvstore.resolver import RESOLVER, open_socket


class BlockingHttpConnection(http.client.HTTPConnection):
    """An HTTP connection, or an HTTPS connection if it has a TLS context."""

    def __init__(
        self, host: str, port: int | None, seconds: float, context: ssl.SSLContext | None = None
    ) -> None:
        self.default_port = http.client.HTTPS_PORT if context else http.client.HTTP_PORT
        super().__init__(host, port or self.default_port, seconds)
        self._seconds = seconds
        self._tls = context
        self._address = ""

    def connect(self) -> None:
        """Connect to the first address that works."""
        addresses = RESOLVER.resolve(self.host, self.port, self._seconds)
        self.sock, self._address = open_socket(
            self.host, self.port, addresses, self._seconds, self._tls
        )

    def close_if_moved(self) -> None:
        """Close the connection if its host name now has other addresses."""
        if RESOLVER.has_moved(self.host, self._address):
            self.close()

    def fail(self) -> None:
        """Close the connection, and try another address first next time."""
        RESOLVER.report_failure(self.host, self.port, self._address)
        self.close()
