"""The operational endpoints: health checks, metrics, the version and the OpenAPI document."""

import re
from collections.abc import Callable, Coroutine
from typing import Any, Final, NamedTuple

import msgspec

from kvstore.member.api.await_reply import await_response
from kvstore.member.api.eager import EagerRun
from kvstore.member.api.health import CHECK_PATHS, checks, health, version
from kvstore.member.api.response import CORS, JSON_HEAD, NO_CACHE, HttpResponse
from kvstore.member.rpc.service import Service
from kvstore.member.server.counters import Counters
from kvstore.member.server.inflight_request import InflightRequest
from kvstore.shared.http.connection_limit import ConnectionLimit
lazy from kvstore.member.api.openapi import document

METRICS_HEAD: Final = (
    b"Content-Type: text/plain; version=0.0.4; charset=utf-8\r\n" + NO_CACHE + CORS
)
_SAMPLE: Final = re.compile(rb"^([a-zA-Z_:][^ ]*) (\S+)$", re.MULTILINE)

_Handler = Callable[[str, str], Coroutine[Any, Any, HttpResponse]]
"""Responds to a path and a query."""


class OperationalRoute(NamedTuple):
    """An endpoint and the methods that it supports."""

    handle: _Handler
    methods: tuple[str, ...] = ("GET",)


class OperationalEndpoints:
    """The handlers of the operational endpoints.

    Args:
        service: The service to call.
        counters: The server's counters.
        metrics: Renders ``/metrics``.
        connections: The limit on client connections.

    Attributes:
        monitoring: The routes of the addresses for metrics and health checks, by path.
        clients: The routes of the client addresses.
    """

    def __init__(
        self,
        service: Service,
        counters: Counters,
        metrics: Callable[[], bytes],
        connections: ConnectionLimit,
    ) -> None:
        self._connections = connections
        self._service = service
        self._counters = counters
        self._metrics = metrics
        self._document = b""
        with_head = ("GET", "HEAD")
        self.monitoring = {
            "/metrics": OperationalRoute(self._read_metrics, with_head),
            "/health": OperationalRoute(self._health),
            **dict.fromkeys(CHECK_PATHS, OperationalRoute(self._checks)),
        }
        self.clients = self.monitoring | {
            "/version": OperationalRoute(self._version),
            "/debug/vars": OperationalRoute(self._variables, with_head),
            "/openapi.json": OperationalRoute(self._openapi, with_head),
        }

    async def _health(self, _path: str, query: str) -> HttpResponse:
        response = await await_response(health(self._service, query))
        if response.status == 200:
            self._counters.healthy += 1
        else:
            self._counters.unhealthy += 1
        return response

    async def _checks(self, path: str, query: str) -> HttpResponse:
        # Only a probe that uses the reserve of the metrics listeners can exceed the limit.
        is_full = self._connections.open > self._connections.connections_max
        note = self._counters.note_check
        return await await_response(checks(self._service, path, query, note, is_full=is_full))

    async def _version(self, _path: str, _query: str) -> HttpResponse:
        return version(self._service)

    async def _read_metrics(self, _path: str, _query: str) -> HttpResponse:
        return HttpResponse(self._metrics(), None, 200, METRICS_HEAD)

    async def _variables(self, _path: str, _query: str) -> HttpResponse:
        """Serve every metric sample as JSON, with null for non-finite values."""
        samples = {name.decode(): float(text) for name, text in _SAMPLE.findall(self._metrics())}
        body = msgspec.json.encode({"version": self._service.version, "metrics": samples})
        return HttpResponse(body, None, 200, JSON_HEAD)

    async def _openapi(self, _path: str, _query: str) -> HttpResponse:
        if not self._document:
            self._document = msgspec.json.encode(document(self._service.version))
        return HttpResponse(self._document, None, 200, JSON_HEAD)


class OperationalRequest(InflightRequest[_Handler]):
    """A request to an operational endpoint."""

    __slots__ = ()

    def start(self, body: bytes) -> None:  # noqa: ARG002 - it is ignored
        """Run the handler."""
        plan = self._plan
        run = EagerRun(self._shared.new_context(), self._on_response, self._on_error)
        self._cancel = run.cancel
        run.start(self._endpoint(plan.path, plan.target.partition("?")[2]))

    def _identify(self) -> bool:
        # These endpoints have no caller, so a malformed header does not matter.
        return True

    def _on_response(self, response: HttpResponse) -> None:
        self.respond(response, self._shared.now())

    def _on_error(self, error: BaseException) -> None:
        self.fail(self._expected(error))
