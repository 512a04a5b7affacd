"""The agent's HTTP server: request guards, routing, startup and shutdown."""

import asyncio
import contextlib
import ipaddress
import logging
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import msgspec
from aiohttp import web
from aiohttp.http import HttpProcessingError

from kvstore.agent.catalog import CatalogEndpoints
from kvstore.agent.cluster import ANONYMOUS, Cluster
from kvstore.agent.config_url.endpoints import ConfigEndpoints
from kvstore.agent.config_url.keeper import CopyKeeper
from kvstore.agent.config_url.members import Members
from kvstore.agent.data_directory import DataDirectory
from kvstore.agent.default_token import DefaultToken
from kvstore.agent.errors import AgentError, from_store, is_denied, unsupported
from kvstore.agent.indexes import Indexes
from kvstore.agent.instances import Node
from kvstore.agent.kept import KeptInstances
from kvstore.agent.keys import KeyEndpoints
from kvstore.agent.local import LocalEndpoints
from kvstore.agent.member_checks import MemberChecks
from kvstore.agent.monitoring import MonitoringEndpoints
from kvstore.agent.queries import Queries
from kvstore.agent.registry import Registry
from kvstore.agent.request import Call, Route
from kvstore.client import is_transient
from kvstore.errors import Code, ConfigError, ErrorKind, KvError
from kvstore.shared.http.connection_limit import TOO_MANY_CONNECTIONS, ConnectionLimit
from kvstore.shared.http.intake import Intake
from kvstore.shared.http.listener import Listener
from kvstore.shared.http.origins import foreign_origin
from kvstore.shared.http.peer import address_of

log: Final = logging.getLogger("kvstore.agent")

_RENEWALS: Final = (
    *[b"PUT /v1/agent/check/%b/" % verb for verb in (b"pass", b"warn", b"update")],
    b"PUT /v1/instances/",
    b"PUT /v1/services/",
)
BODY_BYTES_MAX: Final = 16 * 1024 * 1024
HEADER_BYTES_MAX: Final = 32 * 1024
CONNECTIONS_MAX: Final = 20_000
SHUTDOWN_SECONDS: Final = 0.5
"""aiohttp waits twice this long for requests in flight, while no other client can connect."""

_FEATURES: Final = {
    "/v1/session": ("sessions and locks", "use 'kvstore lock' or an etcd client"),
    "/v1/txn": ("transactions", "use cas, or the cluster's own /v3/kv/txn"),
    "/v1/agent/maintenance": ("node checks and node maintenance", "use service maintenance"),
    "/v1/acl": ("ACL management", "use 'kvstore role' and 'kvstore token'"),
    **dict.fromkeys(
        ("/v1/connect", "/v1/agent/connect", "/v1/catalog/connect/", "/v1/health/connect/"),
        ("Connect", ""),
    ),
    **dict.fromkeys(
        ("/v1/catalog/register", "/v1/catalog/deregister"),
        ("catalog writes", "use /v1/agent/service/register"),
    ),
}
_RESPONSE_HEADERS: Final = {
    # A raw value must not run as a page that can call the agent.
    "X-Content-Type-Options": "nosniff",
    "Content-Security-Policy": "sandbox",
}


class AgentSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The options of ``kvstore agent``."""

    host: str
    port: int
    node: Node
    datacenter: str
    data_dir: Path
    allowed_hosts: Collection[str] = ()
    connections_max: int = CONNECTIONS_MAX
    keeps_copies: bool = True
    default_token_file: Path | None = None
    configured_token: Callable[[], str] | None = None
    """Returns the token of the client configuration, which is used only to list the members."""


class _Connection(web.RequestHandler):
    """A client connection that counts toward a limit, and is a ``Reader`` of the intake."""

    def __init__(self, server: web.Server, limit: ConnectionLimit, intake: Intake) -> None:
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            logger=log,
            # URLs can contain tokens.
            access_log=None,  # type: ignore[arg-type]  # as AppRunner passes it
            max_line_size=HEADER_BYTES_MAX,
            max_field_size=HEADER_BYTES_MAX,
        )
        self._release = limit.release
        self._intake = intake

    @property
    def address(self) -> str:
        return "" if self.transport is None else address_of(self.transport)

    def is_renewal(self, data: bytes) -> bool:
        return _is_renewal(data)

    def hold_input(self, *, is_held: bool) -> None:
        transport = self.transport
        if transport is None or transport.is_closing():
            return
        if is_held:
            transport.pause_reading()
        else:
            # The limit on a request's body bounds what aiohttp buffers in the meantime.
            transport.resume_reading()

    def data_received(self, data: bytes) -> None:
        if not self._intake.postpones(self, data):
            super().data_received(data)

    def read(self, data: bytes, waited_seconds: float) -> None:  # noqa: ARG002 - no deadlines here
        super().data_received(data)

    def eof_received(self) -> None:
        self._intake.on_eof(self)

    def connection_lost(self, exc: BaseException | None) -> None:
        self._intake.close(self, self._release)
        super().connection_lost(exc)


async def _forbid_caching(_: web.Request, response: web.StreamResponse) -> None:
    """Keep a cache from choosing a lifetime for a response (RFC 9111 §4.2.2)."""
    response.headers.setdefault("Cache-Control", "private, no-cache")


def _is_renewal(data: bytes) -> bool:
    """Return whether unparsed input starts with a report, a heartbeat or a TTL check's update."""
    return data.startswith(_RENEWALS)


