"""The new clients that have yet to respond to the server's first frame.

Their host is overloaded itself, and more of its clients would time out. So its further connections
wait while it owes too many responses. Other hosts are not delayed.
"""

from collections.abc import Callable
from typing import Final

HANDSHAKES_MAX: Final = 64
"""The limit on one address's unfinished handshakes."""
HANDSHAKE_SECONDS_MAX: Final = 2.0
"""An unfinished handshake counts for this long."""


class HandshakeWindow:
    """Unfinished handshakes by client address. It reads no clock."""

    def __init__(self) -> None:
        self._by_address: dict[str, dict[object, tuple[float, Callable[[], bool]]]] = {}
        """When each connection's handshake stops counting, and a test of whether it has ended.

        Ended handshakes are removed when the limit is reached. No address has an empty entry.
        """

    def add(
        self, address: str, connection: object, has_ended: Callable[[], bool], now: float
    ) -> None:
        """Count a connection's handshake until ``has_ended``."""
        handshakes = self._by_address.setdefault(address, {})
        handshakes[connection] = (now + HANDSHAKE_SECONDS_MAX, has_ended)

    def remove(self, address: str, connection: object) -> None:
        """Stop counting a connection's handshake, if it is counted."""
        handshakes = self._by_address.get(address, {})
        if connection in handshakes:
            del handshakes[connection]
            if not handshakes:
                del self._by_address[address]

    def is_full_for(self, address: str, now: float) -> bool:
        """Return whether new connections from an address must wait for its earlier ones."""
        handshakes = self._by_address.get(address, {})
        if len(handshakes) >= HANDSHAKES_MAX:
            for connection, (until, has_ended) in list(handshakes.items()):
                if now >= until or has_ended():
                    self.remove(address, connection)
        return len(handshakes) >= HANDSHAKES_MAX
