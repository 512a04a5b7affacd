"""Blocking connections and a bounded per-endpoint pool for the synchronous client."""

from __future__ import annotations

import contextlib
import select
import socket
import threading
import time
from collections.abc import Callable, Iterator
from typing import Final

from kvstore._lazy import ssl
from kvstore.client.transport.address import Address
from kvstore.client.transport.error_text import is_certificate_alert
from kvstore.client.transport.http1 import CHUNK_BYTES, HttpConnection
from kvstore.client.transport.liveness import CHECK_INTERVAL_SECONDS
from kvstore.client.transport.tls import TlsOption
from kvstore.resolver import RESOLVER, open_socket

CONNECT_SECONDS: Final = 2.0
TLS_ALERT_SECONDS: Final = 0.1
CONNECTIONS_MAX: Final = 32
"""The limit on concurrent requests per endpoint. Further requests wait."""


class BlockingConnection(HttpConnection):
    """A blocking HTTP connection.

    Attributes:
        socket: The underlying socket.
        on_silence: Called after each check interval in which a read receives no data. It aborts the
            read by raising ``OSError``.
    """

    def __init__(self, sock: socket.socket, host: str) -> None:
        super().__init__(host)
        self.socket = sock
        self.on_silence: Callable[[], None] | None = None
        self._until: float | None = None
        # If the socket were closed during a read, its descriptor could be reused.
        self._reading = threading.RLock()

    def _limit(self, seconds: float | None) -> contextlib.nullcontext[None]:
        self._until = None if seconds is None else time.monotonic() + seconds
        return contextlib.nullcontext()

    def _set_timeout(self) -> None:
        """Recompute the timeout, because the socket applies it to each call separately."""
        remaining = None if self._until is None else max(self._until - time.monotonic(), 0.001)
        self.socket.settimeout(remaining)

    async def _send(self, data: bytes) -> None:
        self._set_timeout()
        self.socket.sendall(data)

    async def _receive(self) -> bytes:
        while self.on_silence is not None and (
            self._until is None or self._until - time.monotonic() > CHECK_INTERVAL_SECONDS
        ):
            with contextlib.suppress(TimeoutError), self._reading:
                self.socket.settimeout(CHECK_INTERVAL_SECONDS)
                return self.socket.recv(CHUNK_BYTES)
            self.on_silence()
        with self._reading:
            self._set_timeout()
            return self.socket.recv(CHUNK_BYTES)

    def tls_alert(self) -> Exception | None:
        """Return the TLS alert that explains a failed send, if there is one."""
        if isinstance(self.socket, ssl.SSLSocket):
            self.socket.settimeout(TLS_ALERT_SECONDS)
            try:
                self.socket.recv(1)
            except (OSError, ValueError) as error:
                return error if is_certificate_alert(error) else None
        return None

    def close(self) -> None:
        """Close the connection, waking any thread that is reading from it."""
        with contextlib.suppress(OSError):
            # SSLSocket.shutdown disables encryption first, while another thread may be sending.
            socket.socket.shutdown(self.socket, socket.SHUT_RDWR)
        with self._reading:
            self.socket.close()


class Endpoint(Address):
    """A member's address and its thread-safe connection pool.

    Requests borrow pooled connections, and streams use dedicated ones. The lock guards only the
    bookkeeping and is never held during I/O.
    """

    def __init__(self, url: str, tls: TlsOption | None = None) -> None:
        super().__init__(url, tls)
        self.forget()

    def forget(self) -> None:
        """Reset the pool without closing its connections, which a forked parent still uses."""
        self._changed = threading.Condition(threading.Lock())
        self._idle: list[BlockingConnection] = []
        self._borrowed = 0
        self._closings = 0

    @contextlib.contextmanager
    def borrow(self, seconds: float) -> Iterator[BlockingConnection]:
        """Borrow a connection for one request. It is reused if the request succeeds.

        Raises:
            OSError: No connection is available; nothing was sent.
        """
        closings = self._closings
        connection = self._acquire_slot(seconds)
        is_reusable = False
        try:
            if connection is not None and not (
                self.is_current(connection.ip) and is_idle(connection.socket)
            ):
                connection.close()
                connection = None
            # A slow lookup continues in the background, while the next endpoint is tried.
            connection = connection or self.reconnect(min(seconds, CONNECT_SECONDS))
            yield connection
            is_reusable = connection.kept and not self.is_retired
        finally:
            with self._changed:
                self._borrowed -= 1
                self._changed.notify()
                is_reusable = is_reusable and closings == self._closings
                if connection is not None and is_reusable:
                    self._idle.append(connection)
            if connection is not None and not is_reusable:
                connection.close()

    def _acquire_slot(self, seconds: float) -> BlockingConnection | None:
        """Wait for a free slot, and return the most recently used idle connection, if any."""
        with self._changed:
            free = self._changed.wait_for(lambda: self._borrowed < CONNECTIONS_MAX, seconds)
            if not free:
                raise TimeoutError(f"all {CONNECTIONS_MAX} connections were busy")
            self._borrowed += 1
            return self._idle.pop() if self._idle else None

    def reconnect(self, seconds: float) -> BlockingConnection:
        """Open a new connection.

        Raises:
            OSError: Connecting failed.
        """
        addresses = RESOLVER.resolve(self.host, self.port, seconds, self.ip)
        timeout = min(seconds, CONNECT_SECONDS)
        sock, ip = open_socket(self.host, self.port, addresses, timeout, self.context)
        connection = BlockingConnection(sock, self.url.partition("://")[2].rstrip("/"))
        connection.ip = self.ip = ip
        return connection

    def close(self) -> None:
        """Close idle connections now, and busy ones when their requests finish."""
        with self._changed:
            self._closings += 1
            idle, self._idle = self._idle, []
        for connection in idle:
            connection.close()


def is_idle(sock: socket.socket) -> bool:
    """Return whether a pooled socket is idle. A readable socket was closed by the server.

    Without this check, a write on a long-closed connection would have an unknown outcome.
    """
    if not hasattr(select, "poll"):  # Windows
        return not select.select([sock], [], [], 0)[0]
    # Unlike select(), poll() supports descriptors above 1023.
    poller = select.poll()
    poller.register(sock, select.POLLIN)
    return not poller.poll(0)