class _Router:
    """Checks each request, passes it to its route, and turns errors into responses."""

    def __init__(
        self,
        settings: AgentSettings,
        routes: Sequence[Route],
        config: ConfigEndpoints,
        keeper: CopyKeeper,
        default_token: DefaultToken,
    ) -> None:
        self._keeper = keeper
        self._default_token = default_token
        self._config = config
        self._routes = routes
        self._datacenter = settings.datacenter
        names = ("localhost", settings.host, settings.node.name, *settings.allowed_hosts)
        self._hosts = {name.lower().removesuffix(".") for name in names}

    async def handle(self, request: web.Request) -> web.StreamResponse:
        """Respond to a request."""
        if request.method == "GET":
            return await self._respond(request)
        # A disconnect cancels the handler, but must not leave a change half done.
        return await asyncio.shield(self._respond(request))

    async def _respond(self, request: web.Request) -> web.StreamResponse:
        try:
            self._check_origin(request)
            if self._config.serves(request.rel_url.raw_path):
                response = await self._config.handle(request)
            else:
                response = await self._call_consul_api(request)
        except AgentError as error:
            response = web.Response(status=error.status, text=str(error))
        except web.HTTPRequestEntityTooLarge:
            response = web.Response(status=413, text=f"the body exceeds {BODY_BYTES_MAX} bytes")
        except ConnectionError:
            response = web.Response(status=400, text="the request body is incomplete")
        except OSError as error:
            log.warning("cannot write to the data directory: %s", error)
            response = web.Response(status=500, text=f"cannot save the change: {error.strerror}")
        response.headers.update(_RESPONSE_HEADERS)
        return response

    async def _call_consul_api(self, request: web.Request) -> web.Response:
        route = self._route(request)
        call = Call(request, route, self._default_token)
        if call.text("dc") not in ("", self._datacenter):
            raise unsupported("other datacenters", f"this agent is in {self._datacenter!r}")
        try:
            response = await route.handler(call)
        except KvError as error:
            if error.code == Code.PERMISSION_DENIED:
                await self._on_denial(call)
            elif is_denied(error):
                await self._keeper.on_invalid_token(call.token)
            elif is_transient(error) and not ErrorKind.TOO_MANY_REQUESTS.matches(error):
                self._keeper.note_outage(error.message)
            raise from_store(error, has_token=call.token != ANONYMOUS) from None
        except AgentError as error:
            if error.status == 403:
                await self._on_denial(call)
            raise
        if route.path.startswith("/v1/"):
            # The response may be from the agent's own state, so it does not end an outage itself.
            self._keeper.check_outage()
        if call.has("pretty") and response.content_type == "application/json":
            assert isinstance(response.body, bytes), "JSON responses have a body"
            response.body = msgspec.json.format(response.body, indent=4) + b"\n"
        return response

    async def _on_denial(self, call: Call) -> None:
        if call.request.path.startswith("/v1/kv/") and call.token.isascii():
            await self._keeper.on_denial(call.token, [call.argument.decode("latin-1")])

    def _check_origin(self, request: web.Request) -> None:
        """Reject requests from web pages, including those that rebind their name to this host."""
        header = request.headers.get("Host", "localhost")
        try:
            host = (urlsplit(f"//{header}").hostname or "").removesuffix(".")
            if host not in self._hosts:
                ipaddress.ip_address(host)
        except ValueError:
            message = f"the Host {header!r} is not allowed; start the agent with --allow-host"
            raise AgentError(message, 403) from None
        if foreign_origin(request.headers) is not None:
            raise AgentError("cross-site browser requests are not allowed", 403)

    def _route(self, request: web.Request) -> Route:
        if not request.raw_path.isprintable():
            raise AgentError("the URL has bytes that must be percent-encoded")
        path = request.rel_url.raw_path
        methods = []
        for route in self._routes:
            has_argument = route.path != "/" and route.path[-1] == "/"
            if path == route.path or (has_argument and path.startswith(route.path)):
                if route.method == request.method:
                    return route
                methods.append(route.method)
        if methods:
            allowed = " or ".join(dict.fromkeys(methods))
            raise AgentError(f"method {request.method} is not allowed; use {allowed}", 405)
        features = (each for prefix, each in _FEATURES.items() if path.startswith(prefix))
        # Not 404, which clients take to mean that a key or a session does not exist.
        raise unsupported(*next(features, (f"the endpoint {path}", "")), status=501)


