"""``GET /v1/config?format=…``: one merged document, as a response, a long poll or a stream."""

import hashlib
import math
from collections.abc import AsyncGenerator, Hashable, Iterator, Sequence
from functools import cache, lru_cache, partial
from itertools import chain
from typing import Final
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from kvstore import types as t
from kvstore.documents.dotnet import DOTNET
from kvstore.documents.keys import completed_prefix
from kvstore.documents.output import DOCUMENT_BYTES_MAX, VARIABLE_FORMATS
from kvstore.documents.required_layers import describe_missing, has_keys, optional_layers
from kvstore.documents.variable_names import SEPARATOR, SEPARATORS, split_separator, with_separator
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.api.await_reply import Waiter, response_to
from kvstore.member.api.json.encode import SLICE_BYTES
from kvstore.member.api.response import HttpResponse
from kvstore.member.api.rest.body_cache import BodyCache
from kvstore.member.api.rest.errors import (
    CORS,
    NO_SNIFF,
    READ_HEAD,
    RestError,
    error_fields,
    rest_error,
)
from kvstore.member.api.rest.event_data import ascii_json, ascii_json_slices
from kvstore.member.api.rest.preconditions import opaque_tags
from kvstore.member.api.rest.query import Syntax
from kvstore.member.api.rest.request import bad_request
from kvstore.member.api.rest.serialize import as_of
from kvstore.member.api.rest.unchanged import revision_after_policies, unchanged
from kvstore.member.api.rest.watch import EVENTS_HEAD, Streaming, end_event, event
from kvstore.member.rpc.context import CallContext, RefreshContext
from kvstore.member.rpc.document_reads.documents import Document
from kvstore.member.rpc.document_reads.views import SNAPSHOTS_MAX, SharedResult
from kvstore.member.rpc.prefix_reads import policies_of
from kvstore.member.rpc.readers.table import Selection
from kvstore.member.rpc.service import Service
from kvstore.util.cycles import copy_of

CACHE_BYTES_MAX: Final = 3 * DOCUMENT_BYTES_MAX
CACHED_MAX: Final = 2 * SNAPSHOTS_MAX
KEEP_ALIVE_SECONDS: Final = 15.0
INVALID_STATUS: Final = 409
USERS_MAX: Final = 4096

_MEDIA_TYPES: Final = {
    "json": b"application/json",
    "yaml": b"application/yaml",
    **dict.fromkeys(("properties", "env", "dotenv"), b"text/plain; charset=utf-8"),
    DOTNET: b"application/json",
}
_PROBLEM_BYTES: Final = 64 * 1024
"""An estimate of the memory of an error with the most violations."""

type _Name = tuple[str, bool, str, tuple[bytes, ...], tuple[bytes, ...]]
"""A cached document's format, whether it is a JSON value, its rollouts, layers and empty layers."""


def _format(value: bytes, what: str) -> str:
    name = "yaml" if value == b"yml" else value.decode(errors="replace")
    if name in _MEDIA_TYPES:
        return name
    message = f"{what} must be one of {', '.join(_MEDIA_TYPES)}"
    if name.partition("-")[0] in _MEDIA_TYPES:
        # Spring Boot also tries an imported URL with -PROFILE appended, and skips only a 404.
        raise KvError(Code.NOT_FOUND, f"profiles have no documents of their own: {message}")
    raise bad_request(message)


FORMAT: Final = Syntax(_format, {"type": "string", "enum": [*_MEDIA_TYPES, "yml"]})


def _separator(value: bytes, what: str) -> str:
    if (separator := value.decode(errors="replace")) not in SEPARATORS:
        raise bad_request(f"{what} must be {' or '.join(SEPARATORS)}")
    return separator


# Client generators name an enum's values after their letters, and these have none.
_SEPARATOR_NAMES: Final = ["SingleUnderscore", "DoubleUnderscore"]
ENV_SEPARATOR: Final = Syntax(
    _separator, {"type": "string", "enum": [*SEPARATORS], "x-enum-varnames": _SEPARATOR_NAMES}
)


@cache
def separated_format(format_name: str, separator: str) -> str:
    """Combine ``format`` with ``env_separator``. Raises ``KvError`` unless it has variables."""
    if separator and format_name not in VARIABLE_FORMATS:
        raise bad_request("parameter 'env_separator' requires the format env or dotenv")
    return with_separator(format_name, separator or SEPARATOR)


def document_reporter(prefixes: list[bytes], instance: str, session: str) -> t.Reporter:
    """Return a reporter whose prefixes are completed as those of ``db.settings`` are.

    Raises:
        KvError: That would give an instance other prefixes than its reports have.
    """
    completed = [completed_prefix(prefix) for prefix in prefixes]
    if instance and completed != prefixes:
        raise bad_request("with 'instance', end each prefix with a slash, here and in the reports")
    return t.Reporter(completed, instance, session)


