"""Many REST clients that wait for a change, each on its own connection."""

import selectors
import socket
import struct
import time
from typing import Final
from urllib.parse import urlsplit

from bench.figures import BenchError
from bench.http_api import HttpApi, Request

CONNECT_BATCH: Final = 100
"""Connections opened before waiting for the member, so that its accept queue cannot overflow."""
SECONDS_MAX: Final = 60.0
READ_BYTES: Final = 1 << 16
_OK: Final = b"HTTP/1.1 200 "
_RESET_ON_CLOSE: Final = struct.pack("ii", 1, 0)
"""Avoids TIME_WAIT, which would exhaust the local ports after two runs."""


class Waiters:
    """A group of connections to one member."""

    def __init__(self) -> None:
        self._received: dict[socket.socket, bytes] = {}
        self._selector = selectors.DefaultSelector()

    def connect(self, url: str, target: str, count: int, ping: str = "/v1/revisions") -> None:
        """Open ``count`` connections and send a GET on each, waiting for ``ping`` in between."""
        address = urlsplit(url)
        for number in range(1, count + 1):
            connection = socket.create_connection((address.hostname, address.port), SECONDS_MAX)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            self.add(connection)
            connection.sendall(
                f"GET {target} HTTP/1.1\r\nHost: {address.netloc}\r\n"
                f"traceparent: 00-{number:032x}-{number:016x}-00\r\n\r\n".encode()
            )
            if number % CONNECT_BATCH == 0:
                HttpApi(url).send(Request("GET", ping))

    def add(self, connection: socket.socket) -> None:
        """Take ownership of a connection."""
        connection.setblocking(False)
        self._received[connection] = b""
        self._selector.register(connection, selectors.EVENT_READ)

    def receive(self, marker: bytes, seconds: float = SECONDS_MAX) -> None:
        """Wait until every connection has received ``marker`` in a response with status 200.

        Raises:
            BenchError: A response has another status, a connection closed, or the timeout expired.
        """
        deadline = time.monotonic() + seconds
        while waiting := len(self._selector.get_map()):
            ready = self._selector.select(deadline - time.monotonic())
            if not ready:
                raise BenchError(f"{waiting} clients were not notified within {seconds:.0f} s")
            for key, _ in ready:
                assert isinstance(key.fileobj, socket.socket), "only sockets are registered"
                self._read(key.fileobj, marker)

    def _read(self, connection: socket.socket, marker: bytes) -> None:
        data = connection.recv(READ_BYTES)
        if not data:
            raise BenchError("the member closed the connection of a waiting client")
        data = self._received[connection] + data
        if not _OK.startswith(data[: len(_OK)]):
            raise BenchError(f"a waiting client received {data[:500]!r}")
        if marker in data:
            self._selector.unregister(connection)
        # Keep only the status and the bytes that may begin the marker.
        self._received[connection] = data[: len(_OK)] + data[len(_OK) :][-len(marker) :]

    def close(self) -> None:
        """Close all connections."""
        self._selector.close()
        for connection in self._received:
            connection.close()
