"""The routing of HTTP requests to the handlers of each API."""

import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final
from urllib.parse import unquote

from msgspec.structs import astuple

from kvstore.errors import Code, KvError
from kvstore.member.api.health import unknown_path, wrong_method
from kvstore.member.api.json.keep_alive import single_calls
from kvstore.member.api.json.unary import UnaryCall
from kvstore.member.api.response import CORS, HttpResponse, HttpStatusError, error_response
from kvstore.member.api.rest.errors import CORS as REST_CORS
from kvstore.member.api.rest.router import ROOT as REST_ROOT
from kvstore.member.api.rest.router import RestRouter
from kvstore.member.console.paths import CHANGE_PATH, CONVERT_PATH, FILE_BYTES_MAX, UI
from kvstore.member.server.aiohttp_relay import RelayedRequest
from kvstore.member.server.errors import ClosingError
from kvstore.member.server.inflight_request import InflightRequest, Plan, Sender, Shared, Start
from kvstore.member.server.json_requests import BlockingRequest, JsonRequest
from kvstore.member.server.json_streams import StreamRequest
from kvstore.member.server.operational import (
    OperationalEndpoints,
    OperationalRequest,
    OperationalRoute,
)
from kvstore.member.server.rest_requests import route_rest
from kvstore.member.server.websocket_headers import wants_websocket
from kvstore.shared.http.connection_limit import ConnectionLimit
from kvstore.shared.http.head_parser import Request
from kvstore.types.calls import CALLS, PREFIXES
from kvstore.util.cycles import copy_of

SINGLE_BYTES_MAX: Final = 1024
"""A longer keep-alive body has several requests."""
_ESCAPED_SLASH: Final = re.compile("%2[Ff]")
_V3_ROOTS: Final = tuple(f"{prefix}/" for prefix in PREFIXES)
_V3_PATHS: Final = frozenset(prefix + row.path for row in CALLS if row.path for prefix in PREFIXES)
_NO_GRPC: Final = error_response(
    HttpStatusError(
        505,
        Code.UNIMPLEMENTED,
        "gRPC is served only over HTTP/2, at --listen-client-urls",
        hint="configure any proxy in between to use HTTP/2 (h2 or h2c) for this member",
    )
)
_ONLY_GRPC: Final = ClosingError(
    421, Code.UNIMPLEMENTED, "only gRPC is served here; HTTP is at --listen-client-http-urls"
)


class FixedRequest(InflightRequest[HttpResponse | KvError]):
    """A request whose endpoint is its response or error. Its body is read and ignored."""

    __slots__ = ()

    def open(self) -> None:
        """Wait for the body, unless it belongs to a stream and may never end."""
        if self._plan.is_stream and self._plan.length:
            self._respond_early()
        else:
            super().open()

    def start(self, body: bytes) -> None:  # noqa: ARG002 - it is ignored
        """Respond."""
        response = self._endpoint
        if isinstance(response, KvError):
            super().fail(response)
        else:
            self.respond(response, self._shared.now())

    def fail(self, error: KvError) -> None:  # noqa: ARG002 - the fixed response takes precedence
        """Respond without waiting for the rest of an invalid body."""
        self._respond_early()

    def _respond_early(self) -> None:
        if self._exchange is not None:
            self._exchange.discard_body()
        self.start(b"")

    def _identify(self) -> bool:
        return True


