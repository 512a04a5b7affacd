"""Health probes over TCP, HTTP and gRPC.

Each probe runs once and returns the reason for a failure, or an empty string. It raises ``OSError``
only if this process is out of file descriptors, which is not the server's fault.
"""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Awaitable
from typing import Final

from kvstore.http.client import ClientConnection, Pool
from kvstore.http.errors import describe_connect_error
from kvstore.http.h2.client import ClientStream, Http2Pool
from kvstore.http.head_parser import ResponseHead

_OUT_OF_FILES: Final = (errno.EMFILE, errno.ENFILE)
_HEALTHY_STATUSES: Final = range(200, 400)
_NO_MESSAGE: Final = bytes(5)
"""An empty ``grpc.health.v1.HealthCheckRequest``, which checks the whole server."""
_SERVING: Final = b"\0\0\0\0\2\x08\1"
"""A ``HealthCheckResponse`` with the status SERVING."""


async def probe_tcp(host: str, port: int, seconds: float) -> str:
    """Check that a port accepts a connection within ``seconds``."""
    return await _within(seconds, _connect(host, port))


async def probe_http(pool: Pool | Http2Pool, path: str, host: str, seconds: float) -> str:
    """Check that a GET with this ``Host`` returns a status from 200 to 399 within ``seconds``."""
    return await _within(seconds, _request(pool, path, host, seconds, is_grpc=False))


async def probe_grpc(pool: Http2Pool, method: str, host: str, seconds: float) -> str:
    """Check that a method such as ``/grpc.health.v1.Health/Check`` returns SERVING in time."""
    return await _within(seconds, _request(pool, method, host, seconds, is_grpc=True))


async def _within(seconds: float, probe: Awaitable[str]) -> str:
    try:
        async with asyncio.timeout(seconds):
            return await probe
    except OSError as error:
        if error.errno in _OUT_OF_FILES:
            raise
        return describe_connect_error(error)


async def _connect(host: str, port: int) -> str:
    transport, _ = await asyncio.get_running_loop().create_connection(asyncio.Protocol, host, port)
    transport.close()
    return ""


async def _request(
    pool: Pool | Http2Pool, path: str, host: str, seconds: float, *, is_grpc: bool
) -> str:
    method = b"POST" if is_grpc else b"GET"
    lines = b"%b %b HTTP/1.1\r\nHost: %b\r\nUser-Agent: kvstore-gateway\r\n" % (
        method,
        path.encode(),
        host.encode(),
    )
    if is_grpc:
        lines += b"Content-Type: application/grpc\r\nTE: trailers\r\n"
    connection = pool.take(asyncio.get_running_loop().time(), is_repeatable=True)
    if connection is not None:
        exchange = _Exchange(connection, method, lines, is_grpc=is_grpc)
        fault = await exchange.fault
        if not exchange.is_lost:
            return fault
        # The pooled connection may have been closed for being idle, so try a new one.
    return await _Exchange(await pool.connect(seconds), method, lines, is_grpc=is_grpc).fault


class _Exchange:
    """One probe's request and response.

    Attributes:
        fault: Resolves to the reason for a failure, or an empty string.
        is_lost: Whether the connection closed without a response.
    """

    def __init__(
        self,
        connection: ClientConnection | ClientStream,
        method: bytes,
        lines: bytes,
        *,
        is_grpc: bool,
    ) -> None:
        self.fault: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self.fault.add_done_callback(self._on_done)
        self.is_lost = False
        self._connection = connection
        self._is_grpc = is_grpc
        self._status = 0
        self._body = b""
        body = _NO_MESSAGE if is_grpc else b""
        connection.send(self, method, lines, len(body), body, is_whole=True)

    def _on_done(self, fault: asyncio.Future[str]) -> None:
        if fault.cancelled():
            self._connection.abort()

    def _end(self, fault: str) -> None:
        if not self.fault.done():
            self.fault.set_result(fault)

    def on_response(self, response: ResponseHead, first: bytes, *, is_whole: bool) -> None:
        self._status = response.status
        self.on_response_body(first, is_last=is_whole)

    def on_response_body(self, data: bytes, *, is_last: bool, trailers: bytes = b"") -> None:
        """Evaluate the response once it is complete."""
        del trailers
        if self._is_grpc and len(self._body) <= len(_SERVING):
            self._body += data
        if is_last:
            fault = (
                "" if self._status in _HEALTHY_STATUSES else f"health check returned {self._status}"
            )
            if self._is_grpc and self._body != _SERVING:
                fault = "health check did not return SERVING"
            self._end(fault)

    def on_lost(self, reason: str, *, response_started: bool, unread: bytes | None = None) -> None:
        del response_started, unread
        self.is_lost = True
        self._end(reason)

    def on_server_slow(self, *, is_slow: bool) -> None:
        """Ignore backpressure, since the request is tiny."""
