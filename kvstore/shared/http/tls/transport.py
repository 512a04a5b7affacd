"""A TLS transport on top of a plain one.

The event loops' own TLS layers allocate 256 KiB for every read. Depending on the allocator's state,
each of those maps and unmaps memory, which can double the cost of a small request. They also close
the connection without sending the alert that explains a failed handshake.
"""

import asyncio
import contextlib
import ssl
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Final

from kvstore.resolver import RESOLVER, STALE_SECONDS, connect_any
from kvstore.util.cycles import drop_frames
from kvstore.waiting import wait_done

HANDSHAKE_SECONDS_MAX: Final = 5.0
"""Enough for several round trips on a slow network."""
HANDSHAKE_TICKS: Final = 10
"""The timeout is counted in this many ticks, so that a stall of this process uses up only one."""
SHUTDOWN_SECONDS_MAX: Final = 10.0
"""How long a closed connection that has sent everything waits for the peer to close its side."""
STALL_SECONDS_MAX: Final = 60.0
"""How long a closed connection waits for the peer to read some of the remaining data."""

PLAIN_HTTP: Final = (
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n"
    b"This port requires HTTPS, but the request was plain HTTP. Use an https:// URL.\n"
)
"""The response to a plaintext request."""

_RECORD_BYTES: Final = 16 * 1024
"""The most plaintext in one record (RFC 8446 §5.1), so one read never leaves part of a record."""
_FLUSH_BYTES: Final = 64 * 1024
"""The output buffer never shrinks, so it is emptied at this size during a large write."""


