"""The ``/v1/gateway`` endpoints, which list routes and explain a request without sending it.

They serve the console; ``kvstore gateway explain`` does the same in its own process. Keys are read
with the caller's permissions and evaluated in a thread, because thousands of documents would block
the event loop for too long.
"""

import asyncio
from collections.abc import Coroutine
from functools import partial
from typing import TYPE_CHECKING, Any, ClassVar, Final, NamedTuple

import msgspec
from msgspec import UNSET

from kvstore.errors import Code, ConfigError, ErrorKind, KvError
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.response import HttpResponse
from kvstore.member.api.rest.bodies import Body, decode_body
from kvstore.member.api.rest.fields import Maybe
from kvstore.member.api.rest.query import Query
from kvstore.member.api.rest.readable import read_permitted
from kvstore.member.api.rest.request import RestRequest, bad_request, below
from kvstore.member.api.rest.route import Handlers, Response, Returns, route
from kvstore.member.api.rest.serialize import json_response, revision_of
from kvstore.member.api.rest.watch import RestWatches
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.shared.http.tls.server import wall_clock
from kvstore.shared.runtime.slow_imports import import_on_thread
from kvstore.store.auth.authorize import read_coverage
from kvstore.types import SKIPPED_FORBIDDEN, ChildrenRequest, RangeRequest, RangeResponse
from kvstore.types.health_rule import SHORT_HOSTS
from kvstore.types.prefixes import CONSUMERS, GATEWAYS, GATEWAYS_TEXT, ISSUERS, ROUTES, SERVICES
from kvstore.types.rows import Rest
lazy from kvstore.client.discovery.gateway_status import Gateway
lazy from kvstore.client.models import item_of
lazy from kvstore.routes import dry_run

if TYPE_CHECKING:
    from kvstore.client import Item

KEYS_MAX: Final = 20_000
"""Maximum number of instances and documents. More would take seconds; use the CLI for that."""
WRONG_MAX: Final = 100
"""Maximum number of invalid documents whose earlier versions are looked up."""
WAITING_MAX: Final = 8
"""Maximum number of requests queued for the single worker thread."""

_DENIED: Final = ErrorKind.PERMISSION_DENIED.error()
_USE_CLI: Final = "Run 'kvstore gateway explain' instead, which does the work locally."
_EXPLAIN_NEEDS: Final = "all keys under gateway/routes/, and for a service under services/"
_CONFIG_PREFIXES: Final = (SERVICES, CONSUMERS, ISSUERS)


class GatewayExplainRequest(Body):
    """A request to explain."""

    url: str
    method: str = "GET"
    headers: list[str] = msgspec.field(default_factory=list)
    consumer: str | None = None
    revision: int = 0
    public: bool = False

    example: ClassVar = {"url": "http://web/hello", "headers": ["X-Tenant: acme"]}


class _Target(msgspec.Struct):
    service: str
    version: str
    weight: int


class _Inheritance(msgspec.Struct):
    route: str
    whole: bool


class _GatewayRoute(msgspec.Struct):
    name: str
    problem: Maybe[str] = UNSET
    hosts: Maybe[list[str]] = UNSET
    path: Maybe[str] = UNSET
    methods: Maybe[list[str]] = UNSET
    headers: Maybe[list[str]] = UNSET
    targets: Maybe[list[_Target]] = UNSET
    consumers: Maybe[list[str]] = UNSET
    groups: Maybe[list[str]] = UNSET
    by_name: Maybe[bool] = UNSET
    warnings: Maybe[list[str]] = UNSET
    auth_services: Maybe[list[str]] = UNSET
    anyone: Maybe[bool] = UNSET
    inherited: Maybe[list[_Inheritance]] = UNSET
    addresses: Maybe[list[str]] = UNSET
    responds: Maybe[int] = UNSET


class _GatewayIssuer(msgspec.Struct):
    name: str
    problem: Maybe[str] = UNSET
    issuer: Maybe[str] = UNSET
    service: Maybe[str] = UNSET
    path: Maybe[str] = UNSET
    groups: Maybe[list[str]] = UNSET
    headers: Maybe[list[str]] = UNSET


class GatewayRoutes(msgspec.Struct):
    """The readable routes and issuers by name. An invalid one has only its name and problem."""

    revision: int
    routes: list[_GatewayRoute]
    issuers: Maybe[list[_GatewayIssuer]] = UNSET
    skipped: Maybe[list[str]] = UNSET


class _Reason(msgspec.Struct):
    name: str
    why_not: str
    address: str


