"""In-memory aiohttp connections, each of which serves one relayed request."""

import asyncio
import logging
from collections.abc import Callable
from typing import Any, Final

from aiohttp import StreamReader, web
from aiohttp.http_exceptions import HttpProcessingError

from kvstore.errors import KvError
from kvstore.member.api.response import TEXT_HEAD, HttpResponse
from kvstore.shared.http.head_parser import HEAD_BYTES_MAX, HEADERS_MAX
from kvstore.util.cycles import copy_of

log = logging.getLogger("kvstore.api")

_CLIENT_ERRORS: Final = (HttpProcessingError, ConnectionError)
_NEVER_SECONDS: Final = 10 * 365 * 86_400.0
"""Disables aiohttp's keep-alive timeout, for which 0 means "close immediately"."""
_CANCEL_SECONDS: Final = 0.05
"""How long a handler has to end at shutdown, after its client was disconnected."""


class Whole(web.Response):
    """A handler's complete response, which is sent like any other instead of by aiohttp."""

    def __init__(self, response: HttpResponse) -> None:
        super().__init__(status=response.status)
        self.response = response


class AiohttpConnection(web.RequestHandler):
    """An aiohttp connection that writes only a WebSocket to its transport.

    Args:
        server: The aiohttp server.
        on_response: Receives any other response.
    """

    __slots__ = ("_body", "_body_error", "_on_response")

    def __init__(self, server: web.Server, on_response: Callable[[HttpResponse], None]) -> None:
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            access_log=None,  # type: ignore[arg-type] # None disables the access log.
            # A small body must not inflate.
            auto_decompress=False,
            keepalive_timeout=_NEVER_SECONDS,
            logger=log,
            # The head has already passed the server's limits.
            max_line_size=2 * HEAD_BYTES_MAX,
            max_field_size=2 * HEAD_BYTES_MAX,
            max_headers=2 * HEADERS_MAX,
        )
        self._on_response = on_response
        self._body: StreamReader | None = None
        self._body_error: KvError | None = None

    def begin_request(self, request: web.BaseRequest) -> None:
        """Record that the handler is about to run."""
        self._body = request.content
        if self._body_error is not None:
            self._body.set_exception(copy_of(self._body_error))

    def fail_body(self, error: KvError) -> None:
        """Raise an error in the handler when it reads the body."""
        self._body_error = error
        if self._body is not None:
            self._body.set_exception(copy_of(error))

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        """Pass on a complete response or finish a WebSocket, and end the connection."""
        if isinstance(resp, Whole):
            self._on_response(resp.response)
        elif isinstance(resp, web.Response):
            # aiohttp has rejected the request or its WebSocket handshake.
            self._on_response(
                HttpResponse((resp.text or "").encode(), None, resp.status, TEXT_HEAD)
            )
        else:
            await super().finish_response(request, resp, start_time)
        if self.transport is not None:
            self.transport.close()
        # Otherwise aiohttp would wait for the rest of the body, and for another request.
        return resp, True

    def connection_lost(self, exc: BaseException | None) -> None:
        """Release the request, which refers to this connection."""
        self._on_response = lambda _: None
        self._body = self._body_error = None
        super().connection_lost(exc)

    def log_exception(self, *args: Any, **kw: Any) -> None:
        """Log the error, unless the client caused it with a malformed request or a disconnect."""
        if not isinstance(kw.get("exc_info"), _CLIENT_ERRORS):
            super().log_exception(*args, **kw)


class AiohttpServer:
    """A factory for the connections of an aiohttp application."""

    def __init__(self) -> None:
        self._server: web.Server | None = None

    async def start(self, application: web.Application) -> None:
        """Prepare the application."""
        # Cancel the handler when its client disconnects. Otherwise a watch would linger until its
        # next event.
        runner = web.AppRunner(application, handler_cancellation=True)
        await runner.setup()
        self._server = server = runner.server
        assert server is not None, "setup() creates the server"
        handle = server.request_handler

        async def handler(request: web.BaseRequest) -> web.StreamResponse:
            connection = request.protocol
            assert isinstance(connection, AiohttpConnection), "unexpected protocol type"
            connection.begin_request(request)
            return await handle(request)

        server.request_handler = handler

    def connect(self, on_response: Callable[[HttpResponse], None]) -> AiohttpConnection:
        """Create a connection. See ``AiohttpConnection``."""
        assert self._server is not None, "the server has started"
        return AiohttpConnection(self._server, on_response)

    async def close(self) -> None:
        """Cancel the remaining handlers."""
        if self._server is not None:
            await self._server.shutdown(_CANCEL_SECONDS)
