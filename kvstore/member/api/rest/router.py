"""The router that dispatches requests under ``/v1/`` to the declared routes."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from typing import Any, Final, NamedTuple

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.api.await_reply import LOGGED_IN
from kvstore.member.api.response import HttpStatusError, PreparedCall
from kvstore.member.api.rest.access import RestAccess
from kvstore.member.api.rest.basic_auth import TokenCache, is_basic
from kvstore.member.api.rest.cluster import RestCluster
from kvstore.member.api.rest.credentials import RestCredentials
from kvstore.member.api.rest.definitions import RestDefinitions
from kvstore.member.api.rest.document_reads import RestDocumentReads
from kvstore.member.api.rest.document_writes import RestDocumentWrites
from kvstore.member.api.rest.gateway import RestGateway
from kvstore.member.api.rest.key_routes import RestKeys
from kvstore.member.api.rest.leases import RestLeases
from kvstore.member.api.rest.policies import RestPolicies
from kvstore.member.api.rest.prefix_changes import RestPrefixChanges
from kvstore.member.api.rest.prefix_history import RestPrefixHistory
from kvstore.member.api.rest.query import Query
from kvstore.member.api.rest.readers import RestReaders
from kvstore.member.api.rest.request import PATH, RestRequest, bad_request
from kvstore.member.api.rest.revisions import RestRevisions
from kvstore.member.api.rest.rollouts import RestRollouts
from kvstore.member.api.rest.route import Handlers, Response, Route
from kvstore.member.api.rest.service_states import RestServiceStates
from kvstore.member.api.rest.services import RestServices
from kvstore.member.api.rest.stats import SLOW_BY_DESIGN, OperationCounts
from kvstore.member.api.rest.top import RestTop
from kvstore.member.api.rest.txn import RestTxn
from kvstore.member.api.rest.type_warnings import warning_headers, with_warnings
from kvstore.member.api.rest.watch import IdleTimeout, RestWatches, Run, Streaming, after_revision
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.types import calls
from kvstore.util.cycles import copy_of
from kvstore.util.time_slicing import Budget

ROOT: Final = "/v1/"

TXN: Final = calls.TXN.rest[0].path

GROUPS: Final[tuple[type[Handlers], ...]] = (
    RestKeys,
    RestTxn,
    RestServices,
    RestServiceStates,
    RestDefinitions,
    RestPolicies,
    RestDocumentReads,
    RestRollouts,
    RestDocumentWrites,
    RestReaders,
    RestRevisions,
    RestPrefixHistory,
    RestPrefixChanges,
    RestCluster,
    RestTop,
    RestGateway,
    RestLeases,
    RestCredentials,
    RestAccess,
)

_HOW_TO_REGISTER: Final = (
    "To register, PUT an address such as 10.0.0.7:8080 to /v1/services/SERVICE/INSTANCE?ttl=30s."
)
_CONFIG: Final = calls.CONFIG_APPLY.rest[0].path
_HOW_TO_DELETE: Final = (
    f"To delete a document with all keys under its prefix, use DELETE {PATH}PREFIX/?prefix. "
    "To delete one value, PATCH it to null."
)

_OUTDATED: Final = (
    ErrorKind.INVALID_AUTH_TOKEN.error(),
    ErrorKind.AUTH_OLD_REVISION.error(),
    # Authentication has been enabled in the meantime.
    ErrorKind.USER_EMPTY.error(),
)

type _Methods = dict[str, list[tuple[Route, Handlers, OperationCounts]]]
"""The routes of each method: one, or one for each number of path segments."""


class RestRoute(NamedTuple):
    """The result of routing a request."""

    declared: Route
    handlers: Handlers
    counts: OperationCounts
    rest: str
    """The path after the route's prefix."""

    def query(self, request: RestRequest) -> Any:
        """Return the request's ``Query``, parsing it on first use.

        Raises:
            KvError: The query string is invalid.
        """
        if request.parsed is None:
            parser = self.declared.query
            parse = parser.parse_head if request.method == "HEAD" else parser.parse
            request.parsed = parse(request.query)
        return request.parsed

    def handle(self, request: RestRequest, caller: CallContext) -> Coroutine[Any, Any, Response]:
        """Call the handler.

        Raises:
            KvError: The query string is invalid.
        """
        query = self.query(request)
        if query.mode.streams and request.method == "HEAD":
            raise bad_request(f"parameter {query.mode.selectors[0]!r} requires GET")
        if query.warnings:
            return self._handle_and_warn(request, query, caller)
        return self.declared.handler(self.handlers, request, query, caller)

    async def _handle_and_warn(
        self, request: RestRequest, query: Query, caller: CallContext
    ) -> Response:
        response = await self.declared.handler(self.handlers, request, query, caller)
        if isinstance(response, Streaming):
            return response._replace(head=response.head + warning_headers(query.warnings))
        return with_warnings(response, query.warnings) if response.code is Code.OK else response

    def streams(self, request: RestRequest) -> bool:
        """Return whether the response may be ``Streaming``."""
        if not request.query or request.method != "GET":
            return False
        try:
            query = self.query(request)
        except KvError:
            return False
        streams = self.declared.streams
        return query.mode.streams or (streams is not None and streams(request, query))

    def waits(self, request: RestRequest) -> bool:
        """Return whether the request is a long poll."""
        try:
            return "wait" in request.query and "wait" in self.query(request).given
        except KvError:
            return False

    def is_timed(self, request: RestRequest) -> bool:
        """Return whether the request should be quick, so that its latency is worth recording."""
        if self.declared.handler.__name__ in SLOW_BY_DESIGN:
            return False
        # A search reads every key under its prefix.
        is_search = request.parsed is not None and "search" in request.parsed.given
        return not (is_search or self.waits(request) or self.streams(request))


