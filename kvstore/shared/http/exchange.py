"""One small request through a connection pool, as an awaitable. Health checks use it."""

import asyncio
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from kvstore.shared.http.client import ClientConnection, Pool, UploadCutError
from kvstore.shared.http.errors import describe_connect_error
from kvstore.shared.http.h2.client import ClientStream, Http2Pool
from kvstore.shared.http.h2.limits import Http2Limits, StreamCounters
from kvstore.shared.http.h2.protocol import Connections
from kvstore.shared.http.head_parser import ResponseHead
from kvstore.shared.http.server_state import READING_SECONDS
from kvstore.util.time_slicing import ClockBudget

BODY_BYTES_MAX: Final = 64


async def exchange(
    pool: Pool | Http2Pool, method: str, lines: bytes, body: bytes, seconds: float
) -> tuple[int, bytes]:
    """Send a repeatable request, and return the status and the start of the response body.

    Raises:
        OSError: No complete response arrived in time.
    """
    async with asyncio.timeout(seconds):
        connection = pool.take(asyncio.get_running_loop().time(), is_repeatable=True)
        response = None if connection is None else _Response(connection, method, lines, body)
        # A pooled connection may have been closed for being idle, so try a new one.
        if response is None or await response.loss is not None:
            try:
                connection = await pool.connect(seconds)
            except OSError as error:
                raise OSError(error.errno, describe_connect_error(error)) from None
            response = _Response(connection, method, lines, body)
        if (reason := await response.loss) is not None:
            raise ConnectionError(reason)
        return response.status, response.body


@contextmanager
def http2_pool(
    host: str, port: int, context: ssl.SSLContext | None, server_name: str
) -> Iterator[Http2Pool]:
    """Provide a pool whose connections end with the block."""

    async def options(_: str) -> tuple[ssl.SSLContext, str]:
        assert context is not None, "only a pool with TLS asks"
        return context, server_name

    loop = asyncio.get_running_loop()
    budget = ClockBudget(loop.time, READING_SECONDS)
    connections = Connections(Http2Limits(), StreamCounters(), loop, budget)
    pool = Http2Pool(host, port, connections, options if context else None)
    try:
        yield pool
    finally:
        pool.close()
        # A graceful close waits for the server, and could outlive the event loop.
        for protocol in list(connections.protocols):
            protocol.flush()
            protocol.abort()


class _Response:
    """Sends a request and receives its response.

    Attributes:
        loss: Resolves to None once the response is complete, or to why the connection closed first.
    """

    def __init__(
        self, connection: ClientConnection | ClientStream, method: str, lines: bytes, body: bytes
    ) -> None:
        self.loss: asyncio.Future[str | None] = asyncio.get_running_loop().create_future()
        self.loss.add_done_callback(self._on_done)
        self.status = 0
        self.body = b""
        self._connection = connection
        connection.send(self, method.encode(), lines, len(body), body, is_whole=True)

    def _on_done(self, loss: asyncio.Future[str | None]) -> None:
        if loss.cancelled():
            self._connection.abort()

    def _end(self, reason: str | None) -> None:
        if not self.loss.done():
            self.loss.set_result(reason)

    def on_response(self, response: ResponseHead, first: bytes, *, is_whole: bool) -> None:
        self.status = response.status
        self.on_response_body(first, is_last=is_whole)

    def on_response_body(self, data: bytes, *, is_last: bool, trailers: bytes = b"") -> None:
        del trailers
        self.body += data[: BODY_BYTES_MAX - len(self.body)]
        if is_last:
            self._end(None)

    def on_lost(
        self, reason: str | UploadCutError, *, response_started: bool, unread: bytes | None = None
    ) -> None:
        del response_started, unread
        self._end(str(reason))

    def on_server_slow(self, *, is_slow: bool) -> None:
        """Ignore backpressure, since the request is tiny."""
