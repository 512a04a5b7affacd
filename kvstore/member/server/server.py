"""The client-facing server: listeners, protocol selection and shutdown.

The shared server (``kvstore/shared/http/server.py``) reads the first bytes of each connection.
HTTP/2 connections go to ``grpc/server.py``, which serves gRPC calls itself. All other requests, of
either version, go to ``dispatcher.py``.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from kvstore.errors import Code
from kvstore.member.api.grpc.interfaces import Served
from kvstore.member.api.json.stream_stats import counted
from kvstore.member.api.json.streams import StreamLimits, Streams
from kvstore.member.api.json.unary import unary_calls
from kvstore.member.api.limits import ApiLimits
from kvstore.member.api.rest.router import RestRouter
from kvstore.member.console.session import ConsoleSettings
from kvstore.member.node.maintenance.member_health import ClientStats
from kvstore.member.rpc.service import Service
from kvstore.member.server.client_metrics import Clients, clients
from kvstore.member.server.connection_limit import ClientConnectionLimit, MonitoringConnectionLimit
from kvstore.member.server.cors import AccessRules
from kvstore.member.server.counters import Counters
from kvstore.member.server.dispatcher import Dispatcher
from kvstore.member.server.errors import closing_response
from kvstore.member.server.grpc.server import GrpcServer
from kvstore.member.server.heads import Planner, RequestHeads
from kvstore.member.server.inflight import idle_timeout
from kvstore.member.server.inflight_request import Shared
from kvstore.member.server.json_requests import is_brief_call
from kvstore.member.server.renewals import is_renewal
from kvstore.member.server.routes import Routes
from kvstore.member.server.send_away import send_away_gradually
from kvstore.member.server.slow_requests import SlowRequests
from kvstore.shared.http.addresses import is_https
from kvstore.shared.http.intake import Intake
from kvstore.shared.http.listener import Listener, open_listeners
from kvstore.shared.http.server import Server
from kvstore.shared.http.server_connection import ServerConnection
from kvstore.shared.http.server_state import NewConnection
from kvstore.shared.http.timeouts import Limits
from kvstore.shared.http.tls.node_tls import Port
from kvstore.types.calls import RANGE
from kvstore.util.time_slicing import Budget
lazy from kvstore.member.server.aiohttp_app import Application

log = logging.getLogger("kvstore.api")

NO_RULES: Final = AccessRules()
CONSOLE: Final = ConsoleSettings()
"""The default console settings."""
IDLE_GRACE_SECONDS: Final = 0.2
"""How long idle HTTP/1 connections stay open at shutdown."""
_RANGE: Final = RANGE.rpc
_NO_HTTP2: Final = closing_response(
    505,
    Code.UNIMPLEMENTED,
    "HTTP/2 (gRPC) is not served here; use the JSON API over HTTP/1.1",
)


class ClientServer:
    """The server for all client protocols.

    Args:
        service: The service to call.
        limits: Client limits.
        metrics: Renders ``/metrics``.
        new_budget: Creates a time-slice budget.
        access: The host and origin rules.
        tls: The TLS configuration for https URLs.
        grpc: The gRPC handlers, or None to reject HTTP/2.
        reading: The budget for reading gRPC data per loop iteration. Defaults to one slice.
        slow_requests: The slow request log.
        console: The web console's settings.

    Create it on the event loop that it will run on.
    """

    def __init__(
        self,
        service: Service,
        limits: ApiLimits,
        metrics: Callable[[], bytes],
        new_budget: Callable[[], Budget],
        access: AccessRules = NO_RULES,
        tls: Port | None = None,
        grpc: Served | None = None,
        reading: Budget | None = None,
        *,
        slow_requests: SlowRequests,
        console: ConsoleSettings = CONSOLE,
    ) -> None:
        self.counters = counters = Counters()
        self._limits = limits
        self._lanes = service.lanes
        self._entry_timeouts = service.handlers.waiters.entry_timeouts
        self._intake = service.intake
        self._intake.is_http_renewal = is_renewal
        self.connection_limit = ClientConnectionLimit(limits.max_connections)
        loop = asyncio.get_running_loop()
        calls = unary_calls(service, limits.json_values_max, counters.json_calls)
        stream_limits = StreamLimits(
            request_bytes_max=limits.json_body_bytes_max, watch_bytes_max=limits.watch_bytes_max
        )
        streams = counted(
            Streams(service, stream_limits, new_budget).by_path(), counters.json_calls
        )
        self._shared = shared = Shared(service, limits, counters, access, slow_requests, streams)
        shared.aiohttp.new_application = lambda: Application(shared, calls, console).web
        self._rest = RestRouter(
            service, shared.running.poll, idle_timeout, new_budget, limits.watch_bytes_max
        )
        self._routes = Routes(shared, calls, self._rest, metrics, self.connection_limit)
        slow_requests.user_of = service.user_of
        for counts in (counters.json_calls, counters.http2.calls):
            slow_requests.watch(counts)
        self._grpc: GrpcServer | None = None
        self._grpc_calls = grpc
        if grpc is not None:
            on_lost = self.connection_limit.release
            budget = reading or new_budget()
            self._grpc = GrpcServer(
                grpc.calls,
                limits,
                counters,
                loop,
                on_lost,
                budget,
                needs_details=service.needs_details,
                sending=service.sending,
                intake=self._intake,
            )
        self._servers: list[Server] = []
        self._client_listeners: list[Listener] = []
        self._metrics_listeners: list[Listener] = []
        self._tls = tls
        self._has_tls_clients = False

    def counted(self) -> Clients:
        """Return the client counters for ``/metrics``."""
        return clients(
            self.counters,
            self.connection_limit,
            self._lanes,
            self._rest.counts,
            self._entry_timeouts,
        )

    def figures(self) -> ClientStats:
        """Return the client statistics for this member's health report."""
        counters = self.counters
        calls = (counters.http2.calls[_RANGE], counters.json_calls[_RANGE])
        ranges = sum(counts.handled[Code.OK] for counts in calls)
        limit = self.connection_limit
        return ClientStats(limit.open, ranges + counters.rest_reads, limit.connections_max)

    async def start(
        self,
        urls: Sequence[str],
        metrics_urls: Sequence[str] = (),
        http_urls: Sequence[str] = (),
    ) -> None:
        """Listen on each of ``http://host:port``, ``https://host:port`` and ``unix://file``.

        An address that is listed with both schemes serves both TLS and plaintext.

        Args:
            urls: Client URLs, for HTTP and gRPC.
            metrics_urls: URLs for metrics and health checks only.
            http_urls: URLs for HTTP only. If any are given, ``urls`` serve only gRPC.

        Raises:
            OSError: An address is in use or is not local.
        """
        self._has_tls_clients = any(map(is_https, (*urls, *http_urls)))
        if urls or http_urls:
            http = self._dispatcher(self._routes.clients, checks_access=True)
            intake = self._intake
            if http_urls:
                no_http = self._dispatcher(self._routes.grpc_only, checks_access=False)
                await self._listen(urls, no_http, "clients (gRPC only)", intake, serves_grpc=True)
                await self._listen(http_urls, http, "clients (HTTP only)", intake)
            else:
                await self._listen(urls, http, "clients", intake, serves_grpc=True)
        if metrics_urls:
            http = self._dispatcher(self._routes.monitoring, checks_access=False)
            # Probes and scrapes do not wait behind clients.
            await self._listen(metrics_urls, http, "metrics and health", None)

    def _dispatcher(self, plan: Planner, *, checks_access: bool) -> Dispatcher:
        shared = self._shared
        needs_trace = shared.service.needs_details
        heads = RequestHeads(
            plan, shared.callers, shared.access, self.counters, needs_trace=needs_trace
        )
        return Dispatcher(shared, heads, checks_access=checks_access)

    async def _listen(
        self,
        urls: Sequence[str],
        http: Dispatcher,
        what: str,
        intake: Intake | None,
        *,
        serves_grpc: bool = False,
    ) -> None:
        release = self.connection_limit.release
        http2: NewConnection = partial(RejectedConnection, _NO_HTTP2, release)
        # Over TLS, any client may negotiate HTTP/2. Its streams use no connection slots.
        if self._grpc is not None and (serves_grpc or any(map(is_https, urls))):
            http2 = partial(self._grpc, http, serves_grpc=serves_grpc)
        limits = self._limits
        timeouts = Limits(
            head_seconds=limits.head_seconds,
            body_seconds=limits.body_seconds,
            stall_seconds=limits.stall_seconds,
            idle_seconds=limits.idle_seconds,
        )
        limit = self.connection_limit
        server = Server(
            http, release, timeouts, lambda: limit.is_nearly_full, http2, http.heads, intake
        )
        self._servers.append(server)

        def connection() -> asyncio.Protocol:
            self.counters.connections_accepted += 1
            return server()

        if intake is None:
            with_reserve = MonitoringConnectionLimit(limit)
            self._metrics_listeners += await open_listeners(
                urls, connection, with_reserve, self._tls
            )
        else:
            self._client_listeners += await open_listeners(
                urls, connection, limit, self._tls, intake=intake
            )
        for url in urls:
            log.info("serving %s on %s", what, url)

    async def send_clients_away(self) -> None:
        """Stop accepting clients, and move all but a few to other members, serving the rest.

        Canceling this is safe. ``stop`` must follow in any case.
        """
        self._reject_new_clients()
        clients = self._shared.running.cancels
        for server in self._servers:
            for connection in server.connections:
                assert isinstance(connection, ServerConnection), "HTTP/2 belongs to gRPC's server"
                if connection.is_busy and not is_brief_call(connection.receiver):
                    # Its client leaves when the request ends. A long one is already in the list.
                    connection.close_after_response()
                else:
                    clients.append(connection.close_after_response)
        if self._grpc is not None:
            clients += self._grpc.departures()
        await send_away_gradually(clients, has_tls=self._has_tls_clients)

    def _reject_new_clients(self) -> None:
        for listener in self._client_listeners:
            listener.close()
        if self._grpc_calls is not None:
            self._grpc_calls.drain()

    async def stop(self, grace_seconds: float) -> None:
        """Stop accepting connections, end streams, drain in-flight requests and close.

        Args:
            grace_seconds: How long in-flight requests may take to finish.
        """
        self._reject_new_clients()
        for listener in self._metrics_listeners:
            listener.close()
        # From now on every response closes its connection.
        for server in self._servers:
            server.is_draining = True
        self._shared.running.stop()
        closing = [self._close_http1(grace_seconds)]
        if self._grpc is not None:
            closing.append(self._grpc.close(grace_seconds))
        await asyncio.gather(*closing)
        await self._shared.aiohttp.close()
        for listener in (*self._client_listeners, *self._metrics_listeners):
            await listener.wait_closed()

    async def _close_http1(self, grace_seconds: float) -> None:
        """Close connections after their next response, then close those that remain idle.

        Closing an idle connection immediately could race with a request, and the client would not
        know whether it was executed. HTTP/2 has GOAWAY for that.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(min(grace_seconds, IDLE_GRACE_SECONDS)):
                await asyncio.gather(*[server.emptied() for server in self._servers])
        for server in self._servers:
            server.drain()
        await asyncio.gather(*[server.close(grace_seconds) for server in self._servers])


class RejectedConnection(asyncio.Protocol):
    """A connection whose protocol is not served on this address.

    Args:
        response: The error response to send.
        on_lost: Called when the connection closes.
    """

    __slots__ = ("_on_lost", "_response")

    def __init__(self, response: bytes, on_lost: Callable[[], None]) -> None:
        self._response = response
        self._on_lost = on_lost

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the response and close."""
        # This is always a stream transport, but uvloop's is not a subclass, so we cannot check.
        stream: asyncio.Transport = transport  # type: ignore[assignment]
        stream.write(self._response)
        stream.close()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        """Release the connection's slot."""
        self._on_lost()
