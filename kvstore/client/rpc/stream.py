"""Streaming responses: one JSON line per message, on a dedicated connection."""

import functools
import http
import socket
from collections.abc import Callable, Iterator
from typing import Any, Final, Self

from kvstore.client.base import parse_stream_line
from kvstore.client.transport.error_text import describe_error
from kvstore.client.transport.json_codec import encode, path_of
from kvstore.client.transport.pool import Endpoint
from kvstore.client.transport.retry import error_from_response, is_stale_token
from kvstore.client.transport.sync import Transport, UnreachableError, headers
from kvstore.client.transport.sync_bridge import run
from kvstore.errors import Code, KvError
from kvstore.types.base import Record
from kvstore.types.rows import Rpc

LINE_BYTES_MAX: Final = 16 * 1024 * 1024
KEEPALIVE_IDLE_SECONDS: Final = 20


class StreamLostError(KvError):
    """The stream broke or exceeded its idle timeout."""


class ResponseStream:
    """A streaming response. Only ``close`` is thread-safe.

    Args:
        transport: The client's transport.
        row: The RPC.
        request: Its request message.
        only: Use this endpoint, without failover.
        silence_seconds: The idle timeout, or None for no timeout.
        extra_headers: Additional request headers.
        on_silence: Called with the endpoint every few seconds while the server is silent. It ends
            the stream by raising ``OSError``.

    Raises:
        UnreachableError: No endpoint received the request.
        StreamLostError: The connection broke after the request was sent.
        KvError: The server returned an error.
    """

    def __init__[RequestT: Record](
        self,
        transport: Transport,
        row: Rpc[RequestT, Any],
        request: RequestT,
        *,
        only: Endpoint | None = None,
        silence_seconds: float | None = None,
        extra_headers: dict[str, str] | None = None,
        on_silence: Callable[[Endpoint], None] | None = None,
    ) -> None:
        self._on_silence = on_silence
        path, body = path_of(row), encode(request)
        extra = extra_headers or {}
        token = transport.token()
        try:
            self._open(transport, path, body, only, silence_seconds, headers(token) | extra)
        except KvError as error:
            if transport.login is None or not is_stale_token(error):
                raise
            token = transport.token(stale=token)
            self._open(transport, path, body, only, silence_seconds, headers(token) | extra)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection, which cancels the request on the server."""
        self._connection.close()

    def lines(self) -> Iterator[bytes]:
        """Yield each line of the response, without its newline."""
        while True:
            try:
                line = run(self._connection.line(LINE_BYTES_MAX))
            except OSError as error:
                raise self._lost(error) from error
            if not line:
                return
            if not line.endswith(b"\n"):
                raise self._lost("truncated line")
            yield line[:-1]

    def results(self) -> Iterator[Any]:
        """Yield the decoded result in each line.

        Raises:
            KvError: A line is an error or is malformed.
        """
        for line in self.lines():
            yield parse_stream_line(line)

    def read(self) -> bytes:
        """Return the whole response body."""
        try:
            return run(self._connection.read())
        except OSError as error:
            raise self._lost(error) from error

    def _open(
        self,
        transport: Transport,
        path: str,
        body: bytes,
        only: Endpoint | None,
        silence_seconds: float | None,
        request_headers: dict[str, str],
    ) -> None:
        reasons = []
        for endpoint in transport.ordered_endpoints(only):
            connection = None
            try:
                connection = endpoint.reconnect(transport.timeout_seconds)
                run(connection.send(path, body, request_headers))
            except OSError as error:
                alert = connection.tls_alert() if connection is not None else None
                reasons.append(f"{endpoint.url}: {describe_error(alert or error)}")
                if connection is not None:
                    connection.close()
                continue
            self.endpoint = endpoint
            self._connection = connection
            connection.allow(silence_seconds)
            if self._on_silence is not None:
                connection.on_silence = functools.partial(
                    self._check, self._on_silence, endpoint.failovers
                )
            _keep_alive(connection.socket)
            self._begin()
            return
        raise UnreachableError(
            Code.UNAVAILABLE,
            f"no endpoint could be reached ({'; '.join(reasons)})",
            retryable=True,
        )

    def _check(self, on_silence: Callable[[Endpoint], None], failovers: int) -> None:
        if self.endpoint.failovers != failovers:
            # A check would reach another member than the stream does.
            raise ConnectionError("the member failed another request")
        on_silence(self.endpoint)

    def _begin(self) -> None:
        """Wait for the response head, which arrives with the first line."""
        try:
            status = run(self._connection.status())
            response = b"" if status == http.HTTPStatus.OK else run(self._connection.read())
        except OSError as error:
            self._connection.close()
            raise self._lost(error) from error
        except BaseException:
            # On Ctrl-C, cancel the request on the server immediately.
            self._connection.close()
            raise
        if status != http.HTTPStatus.OK:
            self._connection.close()
            raise error_from_response(status, response, safe=True)

    def _lost(self, error: object) -> StreamLostError:
        message = f"the stream from {self.endpoint.url} broke: {describe_error(error)}"
        return StreamLostError(Code.UNAVAILABLE, message, retryable=True)


def _keep_alive(sock: socket.socket) -> None:
    """Enable TCP keepalive, so that a wait with no timeout detects a dead host."""
    if sock.family in (socket.AF_INET, socket.AF_INET6):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in (
            ("TCP_KEEPIDLE", KEEPALIVE_IDLE_SECONDS),
            ("TCP_KEEPALIVE", KEEPALIVE_IDLE_SECONDS),  # Its name on macOS.
            ("TCP_KEEPINTVL", 5),
            ("TCP_KEEPCNT", 3),
        ):
            if hasattr(socket, name):
                sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