class TlsTransport(asyncio.Transport, asyncio.Protocol):
    """The protocol of a plain transport, and the transport of the protocol that uses TLS.

    Args:
        protocol: Is connected when the handshake completes.
        context: The TLS context.
        server_hostname: The name that the server's certificate must match, or None on the server.
    """

    def __init__(
        self, protocol: asyncio.Protocol, context: ssl.SSLContext, server_hostname: str | None
    ) -> None:
        super().__init__()
        self._loop = asyncio.get_running_loop()
        self._protocol: Any = protocol
        self._plain: Any = None
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._ssl = context.wrap_bio(
            self._incoming, self._outgoing, server_hostname is None, server_hostname
        )
        self._info: dict[str, Any] = {"sslcontext": context, "ssl_object": self._ssl}
        self._handshake: asyncio.Future[OSError | None] = self._loop.create_future()
        self._is_established = False
        self._is_reading = False
        """Whether the connection is established, open and not paused."""
        self._is_closing = False
        self._has_peer_closed = False
        self._error: OSError | None = None
        self._shutdown_timer: asyncio.TimerHandle | None = None

    @property
    def is_established(self) -> bool:
        """Whether the handshake has succeeded."""
        return self._is_established

    async def establish(
        self,
        connect: Callable[[TlsTransport], Awaitable[object]],
        has_input: Callable[[], bool] | None = None,
    ) -> None:
        """Connect, and wait for the handshake.

        Args:
            connect: Creates a plain transport with the given protocol.
            has_input: Returns whether the peer's input waits on this side, which stops the timeout.

        Raises:
            OSError: The connection or the handshake failed or timed out.
        """
        try:
            await connect(self)
            ticks = 0
            while ticks < HANDSHAKE_TICKS and not self._handshake.done():
                tick_seconds = HANDSHAKE_SECONDS_MAX / HANDSHAKE_TICKS
                await wait_done([self._handshake], seconds=tick_seconds)
                if has_input is None or not has_input():
                    ticks += 1
        except BaseException:
            self.abort()
            raise
        if not self._handshake.done():
            self.abort()
            raise TimeoutError(f"the TLS handshake took more than {HANDSHAKE_SECONDS_MAX} seconds")
        if error := self._handshake.result():
            raise error

    # --- The protocol of the plain transport ------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the handshake."""
        self._plain = transport
        if self._is_closing:
            self._plain.abort()
        else:
            self._continue_handshake()

    def data_received(self, data: bytes) -> None:
        """Decrypt data, and pass it on as one chunk."""
        if self._is_reading:
            self._incoming.write(data)
            self._read()
        elif not self._is_closing:
            self._incoming.write(data)
            if not self._is_established:
                self._continue_handshake()

    def eof_received(self) -> None:
        """Treat the end of the stream as a close, because many peers omit ``close_notify``."""
        if self._is_established and not self._is_closing:
            self._protocol.eof_received()
            self.close()

    def connection_lost(self, exc: Exception | None) -> None:
        """Notify the protocol, or fail the handshake."""
        self._is_closing, self._is_reading = True, False
        if self._shutdown_timer is not None:
            self._shutdown_timer.cancel()
            self._shutdown_timer = None
        protocol, self._protocol = self._protocol, None
        if self._is_established:
            protocol.connection_lost(self._error or exc)
        elif not self._handshake.done():
            reason = "the connection was closed during the TLS handshake"
            self._handshake.set_result(self._error or ConnectionResetError(reason))

    def pause_writing(self) -> None:
        """Pass on backpressure."""
        if self._is_established:
            self._protocol.pause_writing()

    def resume_writing(self) -> None:
        """Pass on the end of backpressure."""
        if self._is_established:
            self._protocol.resume_writing()

    def _continue_handshake(self) -> None:
        try:
            self._ssl.do_handshake()
            self._info["peercert"] = self._ssl.getpeercert()
        except ssl.SSLWantReadError:
            self._flush()
            return
        except ssl.SSLError as error:
            if getattr(error, "reason", None) == "HTTP_REQUEST":
                self._outgoing.read()
                self._plain.write(PLAIN_HTTP)
            self._fail(error)
            return
        except ValueError as error:
            problem = f"cannot parse the peer's certificate: {error}"
            self._fail(ssl.SSLError(ssl.SSL_ERROR_SSL, problem))
            return
        self._flush()
        self._is_established = self._is_reading = True
        self._handshake.set_result(None)
        self._protocol.connection_made(self)
        self._read_pending()

    def _read_pending(self) -> None:
        if self._is_reading and (self._incoming.pending or self._has_peer_closed):
            self._read()

    def _read(self) -> None:
        records: list[bytes] = []
        failure = None
        try:
            while self._incoming.pending:
                record = self._ssl.read(_RECORD_BYTES)
                if not record:
                    self._has_peer_closed = True
                    break
                records.append(record)
        except ssl.SSLWantReadError:
            # The peer may be waiting for the response to a renegotiation request.
            self._flush()
        except ssl.SSLError as error:
            drop_frames(error)
            failure = error
        if records:
            self._protocol.data_received(b"".join(records))
        if failure is not None:
            self._fail(failure)
        elif self._has_peer_closed and self._is_reading:
            self.eof_received()
            self._plain.close()

    def _flush(self) -> None:
        if self._outgoing.pending and not self._plain.is_closing():
            self._plain.write(self._outgoing.read())

    def _fail(self, error: OSError) -> None:
        """Send the alert that OpenSSL has prepared, and drop the connection."""
        drop_frames(error)
        self._error = error
        if not self._is_closing:
            self._flush()
        self.abort()

    # --- The transport of the protocol ------------------------------------------------------------

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Encrypt and send data."""
        if self._is_closing or not data:
            return
        try:
            if len(data) <= _RECORD_BYTES:
                self._ssl.write(data)
                self._plain.write(self._outgoing.read())
            else:
                self._write_large(memoryview(data))
        except ssl.SSLError as error:
            self._fail(error)

    def _write_large(self, rest: memoryview) -> None:
        chunks = []
        while rest:
            rest = rest[self._ssl.write(rest[:_FLUSH_BYTES]) :]
            chunks.append(self._outgoing.read())
        self._plain.writelines(chunks)

    def writelines(self, list_of_data: Iterable[bytes | bytearray | memoryview]) -> None:
        """Encrypt and send several chunks of data."""
        self.write(b"".join(list_of_data))

    def close(self) -> None:
        """Send the remaining data and ``close_notify``, and wait for the peer to close.

        Input is discarded until then, because closing a socket with unread data would reset the
        connection and could destroy the last response.
        """
        if self.is_closing():
            return
        self._is_closing, self._is_reading = True, False
        self._incoming.read()
        with contextlib.suppress(ssl.SSLError):
            self._ssl.unwrap()
        self._flush()
        if not self._plain.is_closing():
            self._await_shutdown()
            self._plain.resume_reading()
            with contextlib.suppress(OSError):
                self._plain.write_eof()

    def _await_shutdown(self, unsent_before: int | None = None) -> None:
        """Abort the connection unless the peer is still reading, so a slow one gets everything."""
        unsent = self.get_write_buffer_size()
        if unsent_before is not None and unsent >= unsent_before:
            self.abort()
        else:
            seconds = STALL_SECONDS_MAX if unsent else SHUTDOWN_SECONDS_MAX
            self._shutdown_timer = self._loop.call_later(seconds, self._await_shutdown, unsent)

    def abort(self) -> None:
        """Close immediately, without ``close_notify``."""
        self._is_closing, self._is_reading = True, False
        if self._plain is not None and self._protocol is not None:
            self._plain.abort()

    def is_closing(self) -> bool:
        """Return whether the transport is closing or closed."""
        return self._is_closing or bool(self._plain.is_closing())

    def can_write_eof(self) -> bool:
        """Return False: TLS 1.2 has no half-close."""
        return False

    def is_reading(self) -> bool:
        """Return whether the protocol receives data."""
        return self._is_reading

    def pause_reading(self) -> None:
        """Stop passing data to the protocol."""
        if self._is_reading and not self._plain.is_closing():
            self._is_reading = False
            self._plain.pause_reading()

    def resume_reading(self) -> None:
        """Resume passing data to the protocol."""
        if not (self._is_reading or self.is_closing()):
            self._is_reading = True
            self._plain.resume_reading()
            if self._incoming.pending or self._has_peer_closed:
                self._loop.call_soon(self._read_pending)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return information about the TLS session or the plain transport."""
        return self._info[name] if name in self._info else self._plain.get_extra_info(name, default)

    def get_protocol(self) -> Any:
        """Return the protocol."""
        return self._protocol

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        """Replace the protocol."""
        self._protocol = protocol

    def get_write_buffer_size(self) -> int:
        """Return the number of unsent bytes."""
        return int(self._plain.get_write_buffer_size())

    def get_write_buffer_limits(self) -> Any:
        """Return the low and high watermarks of the write buffer."""
        return self._plain.get_write_buffer_limits()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Set the watermarks of the write buffer."""
        self._plain.set_write_buffer_limits(high, low)


async def create_connection[P: asyncio.Protocol](
    new_protocol: Callable[[], P],
    address: tuple[str, int] | str,
    context: ssl.SSLContext | None = None,
    server_hostname: str = "",
    *,
    seconds: float = STALE_SECONDS,
) -> P:
    """Connect a new protocol to a TCP address or a Unix socket.

    Args:
        new_protocol: Creates the protocol.
        address: A host and port, or the path of a Unix socket.
        context: The TLS context, or None for plaintext.
        server_hostname: The name that the certificate must match; defaults to the host.
        seconds: The caller's time limit. A slow lookup of a known name uses only a part of it.

    Raises:
        OSError: The connection or the TLS handshake failed.
    """
    loop = asyncio.get_running_loop()

    async def connect(first: asyncio.Protocol) -> None:
        if isinstance(address, str):
            await loop.create_unix_connection(lambda: first, address)
        else:
            name, port = address
            addresses = await RESOLVER.resolve_async(name, port, seconds)
            await connect_any(
                name, port, addresses, lambda ip: loop.create_connection(lambda: first, ip, port)
            )

    protocol = new_protocol()
    if context is None:
        await connect(protocol)
    else:
        host = "localhost" if isinstance(address, str) else address[0]
        await TlsTransport(protocol, context, server_hostname or host).establish(connect)
    return protocol
