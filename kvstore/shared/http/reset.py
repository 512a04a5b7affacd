"""Closing a TCP connection with a reset."""

import asyncio
import contextlib
import socket
import struct


def reset_on_close(transport: asyncio.Transport, *, is_enabled: bool) -> None:
    """Choose whether closing the socket resets the connection, which the peer sees as an error."""
    connection = transport.get_extra_info("socket")
    if connection is not None:
        # The peer may have closed the connection already.
        with contextlib.suppress(OSError):
            linger = struct.pack("ii", is_enabled, 0)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