class RestRouter:
    """The router for all REST endpoints.

    Args:
        service: The service to call.
        run: Runs a long wait, ending it on timeout or shutdown.
        idle_timeout: Signals when an idle event stream needs a keep-alive comment.
        new_budget: Creates a time-slice budget.
        watch_bytes_max: Maximum bytes of events taken at a time for one watch.

    Attributes:
        counts: The counters of each operation, by its ID in the OpenAPI document.
    """

    def __init__(
        self,
        service: Service,
        run: Run,
        idle_timeout: IdleTimeout,
        new_budget: Callable[[], Budget],
        watch_bytes_max: int,
    ) -> None:
        self._logins = TokenCache(service)
        self._watches = RestWatches(service, run, idle_timeout, new_budget, watch_bytes_max)
        # Keyed by the path before the first variable, which is a prefix such as /v1/kv/.
        self._routes: dict[str, _Methods] = {}
        self.counts: dict[str, OperationCounts] = {}
        for group in GROUPS:
            handlers = group(service, self._watches)
            for declared in group.routes():
                method, path = declared.rest
                methods = self._routes.setdefault(path.partition("{")[0], {})
                counts = self.counts[declared.handler.__name__] = OperationCounts()
                for name in (method, "HEAD") if method == "GET" else (method,):
                    methods.setdefault(name, []).append((declared, handlers, counts))

    def route(self, method: str, path: str) -> RestRoute:
        """Find the route for a method and path.

        Raises:
            KvError: The path is unknown, or does not support the method.
        """
        start = path[: path.find("/", len(ROOT)) + 1]
        methods = self._routes.get(start) or self._routes.get(start := path)
        if methods is None and method == "GET" and f"{path}/" != PATH:
            # Without its slash, a route that takes a prefix covers all keys.
            methods = self._routes.get(f"{path}/")
        if methods is None:
            # A collection such as /v1/tokens also stands for its items.
            starts = (each for each in self._routes if each[:-1] not in self._routes)
            others = ", ".join(each for each in starts if each != PATH)
            message = f"Not Found: keys are at {PATH}, all at {PATH}?prefix"
            options = f"Add ?watch or ?history to follow or review a key, as in {PATH}KEY?watch."
            raise KvError(Code.NOT_FOUND, message, hint=f"{options} Other endpoints: {others}.")
        routes = methods.get(method)
        if routes is None:
            raise _method_not_allowed(method, "a key" if start == PATH else path, methods)
        rest = path[len(start) :]
        index = min(rest.strip("/").count("/"), len(routes) - 1) if len(routes) > 1 else 0
        return RestRoute(*routes[index], rest)

    def prepare(
        self, route: RestRoute, request: RestRequest, caller: CallContext
    ) -> PreparedCall | None:
        """Return the call that serves a head with any body, or None if it needs ``respond``."""
        prepare = route.declared.prepare
        if prepare is None or is_basic(caller) or caller.timeout_seconds is not None:
            return None
        try:
            query = route.query(request)
            return None if query.warnings else prepare(route.handlers, request, query)
        except KvError:
            return None

    async def respond(
        self, route: RestRoute, request: RestRequest, caller: CallContext
    ) -> Response:
        """Run a handler, first exchanging any Basic credentials for a token.

        Raises:
            KvError: The request failed.
        """
        try:
            if caller.token is not None and is_basic(caller):
                return await self._respond_logged_in(route, request, caller)
            response = await route.handle(request, caller)
            return await _primed(response) if isinstance(response, Streaming) else response
        except KvError as error:
            if request.method != "GET" or "text/event-stream" not in request.accepted():
                raise
            # Handled here because a watch can also fail while its user logs in.
            stream = self._retry_stream(error, route, request)
            if stream is None:
                raise
            request.stream_error = copy_of(error)
            return stream

    def _retry_stream(
        self, error: KvError, route: RestRoute, request: RestRequest
    ) -> Streaming | None:
        if error.code is Code.INVALID_ARGUMENT:
            return None
        query = route.query(request)
        if not getattr(query, "watch", False):
            return None
        after, has_ids = after_revision(request, query), "Last-Event-ID" in route.declared.headers
        return self._watches.retry_stream(error, request, after, has_ids=has_ids)

    async def _respond_logged_in(
        self, route: RestRoute, request: RestRequest, caller: CallContext
    ) -> Response:
        resolved = await self._log_in(request, caller)
        LOGGED_IN.set(resolved)
        try:
            return await _primed(await route.handle(request, resolved))
        except KvError as error:
            if error not in _OUTDATED:
                raise
        # The cached token is stale and the call had no effect, so log in again and retry.
        resolved = await self._log_in(request, caller, expired=resolved.token)
        return await _primed(await route.handle(request, resolved))

    async def _log_in(
        self, request: RestRequest, caller: CallContext, *, expired: str | None = None
    ) -> CallContext:
        """Exchange Basic credentials for a token, and record how long that took."""
        now = asyncio.get_running_loop().time
        began = now() - (request.login_seconds or 0.0)
        request.login_seconds = None
        resolved = await self._logins.resolve(caller, expired=expired)
        request.login_seconds = now() - began
        return resolved


async def _primed(response: Response) -> Response:
    """Generate the first chunk of a streamed response, where most errors surface.

    Raises:
        KvError: The request failed.
    """
    if isinstance(response, Streaming):
        return response._replace(first=await anext(response.chunks, b""))
    return response


def _method_not_allowed(method: str, what: str, methods: Iterable[str]) -> HttpStatusError:
    """Create a 405 error (RFC 9110 §15.5.6)."""
    allow = ", ".join((*methods, "OPTIONS"))
    head = f"Allow: {allow}\r\n".encode()
    hint = _HOW_TO_REGISTER if what.startswith("/v1/services") else ""
    if (method, what) == ("DELETE", _CONFIG):
        hint = _HOW_TO_DELETE
    return HttpStatusError(
        405, Code.UNIMPLEMENTED, f"{what} supports only {allow}", head, hint=hint
    )
