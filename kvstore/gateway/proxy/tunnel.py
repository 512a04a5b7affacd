"""A connection that has switched to a protocol other than WebSocket."""


class Tunnel:
    """A stream whose messages the gateway cannot read, so it adds none when it closes it."""

    __slots__ = ()

    is_ending = False
    """Always false, because there is no closing handshake to wait for."""

    def forward(self, data: bytes) -> bytes:
        """Return the server's data unchanged."""
        return data
