"""The router that dispatches requests under ``/v1/`` to the REST handlers."""

from collections.abc import Callable, Coroutine, Mapping
from functools import partial
from typing import Any, Final, NamedTuple, TypeAlias

from kvstore.api.await_reply import LOGGED_IN, await_response
from kvstore.api.response import HttpResponse, HttpStatusError, PendingCall
from kvstore.api.rest import txn
from kvstore.api.rest.basic_auth import TokenCache, is_basic
from kvstore.api.rest.cluster import CLUSTER_PATH, HEALTH_PATH, LEASES_PATH, RestClusterHandlers
from kvstore.api.rest.credentials import ISSUERS_PATH, TOKENS_PATH, RestCredentials
from kvstore.api.rest.gateway import EXPLAIN_PATH, ROUTES_PATH, GatewayHandlers
from kvstore.api.rest.keys import GET_PARAMETERS, PUT_PARAMETERS, KeyHandlers, list_request
from kvstore.api.rest.policies import POLICIES_PATH, VALIDATE_PATH, RestPolicies
from kvstore.api.rest.prefixes import LINES, lines
from kvstore.api.rest.request import (
    PATH,
    Parameters,
    RestRequest,
    after_revision,
    bad_request,
    watched_range,
)
from kvstore.api.rest.revisions import REVISIONS_PATH, RevisionHandlers
from kvstore.api.rest.rollouts import CONFIG_PATH, INSTANCES_PATH, ROLLOUTS_PATH, RestRollouts
from kvstore.api.rest.search import children, search
from kvstore.api.rest.services import PATH as SERVICES_PATH
from kvstore.api.rest.services import RestServices
from kvstore.api.rest.top import TOP_PATH, top
from kvstore.api.rest.ttl import put_for
from kvstore.api.rest.watch import (
    WAIT_SECONDS_MAX,
    IdleTimeout,
    RestWatches,
    Run,
    Streaming,
    unchanged,
)
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.rpc.context import CallContext
from kvstore.rpc.service import Service
from kvstore.util.time_slicing import Budget

ROOT: Final = "/v1/"

TXN: Final = "/v1/txn"

_WITH_WATCH: Final = ("watch", "prefix", "revision")
_WITH_HISTORY: Final = ("history", "revision", "limit", "serializable", "reveal")

_ONLY_WITH: Final = {"separator": "children", "in": "search", "ignore_case": "search"}

_OUTDATED: Final = (
    ErrorKind.INVALID_AUTH_TOKEN.error(),
    ErrorKind.AUTH_OLD_REVISION.error(),
    # Authentication has been enabled in the meantime.
    ErrorKind.USER_EMPTY.error(),
)

Response: TypeAlias = HttpResponse | Streaming
Handler: TypeAlias = Callable[[RestRequest, CallContext], Coroutine[Any, Any, Response]]


class RestRoute(NamedTuple):
    """The result of routing a request."""

    handle: Handler
    rest: str
    """The path after the route's prefix."""


