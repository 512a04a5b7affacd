"""The ``/v1/services`` endpoints for service discovery. Each instance is a key with a TTL.

The key is ``services/<service>/<instance>``. Its value is an address, or a JSON object with one.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Annotated, Any, Final

import msgspec

from kvstore.api.await_reply import await_response, response_to
from kvstore.api.caller_headers import check_deadline
from kvstore.api.event_cache import SharedEvents
from kvstore.api.response import HttpResponse, HttpStatusError
from kvstore.api.rest.body_cache import BodyCache, measure_records
from kvstore.api.rest.drain import clear_draining, mark_draining, merge_registration
from kvstore.api.rest.errors import JSON_HEAD
from kvstore.api.rest.keys import delete, renewed, stored
from kvstore.api.rest.query import Flag, Number, Query, Seconds, Syntax, Wait, Watch
from kvstore.api.rest.request import (
    Range,
    RestRequest,
    bad_request,
    below,
    decode_key,
)
from kvstore.api.rest.route import (
    JSON,
    REVISION,
    TAGGED,
    TIMED_OUT,
    WRITE_HEADERS,
    Handler,
    Handlers,
    Response,
    Returns,
    Route,
    route,
)
from kvstore.api.rest.serialize import as_of, closing, joined, opening, revision_of
from kvstore.api.rest.ttl import put_for
from kvstore.api.rest.watch import EVENTS, RestWatches, after_revision, unchanged
from kvstore.errors import Code, KvError
from kvstore.rpc.context import CallContext
from kvstore.rpc.service import Service
from kvstore.types import (
    Compare,
    CompareResult,
    CompareTarget,
    Event,
    EventType,
    KeyValue,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    TxnRequest,
    TxnResponse,
)
from kvstore.types.rows import Rest

PATH: Final = "/v1/services"
ROOT: Final = b"services/"

ATTEMPTS_MAX: Final = 10
"""Maximum attempts at a read-modify-write of an instance."""

_INSTANCE: Final = PATH + "/{service}/{instance}"


def _format(value: bytes, what: str) -> str:
    if value != b"prometheus":
        raise bad_request(f"{what} must be prometheus")
    return "prometheus"


class _ReadQuery(Query, frozen=True):
    watch: Watch = False
    wait: Wait = 0
    revision: Annotated[Number, "with 'watch' or 'wait', report changes after this revision"] = 0


class _ListQuery(_ReadQuery, frozen=True):
    format: Annotated[
        str,
        Syntax(_format, {"type": "string", "enum": ["prometheus"]}),
        "return the instances as targets for Prometheus' HTTP service discovery",
    ] = ""


class _WriteQuery(Query, frozen=True):
    ttl: Annotated[Seconds, "expire the instance after this time, unless it registers again"] = 0
    draining: Annotated[Flag, "stop new requests to it, or resume if false (takes no body)"] = False


class Registration(msgspec.Struct, forbid_unknown_fields=True, omit_defaults=True):
    """An instance's registration."""

    address: str
    weight: Annotated[int, msgspec.Meta(ge=0)] | None = None
    zone: str | None = None
    version: str | None = None
    tags: list[str] | None = None
    protocol: str | None = None
    health: str | None = None
    metadata: dict[str, str] | None = None
    draining: bool | None = None


class Instance(Registration, kw_only=True):
    """A registered instance."""

    service: str
    instance: str


class Instances(msgspec.Struct):
    """The instances of a service."""

    revision: int
    instances: list[Instance]


class _Service(msgspec.Struct):
    service: str
    instances: int


class Services(msgspec.Struct):
    """All services, with the number of instances of each."""

    revision: int
    services: list[_Service]


class TargetGroup(msgspec.Struct):
    """An instance in the format of Prometheus' HTTP service discovery."""

    targets: list[str]
    labels: dict[str, str]


_PLAIN_NAMES: Final = re.compile(r"([\w.:-]+)(?:/([\w.:-]+))?", re.ASCII)
"""Matches the usual paths, which need no decoding or further checks."""
_ADDRESS: Final = re.compile(r"""[^\s"']+""")
_decode: Final = msgspec.json.Decoder(Registration).decode
_json: Final = msgspec.json.Encoder().encode


def _read_route(path: str, state: object) -> Callable[[Handler], Route]:
    return route(
        Rest("GET", path),
        Returns(state, REVISION, description="The current state, or events.", media=(EVENTS,)),
        TIMED_OUT,
        headers=("Last-Event-ID",),
        streams=lambda _, query: query.watch,
    )


