"""Connections served by aiohttp, which the shared server hands over with their first request."""

import asyncio
import logging
import re
from collections.abc import Callable
from typing import Any, Final

from aiohttp import StreamReader, web
from aiohttp.http import RawRequestMessage
from aiohttp.http_exceptions import HttpProcessingError
from multidict import CIMultiDict, CIMultiDictProxy
from yarl import URL

from kvstore.api.error_map import error_body
from kvstore.api.limits import ApiLimits
from kvstore.errors import Code
from kvstore.http.connection_limit import ConnectionLimit
from kvstore.http.head_parser import HEAD_BYTES_MAX, HEADERS_MAX
from kvstore.http.peer import address_of
from kvstore.server.counters import Counters
from kvstore.server.errors import closing_response
from kvstore.server.request_target import target_of

log = logging.getLogger("kvstore.api")

_CLIENT_ERRORS: Final = (HttpProcessingError, web.RequestPayloadError, ConnectionError)
_NEVER_SECONDS: Final = 10 * 365 * 86_400.0
"""Disables aiohttp's keep-alive timeout, for which 0 means "close immediately"."""
_ANY_HEAD_END: Final = re.compile(rb"\n\r?\n")
"""Matches the end of the headers, including the bare LF line endings that Go accepts."""
_LONG_HEAD: Final = (
    f"a request's URL and headers may have {HEAD_BYTES_MAX} bytes, in {HEADERS_MAX} headers"
)


class Http1Server:
    """A protocol factory for connections served by an aiohttp application.

    Args:
        application: Handles the requests.
        limits: Timeouts for idle connections, slow clients and rejected bodies.
        counters: The server's counters.
        connection_limit: Notified when a connection closes.
    """

    def __init__(
        self,
        application: web.Application,
        limits: ApiLimits,
        counters: Counters,
        connection_limit: ConnectionLimit,
    ) -> None:
        self.limits = limits
        self.counters = counters
        self.connection_limit = connection_limit
        # Cancel the handler when its client disconnects. Otherwise a watch would linger until its
        # next event.
        self._runner = web.AppRunner(application, handler_cancellation=True)
        self._open = 0
        self._emptied = asyncio.Event()

    async def start(self) -> None:
        """Prepare the application."""
        await self._runner.setup()
        assert self._runner.server is not None, "setup() creates the server"
        self.server = self._runner.server
        make_request = self.server.request_factory

        def request(message: RawRequestMessage, *parts: Any) -> web.BaseRequest:
            return make_request(with_plain_target(message), *parts)

        handle = self.server.request_handler

        async def handler(request: web.BaseRequest) -> web.StreamResponse:
            connection = request.protocol
            assert isinstance(connection, Http1Connection), "unexpected protocol type"
            if _is_too_long(request):
                self.counters.limit_log.reached("headers", _LONG_HEAD, request.remote or "")
                body = error_body(Code.INVALID_ARGUMENT, _LONG_HEAD)
                return web.Response(body=body, status=431, content_type="application/json")
            connection.begin_request(request)
            try:
                return await handle(request)
            finally:
                connection.end_request()

        self.server.request_factory = request
        self.server.request_handler = handler

    def __call__(self, on_lost: Callable[[], None] | None = None) -> "Http1Connection":
        """Create the protocol for a new connection. ``on_lost`` replaces releasing its slot."""
        self._open += 1
        return Http1Connection(self, on_lost or self.connection_limit.release)

    def lost(self) -> None:
        """Record that a connection has closed."""
        self._open -= 1
        if not self._open:
            self._emptied.set()

    async def emptied(self) -> None:
        """Wait until all connections have closed."""
        self._emptied.clear()
        if self._open:
            await self._emptied.wait()

    def drain(self) -> None:
        """Close idle connections now, and the others after their current response."""
        self.server.pre_shutdown()

    async def close(self, grace_seconds: float) -> None:
        """Give in-flight requests up to ``grace_seconds`` to finish, then cancel them."""
        # aiohttp waits this long twice, before and after canceling handlers. 0 means no limit.
        await self.server.shutdown(max(grace_seconds / 2, 0.001))


