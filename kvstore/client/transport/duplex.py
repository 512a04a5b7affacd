"""A duplex connection and a signal for the synchronous client."""

import contextlib
import selectors
import socket
import threading
import time
from collections import deque
from typing import Final
lazy import ssl

CHUNK_BYTES: Final = 64 * 1024


class BlockingDuplex:
    """A socket that one thread reads while others send.

    Only the reader touches the socket, because OpenSSL does not allow concurrent use of a
    connection. Other threads queue their data and wake the reader.
    """

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock
        self._woken, self._waker = socket.socketpair()
        self._selector = selectors.DefaultSelector()
        for each in (sock, self._woken, self._waker):
            each.setblocking(False)
        self._selector.register(sock, selectors.EVENT_READ)
        self._selector.register(self._woken, selectors.EVENT_READ)
        self._posted: deque[bytes] = deque()
        self._unsent = b""
        self._hung_up = False

    def post(self, data: bytes) -> None:
        """Queue data for sending, without blocking."""
        self._posted.append(data)
        self._wake()

    def shutdown(self) -> None:
        """Shut down the connection and wake the reader."""
        self._hung_up = True
        self._wake()

    def _wake(self) -> None:
        # If the buffer is full, a wakeup is pending. If the socket is closed, the reader is gone.
        with contextlib.suppress(OSError):
            self._waker.send(b"\0")

    async def receive(self, seconds: float) -> bytes | None:
        """Return the next bytes, empty bytes at end of stream, or None on timeout."""
        until = time.monotonic() + seconds
        while not self._hung_up:
            events = selectors.EVENT_READ | self._send()
            try:
                return self._socket.recv(CHUNK_BYTES)
            except BlockingIOError, ssl.SSLWantReadError:
                pass
            except ssl.SSLWantWriteError:
                events |= selectors.EVENT_WRITE
            self._selector.modify(self._socket, events)
            if not self._selector.select(max(until - time.monotonic(), 0)):
                return None
            with contextlib.suppress(BlockingIOError):
                self._woken.recv(CHUNK_BYTES)
        return b""

    def _send(self) -> int:
        """Send as much as possible, and return the selector event needed to send more."""
        while self._unsent or self._posted:
            # After a partial write, OpenSSL requires a retry with the same bytes.
            self._unsent = self._unsent or self._posted.popleft()
            try:
                sent = self._socket.send(self._unsent)
            except BlockingIOError, ssl.SSLWantWriteError:
                return selectors.EVENT_WRITE
            except ssl.SSLWantReadError:
                return 0
            self._unsent = self._unsent[sent:]
        return 0

    def close(self) -> None:
        """Close the sockets and the selector."""
        self._selector.close()
        for each in (self._socket, self._woken, self._waker):
            each.close()


class BlockingSignal:
    """An auto-resetting event for threads."""

    def __init__(self) -> None:
        self._event = threading.Event()

    def set(self) -> None:
        """Wake the waiting thread."""
        self._event.set()

    async def wait(self, seconds: float | None) -> None:
        """Wait until the signal is set or the timeout expires."""
        self._event.wait(seconds)
        self._event.clear()
