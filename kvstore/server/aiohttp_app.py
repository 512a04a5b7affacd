"""The aiohttp applications that serve all HTTP/1 routes.

They also serve the fast path's routes for requests that the fast path cannot handle.
"""

import asyncio
import contextlib
import logging
import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final
from urllib.parse import unquote_to_bytes

import msgspec
from aiohttp import web
from aiohttp.typedefs import Handler

from kvstore.api.await_reply import LOGGED_IN, await_response
from kvstore.api.caller_headers import check_deadline
from kvstore.api.error_map import http_status, stream_error_line
from kvstore.api.health import CHECK_PATHS, checks, health, unknown_path, version, wrong_method
from kvstore.api.json.decode import Malformed
from kvstore.api.json.stream_stats import counted
from kvstore.api.json.streams import Stream, StreamLimits, Streams
from kvstore.api.json.unary import UnaryCall
from kvstore.api.limits import ApiLimits
from kvstore.api.openapi import document
from kvstore.api.response import (
    CORS,
    JSON_HEAD,
    V3_HEAD,
    HttpResponse,
    HttpStatusError,
    error_response,
)
from kvstore.api.rest import txn
from kvstore.api.rest.errors import CORS as REST_CORS
from kvstore.api.rest.errors import rest_error
from kvstore.api.rest.request import PATH as KEYS_PATH
from kvstore.api.rest.request import RestRequest
from kvstore.api.rest.router import ROOT as REST_ROOT
from kvstore.api.rest.router import TXN, RestRouter
from kvstore.api.rest.watch import Streaming
from kvstore.console.convert import FILE_BYTES_MAX
from kvstore.console.session import ConsoleSettings
from kvstore.errors import Code, KvError
from kvstore.mvcc.keyrange import prefix_end
from kvstore.rpc.service import Service
from kvstore.server.aiohttp_responses import ResponseExchange, Responses
from kvstore.server.ambient_credentials import reject_forged
from kvstore.server.authentication import RequestCallers
from kvstore.server.console import PARSE_PATH, UI, Console
from kvstore.server.cors import AccessRules
from kvstore.server.counters import Counters, timed
from kvstore.server.errors import ClosingError, message_too_large, too_large, too_slow
from kvstore.server.inflight import InflightRequests, idle_timeout
from kvstore.server.slow_requests import SlowRequests, TaskRequest
from kvstore.server.websocket import Websockets, wants_websocket
from kvstore.types import RangeRequest
from kvstore.types.calls import PREFIXES
from kvstore.util.time_slicing import Budget

log = logging.getLogger("kvstore.api")

METRICS_HEAD: Final = b"Content-Type: text/plain; version=0.0.4; charset=utf-8\r\n" + CORS
_SAMPLE: Final = re.compile(rb"^([a-zA-Z_:][^ ]*) (\S+)$", re.MULTILINE)
_WAITS: Final = re.compile(r"(?:^|&)(?:wait|watch)(?:=|&|$)")
"""Matches the query of a request that waits for a change."""
_LISTS: Final = re.compile(r"(?:^|&)(?:prefix|children|search)(?:=|&|$)")
_REST_ERROR_PATHS: Final = (REST_ROOT, UI)
"""Errors under these paths include a human-readable title and detail."""
_CONTINUE: Final = b"HTTP/1.1 100 Continue\r\n\r\n"
_NO_GRPC: Final = error_response(
    HttpStatusError(
        505,
        Code.UNIMPLEMENTED,
        "gRPC is served only over HTTP/2, at --listen-client-urls",
        hint="configure any proxy in between to use HTTP/2 (h2 or h2c) for this member",
    )
)


