"""The new clients that have yet to respond to the server's first frame.

Such clients are overloaded themselves, and more of them would time out. So further connections wait
while too many responses are owed. One host must not stall the others: its handshakes hold back its
own connections, and count only once against everyone else's.
"""

from collections.abc import Callable
from math import inf
from typing import Final

HANDSHAKES_MAX: Final = 64
"""The limit on one address's unfinished handshakes, and on the addresses that have any."""
HANDSHAKE_SECONDS_MAX: Final = 2.0
"""An unfinished handshake counts for this long."""
RECHECK_SECONDS: Final = 0.01
"""A full window is taken to stay full for this long, because a check visits every handshake."""


class HandshakeWindow:
    """Unfinished handshakes by client address. It reads no clock."""

    def __init__(self) -> None:
        self._by_address: dict[str, dict[object, tuple[float, Callable[[], bool]]]] = {}
        """When each connection's handshake stops counting, and a test of whether it has ended.

        Ended handshakes are removed when a limit is reached. No address has an empty entry.
        """
        self._full_until = -inf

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

    def is_full(self, now: float) -> bool:
        """Return whether every new connection must wait."""
        if len(self._by_address) < HANDSHAKES_MAX:
            return False
        if now >= self._full_until:
            # The oldest handshakes come first, and are the likeliest to have ended.
            for address in list(self._by_address):
                if not self._owes(address, 1, now) and len(self._by_address) < HANDSHAKES_MAX:
                    return False
            self._full_until = now + RECHECK_SECONDS
        return True

    def is_full_for(self, address: str, now: float) -> bool:
        """Return whether new connections from an address must wait for its earlier ones."""
        if len(self._by_address.get(address, ())) < HANDSHAKES_MAX:
            return False
        return self._owes(address, HANDSHAKES_MAX, now)

    def _owes(self, address: str, count: int, now: float) -> bool:
        """Return whether an address has ``count`` unfinished handshakes, and drop ended ones."""
        for connection, (until, has_ended) in list(self._by_address[address].items()):
            if now >= until or has_ended():
                self.remove(address, connection)
            elif (count := count - 1) == 0:
                return True
        return False