class RestServices(Handlers):
    """REST handlers for service discovery."""

    def __init__(self, service: Service, watches: RestWatches) -> None:
        super().__init__(service, watches)
        self._shared = SharedEvents(_event)
        self._listings = BodyCache(measure_records)

    @_read_route(PATH, Services | list[TargetGroup])
    async def get_services(
        self, request: RestRequest, query: _ListQuery, caller: CallContext
    ) -> Response:
        """List all services."""
        return await self._read(request, query, caller)

    @_read_route(PATH + "/{service}", Instances | list[TargetGroup])
    async def get_service(
        self, request: RestRequest, query: _ListQuery, caller: CallContext
    ) -> Response:
        """List the instances of a service."""
        return await self._read(request, query, caller)

    @_read_route(_INSTANCE, Instance)
    async def get_instance(
        self, request: RestRequest, query: _ReadQuery, caller: CallContext
    ) -> Response:
        """Read one instance."""
        return await self._read(request, query, caller)

    async def _read(self, request: RestRequest, query: _ReadQuery, caller: CallContext) -> Response:
        name, instance = _names(request.path)
        as_targets = getattr(query, "format", "")
        key = ROOT + name + (b"/" if name else b"") + instance
        watched = Range(key) if instance else below(key)
        after = after_revision(request, query)
        if request.method == "GET" and query.watch:
            query.reject(("wait", "format"), "watch")
            return self._watches.stream(watched, after, caller, self._shared)
        if not query.wait:
            if after is not None:
                raise bad_request("parameter 'revision' requires 'watch' or 'wait'")
        elif not await self._watches.changes_within(query.wait, watched, after, caller):
            return unchanged(after)
        read = RangeRequest(*watched, keys_only=not name and not as_targets)
        response: RangeResponse = await response_to(self._service.range, read, caller)
        revision = revision_of(response)
        if as_targets:
            return self._listings.response((key,), revision, b"[", response.kvs, _encode_targets)
        if not instance:
            start = opening(Instances(revision, []) if name else Services(revision, []))
            encode = _encode_instances if name else _encode_services
            return self._listings.response((key,), revision, start, response.kvs, encode)
        if not response.kvs:
            # A long-polling client continues from this revision.
            raise HttpStatusError(404, Code.NOT_FOUND, "there is no such instance", as_of(revision))
        head = JSON_HEAD + as_of(revision)
        return HttpResponse(_instance(response.kvs[0]) + b"\n", None, 200, head)

    @route(
        Rest("PUT", _INSTANCE),
        Returns(None, TAGGED, 200, "The instance existed."),
        Returns(None, TAGGED, 201, "The instance was created."),
        body={JSON: Registration, "text/plain": str},
        headers=WRITE_HEADERS,
    )
    async def put_instance(
        self, request: RestRequest, query: _WriteQuery, caller: CallContext
    ) -> Response:
        """Register an instance, or renew it."""
        if "draining" in query.given:
            query.reject(("ttl",), "draining")
            change = mark_draining if query.draining else clear_draining
            return await self._change(_instance_key(request.path), change, caller)
        if not query.ttl:
            raise bad_request(
                "parameter 'ttl' is missing: with ttl=30s the instance expires after 30 seconds, "
                "unless it is registered again"
            )
        put = _as_key(request, _stored_value(request.body))
        return await put_for(self._service, put, query.ttl, caller, merge_registration)

    async def _change(
        self, key: bytes, change: Callable[[bytes], bytes], caller: CallContext
    ) -> HttpResponse:
        """Apply a function to an instance's value, keeping its lease."""
        for _ in range(ATTEMPTS_MAX):
            response: RangeResponse = await response_to(
                self._service.range, RangeRequest(key), caller
            )
            if not response.kvs:
                raise HttpStatusError(404, Code.NOT_FOUND, "there is no such instance")
            item = response.kvs[0]
            try:
                value = change(item.value)
            except (ValueError, RecursionError) as error:
                raise bad_request(f"the stored value is not a valid instance: {error}") from None
            if value == item.value:
                return renewed(response)
            same = Compare(
                CompareResult.EQUAL, CompareTarget.MOD, key, mod_revision=item.mod_revision
            )
            put = RequestOp(request_put=PutRequest(key, value, ignore_lease=True))
            result: TxnResponse = await response_to(
                self._service.txn, TxnRequest([same], [put]), caller
            )
            if result.succeeded:
                return stored(revision_of(result), is_new=False)
        raise KvError(Code.ABORTED, "too many concurrent updates to the instance", retryable=True)

    @route(
        Rest("DELETE", _INSTANCE),
        Returns(None, REVISION, 204, "The instance was deregistered."),
        headers=WRITE_HEADERS,
    )
    async def delete_instance(
        self, request: RestRequest, _: Query, caller: CallContext
    ) -> Response:
        """Deregister an instance."""
        pending = delete(self._service, _as_key(request, b""), caller)
        check_deadline(caller)
        return await await_response(pending)