class Application:
    """The client and monitoring aiohttp applications, and their route handlers.

    Args:
        service: The service to call.
        calls: The unary v3 handlers, keyed by path.
        limits: Request limits.
        counters: The server's counters.
        metrics: Renders ``/metrics``.
        new_budget: Creates a time-slice budget.
        access: The host and origin rules.
        slow_requests: The slow request log.
        console: The web console's settings.

    Attributes:
        clients: The application for clients.
        monitoring: The application for metrics and health checks only.
        running: The long-running requests.
    """

    def __init__(
        self,
        service: Service,
        calls: Mapping[str, UnaryCall],
        limits: ApiLimits,
        counters: Counters,
        metrics: Callable[[], bytes],
        new_budget: Callable[[], Budget],
        access: AccessRules,
        slow_requests: SlowRequests,
        console: ConsoleSettings,
    ) -> None:
        self._service = service
        self._calls = calls
        self._limits = limits
        self._counters = counters
        self._metrics = metrics
        self._access = access
        self._slow_requests = slow_requests
        self._now = asyncio.get_running_loop().time
        self._document = b""
        self._responses = Responses(access, counters)
        self._callers = RequestCallers(service, access.browsers)
        self._console = Console(
            service, console, access.browsers, self._callers, self._responses, self._body
        )
        self.running = InflightRequests(counters)
        self._rest_calls = RestRouter(
            service, self.running.stream, idle_timeout, new_budget, limits.watch_bytes_max
        )
        stream_limits = StreamLimits(
            request_bytes_max=limits.json_body_bytes_max, watch_bytes_max=limits.watch_bytes_max
        )
        streams = Streams(service, stream_limits, new_budget).by_path()
        self._streams = counted(streams, counters.json_calls)
        self._sockets = Websockets(
            calls,
            self._streams,
            limits,
            self.running,
            self._callers.of,
            slow_requests,
            service.sending,
            self._note_limit,
        )
        self.monitoring = web.Application(middlewares=[self._recover])
        self.monitoring.add_routes(self._monitoring_routes())
        self.clients = web.Application(middlewares=[self._recover, self._check_access])
        self.clients.add_routes(self._monitoring_routes())
        self.clients.add_routes(self._client_routes())
        for application in (self.monitoring, self.clients):
            application.on_response_prepare.append(_hide_versions)

    def _monitoring_routes(self) -> list[web.RouteDef]:
        return [
            web.get("/metrics", self._read_metrics),
            web.get("/health", self._health, allow_head=False),
            *(web.get(path, self._checks, allow_head=False) for path in CHECK_PATHS),
        ]

    def _client_routes(self) -> list[web.RouteDef]:
        options = {"expect_handler": self._send_continue}
        calls, streams = self._calls.items(), self._streams.items()
        return [
            *(web.post(path, partial(self._call, call), **options) for path, call in calls),
            *(web.post(path, partial(self._stream, stream)) for path, stream in streams),
            *(web.route("*", prefix + "/{call:.*}", self._v3_fallback) for prefix in PREFIXES),
            web.route("*", REST_ROOT + "{path:(?s:.*)}", self._rest, **options),
            web.get("/version", self._version, allow_head=False),
            web.get("/debug/vars", self._variables),
            web.get("/openapi.json", self._openapi),
            *self._console.routes(),
        ]

    # --- Middlewares ------------------------------------------------------------------------------

    @web.middleware
    async def _recover(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Count a request, and convert errors to the format of its API."""
        self._counters.requests += 1
        to_response = rest_error if request.path.startswith(_REST_ERROR_PATHS) else error_response
        closes = False
        try:
            response = await handler(request)
        except web.HTTPNotFound:
            is_grpc = request.content_type.partition("+")[0] == "application/grpc"
            response = self._responses.whole(request, _NO_GRPC if is_grpc else unknown_path())
        except web.HTTPMethodNotAllowed:
            response = self._responses.whole(request, wrong_method())
        except KvError as error:
            self._note_limit(request, error)
            response = self._responses.whole(request, to_response(error))
            closes = isinstance(error, ClosingError)
        except (ConnectionError, web.HTTPException):
            raise
        except Exception:
            log.exception("internal error while handling a request to %s", request.path)
            reply = to_response(self._counters.internal_error())
            response = self._responses.whole(request, reply)
        if closes or self.running.is_stopping:
            response.force_close()
        return response

    def _note_limit(self, request: web.Request, error: KvError) -> None:
        self._counters.limit_log.note(error, request.remote or "")

    @web.middleware
    async def _check_access(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Reject requests for unknown hosts, and respond to CORS preflight requests."""
        rejection = self._access.check_host(request.headers)
        if rejection is not None:
            return self._responses.whole(request, rejection)
        reject_forged(request, self._access, has_auth=self._service.machine.auth.enabled)
        if request.method == "OPTIONS":
            # Under /v3, respond like etcd unless the page asks to send one of kvstore's headers.
            is_extended = "x-kvstore-" in request.headers.get("Access-Control-Request-Headers", "")
            head = REST_CORS if is_extended or request.path.startswith(REST_ROOT) else CORS
            return self._responses.whole(request, HttpResponse(b"", None, 200, head))
        return await handler(request)

    # --- Bodies -----------------------------------------------------------------------------------

    def _body_bytes_max(self, request: web.Request) -> int:
        """Return the body size limit, which is higher for POST because JSON expands values."""
        if request.path == PARSE_PATH:
            return FILE_BYTES_MAX
        limits = self._limits
        return limits.json_body_bytes_max if request.method == "POST" else limits.raw_body_bytes_max

    async def _send_continue(self, request: web.Request) -> None:
        """Send 100 Continue unless the announced body is too large (RFC 9110 §10.1.1)."""
        if (request.content_length or 0) <= self._body_bytes_max(request):
            await request.writer.write(_CONTINUE)
            # The interim response does not count as the start of the final one.
            request.writer.output_size = 0

    async def _body(
        self, request: web.Request, rejection: Callable[[int, int], ClosingError] = too_large
    ) -> bytes:
        """Read the whole request body.

        Args:
            request: The request.
            rejection: Creates the error for an oversized body from its known size and the limit.

        Raises:
            ClosingError: The body is too large, too slow or incorrectly framed. A body with an
                oversized Content-Length is not read.
        """
        bytes_max = self._body_bytes_max(request)
        size = request.content_length or 0
        body = bytearray()
        try:
            async with asyncio.timeout(self._limits.body_seconds):
                while size <= bytes_max:
                    part = await request.content.readany()
                    if not part:
                        return bytes(body)
                    body += part
                    size = max(size, len(body))
        except TimeoutError:
            raise too_slow() from None
        except web.RequestPayloadError as error:
            raise ClosingError(
                400, Code.INVALID_ARGUMENT, f"the body is malformed: {error}"
            ) from None
        raise rejection(size, bytes_max)

    # --- etcd's API -------------------------------------------------------------------------------

    async def _call(self, call: UnaryCall, request: web.Request) -> web.StreamResponse:
        began = self._now()
        details = self._slow_requests.begin()
        with timed(call.counts, details):
            # A slow upload is logged with its client, too.
            details.caller = self._callers.nameless(request)
            details.body = body = await self._body(request, message_too_large)
            details.caller = caller = self._callers.of(request, self._now() - began)
            response = await self.running.call(call, body, caller)
        return self._whole(request, response, details)

    def _whole(
        self, request: web.Request, response: HttpResponse, details: TaskRequest
    ) -> web.Response:
        """Convert a response. A long one counts against its client until it is sent."""
        if response.slices is not None and (task := asyncio.current_task()) is not None:
            # aiohttp handles each request and sends its response in a task of its own.
            release = self._service.sending(details.caller, details.outcome)
            task.add_done_callback(lambda _: release())
        details.outcome, details.body = None, b""
        return self._responses.whole(request, response)

    async def _stream(self, stream: Stream, request: web.Request) -> web.StreamResponse:
        """Serve a streaming RPC over one HTTP request."""
        caller = check_deadline(self._callers.of(request))
        exchange = self._responses.exchange(request, V3_HEAD)
        try:
            await self.running.stream(stream(exchange, caller), caller.timeout_seconds)
        except KvError as error:
            if exchange.is_open or not isinstance(error, Malformed):
                self._note_limit(request, error)
            if not exchange.is_open and not isinstance(error, Malformed):
                response = HttpResponse(
                    stream_error_line(error), None, http_status(error.code), V3_HEAD
                )
                return self._responses.whole(request, response)
            await _end(exchange, error, stream_error_line)
        return exchange.response

    async def _v3_fallback(self, request: web.Request) -> web.StreamResponse:
        """Handle a v3 request that is not a POST to a known path, such as a WebSocket upgrade."""
        if request.method == "GET" and wants_websocket(request):
            rejection = self._access.check_websocket_origin(request.headers)
            if rejection is not None:
                return self._responses.whole(request, rejection)
            return await self._sockets.serve(request)
        if request.path in self._calls or request.path in self._streams:
            raise KvError(Code.UNIMPLEMENTED, "Method Not Allowed")
        raise KvError(Code.NOT_FOUND, "Not Found")

    # --- Plain REST -------------------------------------------------------------------------------

    async def _rest(self, request: web.Request) -> web.StreamResponse:
        began = self._now()
        details = self._slow_requests.begin()
        path, _, query = request.raw_path.partition("?")
        route = self._rest_calls.route(request.method, path)
        body = await self._body(request) if request.method in ("PUT", "POST", "PATCH") else b""
        rest_request = RestRequest(request.method, route.rest, query, request.headers, body)
        self._counters.rest_reads += request.method == "GET" and path.startswith(KEYS_PATH)
        caller = check_deadline(self._callers.of(request, self._now() - began))
        name = f"{request.method} {path.removesuffix(route.rest)}"
        waits = _WAITS.search(query) is not None
        details.caller, details.keys = caller, partial(_rest_keys, path, rest_request)
        slow = self._slow_requests
        with contextlib.nullcontext() if waits else slow.timed(name, began, details):
            response = await self._rest_calls.respond(route, rest_request, caller)
        details.caller = LOGGED_IN.get() or caller
        if isinstance(response, HttpResponse):
            return self._whole(request, response, details)
        exchange = self._responses.exchange(request, response.head)
        async with contextlib.aclosing(response.chunks):
            try:
                await self.running.stream(_send(exchange, response), caller.timeout_seconds)
            except KvError as error:
                if response.always_opens and not exchange.is_open:
                    await exchange.send([response.first])
                if exchange.is_open:
                    self._note_limit(request, error)
                await _end(exchange, error, response.encode_error)
        return exchange.response

    # --- Operational endpoints --------------------------------------------------------------------

    async def _health(self, request: web.Request) -> web.StreamResponse:
        response = await await_response(health(self._service, request.rel_url.raw_query_string))
        if response.status == 200:
            self._counters.healthy += 1
        else:
            self._counters.unhealthy += 1
        return self._responses.whole(request, response)

    async def _checks(self, request: web.Request) -> web.StreamResponse:
        query = request.rel_url.raw_query_string
        pending = checks(self._service, request.path, query, self._counters.note_check)
        return self._responses.whole(request, await await_response(pending))

    async def _version(self, request: web.Request) -> web.StreamResponse:
        return self._responses.whole(request, version(self._service))

    async def _read_metrics(self, request: web.Request) -> web.StreamResponse:
        return self._responses.whole(
            request, HttpResponse(self._metrics(), None, 200, METRICS_HEAD)
        )

    async def _variables(self, request: web.Request) -> web.StreamResponse:
        """Serve every metric sample as JSON, with null for non-finite values."""
        samples = {name.decode(): float(text) for name, text in _SAMPLE.findall(self._metrics())}
        body = msgspec.json.encode({"version": self._service.version, "metrics": samples})
        return self._responses.whole(request, HttpResponse(body, None, 200, JSON_HEAD))

    async def _openapi(self, request: web.Request) -> web.StreamResponse:
        if not self._document:
            self._document = msgspec.json.encode(document(self._service.version))
        return self._responses.whole(request, HttpResponse(self._document, None, 200, JSON_HEAD))


async def _send(exchange: ResponseExchange, streaming: Streaming) -> None:
    await exchange.send([streaming.first])
    async for chunk in streaming.chunks:
        await exchange.send([chunk])
        # A fast client must not monopolize the event loop.
        await asyncio.sleep(0)


async def _end(
    exchange: ResponseExchange, error: KvError, format_error: Callable[[KvError], bytes]
) -> None:
    """End a stream with an error message.

    Raises:
        KvError: Nothing has been sent yet, so the error gets its own HTTP status.
        ConnectionError: A message was partly sent and must not look complete.
    """
    if not exchange.is_open:
        raise error
    if exchange.is_within_message:
        raise ConnectionResetError("the stream ended in the middle of a message")
    await exchange.send([format_error(error)])


def _rest_keys(path: str, request: RestRequest) -> object:
    """Return a request with the keys that a REST request names, or None."""
    if path == TXN:
        return txn.parse(request.body)
    if not path.startswith(KEYS_PATH):
        return None
    key = unquote_to_bytes(path[len(KEYS_PATH) :].encode(errors="surrogateescape"))
    return RangeRequest(key, prefix_end(key) if _LISTS.search(request.query) else b"")


async def _hide_versions(_: web.Request, response: web.StreamResponse) -> None:
    """Remove the Server header, which reveals the Python and aiohttp versions."""
    response.headers.popall("Server", None)