class Http1Connection(web.RequestHandler):
    """An aiohttp connection with idle and stall timeouts."""

    __slots__ = (
        "_event_loop",
        "_handling",
        "_head_bytes",
        "_idle_since",
        "_idle_timer",
        "_is_new",
        "_newest_body",
        "_on_lost",
        "_owner",
        "_stalled",
    )

    def __init__(self, owner: Http1Server, on_lost: Callable[[], None]) -> None:
        loop = asyncio.get_running_loop()
        super().__init__(
            owner.server,
            loop=loop,
            access_log=None,  # type: ignore[arg-type] # None disables the access log.
            # Stored values have no content encoding, and a small body must not inflate.
            auto_decompress=False,
            keepalive_timeout=_NEVER_SECONDS,
            lingering_time=owner.limits.linger_seconds,
            logger=log,
            # aiohttp limits each line, and we limit their sum. Its own errors are not JSON.
            max_line_size=2 * HEAD_BYTES_MAX,
            max_field_size=2 * HEAD_BYTES_MAX,
            max_headers=2 * HEADERS_MAX,
        )
        self._owner = owner
        self._on_lost = on_lost
        self._is_new = True
        self._head_bytes = 0
        """A lower bound on the size of the incomplete request head."""
        self._newest_body: StreamReader | None = None
        self._stalled: asyncio.TimerHandle | None = None
        self._event_loop = loop
        self._handling: web.BaseRequest | None = None
        self._idle_since: float | None = loop.time()
        self._idle_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start serving, and start the idle timer."""
        super().connection_made(transport)
        self._check_idle_in(self._owner.limits.idle_seconds)

    def begin_request(self, request: web.BaseRequest) -> None:
        """Record that a handler is running."""
        self._handling = request
        self._idle_since = None

    def end_request(self) -> None:
        """Record that the handler has returned. Its response may not be written yet."""
        self._handling = None

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        """Write the rest of the response, after which the connection is idle."""
        try:
            return await super().finish_response(request, resp, start_time)
        finally:
            self._idle_since = self._event_loop.time()

    def data_received(self, data: bytes) -> None:
        """Parse incoming data, and pass a body's parse error to the handler that is reading it.

        aiohttp queues the error as a separate request behind the current one, whose handler would
        wait for the rest of the body indefinitely.
        """
        if self._is_new:
            # The handover includes the complete headers of the first request.
            self._is_new = False
            data = with_crlf(data)
        queued = len(self._messages)
        is_head = self._newest_body is None or self._newest_body.is_eof()
        super().data_received(data)
        if len(self._messages) > queued:
            self._head_bytes, self._newest_body = 0, self._messages[-1][1]
        elif is_head and self._payload_parser is None:
            self._count_head(len(data))
        request = self._handling
        if request is not None and not request.content.is_eof():
            error = self._queued_parse_error()
            if error is not None:
                request.content.set_exception(web.RequestPayloadError(error))

    def _count_head(self, size: int) -> None:
        """Close the connection before an endless head can use much memory."""
        self._head_bytes += size
        transport = self.transport
        if self._head_bytes > HEAD_BYTES_MAX and transport is not None:
            self._owner.counters.limit_log.reached("headers", _LONG_HEAD, address_of(transport))
            if self._idle_since is not None and not self._messages:
                transport.write(closing_response(431, Code.INVALID_ARGUMENT, _LONG_HEAD))
            self.force_close()

    def _queued_parse_error(self) -> str | None:
        """Return the message of the parse error that aiohttp has just queued, if any.

        This and ``data_received`` use aiohttp's private state, so its minor version is
        pinned. No public hook reports the error until the current handler has returned.
        """
        if not self._messages:
            return None
        message = self._messages[-1][0]
        return None if isinstance(message, RawRequestMessage) else message.message

    def pause_writing(self) -> None:
        """Start the stall timer."""
        super().pause_writing()
        self._await_client()

    def _await_client(self) -> None:
        self._stalled = self._event_loop.call_later(
            self._owner.limits.stall_seconds, self._on_stalled
        )

    def resume_writing(self) -> None:
        """Cancel the stall timer."""
        super().resume_writing()
        if self._stalled is not None:
            self._stalled.cancel()

    def _on_stalled(self) -> None:
        """Abort the connection if the client is not reading. Running streams are exempt."""
        if self._handling is not None:
            self._await_client()
        elif self.transport is not None:
            self.transport.abort()

    def _check_idle_in(self, seconds: float) -> None:
        self._idle_timer = self._event_loop.call_later(seconds, self._check_idle)

    def _check_idle(self) -> None:
        """Close the connection if it has been idle too long and connection slots are scarce.

        Clients pool idle connections and do not expect etcd to close them.
        """
        seconds = self._owner.limits.idle_seconds
        if self._idle_since is not None and self._owner.connection_limit.is_nearly_full:
            seconds -= self._event_loop.time() - self._idle_since
            if seconds <= 0:
                self.force_close()
                return
        self._check_idle_in(seconds)

    def connection_lost(self, exc: BaseException | None) -> None:
        """Cancel the timers and release the connection's slot."""
        super().connection_lost(exc)
        for timer in (self._stalled, self._idle_timer):
            if timer is not None:
                timer.cancel()
        self._on_lost()
        self._owner.lost()

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Count a malformed request, and build the error response."""
        self._owner.counters.malformed += isinstance(exc, HttpProcessingError)
        return super().handle_error(request, status, exc, message)

    def log_exception(self, *args: Any, **kw: Any) -> None:
        """Log the error, unless the client caused it with a malformed request or a disconnect."""
        error = kw.get("exc_info")
        # uvloop raises RuntimeError, not ConnectionError, on a write just after a close.
        is_disconnect = isinstance(error, RuntimeError) and "handler is closed" in str(error)
        if not is_disconnect and not isinstance(error, _CLIENT_ERRORS):
            super().log_exception(*args, **kw)


def _is_too_long(request: web.BaseRequest) -> bool:
    """Return whether a request's head exceeds the limits of the other protocols."""
    headers = request.raw_headers
    size = sum([len(name) + len(value) for name, value in headers]) + 4 * len(headers)
    return len(headers) > HEADERS_MAX or size + len(request.raw_path) > HEAD_BYTES_MAX


def with_plain_target(message: RawRequestMessage) -> RawRequestMessage:
    """Normalize the target to a path with single slashes, moving any host to the Host header."""
    if message.path.startswith("/") and "//" not in message.path:
        return message
    path, query, host = target_of(message.path)
    headers = CIMultiDict(message.headers)
    if host is not None:
        headers["Host"] = host
    return message._replace(
        path=f"{path}?{query}" if query else path,
        url=URL.build(path=path, query_string=query, encoded=True),
        headers=CIMultiDictProxy(headers),
    )


def with_crlf(first: bytes) -> bytes:
    """Convert the bare LF line endings that scripts send to CRLF (RFC 9112).

    The request becomes the last on its connection, so trailing bytes cannot be read as another
    request, wherever a proxy thought it ended. Headers with mixed line endings are left unchanged
    for the parser to reject.
    """
    end = _ANY_HEAD_END.search(first)
    if end is None or end.start() == 0 or b"\r" in first[: end.end()]:
        return first
    lines = first[: end.start()].replace(b"\n", b"\r\n")
    return lines + b"\r\nConnection: close\r\n\r\n" + first[end.end() :]