def _omits_request(record: logging.LogRecord) -> bool:
    """Drop aiohttp's reports of malformed requests, which quote the request and its token."""
    return not (record.exc_info and isinstance(record.exc_info[1], HttpProcessingError))


def _known_tokens(
    settings: AgentSettings, default_token: DefaultToken, members: Members, cluster: Cluster
) -> Iterator[str]:
    """Yield the operator's tokens, and then those of recent callers."""
    if settings.configured_token is not None:
        yield settings.configured_token()
    yield default_token.current()
    if members.last_token is not None:
        yield members.last_token
    yield from cluster.recent_tokens()


@contextlib.asynccontextmanager
async def running_agent(settings: AgentSettings, cluster: Cluster) -> AsyncIterator[int]:
    """Run an agent for the duration of the block, and yield its port.

    Raises:
        ConfigError: The address, the data directory or the default token's file is unusable.
    """
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(cluster.close)
        default_token = DefaultToken(settings.default_token_file)
        directory = stack.enter_context(contextlib.closing(DataDirectory(settings.data_dir)))
        directory.save_address(settings.node.address)
        copies = directory.open_copies(is_enabled=settings.keeps_copies)
        members = Members(cluster.urls, cluster.tls, cluster.tracker)
        last_known = directory.open_last_known()
        stack.push_async_callback(last_known.close)
        keeper = CopyKeeper(members, copies, default_token, last_known)
        stack.push_async_callback(keeper.close)
        tokens = partial(_known_tokens, settings, default_token, members, cluster)
        stack.callback(asyncio.create_task(MemberChecks(members, tokens).run()).cancel)
        config = ConfigEndpoints(members, keeper, default_token, settings.node.name)
        indexes = Indexes(directory.take_indexes())
        stack.callback(directory.save_indexes, indexes.results)
        registry = Registry(cluster, settings.node, directory)
        stack.push_async_callback(registry.close)
        default_token.on_rotation.append(registry.replace_token)
        kept = KeptInstances(cluster, registry.passes)
        stack.push_async_callback(kept.close)
        queries = Queries(cluster, indexes, kept, last_known)
        routes = [
            *MonitoringEndpoints(keeper, cluster.tracker).routes,
            *KeyEndpoints(cluster, queries).routes,
            *CatalogEndpoints(queries, settings.node, settings.datacenter).routes,
            *LocalEndpoints(cluster, registry, settings.node, settings.datacenter).routes,
        ]
        application = web.Application(client_max_size=BODY_BYTES_MAX)
        router = _Router(settings, routes, config, keeper, default_token)
        application.router.add_route("*", r"/{path:[\s\S]*}", router.handle)
        application.on_response_prepare.append(_forbid_caching)
        application.on_shutdown.append(lambda _: config.disconnect())
        log.addFilter(_omits_request)
        runner = web.AppRunner(
            application, handler_cancellation=True, shutdown_timeout=SHUTDOWN_SECONDS
        )
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        assert runner.server is not None, "the runner is set up"
        limit = ConnectionLimit(settings.connections_max, TOO_MANY_CONNECTIONS)
        intake = Intake(asyncio.get_running_loop(), time.monotonic)
        intake.is_http_renewal = _is_renewal
        listener = Listener(
            partial(_Connection, runner.server, limit, intake), limit, intake=intake
        )
        stack.push_async_callback(listener.wait_closed)
        stack.callback(listener.close)
        # This runs first, so that no query gets a result after the listener has closed.
        stack.push_async_callback(queries.close)
        try:
            await listener.open((settings.host, settings.port))
        except OSError as error:
            raise ConfigError(f"{error.strerror}; set another --listen") from None
        yield listener.sockets[0].getsockname()[1]