def optional_of(reporter: t.Reporter, names: Sequence[bytes]) -> tuple[bytes, ...]:
    """Return the layers that ``optional`` names. Raises ``KvError`` if one is not a prefix."""
    try:
        return optional_layers(reporter.prefixes, names) if names else ()
    except ValueError as error:
        raise bad_request(str(error)) from None


class RestDocuments:
    """Serves documents. Every request reads its own view, and equal views share one encoding."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._users: dict[int, str] = {}
        """Names by the hash of their credential. Verifying it again would slow a read by 5%."""
        self._cache: BodyCache[object] = BodyCache(lambda _: (0, 0), CACHE_BYTES_MAX, CACHED_MAX)
        self._building: dict[Hashable, SharedResult[Document]] = {}
        self._policies = lru_cache(SNAPSHOTS_MAX)(partial(_current_policies, service))

    async def get(
        self,
        read: t.ConfigViewRequest,
        format_name: str,
        if_none_match: str | None,
        caller: CallContext,
        *,
        optional: tuple[bytes, ...],
    ) -> HttpResponse:
        """Respond with the document, first waiting for a change if the client is up to date."""
        assert read.reporter is not None, "the route names the prefixes"
        tags = opaque_tags(if_none_match, "If-None-Match")

        if read.wait_ms and not read.revision:
            view, document = await self._next(read, format_name, tags, caller, optional=optional)
        else:
            view, document = await self._read(read, format_name, caller, optional=optional)

        revision = view.revision
        is_current = _is_known(document, tags)
        if read.wait_ms and revision == read.revision and if_none_match is None:
            later = revision_after_policies(self._service, read.reporter.prefixes, view)
            is_current, revision = later is None, later or revision

        return _document_response(view, document, format_name, revision, is_current=is_current)

    async def past(
        self,
        view: t.ConfigViewResponse,
        format_name: str,
        caller: CallContext,
        *,
        optional: tuple[bytes, ...],
    ) -> HttpResponse:
        """Respond with the document of a past view, which stays out of the cache."""
        if missing := _missing_layers(_empty_prefixes(view), optional, is_past=True):
            document = missing
        else:
            documents = self._service.handlers.documents
            building = documents.start(view, format_name, caller.address, as_json=False)
            document = await response_to(lambda _, __, reply: building.then(reply), view, caller)
        return _document_response(view, document, format_name, view.revision, is_current=False)

    async def _next(
        self,
        read: t.ConfigViewRequest,
        format_name: str,
        tags: list[str] | None,
        caller: CallContext,
        *,
        optional: tuple[bytes, ...],
    ) -> tuple[t.ConfigViewResponse, Document]:
        """Read until the document has none of some tags, or the wait ends."""
        assert read.reporter is not None, "the route names the prefixes"
        clock = self._service.handlers.backend.loop.time
        deadline = clock() + min(read.wait_ms / 1000, caller.timeout_seconds or math.inf)
        is_named = bool(read.reporter.name)
        if not is_named:
            # This saves the first read, which would only find that the client has to wait.
            revision = self._revision_of(read.reporter, format_name, tags, optional)
            read = replace(read, revision=revision)
        while True:
            view, document = await self._read(read, format_name, caller, optional=optional)
            seconds = deadline - clock()
            # An instance must report every revision, even one with the same document.
            is_over = read.revision and (view.revision == read.revision or is_named)
            # A client that has nothing yet waits for the first document.
            awaits_layer = tags == [] and _missing_layers(_empty_prefixes(view), optional)
            if is_over or seconds <= 0 or not (awaits_layer or _is_known(document, tags)):
                return view, document
            read = replace(read, revision=view.revision, wait_ms=math.ceil(seconds * 1000))

    def _revision_of(
        self,
        reporter: t.Reporter,
        format_name: str,
        tags: list[str] | None,
        optional: tuple[bytes, ...],
    ) -> int:
        """Return the revision of this member's latest document if the client has it, or else 0."""
        local = self._service.handlers.document_reads.views.local_view(reporter.prefixes)
        if local is None:
            return 0
        layers = tuple(reporter.prefixes)
        policies = self._policies(layers, self._service.machine.policies.revision)
        source: list[object] = [local.stable_digest, policies]
        name = format_name, False, "", layers
        document = self._cache.get((*name, ()), source)
        if document is None and optional:
            document = self._cache.get((*name, optional), source)
        return local.snapshot.revision if document is not None and _is_known(document, tags) else 0

    async def stored(
        self, prefixes: Sequence[bytes], format_name: str, caller: CallContext
    ) -> HttpResponse:
        """Respond with a prefix's stored text, which a PUT with ``stored`` accepts."""
        if len(prefixes) != 1:
            raise bad_request("parameter 'stored' requires exactly one prefix")
        prefix, service = completed_prefix(prefixes[0]), self._service
        read = partial(service.handlers.document_edits.stored_text, service, format_name)
        text = await response_to(read, t.PrefixStateRequest(prefix), caller)
        head = as_of(text.revision) + b'ETag: "%b"\r\n' % text.etag.encode() + CORS + NO_SNIFF
        head += b"Cache-Control: no-store\r\nContent-Type: %b\r\n" % _MEDIA_TYPES[format_name]
        if text.is_empty:
            head += b"X-Kvstore-Empty-Prefix: %b\r\n" % quote(prefix).encode()
        return _response(text.body, head)

    def watch(
        self,
        reporter: t.Reporter,
        format_name: str,
        caller: CallContext,
        *,
        optional: tuple[bytes, ...],
    ) -> Streaming:
        """Stream the current document and each later one as server-sent events."""
        caller = replace(caller, timeout_seconds=None, has_leader=True)
        chunks = self._events(reporter, format_name, caller, optional=optional)
        return Streaming(EVENTS_HEAD, chunks, end_event, always_opens=True)

    async def _events(
        self,
        reporter: t.Reporter,
        format_name: str,
        caller: CallContext,
        *,
        optional: tuple[bytes, ...],
    ) -> AsyncGenerator[bytes]:
        read = t.ConfigViewRequest(reporter)
        sent: object = None
        while True:
            try:
                view, document = await self._read(
                    read, format_name, caller, optional=optional, as_json=True
                )
            except KvError as error:
                if sent is None or error != ErrorKind.TIMEOUT.error():
                    raise
                # As with keys, the stream ends if the member stalls or loses its leader.
                yield b": catching up\n\n"
                continue
            position: dict[str, object] = {"revision": view.revision, "rollout": view.rollout}
            state = document.digest if document.problem is None else document.problem.message
            must_report = bool(reporter.name) and view.revision != read.revision
            if state == sent and not must_report:
                yield b": nothing new\n\n"
            elif document.problem is not None:
                problem = {"error": _problem_fields(document.problem)}
                yield event(b"invalid", msgspec.json.encode(position | problem))
            elif state == sent:
                yield event(b"unchanged", msgspec.json.encode(position))
            else:
                start = (
                    b'event: document\ndata: %b,"document":' % msgspec.json.encode(position)[:-1]
                )
                if len(document.body) <= SLICE_BYTES:
                    yield b"%b%b}\n\n" % (start, ascii_json(document.body))
                else:
                    body = ascii_json_slices(_slices(document.body))
                    for chunk in chain([start], body, [b"}\n\n"]):
                        yield chunk
            sent = state
            read = t.ConfigViewRequest(reporter, view.revision, "", int(KEEP_ALIVE_SECONDS * 1000))

    async def _read(
        self,
        read: t.ConfigViewRequest,
        format_name: str,
        caller: CallContext,
        *,
        optional: tuple[bytes, ...],
        as_json: bool = False,
    ) -> tuple[t.ConfigViewResponse, Document]:
        """Read the caller's view, get its document, and remember the reader."""
        assert read.reporter is not None, "the route names the prefixes"
        view: t.ConfigViewResponse = await response_to(self._service.config_view, read, caller)
        prefixes = tuple(read.reporter.prefixes)
        empty = _empty_prefixes(view)
        name = (format_name, as_json, view.rollout, prefixes, empty)
        policies = self._policies(prefixes, self._service.machine.policies.revision)
        source: list[object] = [view.digest, policies]
        document = _missing_layers(empty, optional) or self._cache.get(name, source)
        if document is None:
            document = await self._build(read, view, name, source, caller)
        revision = view.revision if document.problem is None else None
        self.remember(caller, (prefixes, _known_format(format_name), not optional), revision)
        return view, document

    def remember(self, caller: CallContext, selection: Selection, revision: int | None) -> None:
        """Add an authorized read to the list of readers. Its revision is None if it failed."""
        if revision is None and isinstance(caller, RefreshContext) and caller.is_idle:
            return
        user = ""
        if self._service.machine.auth.enabled:
            credential = hash(caller.token or caller.common_name)
            user = self._users.get(credential) or self._identify(credential, caller)
        self._service.handlers.readers.record(
            (user, caller.address), selection, revision, is_refresh=type(caller) is RefreshContext
        )

    def _identify(self, credential: int, caller: CallContext) -> str:
        if len(self._users) >= USERS_MAX:
            self._users.clear()
        user = self._users[credential] = self._service.user_of(caller)
        return user

    async def _build(
        self,
        read: t.ConfigViewRequest,
        view: t.ConfigViewResponse,
        name: _Name,
        source: list[object],
        caller: CallContext,
    ) -> Document:
        """Build a view's document, or wait for the build that is in progress."""
        format_name, as_json, *_ = name
        key, handlers = (name, *source), self._service.handlers
        building = self._building.get(key)
        if building is None:
            building = self._building[key] = handlers.documents.start(
                view, format_name, caller.address, as_json=as_json
            )
            building.then(partial(self._keep, name, source))
        document: Document = await response_to(
            lambda _, __, reply: building.then(reply), read, caller
        )
        # Permissions may have been revoked in the meantime.
        waiter = Waiter()
        handlers.backend.admit(read, caller, waiter, waiter)
        if isinstance(outcome := await waiter.wait(), KvError):
            raise copy_of(outcome)
        return document

    def _keep(self, name: Hashable, source: list[object], result: Document | KvError) -> None:
        del self._building[name, *source]
        if isinstance(result, Document):
            size_bytes = _PROBLEM_BYTES if result.problem else len(result.body)
            self._cache.put(name, source, result, size_bytes)