class Routes:
    """The routes of a server.

    Args:
        shared: The objects that requests use.
        calls: The unary v3 handlers, keyed by path.
        rest: The REST router.
        metrics: Renders ``/metrics``.
        connections: The limit on client connections.
    """

    def __init__(
        self,
        shared: Shared,
        calls: Mapping[str, UnaryCall],
        rest: RestRouter,
        metrics: Callable[[], bytes],
        connections: ConnectionLimit,
    ) -> None:
        self._raw_bytes_max = shared.limits.raw_body_bytes_max
        self._json_bytes_max = shared.limits.json_body_bytes_max
        self._calls = calls
        self._streams = shared.streams
        self._singles = single_calls(shared.service, shared.counters.json_calls)
        self._rest = rest
        self._operational = OperationalEndpoints(
            shared.service, shared.counters, metrics, connections
        )

    def clients(self, request: Request, path: str, query: str, sender: Sender) -> Plan:
        """Plan a request to a client address."""
        decoded = _decoded(path)
        try:
            if sender.method == "OPTIONS":
                start: Start = partial(FixedRequest, _preflight(decoded, sender))
            elif decoded.startswith(REST_ROOT):
                start = route_rest(self._rest, path, query, sender)
            elif decoded.startswith(_V3_ROOTS):
                start = self._v3(request, decoded, sender)
            elif decoded == UI or decoded.startswith(UI + "/") or _is_visit(decoded, sender):
                start = partial(RelayedRequest, None)
            else:
                start = _operational(self._operational.clients, request, decoded, sender)
        except KvError as error:
            start = partial(FixedRequest, copy_of(error))
        return self._plan(start, request, decoded, f"{path}?{query}" if query else path, sender)

    def monitoring(self, request: Request, path: str, query: str, sender: Sender) -> Plan:
        """Plan a request to an address for metrics and health checks."""
        decoded = _decoded(path)
        start = _operational(self._operational.monitoring, request, decoded, sender)
        return self._plan(start, request, decoded, f"{path}?{query}", sender)

    def grpc_only(self, request: Request, path: str, _query: str, sender: Sender) -> Plan:
        """Plan a request to an address that serves only gRPC."""
        return self._plan(partial(FixedRequest, _ONLY_GRPC), request, path, path, sender)

    def _v3(self, request: Request, path: str, sender: Sender) -> Start:
        if sender.method == "GET" and wants_websocket(sender.headers):
            return partial(RelayedRequest, None)
        if path not in _V3_PATHS:
            raise KvError(Code.NOT_FOUND, "Not Found")
        if sender.method != "POST":
            raise KvError(Code.UNIMPLEMENTED, "Method Not Allowed")
        if call := self._calls.get(path):
            return partial(BlockingRequest if call.is_blocking else JsonRequest, call)
        caller = sender.caller
        # Only the stream handler enforces a stream's timeout, and ends it without a leader.
        is_plain = caller.timeout_seconds is None and not (caller.has_leader or sender.is_unusual)
        if path in self._singles and is_plain and 0 < request.length <= SINGLE_BYTES_MAX:
            return partial(JsonRequest, self._singles[path])
        return partial(StreamRequest, self._streams[path])

    def _plan(self, start: Start, request: Request, path: str, target: str, sender: Sender) -> Plan:
        # JSON expands values.
        bytes_max = self._json_bytes_max if sender.method == "POST" else self._raw_bytes_max
        if path.startswith((CONVERT_PATH, CHANGE_PATH)):
            bytes_max = FILE_BYTES_MAX
        starts_early = isinstance(start, partial) and start.func in (RelayedRequest, StreamRequest)
        return Plan(
            *astuple(request),
            start=start,
            path=path,
            target=target,
            sender=sender,
            caller=sender.caller,
            body_bytes_max=bytes_max,
            is_stream=starts_early and path.startswith(_V3_ROOTS),
            is_usual=not (sender.is_unusual or request.expects_continue or starts_early),
            is_simple=sender.is_open and sender.method != "HEAD" and request.head.minor > 0,
        )


def _decoded(path: str) -> str:
    """Decode a path for routing. An escaped slash does not separate segments."""
    return "%2F".join(map(unquote, _ESCAPED_SLASH.split(path))) if "%" in path else path


def _is_visit(path: str, sender: Sender) -> bool:
    """Return whether a browser opens the member's address. Other clients get 404, as from etcd."""
    is_read = path == "/" and sender.method in ("GET", "HEAD")
    return is_read and "text/html" in sender.headers.get("Accept", "")


def _preflight(path: str, sender: Sender) -> HttpResponse:
    # Under /v3, respond like etcd unless the page asks to send one of kvstore's headers.
    is_extended = "x-kvstore-" in sender.headers.get("Access-Control-Request-Headers", "")
    head = REST_CORS if is_extended or path.startswith(REST_ROOT) else CORS
    return HttpResponse(b"", None, 200, head)


def _operational(
    routes: Mapping[str, OperationalRoute], request: Request, path: str, sender: Sender
) -> Start:
    route = routes.get(path)
    if route is None:
        return partial(FixedRequest, _NO_GRPC if request.is_grpc else unknown_path())
    if sender.method not in route.methods:
        return partial(FixedRequest, wrong_method())
    return partial(OperationalRequest, route.handle)
