"""``GET /v1/config``: layers or a merged document, as a response, a long poll or a stream.

``documents.py`` serves the requests that have a ``format``. ``rpc/document_reads/`` describes the
path of a poll, and its caches.
"""

import math
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import chain, islice
from typing import Annotated, Any, Final

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.response import HttpResponse
from kvstore.member.api.rest.body_cache import RECORDS_MAX, BodyCache
from kvstore.member.api.rest.documents import (
    ENV_SEPARATOR,
    FORMAT,
    INVALID_STATUS,
    RestDocuments,
    document_reporter,
    optional_of,
    separated_format,
)
from kvstore.member.api.rest.errors import JSON_HEAD, RestError, RestViolation
from kvstore.member.api.rest.explain import explanation_body
from kvstore.member.api.rest.modes import Mode
from kvstore.member.api.rest.query import Flag, Number, Syntax, UnixMs, Wait
from kvstore.member.api.rest.reporters import Name, ReporterQuery
from kvstore.member.api.rest.request import RestRequest, bad_request
from kvstore.member.api.rest.route import (
    TAGGED,
    Handlers,
    Response,
    Returns,
    route,
)
from kvstore.member.api.rest.serialize import (
    as_of,
    joined,
    json_as_of,
    named_bytes,
    opening,
)
from kvstore.member.api.rest.type_warnings import with_warnings
from kvstore.member.api.rest.unchanged import revision_after_policies, unchanged
from kvstore.member.api.rest.watch import EVENTS, RestWatches
from kvstore.member.rpc.context import CallContext, RefreshContext
from kvstore.member.rpc.document_reads.past import read_past
from kvstore.member.rpc.document_reads.views import checked
from kvstore.member.rpc.service import Service
from kvstore.types import calls
from kvstore.types.definitions import (
    checked_host,
    checked_key,
    definition_key,
    denied_hint,
    stored_definition,
)
from kvstore.types.readers import IDLE_REFRESH

_REFRESH: Final = "X-Kvstore-Refresh"
_DOCUMENT_HEADERS: Final = (*TAGGED, "X-Kvstore-Rollout", "X-Kvstore-Empty-Prefix")
_LAYERS: Final = "prefix|service host"
_READER: Final = f"{_LAYERS} instance session"
_DOCUMENT: Final = f"{_READER} required optional env_separator"
_OTHER_PREFIXES: Final = Syntax(
    lambda values, _: values,
    {"type": "array", "items": {"type": "string"}, "examples": [["config/shop/"]]},
    repeats=t.INSTANCE_PREFIXES_MAX,
)


class _ConfigQuery(ReporterQuery, frozen=True):
    prefix: Annotated[
        Sequence[bytes],
        _OTHER_PREFIXES,
        "a prefix to read, unless 'service' is set; repeat it for layers, of which the last wins",
    ] = ()
    service: Annotated[Name, "read the layers in this service's definition"] = ""
    host: Annotated[
        Name, "with 'service', replaces {host}; without it, such layers are omitted"
    ] = ""
    instance: Annotated[Name, "the instance's name, so that a canary gets the candidates"] = ""
    revision: Annotated[
        Number, "a past revision to read; with 'wait', that of the previous response"
    ] = 0
    time: Annotated[UnixMs, "a past time to read, instead of 'revision'"] = 0
    digest: Annotated[Name, "the previous response's digest; equal values are not sent again"] = ""
    wait: Wait = 0
    format: Annotated[str, FORMAT, "merge the layers into one typed document in this format"] = ""
    env_separator: Annotated[
        str, ENV_SEPARATOR, "with the format env or dotenv, the separator of a name's levels"
    ] = ""
    watch: Annotated[Flag, "with 'format', send each document as a server-sent event"] = False
    stored: Annotated[Flag, "with 'format', one prefix's text for editing, with masks"] = False
    required: Annotated[Flag, "with 'format', no effect: layers are required by default"] = False
    optional: Annotated[
        Sequence[bytes], _OTHER_PREFIXES, "with 'format', a prefix that may have no keys"
    ] = ()
    explain: Annotated[Flag, "list each property with its key, author and overrides"] = False
    against: Annotated[
        Sequence[bytes], _OTHER_PREFIXES, "with 'explain', a layer of the document to compare with"
    ] = ()
    reveal: Annotated[Flag, "with 'explain', do not mask secrets"] = False

    head_ignores = ("watch",)
    modes = (
        Mode(
            "explain",
            f"{_LAYERS} format against reveal revision|time",
            "list each property with its origin",
        ),
        Mode("stored format", "prefix", "read one prefix's text for editing"),
        Mode("watch format", _DOCUMENT, "stream each document", streams=True),
        Mode("wait format", f"{_DOCUMENT} revision", "wait for the next document"),
        Mode("time format", f"{_LAYERS} required optional env_separator", "read a past document"),
        Mode("format", f"{_DOCUMENT} revision", "read the current or a past document"),
        Mode("digest", f"{_READER} revision wait", "read the layers if they have changed"),
        Mode("wait", f"{_READER} revision", "wait for the layers to change"),
        Mode("time", _LAYERS, "read past layers"),
        Mode("", f"{_READER} revision", "read the current or past layers"),
    )