class RestRouter:
    """The router for all REST endpoints.

    Args:
        service: The service to call.
        run: Runs a long wait, ending it on timeout or shutdown.
        idle_timeout: Signals when an idle event stream needs a keep-alive comment.
        new_budget: Creates a time-slice budget.
        watch_bytes_max: Maximum bytes of events taken at a time for one watch.
    """

    def __init__(
        self,
        service: Service,
        run: Run,
        idle_timeout: IdleTimeout,
        new_budget: Callable[[], Budget],
        watch_bytes_max: int,
    ) -> None:
        self._service = service
        self._logins = TokenCache(service)
        self._keys = KeyHandlers(service)
        self._watches = RestWatches(service, run, idle_timeout, new_budget, watch_bytes_max)
        keys = {"GET": self._get, "HEAD": self._get, "PUT": self._put, "DELETE": self._single_call}
        # A path that ends in a slash matches as a prefix.
        services = RestServices(service, self._keys, self._watches)
        state = RestClusterHandlers(service)
        gateway = GatewayHandlers(service)
        policies = RestPolicies(service)
        rollouts = RestRollouts(service)
        self._revisions = RevisionHandlers(service)
        revisions = self._revisions.revisions
        read = {"GET": services.read, "HEAD": services.read}
        self._routes: dict[str, Mapping[str, Handler]] = {
            PATH: keys,
            TXN: {"POST": self._txn},
            SERVICES_PATH: read,
            f"{SERVICES_PATH}/": {**read, "PUT": services.register, "DELETE": services.remove},
            POLICIES_PATH: {"GET": policies.list, "HEAD": policies.list},
            f"{POLICIES_PATH}/": {
                "GET": policies.get,
                "HEAD": policies.get,
                "PUT": policies.put,
                "PATCH": policies.patch,
                "DELETE": policies.delete,
            },
            VALIDATE_PATH: {"POST": policies.validate},
            CONFIG_PATH: {"GET": rollouts.config, "HEAD": rollouts.config},
            INSTANCES_PATH: {"PUT": rollouts.report, "DELETE": rollouts.report},
            ROLLOUTS_PATH: {"GET": rollouts.status, "HEAD": rollouts.status},
            REVISIONS_PATH: {"GET": revisions, "HEAD": revisions},
            CLUSTER_PATH: {"GET": state.cluster, "HEAD": state.cluster},
            HEALTH_PATH: {"GET": state.health, "HEAD": state.health},
            TOP_PATH: dict.fromkeys(("GET", "HEAD"), partial(top, service)),
            ROUTES_PATH: {"GET": gateway.routes, "HEAD": gateway.routes},
            EXPLAIN_PATH: {"POST": gateway.explain},
            LEASES_PATH: {"GET": state.leases, "HEAD": state.leases},
            f"{LEASES_PATH}/": {"GET": state.lease, "HEAD": state.lease},
            **_credential_routes(RestCredentials(service)),
        }

    def route(self, method: str, path: str) -> RestRoute:
        """Find the handler for a method and path.

        Raises:
            KvError: The path is unknown, or does not support the method.
        """
        for start, methods in self._routes.items():
            if path == start or (start[-1] == "/" and path.startswith(start)):
                handle = methods.get(method)
                if handle is None:
                    raise _method_not_allowed("a key" if start == PATH else path, methods)
                return RestRoute(handle, path[len(start) :])
        others = ", ".join(start for start in self._routes if start[-1] != "/")
        message = f"Not Found: keys are at {PATH}, all at {PATH}?prefix"
        raise KvError(Code.NOT_FOUND, message, hint=f"Other endpoints: {others}.")

    async def respond(
        self, route: RestRoute, request: RestRequest, caller: CallContext
    ) -> Response:
        """Run a handler, first exchanging any Basic credentials for a token.

        Raises:
            KvError: The request failed.
        """
        try:
            return await self._respond_logged_in(route, request, caller)
        except KvError as error:
            if request.method != "GET" or "text/event-stream" not in request.accepted():
                raise
            # Handled here because a watch can also fail while its user logs in.
            stream = self._retry_stream(error, request)
            if stream is None:
                raise
            return stream

    def _retry_stream(self, error: KvError, request: RestRequest) -> Streaming | None:
        if error.code is Code.INVALID_ARGUMENT:
            return None
        parameters = Parameters(request.query, GET_PARAMETERS)
        if not parameters.flag("watch"):
            return None
        return self._watches.retry_stream(error, request, after_revision(request, parameters))

    async def _respond_logged_in(
        self, route: RestRoute, request: RestRequest, caller: CallContext
    ) -> Response:
        resolved = await self._logins.resolve(caller)
        LOGGED_IN.set(resolved)
        try:
            return await _primed(await route.handle(request, resolved))
        except KvError as error:
            if error not in _OUTDATED or not is_basic(caller):
                raise
        # The cached token is stale and the call had no effect, so log in again and retry.
        resolved = await self._logins.resolve(caller, expired=resolved.token)
        return await _primed(await route.handle(request, resolved))

    async def _single_call(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        return await await_response(self._keys.pending(request, caller))

    async def _get(self, request: RestRequest, caller: CallContext) -> Response:
        if not request.query:
            return await self._single_call(request, caller)
        parameters = Parameters(request.query, GET_PARAMETERS)
        if "time" in parameters:
            request = await self._revisions.with_revision(request, parameters, caller)
            parameters = Parameters(request.query, GET_PARAMETERS)
        if parameters.flag("children"):
            return await await_response(children(self._service, request, parameters, caller))
        if "search" in parameters:
            return await search(self._service, request, parameters, caller)
        for name, other in _ONLY_WITH.items():
            if name in parameters:
                raise bad_request(f"parameter {name!r} requires {other!r}")
        if "reveal" in parameters and not parameters.flag("history"):
            raise bad_request("parameter 'reveal' requires 'history', 'children' or 'search'")
        if request.method == "GET" and parameters.flag("prefix") and LINES in request.accepted():
            parameters.reject(("watch", "wait"), LINES)
            return await lines(self._service, list_request(request, parameters), caller)
        if parameters.flag("watch"):
            if request.method == "HEAD":
                raise bad_request("parameter 'watch' requires GET")
            parameters.reject_others(_WITH_WATCH, "watch")
            after = after_revision(request, parameters)
            return self._watches.stream(watched_range(request, parameters), after, caller)
        if parameters.flag("history"):
            parameters.reject_others(_WITH_HISTORY, "history")
            return await await_response(self._keys.history(request, parameters, caller))
        seconds = parameters.seconds("wait", WAIT_SECONDS_MAX)
        if seconds is None:
            return await self._single_call(request, caller)
        # Validate before waiting, so that an invalid request fails immediately.
        pending = self._keys.pending(request, caller)
        after = after_revision(request, parameters)
        watched = watched_range(request, parameters)
        if await self._watches.changes_within(seconds, watched, after, caller):
            return await await_response(pending)
        return unchanged(after)

    async def _put(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        if not request.query:
            return await self._single_call(request, caller)
        parameters = Parameters(request.query, PUT_PARAMETERS)
        seconds = parameters.seconds("ttl")
        if seconds is None:
            return await self._single_call(request, caller)
        parameters.reject(("lease",), "ttl")
        return await put_for(self._service, self._keys, request, seconds, caller)

    async def _txn(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        Parameters(request.query, {})
        begin = partial(self._service.txn, txn.parse(request.body), caller)
        return await await_response(PendingCall(begin, txn.to_response))


def _credential_routes(rest: RestCredentials) -> dict[str, Mapping[str, Handler]]:
    return {
        TOKENS_PATH: {"GET": rest.tokens, "HEAD": rest.tokens, "POST": rest.create_token},
        f"{TOKENS_PATH}/": {"DELETE": rest.revoke_token},
        ISSUERS_PATH: {"GET": rest.issuers, "HEAD": rest.issuers},
        f"{ISSUERS_PATH}/": {
            "GET": rest.issuer,
            "HEAD": rest.issuer,
            "PUT": rest.put_issuer,
            "DELETE": rest.delete_issuer,
        },
    }


async def _primed(response: Response) -> Response:
    """Generate the first chunk of a streamed response, where most errors surface.

    Raises:
        KvError: The request failed.
    """
    if isinstance(response, Streaming):
        return response._replace(first=await anext(response.chunks, b""))
    return response


def _method_not_allowed(what: str, methods: Mapping[str, Handler]) -> HttpStatusError:
    """Create a 405 error (RFC 9110 §15.5.6)."""
    allow = ", ".join((*methods, "OPTIONS"))
    head = f"Allow: {allow}\r\n".encode()
    return HttpStatusError(405, Code.UNIMPLEMENTED, f"{what} supports only {allow}", head)
