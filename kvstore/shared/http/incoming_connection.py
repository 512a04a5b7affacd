"""An accepted connection, until its protocol takes over.

A TLS handshake costs the server more than the client, and an unfinished one holds a socket. So a
connection counts against the limit from its first packet, and the handshake has a timeout. A
failure is counted and logged without a traceback.
"""

import asyncio
import logging
import select
import socket
import ssl
import time
from collections.abc import Callable, Collection
from typing import Any, Final

from kvstore.shared.http.connection_limit import ConnectionLimit
from kvstore.shared.http.handshake_reader import HandshakeReader
from kvstore.shared.http.intake import Intake
from kvstore.shared.http.proxy_protocol import (
    HEADER_BYTES_MAX,
    ProxiedTransport,
    ProxyHeader,
    ProxyHeaderError,
    parse_header,
)
from kvstore.shared.http.tls.contexts import reason
from kvstore.shared.http.tls.server import IncomingTls
from kvstore.shared.http.tls.transport import HANDSHAKE_SECONDS_MAX, TlsTransport
from kvstore.util.cycles import drop_frames

log = logging.getLogger("kvstore.listener")

WARNING_INTERVAL_SECONDS: Final = 10.0
"""The minimum interval between log messages about PROXY headers."""
_TLS_HANDSHAKE: Final = b"\x16"
"""The first byte of a TLS handshake (RFC 8446 §5.1), which no HTTP request starts with."""
_UNTRUSTED: Final = "this port requires the PROXY protocol from an address in --trusted-proxies"