class _Item(msgspec.Struct):
    key: bytes
    value: bytes
    secret: bool
    hint: str | msgspec.UnsetType = UNSET


class _Layer(msgspec.Struct):
    prefix: bytes
    items: list[_Item]


class ConfigView(msgspec.Struct):
    """An instance's values at one revision."""

    revision: int
    digest: str
    rollout: str
    unchanged: bool
    violations: list[RestViolation]
    layers: list[_Layer]


_json: Final = msgspec.json.Encoder().encode


class RestDocumentReads(Handlers):
    """The REST handler that reads a configuration."""

    def __init__(self, service: Service, watches: RestWatches) -> None:
        super().__init__(service, watches)
        self._views = BodyCache(_measure_layers)
        self._documents = RestDocuments(service)

    @route(
        calls.CONFIG_VIEW,
        Returns(
            # Some generators would decode every member of a union as its first.
            dict[str, Any],
            _DOCUMENT_HEADERS,
            description="The document ('format'), a ConfigExplanation ('explain') or a ConfigView.",
            media=("application/yaml", "text/plain", EVENTS),
        ),
        Returns(None, _DOCUMENT_HEADERS, 304, "The tag matches, or nothing changed in time."),
        Returns(RestError, _DOCUMENT_HEADERS, INVALID_STATUS, "The values form no valid document."),
        headers=("If-None-Match", _REFRESH),
    )
    async def get_config(
        self, request: RestRequest, query: _ConfigQuery, caller: CallContext
    ) -> Response:
        """Read an instance's values at one revision, or wait for newer ones."""
        if _REFRESH in request.headers:
            is_idle = request.header(_REFRESH) == IDLE_REFRESH
            caller = RefreshContext(**msgspec.structs.asdict(caller), is_idle=is_idle)
        if "service" in query.given:
            return await self._get_service(request, query, caller)
        if not query.prefix:
            raise bad_request(
                "parameter 'prefix' is missing, as in prefix=config/shop/; or name a defined "
                "service, as in service=shop"
            )
        if "host" in query.given:
            raise bad_request("parameter 'host' requires 'service'")
        return await self._get_layers(request, query, caller)

    async def _get_service(
        self, request: RestRequest, query: _ConfigQuery, caller: CallContext
    ) -> Response:
        """Read the layers of the current definition.

        A poll's revision does not apply to other layers, so the poll ends if they are newer.
        """
        resolved, defined_at = await self._resolved(query, caller)
        if not (query.wait and query.revision):
            return await self._get_layers(request, resolved, caller)
        if defined_at <= query.revision:
            response = await self._get_layers(request, resolved, caller)
            record = self._service.machine.store.get(definition_key(query.service))
            if record is not None and record.mod_revision == defined_at:
                return response
            resolved, _ = await self._resolved(query, caller)
        return await self._get_layers(request, replace(resolved, wait=0, revision=0), caller)

    async def _resolved(self, query: _ConfigQuery, caller: CallContext) -> tuple[_ConfigQuery, int]:
        """Return the query with explicit layers, and the revision of their definition."""
        name, host = query.service, checked_host(query.host)
        try:
            read = await response_to(self._service.range, t.RangeRequest(checked_key(name)), caller)
        except KvError as error:
            if ErrorKind.PERMISSION_DENIED.matches(error):
                error.hint = denied_hint(name)
            raise
        definition = stored_definition(name, read.kvs[0].value if read.kvs else None)
        resolved = replace(
            query,
            prefix=definition.layers_on(host),
            optional=[*definition.optional_on(host), *query.optional],
            env_separator=query.env_separator or definition.separator_of(query.format),
        )
        return resolved, read.kvs[0].mod_revision

    async def _get_layers(
        self, request: RestRequest, query: _ConfigQuery, caller: CallContext
    ) -> Response:
        if query.explain:
            return await self._explain(query, caller)
        if query.stored:
            return await self._documents.stored(query.prefix, query.format, caller)
        if query.time or (query.revision and not _is_position(request, query)):
            return await self._get_past(query, caller)
        get = self._get_document if query.format else self._get_view
        if query.wait:
            return await self._watches.run_poll(partial(get, request, query, caller))
        return await get(request, query, caller)

    async def _get_view(
        self, request: RestRequest, query: _ConfigQuery, caller: CallContext
    ) -> Response:
        reporter = t.Reporter(list(query.prefix), query.instance, query.session)
        read = t.ConfigViewRequest(reporter, query.revision, query.digest, _wait_ms(request, query))
        view: t.ConfigViewResponse = await response_to(self._service.config_view, read, caller)
        self._documents.remember(caller, (tuple(query.prefix), "", False), view.revision)
        is_known = view.revision == read.revision and (view.unchanged or not read.digest)
        if read.wait_ms and is_known:
            # A digest covers the violations, which depend on policies.
            later = (
                None if read.digest else revision_after_policies(self._service, query.prefix, view)
            )
            if later is None:
                return unchanged(view.revision)
            view.revision = later
        start = _view_opening(view)
        if view.unchanged:
            return HttpResponse(start + b"]}\n", None, 200, JSON_HEAD + as_of(view.revision))
        name = (view.rollout.encode(), *query.prefix)
        return self._views.response(name, view.revision, start, view.layers, _encode_layers)

    async def _get_past(self, query: _ConfigQuery, caller: CallContext) -> Response:
        """Read the layers or the document of a past revision. The caller becomes no reader."""
        prefixes = list(query.prefix)
        reporter = checked(
            document_reporter(prefixes, "", "") if query.format else t.Reporter(prefixes)
        )
        format_name = separated_format(query.format, query.env_separator)
        optional = optional_of(reporter, query.optional)
        read = partial(response_to, self._service.prefix_state, caller=caller)
        backend = self._service.handlers.backend
        past = await read_past(backend, read, reporter.prefixes, query.revision, query.time)
        view = t.ConfigViewResponse(revision=past.revision, layers=past.layers)
        if query.format:
            response = await self._documents.past(view, format_name, caller, optional=optional)
        else:
            body = chain([_view_opening(view)], _encode_layers(view.layers))
            response = json_as_of(view.revision, body)
        return with_warnings(response, past.warnings)

    async def _explain(self, query: _ConfigQuery, caller: CallContext) -> Response:
        read = t.ConfigExplainRequest(
            list(query.prefix),
            list(query.against),
            query.format,
            query.reveal,
            query.revision,
            query.time,
        )
        result = await response_to(self._service.config_explain, read, caller)
        return json_as_of(
            result.revision, explanation_body(result, is_comparison=bool(read.against))
        )

    async def _get_document(
        self, request: RestRequest, query: _ConfigQuery, caller: CallContext
    ) -> Response:
        reporter = document_reporter(list(query.prefix), query.instance, query.session)
        format_name = separated_format(query.format, query.env_separator)
        optional = optional_of(reporter, query.optional)
        if query.watch:
            return self._documents.watch(reporter, format_name, caller, optional=optional)
        read = t.ConfigViewRequest(reporter, query.revision, "", _wait_ms(request, query))
        tags = request.header("If-None-Match")
        return await self._documents.get(read, format_name, tags, caller, optional=optional)


