"""The aiohttp application, which serves WebSocket and the console.

Its requests have already passed the access rules and limits (``dispatcher.py``).
"""

import logging
from collections.abc import Mapping

from aiohttp import web
from aiohttp.typedefs import Handler

from kvstore.errors import KvError
from kvstore.member.api.health import unknown_path, wrong_method
from kvstore.member.api.json.unary import UnaryCall
from kvstore.member.console.session import ConsoleSettings
from kvstore.member.server.aiohttp_protocol import Whole
from kvstore.member.server.console import Console
from kvstore.member.server.errors import response_for
from kvstore.member.server.inflight_request import Shared
from kvstore.member.server.websocket import Websockets
from kvstore.types.calls import PREFIXES

log = logging.getLogger("kvstore.api")


class Application:
    """The aiohttp application and its route handlers.

    Args:
        shared: The objects that requests use.
        calls: The unary v3 handlers, keyed by path, for WebSocket.
        console: The web console's settings.

    Attributes:
        web: The application.
    """

    def __init__(
        self,
        shared: Shared,
        calls: Mapping[str, UnaryCall],
        console: ConsoleSettings,
    ) -> None:
        service, limits, access = shared.service, shared.limits, shared.access
        self._shared = shared
        pages = Console(service, console, access.browsers, shared.callers)
        self._sockets = Websockets(
            calls,
            shared.streams,
            limits,
            shared.running,
            shared.callers.of,
            shared.slow_requests,
            service.sending,
            self._note_limit,
        )
        self.web = web.Application(middlewares=[self._recover])
        self.web.add_routes(
            [
                *(web.get(prefix + "/{call:.*}", self._websocket) for prefix in PREFIXES),
                *pages.routes(),
            ]
        )
        self.web.on_response_prepare.append(_hide_versions)

    @web.middleware
    async def _recover(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Convert errors to the format of the request's API."""
        try:
            return await handler(request)
        except web.HTTPNotFound:
            return Whole(unknown_path())
        except web.HTTPMethodNotAllowed:
            return Whole(wrong_method())
        except KvError as error:
            self._note_limit(request, error)
            return Whole(response_for(request.path, error))
        except ConnectionError, web.HTTPException:
            raise
        except Exception:
            log.exception("internal error while handling a request to %s", request.path)
            return Whole(response_for(request.path, self._shared.counters.internal_error()))

    def _note_limit(self, request: web.Request, error: KvError) -> None:
        self._shared.counters.limit_log.note(error, request.remote or "")

    async def _websocket(self, request: web.Request) -> web.StreamResponse:
        rejection = self._shared.access.check_websocket_origin(request.headers)
        if rejection is not None:
            return Whole(rejection)
        return await self._sockets.serve(request)


async def _hide_versions(_: web.Request, response: web.StreamResponse) -> None:
    """Remove the Server header, which reveals the Python and aiohttp versions."""
    response.headers.popall("Server", None)