class IncomingConnection(asyncio.Protocol):
    """An accepted socket during the PROXY header, protocol detection and the TLS handshake.

    Args:
        new_protocol: Creates the protocol that takes over.
        connection_limit: The limit that has counted this connection.
        tls: The TLS settings, or None if the listener has no TLS.
        accepted: The socket.
        address: The client's address.
        has_plain: Whether plaintext connections are also accepted.
        proxy_from: Accepts the addresses that may send a PROXY header, if one is required.
        intake: Decides when to continue the TLS handshake. By default, it continues immediately.
    """

    _next_warning = 0.0

    def __init__(
        self,
        new_protocol: Callable[[], asyncio.Protocol],
        connection_limit: ConnectionLimit,
        tls: IncomingTls | None,
        accepted: socket.socket,
        address: str,
        *,
        has_plain: bool,
        proxy_from: Callable[[str], bool] | None = None,
        intake: Intake | None = None,
    ) -> None:
        self._new_protocol = new_protocol
        self._connection_limit = connection_limit
        self._tls = tls
        self._has_plain = has_plain
        self._proxy_from = proxy_from
        self._intake = intake
        self._header: ProxyHeader | None = None
        self._accepted = accepted
        self._address = address
        self._has_begun = False
        self._is_taken_over = False
        self._rejected: asyncio.Transport | None = None
        self._closed = asyncio.Event()

    async def open(self) -> None:
        """Wait until the protocol has taken over or the connection has closed."""
        self._has_begun = True
        self._accepted.setblocking(False)
        try:
            if self._proxy_from is not None or (self._tls is not None and self._has_plain):
                await self._read_preface()
            if self._tls is None:
                await self._connect(self)
            else:
                await self._handshake(self._tls)
        except ProxyHeaderError as error:
            if time.monotonic() >= IncomingConnection._next_warning:
                IncomingConnection._next_warning = time.monotonic() + WARNING_INTERVAL_SECONDS
                log.warning("rejected a connection from %s: %s", self._address, error)
        except OSError as error:
            is_tls = isinstance(error, ssl.SSLError) and not isinstance(error, ssl.SSLEOFError)
            self._connection_limit.count_failure(self._address, reason(error), is_tls=is_tls)
            drop_frames(error)
        finally:
            if not self._is_taken_over:
                self._connection_limit.release()

    async def _read_preface(self) -> None:
        """Read the PROXY header and detect TLS, as the listener requires.

        Raises:
            OSError: The header is invalid, or the data did not arrive in time.
        """
        try:
            async with asyncio.timeout(HANDSHAKE_SECONDS_MAX):
                if self._proxy_from is not None:
                    await self._read_proxy_header(self._proxy_from)
                is_either = self._tls is not None and self._has_plain
                if is_either and await self._peek(1) != _TLS_HANDSHAKE:
                    self._tls = None
        except BaseException:
            # There is no transport yet to close the socket.
            self._accepted.close()
            raise

    async def _read_proxy_header(self, is_trusted: Callable[[str], bool]) -> None:
        """Consume exactly the header, and leave the data behind it in the socket."""
        if not is_trusted(self._address):
            raise ProxyHeaderError(_UNTRUSTED)
        consumed = b""
        while data := await self._peek(HEADER_BYTES_MAX):
            header = parse_header(consumed + data)
            consumed += self._accepted.recv(header.size - len(consumed) if header else len(data))
            if header is not None:
                self._header = header
                self._address = header.client[0] if header.client else self._address
                return
        raise ConnectionResetError("the connection was closed before the end of the PROXY header")

    async def _peek(self, size: int) -> bytes:
        loop = asyncio.get_running_loop()
        readable = asyncio.Event()
        loop.add_reader(self._accepted, readable.set)
        try:
            await readable.wait()
        finally:
            loop.remove_reader(self._accepted)
        return self._accepted.recv(size, socket.MSG_PEEK)

    async def _connect(self, protocol: asyncio.Protocol) -> None:
        await asyncio.get_running_loop().connect_accepted_socket(lambda: protocol, self._accepted)

    async def _handshake(self, tls: IncomingTls) -> None:
        # After a stall, the accept queue is full of clients that gave up. Handshakes with them
        # would delay the others until they gave up too.
        if closed_by_peer([self._accepted]):
            self._accepted.close()
            raise ConnectionResetError("the connection was closed before the TLS handshake")
        self._connection_limit.handshakes_open += 1
        try:
            await self._establish(TlsTransport(self, tls.context(), None))
            if self._rejected is not None:
                # The connection counts until its TLS shutdown completes.
                await self._closed.wait()
        finally:
            self._connection_limit.handshakes_open -= 1
            if self._rejected is not None:
                self._rejected.abort()
                self._rejected = None

    async def _establish(self, transport: TlsTransport) -> None:
        if self._intake is None:
            await transport.establish(self._connect)
        else:
            reader = HandshakeReader(transport, self._intake, self._address)
            await transport.establish(lambda _: self._connect(reader), reader.has_input)

    def abandon(self, _: object) -> None:
        """Close the socket if the listener closed before ``open`` started."""
        if not self._has_begun:
            self._accepted.close()
            self._connection_limit.release()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Check the client's certificate, and hand over to the real protocol."""
        # uvloop's transports are not subclasses of asyncio's, so this cannot be checked.
        stream: Any = transport
        problem = "" if self._tls is None else self._tls.rejection_reason(stream)
        if problem:
            self._rejected = stream
            self._connection_limit.count_failure(self._address, problem, is_tls=True)
            stream.close()
            return
        self._is_taken_over = True
        successor = self._new_protocol()
        stream.set_protocol(successor)
        if self._header is not None:
            stream = ProxiedTransport(stream, self._header)
        successor.connection_made(stream)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002
        """Record that a rejected connection has closed."""
        self._closed.set()


def closed_by_peer(sockets: Collection[socket.socket]) -> list[socket.socket]:
    """Return the sockets whose clients have closed their side, even if their data is unread."""
    if not hasattr(select, "poll"):  # Windows
        return []
    poller = select.poll()
    # Only Linux has this event. Elsewhere, at least a reset is reported.
    event = getattr(select, "POLLRDHUP", select.POLLHUP)
    for each in sockets:
        poller.register(each, event)
    closed = dict(poller.poll(0))
    return [each for each in sockets if each.fileno() in closed]