def _document_response(
    view: t.ConfigViewResponse,
    document: Document,
    format_name: str,
    revision: int,
    *,
    is_current: bool,
) -> HttpResponse:
    """Return a document, its error, or 304 if the client has it."""
    head = b'ETag: "%b"\r\n' % _tag(document).encode()
    for prefix in _empty_prefixes(view):
        head += b"X-Kvstore-Empty-Prefix: %b\r\n" % quote(prefix).encode()
    if view.rollout:
        head += b"X-Kvstore-Rollout: %b\r\n" % view.rollout.encode()
    if document.problem is not None:
        failure = rest_error(document.problem)
        body = msgspec.json.encode(_problem_fields(document.problem))
        return replace(
            failure,
            body=body,
            status=INVALID_STATUS,
            head=failure.head + as_of(revision) + head,
        )
    if is_current:
        return unchanged(revision, head)
    return _response(document.body, head + READ_HEAD + as_of(revision) + _type_lines(format_name))


@cache
def _type_lines(format_name: str) -> bytes:
    return b"Content-Type: %b\r\n" % _MEDIA_TYPES[split_separator(format_name)[0]] + NO_SNIFF


@cache
def _known_format(format_name: str) -> str:
    """Return the format under which a reader is recorded."""
    return "json" if format_name == DOTNET else split_separator(format_name)[0]