def _names(path: str) -> tuple[bytes, bytes]:
    """Return the service and instance names in a path. Either may be empty."""
    if plain := _PLAIN_NAMES.fullmatch(path):
        return plain[1].encode(), (plain[2] or "").encode()
    parts = [decode_key(part) for part in path.removeprefix("/").split("/")]
    if len(parts) > 2 or b"/" in b"".join(parts) or (len(parts) == 2 and not parts[0]):
        raise bad_request(f"the path must be {PATH}/SERVICE/INSTANCE, without further slashes")
    try:
        b"".join(parts).decode()
    except UnicodeDecodeError:
        raise bad_request("service and instance names must be UTF-8") from None
    return parts[0], parts[1] if len(parts) == 2 else b""


def _as_key(request: RestRequest, value: bytes) -> RestRequest:
    """Rewrite a request to target the instance's key."""
    if not all(_names(request.path)):
        raise bad_request(f"the path must be {PATH}/SERVICE/INSTANCE")
    path = ROOT.decode() + request.path.removeprefix("/")
    return RestRequest(request.method, path, "", request.headers, value)


def _instance_key(path: str) -> bytes:
    """Return an instance's key. Instances written by other programs may contain slashes."""
    service, _, instance = decode_key(path).partition(b"/")
    if not service or not instance:
        raise bad_request(f"the path must be {PATH}/SERVICE/INSTANCE")
    return ROOT + service + b"/" + instance


def _stored_value(value: bytes) -> bytes:
    """Return the value to store for an address, or an object with one and no unknown fields."""
    try:
        is_object = value.lstrip().startswith(b"{")
        record = _decode(value) if is_object else Registration(value.decode())
    except ValueError as error:
        names = ", ".join(Registration.__struct_fields__)
        raise bad_request(f"invalid registration: {error}; allowed fields: {names}") from None
    if not _ADDRESS.fullmatch(record.address) or not record.address.isprintable():
        raise bad_request(
            "the body must be an address such as 10.0.0.7:8080, without spaces, quotes or line "
            "breaks, or a JSON object with such an 'address'"
        )
    if record.health != "tcp":
        return value
    from kvstore.client.recipes.registry import as_stored

    return _json(as_stored(record))


def _registration(value: bytes) -> Registration:
    """Decode a stored value as it was registered."""
    record = _decode(value)
    if "tcp" not in (record.metadata or {}).values():
        return record
    from kvstore.client.recipes.registry import with_tcp_health

    return with_tcp_health(record)


def _instance(item: KeyValue) -> bytes:
    """Encode an ``Instance``. A value written directly to the key can be anything."""
    service, _, instance = item.key.removeprefix(ROOT).decode("utf-8", "replace").partition("/")
    fields: dict[str, Any] = {"service": service, "instance": instance}
    if item.version:
        try:
            fields |= msgspec.to_builtins(_registration(item.value))
        except (ValueError, RecursionError):
            fields["address"] = item.value.decode("utf-8", "replace")
    return _json(fields)


def _encode_instances(items: list[KeyValue]) -> Iterator[bytes]:
    return closing(map(_instance, items))


def _encode_services(items: list[KeyValue]) -> Iterator[bytes]:
    counts = Counter(item.key.removeprefix(ROOT).partition(b"/")[0] for item in items)
    return closing(
        _json(_Service(name.decode("utf-8", "replace"), count)) for name, count in counts.items()
    )


def _encode_targets(items: list[KeyValue]) -> Iterator[bytes]:
    # Imported lazily, like the registry, so that nodes start without the client library.
    from kvstore.api.rest.prometheus_targets import target_groups

    yield from joined(_json(TargetGroup(*group)) for group in target_groups(items))
    yield b"]\n"


def _event(change: Event) -> bytes:
    assert change.kv is not None, "an event has a key"
    name = b"delete" if change.type is EventType.DELETE else b"put"
    return b"event: %b\ndata: %b\n" % (name, _instance(change.kv))