class _InheritedRule(msgspec.Struct):
    route: str
    callers: list[str]


class GatewayExplanation(msgspec.Struct):
    """How the gateways would handle a request."""

    revision: int
    consumer: str | None
    route: str
    service: str
    refusal: dict[str, Any] | None
    routes: list[_Reason]
    callers: list[str]
    shares: list[dict[str, Any]]
    instances: list[_Reason]
    sent: dict[str, Any] | None
    response: dict[str, Any]
    warnings: list[str]
    problems: list[str]
    auth_service: Maybe[dict[str, Any]] = UNSET
    inherited: Maybe[list[_InheritedRule]] = UNSET
    hidden: Maybe[list[str]] = UNSET


class _Stored(NamedTuple):
    """The keys under some prefixes that a caller may read.

    Attributes:
        partial: The prefixes that it may not read in full.
        hidden: Those of them under which it may read nothing.
    """

    values: dict[bytes, bytes]
    revision: int
    partial: list[bytes]
    hidden: list[bytes]


class RestGateway(Handlers):
    """REST handlers for inspecting the gateway configuration."""

    def __init__(self, service: Service, watches: RestWatches) -> None:
        super().__init__(service, watches)
        self._lock = asyncio.Lock()
        self._waiting = 0

    @route(Rest("GET", "/v1/gateway/routes"), Returns(GatewayRoutes))
    async def get_gateway_routes(self, _: RestRequest, __: Query, caller: CallContext) -> Response:
        """List the gateway routes."""
        return await self._one_at_a_time(self._routes(caller))

    @route(
        Rest("POST", "/v1/gateway/explain"), Returns(GatewayExplanation), body=GatewayExplainRequest
    )
    async def explain_gateway(
        self, request: RestRequest, _: Query, caller: CallContext
    ) -> Response:
        """Explain how the gateways would handle a request, without sending it."""
        query = decode_body(request.body, GatewayExplainRequest)
        return await self._one_at_a_time(self._explain(query, caller))

    async def _one_at_a_time(self, response: Coroutine[Any, Any, object]) -> HttpResponse:
        """Run requests serially, since they share one worker thread."""
        if self._waiting >= WAITING_MAX:
            response.close()
            raise KvError(
                Code.RESOURCE_EXHAUSTED, "too many concurrent gateway queries", hint=_USE_CLI
            )
        self._waiting += 1
        try:
            async with self._lock:
                await import_on_thread("kvstore.routes.dry_run")
                body = await response
        except ConfigError as error:
            raise bad_request(str(error)) from error
        finally:
            response.close()
            self._waiting -= 1
        return json_response(body)

    async def _routes(self, caller: CallContext) -> GatewayRoutes:
        stored, revision, incomplete, _ = await self._stored((ROUTES, ISSUERS), 0, caller)
        revision = revision or self._service.machine.store.revision
        routes = await asyncio.to_thread(dry_run.describe_routes, stored)
        issuers = await asyncio.to_thread(dry_run.describe_issuers, stored)
        return GatewayRoutes(
            revision,
            [_GatewayRoute(**fields) for fields in routes],
            [_GatewayIssuer(**fields) for fields in issuers] or UNSET,
            [SKIPPED_FORBIDDEN] if ROUTES in incomplete else UNSET,
        )

    async def _explain(
        self, query: GatewayExplainRequest, caller: CallContext
    ) -> GatewayExplanation:
        head = dry_run.build_request_head(query.method, query.url, query.headers)
        kept = self._service.handlers.backend.kept_routes
        try:
            update = await kept.read(partial(self._read_routes, caller), query.revision)
        except KvError as error:
            # Any route may take the request, or add a rule to the one that does.
            raise _denied(_EXPLAIN_NEEDS) if error == _DENIED else error from None
        read = await self._stored(_CONFIG_PREFIXES, update.revision, caller)
        if SERVICES in read.hidden:
            raise _denied(_EXPLAIN_NEEDS)
        index = await asyncio.to_thread(kept.index, update)
        stored = {key: index.stored[key].value for key in sorted(index.invalid)} | read.values
        revision = update.revision
        invalid_docs = await asyncio.to_thread(dry_run.document_errors, stored)
        gaps = []
        if read.partial:
            gaps.append(
                f"this covers only what you may read of {b', '.join(read.partial).decode()}"
            )
        if len(invalid_docs) > WRONG_MAX:
            gaps.append(f"only {WRONG_MAX} of {len(invalid_docs)} invalid documents were examined")
        invalid_docs = dict(list(invalid_docs.items())[:WRONG_MAX])
        versions = _DocumentHistory(self._service, caller)
        problems = await dry_run.apply_fallbacks(versions, stored, invalid_docs, revision)
        statuses = [] if query.revision else await self._running(caller)
        if statuses is None:
            gaps.append(f"instance health is unknown without read access to {GATEWAYS_TEXT}")
        running = statuses or []
        hosts: dict[bytes, bytes] = {}
        if statuses is not None and not query.revision:
            hosts = (await self._stored((SHORT_HOSTS,), revision, caller)).values
        identity = await self._service.handlers.lookups.admit(ChildrenRequest(SERVICES), caller)
        readable = read_coverage(self._service.machine.auth, identity)

        def evaluate() -> GatewayExplanation:
            name = query.consumer
            named = dry_run.named_consumer(stored, name) if name else None
            table = dry_run.build_table(stored, hosts.get(SHORT_HOSTS))
            consumer, explanation = dry_run.explain_dry_run(
                dry_run.with_routes_for(table, index, head, is_public=query.public),
                head,
                named,
                lambda is_open, is_delegated: dry_run.authenticate(
                    stored, head, wall_clock(), is_open=is_open, is_delegated=is_delegated
                ),
                dry_run.unhealthy_instances(stored, running),
                readable.covers,
                is_public=query.public,
            )
            body = msgspec.to_builtins(explanation)
            if explanation.refusal is not None:
                body["refusal"] = {
                    part: getattr(explanation.refusal, part)
                    for part in ("status", "title", "detail")
                }
            notes = [*problems.values(), *dry_run.fallback_notes(stored, running), *gaps]
            return GatewayExplanation(
                revision, consumer.name if consumer else None, **body, problems=notes
            )

        return await asyncio.to_thread(evaluate)

    async def _read_routes(self, caller: CallContext, request: RangeRequest) -> RangeResponse:
        response: RangeResponse = await response_to(self._service.range, request, caller)
        if response.count >= KEYS_MAX:
            raise _too_many()
        return response

    async def _stored(
        self, prefixes: tuple[bytes, ...], revision: int, caller: CallContext
    ) -> _Stored:
        """Read the permitted keys and values under the prefixes at a single revision."""
        stored: dict[bytes, bytes] = {}
        incomplete, hidden = [], []
        for prefix in prefixes:
            left = KEYS_MAX - len(stored)
            try:
                response, is_all = await read_permitted(
                    self._service, prefix, caller, limit=left, revision=revision
                )
            except KvError as error:
                if ErrorKind.RESPONSE_TOO_LARGE.matches(error):
                    raise _too_many() from None
                if error != _DENIED:
                    raise
                incomplete.append(prefix)
                hidden.append(prefix)
                continue
            if not is_all:
                incomplete.append(prefix)
            stored |= {item.key: item.value for item in response.kvs}
            if response.count > len(response.kvs) or len(stored) >= KEYS_MAX:
                raise _too_many()
            revision = revision or revision_of(response)
        return _Stored(stored, revision, incomplete, hidden)

    async def _running(self, caller: CallContext) -> list[Any] | None:
        """Return the running gateways' status records, or None if the caller cannot read them."""
        request = RangeRequest(*below(GATEWAYS), limit=KEYS_MAX)
        try:
            response: RangeResponse = await response_to(self._service.range, request, caller)
        except KvError as error:
            if error == _DENIED:
                return None
            raise
        gateways = [Gateway.of(item_of(item)) for item in response.kvs]
        return [gateway for gateway in gateways if gateway is not None]


class _DocumentHistory:
    """A reader for earlier versions of documents, using the caller's permissions."""

    def __init__(self, service: Service, caller: CallContext) -> None:
        self._service = service
        self._caller = caller

    async def get(self, key: bytes, *, revision: int) -> Item | None:
        """Return a key's value at a revision (0 for the current one)."""
        request = RangeRequest(key, revision=revision)
        response: RangeResponse = await response_to(self._service.range, request, self._caller)
        return item_of(response.kvs[0]) if response.kvs else None


def _denied(keys: str) -> KvError:
    hint = f"The user needs read permission for {keys}."
    return KvError(_DENIED.code, _DENIED.message, hint=hint)


def _too_many() -> KvError:
    message = f"this endpoint is limited to {KEYS_MAX} instances and documents"
    return KvError(Code.RESOURCE_EXHAUSTED, message, hint=_USE_CLI)