def _current_policies(
    service: Service, prefixes: tuple[bytes, ...], _policy_revision: int
) -> tuple[t.Policy, ...]:
    """Return the policies that a document depends on. The revision is only a cache key."""
    return tuple(policies_of(service.handlers.backend, prefixes, None))


def _is_known(document: Document, tags: list[str] | None) -> bool:
    """Return whether the client has this result. ``*`` matches any valid document."""
    return document.problem is None if tags is None else _tag(document) in tags


def _tag(document: Document) -> str:
    """Return the ETag. An error has one too, so that a poll can wait for it to change."""
    if document.problem is None:
        return document.digest
    return "invalid-" + hashlib.sha256(document.problem.message.encode()).hexdigest()[:16]


def _empty_prefixes(view: t.ConfigViewResponse) -> tuple[bytes, ...]:
    """Return the prefixes of the layers that have no keys."""
    empty: tuple[bytes, ...] = ()
    for layer in view.layers:
        # The first test is a shortcut for the hot path.
        if not (layer.items and layer.items[-1].value) and not has_keys(
            (item.key, item.value) for item in reversed(layer.items)
        ):
            empty += (layer.prefix,)
    return empty


def _missing_layers(
    empty: Sequence[bytes], optional: Sequence[bytes], *, is_past: bool = False
) -> Document | None:
    """Return the error that replaces a document if one of its empty layers is required."""
    if not empty or not (missing := [each for each in empty if each not in optional]):
        return None
    message = describe_missing(missing, "&optional={}", is_past=is_past)
    return Document(problem=ErrorKind.MISSING_LAYER.detailed(message))


def _response(body: bytes, head: bytes) -> HttpResponse:
    if len(body) > SLICE_BYTES:
        return HttpResponse(b"", _slices(body), 200, head)
    return HttpResponse(body, None, 200, head)


def _slices(body: bytes) -> Iterator[bytes]:
    return (body[start : start + SLICE_BYTES] for start in range(0, len(body), SLICE_BYTES))


def _problem_fields(problem: KvError) -> RestError:
    return msgspec.structs.replace(error_fields(problem), title="The configuration is invalid")
