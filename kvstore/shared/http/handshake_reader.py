"""The input of a TLS handshake, which goes through the intake.

Limiting the opens does not limit this work. A busy host may connect hundreds of sockets
first, and then send all of their handshakes together.
"""

import asyncio
from functools import partial
from typing import Any

from kvstore.shared.http.intake import Intake
from kvstore.shared.http.tls.transport import TlsTransport


class HandshakeReader(asyncio.Protocol):
    """The protocol of a plain transport until the handshake completes. See ``Reader``.

    Args:
        tls: Performs the handshake, and then takes over the plain transport.
        intake: Decides when to process input.
        address: The client's address.
    """

    def __init__(self, tls: TlsTransport, intake: Intake, address: str) -> None:
        self._tls = tls
        self._intake = intake
        self._plain: Any = None
        self._has_begun = False
        self.address = address

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the handshake."""
        self._plain = transport
        self._tls.connection_made(transport)

    def data_received(self, data: bytes) -> None:
        """Process input now or in a later pass."""
        if not self._intake.postpones_handshake(self, data):
            self.read(data, 0.0)

    def read(self, data: bytes, waited_seconds: float) -> None:  # noqa: ARG002
        """Continue the handshake, and hand over the connection once it is complete."""
        self._has_begun = True
        self._tls.data_received(data)
        if self._tls.is_established and not self._plain.is_closing():
            self._plain.set_protocol(self._tls)

    def has_input(self) -> bool:
        """Return whether the client's input waits in the intake."""
        return self._intake.has_input(self)

    def is_renewal(self, data: bytes) -> bool:  # noqa: ARG002
        """Return False, because the request is still encrypted."""
        return False

    def hold_input(self, *, is_held: bool) -> None:
        """Stop or continue reading from the socket."""
        if self._plain.is_closing():
            return
        if is_held:
            self._plain.pause_reading()
        else:
            self._plain.resume_reading()

    def eof_received(self) -> None:
        """Process waiting input, which may end with a request, unless the client gave up."""
        if self._has_begun:
            self._intake.on_eof(self)
        self._tls.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        """Drop waiting input, and fail the handshake."""
        self._intake.close(self, partial(self._tls.connection_lost, exc))

    def pause_writing(self) -> None:
        """Pass on backpressure."""
        self._tls.pause_writing()

    def resume_writing(self) -> None:
        """Pass on the end of backpressure."""
        self._tls.resume_writing()
