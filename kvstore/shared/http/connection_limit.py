"""The limit on open connections, which count from the moment they are accepted."""

import logging
from collections.abc import Callable
from typing import Final

log = logging.getLogger("kvstore.listener")

NEARLY_FULL_SHARE: Final = 0.75
"""Above this share of the limit, idle connections are closed."""
RESERVE_SHARE: Final = 0.05
"""The last part of the limit, which an overload must leave to other clients, such as operators."""
TOO_MANY_CONNECTIONS: Final = (
    b"HTTP/1.1 503 Service Unavailable\r\nContent-Type: text/plain\r\nContent-Length: 44\r\n"
    b"Retry-After: 1\r\nConnection: close\r\n\r\ntoo many connections; close some, and retry\n"
)
"""The rejection of servers whose errors are plain text."""


class ConnectionLimit:
    """Counts connections and rejects those beyond the limit.

    Args:
        connections_max: The maximum number of open connections.
        rejection: The response sent to a rejected plaintext client, or a function that returns it.

    Attributes:
        open: The number of open connections.
        rejected: The number of rejected connections.
        handshakes_open: TLS handshakes in progress, which count as open connections.
        handshakes_failed: The number of failed TLS handshakes.
    """

    silent_for = b""
    """A rejected request that contains these bytes is closed without a response."""

    def __init__(self, connections_max: int, rejection: bytes | Callable[[], bytes] = b"") -> None:
        self.connections_max = connections_max
        self._rejection = rejection
        self.open = 0
        self.rejected = 0
        self.handshakes_open = 0
        self.handshakes_failed = 0

    @property
    def rejection(self) -> bytes:
        """The response to send to a rejected plaintext client."""
        return self._rejection() if callable(self._rejection) else self._rejection

    @property
    def is_nearly_full(self) -> bool:
        """Whether idle connections should make room for new ones."""
        return self.open > NEARLY_FULL_SHARE * self.connections_max

    @property
    def has_only_reserve(self) -> bool:
        """Whether no slot is free, except for those of the reserve."""
        return self.open >= (1 - RESERVE_SHARE) * self.connections_max

    def take(self) -> bool:
        """Count a new connection, or return False if the limit is reached."""
        if self.open >= self.connections_max:
            self.rejected += 1
            return False
        self.open += 1
        return True

    def release(self) -> None:
        """Count a closed connection. Once it has a protocol, the protocol calls this."""
        self.open -= 1

    def count_failure(self, address: str, reason: str, *, is_tls: bool) -> None:  # noqa: ARG002
        """Count a connection that failed before it had a protocol.

        The reason is logged only at debug level, because non-TLS traffic on a public port would
        flood the log.

        Args:
            address: The client's address.
            reason: The reason.
            is_tls: Whether the TLS protocol failed, as opposed to the connection closing.
        """
        self.handshakes_failed += 1
        log.debug("TLS handshake with %s failed: %s", address, reason)
