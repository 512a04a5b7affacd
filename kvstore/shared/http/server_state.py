"""The state that a server's connections share, and its shutdown.

There is no task per request. The handler is called with the head and then with each chunk of the
body. Backpressure applies in both directions.
"""

import asyncio
import logging
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Final, Protocol

from kvstore.shared.http.errors import HttpError
from kvstore.shared.http.h2.limits import Http2Limits, StreamCounters
from kvstore.shared.http.h2.protocol import Connections
from kvstore.shared.http.head_templates import HeadTemplates
from kvstore.shared.http.intake import Intake
from kvstore.shared.http.interfaces import Handler, HeadReader
from kvstore.shared.http.peer import Peer
from kvstore.shared.http.timeouts import ClientDeadlines, Limits, Timed
from kvstore.shared.http.write_coalescing import Batching
from kvstore.util.time_slicing import ClockBudget

log = logging.getLogger("kvstore.http")

HTTP2_BEGIN: Final = b"PRI * HTTP/2.0\r\n\r\n"
"""The start of the HTTP/2 preface, which looks like an HTTP/1 head (RFC 9113 §3.4)."""
HTTP2_LIMITS: Final = Http2Limits(max_streams=1024, stream_held_bytes_max=sys.maxsize)
"""Paused uploads never close the connection's window, which would block its other requests. A
handler that pauses uploads limits each connection's ``backlog_bytes`` instead.
"""
READING_SECONDS: Final = 0.005
"""The time budget for reading HTTP/2 requests in one loop iteration."""
_LIMITS: Final = Limits()
type NewConnection = Callable[[], asyncio.Protocol]


class OpenConnection(Timed, Protocol):
    """A client connection of either HTTP version."""

    def close_if_idle(self) -> None:
        """Stop accepting requests, and close after the last response."""

    def abort(self) -> None:
        """Close immediately."""


class StrictHeads(HeadTemplates):
    """The default ``HeadReader``."""

    def repair(self, data: bytes) -> bytes:
        """Repair nothing."""
        return data

    def on_rejected(self, error: HttpError, peer: Peer) -> None:
        """Record nothing: the handler counts its error responses."""


class ServerState(ABC):
    """The open connections of a server, and the state they share.

    Args:
        handler: Handles requests.
        on_lost: Called for each closed connection.
        limits: The client timeouts.
        is_nearly_full: Returns whether idle connections should make room for new ones.
        http2: Creates HTTP/2 connections. By default, the handler serves HTTP/2 too.
        heads: Parses HTTP/1 heads. By default, it is as strict as a proxy must be.
        intake: Decides when to read HTTP/1 input. By default, it is read immediately.

    Attributes:
        is_draining: Whether connections close after their current response.
        known: Returns the cached request for a head, or None.
    """

    def __init__(
        self,
        handler: Handler,
        on_lost: Callable[[], None],
        limits: Limits = _LIMITS,
        is_nearly_full: Callable[[], bool] = lambda: False,
        http2: NewConnection | None = None,
        heads: HeadReader | None = None,
        intake: Intake | None = None,
    ) -> None:
        self.handler = handler
        self.intake = intake
        self._new_http2 = http2 or self.new_http2
        self._on_lost = on_lost
        self._emptied = asyncio.Event()
        self.connections: set[OpenConnection] = set()
        self.deadlines = ClientDeadlines(self.connections, limits, is_nearly_full)
        self.is_draining = False
        self.heads = heads or StrictHeads()
        self.known = self.heads.known
        loop = asyncio.get_running_loop()
        self.batching = Batching(loop.call_soon)
        budget = ClockBudget(loop.time, READING_SECONDS)
        self.http2 = Connections(HTTP2_LIMITS, StreamCounters(), loop, budget)

    @abstractmethod
    def new_http2(self) -> asyncio.Protocol:
        """Create an HTTP/2 connection that the handler serves."""

    def successor(self, first: bytes) -> asyncio.Protocol | None:
        """Return the protocol that takes over a connection that starts with these bytes, if any."""
        return self._new_http2() if first.startswith(HTTP2_BEGIN) else None

    def forget(self, connection: OpenConnection) -> None:
        """Remove a closed connection."""
        self.release(connection)
        self._on_lost()

    def release(self, connection: OpenConnection) -> None:
        """Remove a connection that was closed or handed over."""
        self.connections.discard(connection)
        if not self.connections:
            self._emptied.set()

    def drain(self) -> None:
        """Stop accepting requests. Close idle connections now, and others after their response."""
        self.is_draining = self.http2.is_stopping = True
        self.batching.flush()
        for connection in list(self.connections):
            connection.close_if_idle()

    async def emptied(self) -> None:
        """Wait until all connections are closed."""
        self._emptied.clear()
        if self.connections:
            await self._emptied.wait()

    async def close(self, grace_seconds: float) -> None:
        """Wait up to ``grace_seconds`` for requests in flight, then abort all connections."""
        try:
            async with asyncio.timeout(grace_seconds):
                await self.emptied()
        except TimeoutError:
            log.info("aborting %d HTTP connections", len(self.connections))
        for connection in list(self.connections):
            connection.abort()
