"""A startup hook that overloads a member without using the CPU: marked requests block its loop."""

import time

from kvstore.shared.http.server_connection import ServerConnection

_read = ServerConnection.read


def _read_slowly(connection: ServerConnection, data: bytes, waited_seconds: float) -> None:
    if b"X-Slow" in data:
        time.sleep(0.005)
    _read(connection, data, waited_seconds)


ServerConnection.read = _read_slowly  # type: ignore[method-assign,assignment]