def _is_position(request: RestRequest, query: _ConfigQuery) -> bool:
    """Return whether ``revision`` is that of the previous response, and not one to read."""
    has_tags = request.header("If-None-Match") is not None
    return bool(query.wait or query.digest or query.instance or has_tags)


def _wait_ms(request: RestRequest, query: _ConfigQuery) -> int:
    """Return the rest of a poll's wait. Its client's timeout also runs while it is unread."""
    return max(math.ceil((query.wait - request.waited_seconds) * 1000), 1) if query.wait else 0


def _measure_layers(layers: list[t.ConfigLayer]) -> tuple[int, int]:
    items = (*layer.items for layer in layers)
    size = sum(len(item.key) + len(item.value) for item in islice(items, RECORDS_MAX + 1))
    return sum(len(layer.items) for layer in layers), size


def _view_opening(view: t.ConfigViewResponse) -> bytes:
    violations = [
        RestViolation(
            key=it.key.decode(errors="replace"),
            location=it.location,
            rule=it.rule,
            message=it.message,
        )
        for it in view.violations
    ]
    head = ConfigView(view.revision, view.digest, view.rollout, view.unchanged, violations, [])
    return opening(head)


def _encode_layers(layers: list[t.ConfigLayer]) -> Iterator[bytes]:
    """Encode the rest of a ``ConfigView``. The layers are written by hand, for speed."""
    for position, layer in enumerate(layers):
        yield b'%b{%b,"items":[' % (b"," if position else b"", named_bytes("prefix", layer.prefix))
        yield from joined(map(_item, layer.items))
        yield b"]}"
    yield b"]}\n"


def _item(item: t.ConfigItem) -> bytes:
    key, value = named_bytes("key", item.key), named_bytes("value", item.value)
    hint = b',"hint":%b' % _json(item.hint) if item.hint else b""
    return b'{%b,%b,"secret":%b%b}' % (key, value, _json(item.secret), hint)
