"""A connection that has switched to a protocol other than WebSocket."""


class Tunnel:
    """A stream whose messages the gateway cannot read, so it adds none when it closes it.

    Attributes:
        is_half_closed: Whether the client has stopped sending.
    """

    __slots__ = ("is_half_closed",)

    is_ending = False
    """Always false, because there is no closing handshake to wait for."""

    def __init__(self) -> None:
        self.is_half_closed = False

    def forward(self, data: bytes) -> bytes:
        """Return the server's data unchanged."""
        return data
