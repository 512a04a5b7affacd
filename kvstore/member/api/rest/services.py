"""The ``/v1/services`` endpoints for service discovery. Each instance is a key with a TTL.

The key is ``services/<service>/<instance>``. Its value is an address, or a JSON object with one.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from operator import attrgetter
from typing import Annotated, Any, Final, Literal

import msgspec

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError, UnknownOutcomeError
from kvstore.member.api.await_reply import await_response, response_to
from kvstore.member.api.caller_headers import check_deadline
from kvstore.member.api.event_cache import SharedEvents
from kvstore.member.api.response import HttpResponse, HttpStatusError, Leave, PreparedCall, Reply
from kvstore.member.api.rest.bodies import RejectedBodyError
from kvstore.member.api.rest.body_cache import BodyCache, measure_records
from kvstore.member.api.rest.errors import JSON_HEAD
from kvstore.member.api.rest.event_data import ascii_json
from kvstore.member.api.rest.fields import Maybe
from kvstore.member.api.rest.keys import delete, deleted_at, renewed, stored
from kvstore.member.api.rest.modes import Mode
from kvstore.member.api.rest.preconditions import Tags, conditions_of
from kvstore.member.api.rest.query import Flag, Number, Query, Seconds, Syntax, Wait, Watch
from kvstore.member.api.rest.readable import read_permitted
from kvstore.member.api.rest.registration import Registration, registration_problems, value_to_store
from kvstore.member.api.rest.request import Range, RestRequest, bad_request, below, decode_key
from kvstore.member.api.rest.route import (
    JSON,
    REVISION,
    TAGGED,
    TIMED_OUT,
    WRITE_HEADERS,
    Handler,
    Handlers,
    Prepare,
    Response,
    Returns,
    Route,
    route,
)
from kvstore.member.api.rest.serialize import as_of, closing, opening, revision_of
from kvstore.member.api.rest.service_events import ServiceEvents
from kvstore.member.api.rest.service_selection import Filter, Selection
from kvstore.member.api.rest.service_steps import SharedSteps
from kvstore.member.api.rest.ttl import TtlWrite
from kvstore.member.api.rest.unchanged import unchanged
from kvstore.member.api.rest.watch import EVENTS, RestWatches, after_revision
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.types.health_check import from_stored
from kvstore.types.prefixes import SERVICES, SERVICES_TEXT
from kvstore.types.rows import Rest
from kvstore.types.service_drain import (
    END_DRAIN_TTL_SECONDS,
    clear_draining,
    deregistered,
    end_drain,
    has_leased_drain,
    last_write,
    mark_draining,
    merge_registration,
)
from kvstore.types.service_instance import MARK, SELECTORS, normalized
lazy from kvstore.member.api.rest.prometheus_targets import target_group

PATH: Final = "/v1/services"

ATTEMPTS_MAX: Final = 10
"""Maximum attempts at a read-modify-write of an instance."""

_INSTANCE: Final = PATH + "/{service}/{instance}"


def _format(value: bytes, what: str) -> str:
    if value != b"prometheus":
        raise bad_request(f"{what} must be prometheus")
    return "prometheus"


def _selector(value: bytes, what: str) -> str:
    if not value:
        raise bad_request(f"{what} must not be empty")
    return value.decode(errors="replace")


_SELECTOR: Final = Syntax(_selector, {"type": "string", "minLength": 1})
_FILTERS: Final = "tag version zone passing"


class _ReadQuery(Query, frozen=True):
    watch: Watch = False
    wait: Wait = 0
    revision: Annotated[Number, "with 'watch' or 'wait', report changes after this revision"] = 0

    head_ignores = ("watch",)
    modes = (
        Mode("watch", "revision", "stream the changes", streams=True),
        Mode("wait", "revision", "read the instance after its next change"),
        Mode("", "", "read the instance"),
    )


class _ListQuery(_ReadQuery, frozen=True):
    format: Annotated[
        str,
        Syntax(_format, {"type": "string", "enum": ["prometheus"]}),
        "return the instances as targets for Prometheus' HTTP service discovery",
    ] = ""
    tag: Annotated[str, _SELECTOR, "select the instances with this tag"] = ""
    version: Annotated[str, _SELECTOR, "select the instances of this version"] = ""
    zone: Annotated[str, _SELECTOR, "select the instances in this zone"] = ""
    passing: Annotated[Flag, "select the instances that may receive traffic"] = False

    modes = (
        Mode("watch", f"revision {_FILTERS}", "stream the changes", streams=True),
        Mode("wait", f"revision format {_FILTERS}", "read the list after its next change"),
        Mode("", f"format {_FILTERS}", "read the list"),
    )


class _WriteQuery(Query, frozen=True):
    ttl: Annotated[Seconds, "expire the instance after this time, unless it registers again"] = 0
    draining: Annotated[Flag, "stop new requests to it, or resume if false (takes no body)"] = True

    modes = (
        Mode("draining", "", "start or end a drain"),
        Mode("", "ttl", "register the instance, or renew it"),
    )


class Instance(Registration, kw_only=True):
    """A registered instance. Only ``delete`` events have no status."""

    service: str
    instance: str
    status: (
        Literal["passing", "starting", "failing", "unchecked", "draining", "invalid", "kept"] | None
    ) = None


class Instances(msgspec.Struct):
    """The instances of a service."""

    revision: int
    instances: list[Instance]


class _Service(msgspec.Struct):
    service: str
    instances: int


class Services(msgspec.Struct, kw_only=True):
    """The services that the caller may read, with the number of instances of each."""

    revision: int
    skipped: Maybe[list[str]] = msgspec.UNSET
    services: list[_Service]


class TargetGroup(msgspec.Struct):
    """An instance in the format of Prometheus' HTTP service discovery."""

    targets: list[str]
    labels: dict[str, str]


_PLAIN_NAMES: Final = re.compile(r"([\w.:-]+)(?:/([\w.:-]+))?", re.ASCII)
"""Matches the usual paths, which need no decoding or further checks."""
_decode: Final = msgspec.json.Decoder(Registration).decode
_ALL: Final = Filter()
_created: Final = attrgetter("create_revision")
_json: Final = msgspec.json.Encoder().encode


def _read_route(
    path: str, state: object, prepare: Prepare | None = None
) -> Callable[[Handler], Route]:
    return route(
        Rest("GET", path),
        Returns(state, REVISION, description="The current state, or events.", media=(EVENTS,)),
        TIMED_OUT,
        headers=("Last-Event-ID",),
        prepare=prepare,
    )


class _Lookup:
    """The ``PreparedCall`` that lists the instances under a prefix."""

    __slots__ = ("_as_targets", "_chosen", "_listings", "_names", "_range", "_service")

    def __init__(
        self,
        service: Service,
        listings: BodyCache[t.KeyValue],
        prefix: bytes,
        chosen: Filter,
        *,
        as_targets: bool,
    ) -> None:
        self._service = service
        self._listings = listings
        self._range = below(prefix)
        self._chosen = chosen
        self._as_targets = as_targets
        # The name counts toward the cache's memory limit.
        self._names = (prefix, *[value.encode() for _, value in chosen.conditions])

    def begin(self, body: bytes, caller: CallContext, reply: Reply) -> Leave | None:  # noqa: ARG002
        """Read the instances."""
        return self._service.range(t.RangeRequest(*self._range), caller, reply)

    def finish(self, outcome: t.RangeResponse) -> HttpResponse:
        """Build the response."""
        revision, items = revision_of(outcome), outcome.kvs
        verdicts = self._service.handlers.lookups.verdicts(revision, *self._range)
        if verdicts.revision and items:
            verdicts = verdicts.within(self._range.key, max(map(_created, items)))
        if self._as_targets:
            start, selection = b"[", Selection(self._chosen, verdicts, _target, b"]\n")
        else:
            start = opening(Instances(revision, []))
            selection = Selection(self._chosen, verdicts, _instance, b"]}\n")
        return self._listings.response(self._names, revision, start, items, selection)


class _Register:
    """The ``PreparedCall`` that registers an instance, or renews it."""

    __slots__ = ("_write", "finish")

    def __init__(self, service: Service, request: RestRequest, ttl_seconds: float) -> None:
        self._write = TtlWrite(service, _as_key(request), ttl_seconds, merge_registration)
        self.finish = self._write.finish

    def begin(self, body: bytes, caller: CallContext, reply: Reply) -> Leave:
        """Validate the registration, and write it."""
        return self._write.begin(_valid_value(body), caller, reply)


class RestServices(Handlers):
    """REST handlers for service discovery."""

    def __init__(self, service: Service, watches: RestWatches) -> None:
        super().__init__(service, watches)
        self._shared: dict[str | None, SharedEvents] = {}
        """The encoded events by status."""
        self._listings = BodyCache(measure_records)
        self._steps = SharedSteps(service)

    @_read_route(PATH, Services | list[TargetGroup])
    async def get_services(
        self, request: RestRequest, query: _ListQuery, caller: CallContext
    ) -> Response:
        """List the services that the caller may read."""
        return await self._read(request, query, caller)

    def _prepare_lookup(self, request: RestRequest, query: _ListQuery) -> PreparedCall | None:
        name, instance = _names(request.path)
        if instance or not name or query.watch or query.wait or after_revision(request, query):
            return None
        return self._lookup(
            SERVICES + name + b"/", _filter(query, name, lists_instances=True), query
        )

    @_read_route(PATH + "/{service}", Instances | list[TargetGroup], _prepare_lookup)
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
        key = SERVICES + name + (b"/" if name else b"") + instance
        watched = Range(key) if instance else below(key)
        after = after_revision(request, query)
        lists_instances = bool(name) or "format" in query.given
        chosen = _filter(query, name, lists_instances=lists_instances) if query.given else _ALL
        if query.watch:
            events = self._events(watched, caller, chosen)
            return self._watches.stream(request, watched, after, caller, events)
        if query.wait:
            events = self._events(watched, caller, chosen)
            statuses = events if name else None
            quiet = await self._watches.quiet_after(query.wait, watched, after, caller, statuses)
            if quiet is not None:
                return unchanged(quiet)
        elif after:
            raise bad_request("Last-Event-ID requires 'watch' or 'wait'")
        if not name:
            return await self._list(chosen, query, caller)
        if not instance:
            lookup = self._lookup(key, chosen, query)
            return lookup.finish(await response_to(lookup.begin, b"", caller))
        response: t.RangeResponse = await response_to(
            self._service.range, t.RangeRequest(key), caller
        )
        revision = revision_of(response)
        if not response.kvs:
            # A long-polling client continues from this revision.
            raise HttpStatusError(404, Code.NOT_FOUND, "there is no such instance", as_of(revision))
        verdicts = self._service.handlers.lookups.verdicts(revision, *watched)
        body = _instance(response.kvs[0], verdicts.status_of(response.kvs[0]))
        return HttpResponse(body + b"\n", None, 200, JSON_HEAD + as_of(revision))

    async def _list(self, chosen: Filter, query: _ReadQuery, caller: CallContext) -> HttpResponse:
        as_targets = "format" in query.given
        try:
            read, is_all = await read_permitted(
                self._service, SERVICES, caller, keys_only=not as_targets
            )
        except KvError as error:
            # After an empty list, Prometheus would drop its targets without a warning.
            if as_targets or not ErrorKind.PERMISSION_DENIED.matches(error):
                raise
            read, is_all = t.RangeResponse(self._service.handlers.backend.header()), False
        if as_targets:
            return self._lookup(SERVICES, chosen, query).finish(read)
        revision = revision_of(read)
        skipped = msgspec.UNSET if is_all else [t.SKIPPED_FORBIDDEN]
        start = opening(Services(revision=revision, skipped=skipped, services=[]))
        return self._listings.response((SERVICES,), revision, start, read.kvs, _encode_services)

    def _lookup(self, prefix: bytes, chosen: Filter, query: _ReadQuery) -> _Lookup:
        as_targets = "format" in query.given
        return _Lookup(self._service, self._listings, prefix, chosen, as_targets=as_targets)

    def _events(self, watched: Range, caller: CallContext, chosen: Filter) -> ServiceEvents:
        return ServiceEvents(
            self._service, self._steps, watched, caller, chosen, self._encode_event
        )

    def _encode_event(self, change: t.Event, status: str | None) -> bytes:
        if change.kv is not None and not change.kv.mod_revision:
            # A kept instance has no revision by which to share its encoding.
            return _event(change, status)
        if status not in self._shared:
            self._shared[status] = SharedEvents(partial(_event, status=status))
        return self._shared[status].encode(change)

    def _prepare_put(self, request: RestRequest, query: _WriteQuery) -> PreparedCall | None:
        return _Register(self._service, request, query.ttl) if query.ttl else None

    @route(
        Rest("PUT", _INSTANCE),
        Returns(None, TAGGED, 200, "The instance existed."),
        Returns(None, TAGGED, 201, "The instance was created."),
        body={JSON: Registration, "text/plain": str},
        example="10.0.0.7:8080",
        headers=WRITE_HEADERS,
        prepare=_prepare_put,
    )
    async def put_instance(
        self, request: RestRequest, query: _WriteQuery, caller: CallContext
    ) -> Response:
        """Register an instance, or renew it."""
        if "draining" in query.given:
            change = mark_draining if query.draining else clear_draining
            return await self._change(_instance_key(request.path), change, caller)
        problems = []
        if not all(_names(request.path)):
            problems.append(f"the path must be {PATH}/SERVICE/INSTANCE")
        if not query.ttl:
            problems.append(
                "parameter 'ttl' is missing: with ?ttl=30s the instance expires after 30 seconds, "
                "unless it is registered again"
            )
        # An invalid body is reported together with those problems, and before an invalid header.
        _valid_value(request.body, problems)
        call = _Register(self._service, request, query.ttl)
        return call.finish(await response_to(call.begin, request.body, caller))

    async def _change(
        self, key: bytes, change: Callable[[bytes], bytes], caller: CallContext
    ) -> HttpResponse:
        """Apply a function to an instance's value, keeping its lease."""
        for _ in range(ATTEMPTS_MAX):
            response: t.RangeResponse = await response_to(
                self._service.range, t.RangeRequest(key), caller
            )
            if not response.kvs:
                gone = await response_to(self._service.expiries, t.ExpiriesRequest(key), caller)
                if change is not mark_draining or (last := last_write(key, gone, change)) is None:
                    raise HttpStatusError(404, Code.NOT_FOUND, "there is no such instance")
                if revision := await self._write_briefly(last, caller):
                    return stored(revision, is_new=False)
                continue
            item = response.kvs[0]
            try:
                value = change(item.value)
            except (ValueError, RecursionError) as error:
                raise bad_request(f"the stored value is not a valid instance: {error}") from None
            if value == item.value:
                return renewed(response)
            same = t.Compare(target=t.CompareTarget.MOD, key=key, mod_revision=item.mod_revision)
            put = t.RequestOp(request_put=t.PutRequest(key, value, ignore_lease=True))
            result: t.TxnResponse = await response_to(
                self._service.txn, t.TxnRequest([same], [put]), caller
            )
            if result.succeeded:
                return stored(revision_of(result), is_new=False)
        raise KvError(Code.ABORTED, "too many concurrent updates to the instance", retryable=True)

    async def _end_drain(self, key: bytes, caller: CallContext) -> None:
        """End a manual drain before its key is deleted, because a registrant may restore it."""
        service = self._service
        item = service.machine.store.get(key)
        if item is None or not has_leased_drain(item.value, item.lease):
            return
        # The deletion needs no lease and no free space, so it decides the response.
        with suppress(KvError, ValueError, RecursionError):
            request = t.LeaseGrantRequest(END_DRAIN_TTL_SECONDS)
            grant = await response_to(service.lease_grant, request, caller)
            # This is ``end_drain`` without its comparison, which needs read permission.
            write = t.PutRequest(key, deregistered(item.value), grant.ID)
            await response_to(service.put, write, caller)

    async def _end_drain_if(
        self, key: bytes, if_match: Tags | None, if_none_match: Tags | None, caller: CallContext
    ) -> int:
        """End a manual drain if the conditions hold, and return the write's revision, or 0."""
        service = self._service
        item = service.machine.store.get(key)
        if item is None or not has_leased_drain(item.value, item.lease):
            return 0
        if if_match is not None and not if_match.matches(item.mod_revision):
            return 0
        if if_none_match is not None and if_none_match.matches(item.mod_revision):
            return 0
        try:
            request = t.LeaseGrantRequest(END_DRAIN_TTL_SECONDS)
            grant = await response_to(service.lease_grant, request, caller)
            write = end_drain(key, item.value, item.mod_revision, grant.ID)
            result = await response_to(service.txn, write, caller)
        except UnknownOutcomeError:
            # The deletion could otherwise return 412 because of this write.
            raise
        except KvError, ValueError, RecursionError:
            return 0
        return revision_of(result) if result.succeeded else 0

    async def _note_deregistration(self, put: t.PutRequest, caller: CallContext) -> None:
        """Add a deregistration to a deleted key's history, unless its team is at a limit."""
        try:
            await self._write_briefly(put, caller)
        except KvError as error:
            if not ErrorKind.TEAM_LIMIT_EXCEEDED.matches(error):
                raise

    async def _write_briefly(self, put: t.PutRequest, caller: CallContext) -> int:
        """Add a version to a missing key's history, and return its revision, or 0 if it exists."""
        service = self._service
        grant = await response_to(service.lease_grant, t.LeaseGrantRequest(10, put.lease), caller)
        missing = t.Compare(target=t.CompareTarget.MOD, key=put.key, mod_revision=0)
        write = t.RequestOp(request_put=t.PutRequest(put.key, put.value, grant.ID))
        result = await response_to(service.txn, t.TxnRequest([missing], [write]), caller)
        await response_to(service.lease_revoke, t.LeaseRevokeRequest(grant.ID), caller)
        return revision_of(result) if result.succeeded else 0

    @route(
        Rest("DELETE", _INSTANCE),
        Returns(None, REVISION, 204, "The instance was deregistered."),
        headers=WRITE_HEADERS,
    )
    async def delete_instance(
        self, request: RestRequest, _: Query, caller: CallContext
    ) -> Response:
        """Deregister an instance."""
        service, key = self._service, _instance_key(request.path)
        service.heartbeats.release(key)
        pending = delete(service, _as_key(request), caller)
        check_deadline(caller)
        if_match, if_none_match = conditions_of(request)
        if if_match is None and if_none_match is None:
            await self._end_drain(key, caller)
        elif revision := await self._end_drain_if(key, if_match, if_none_match, caller):
            # The conditions held at that write, so a later one counts as a new registration.
            same = t.Compare(target=t.CompareTarget.MOD, key=key, mod_revision=revision)
            deletion = t.RequestOp(request_delete_range=t.DeleteRangeRequest(key))
            result = await response_to(service.txn, t.TxnRequest([same], [deletion]), caller)
            return deleted_at(revision_of(result))
        response = await await_response(pending)
        last = service.heartbeats.ended(key, service.machine.store.revision)
        if last and last.lease and response.status != 412:
            with suppress(ValueError, RecursionError):
                value = deregistered(last.value)
                is_expired = not service.machine.lessor.exists(t.LeaseId(last.lease))
                if value != last.value and (is_expired or MARK.encode() in last.value):
                    await self._note_deregistration(t.PutRequest(key, value), caller)
        return response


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


def _filter(query: _ReadQuery, service: bytes, *, lists_instances: bool) -> Filter:
    """Return the selection in a query."""
    passing = getattr(query, "passing", False)
    if passing and not service:
        raise bad_request(f"parameter 'passing' requires a service, as in {PATH}/web")
    conditions = tuple((name, getattr(query, name)) for name in SELECTORS if name in query.given)
    if conditions and not lists_instances:
        raise bad_request(
            f"parameter {conditions[0][0]!r} requires a service, as in {PATH}/web, "
            "or format=prometheus"
        )
    return Filter(conditions, passing)


def _valid_value(body: bytes, problems: Sequence[str] = ()) -> bytes:
    """Return the value to store, or raise the body's problems after those that are given."""
    value = b""
    try:
        value = value_to_store(body)
    except ValueError as error:
        problems = [*problems, *(registration_problems(body) or [str(error)])]
    if problems:
        raise RejectedBodyError(Registration, [*problems], "registration")
    return value


def _as_key(request: RestRequest) -> RestRequest:
    """Rewrite a request to target the instance's key, without a body."""
    if not all(_names(request.path)):
        raise bad_request(f"the path must be {PATH}/SERVICE/INSTANCE")
    path = SERVICES_TEXT + request.path.removeprefix("/")
    return RestRequest(request.method, path, "", request.headers, b"")


def _instance_key(path: str) -> bytes:
    """Return an instance's key. Instances written by other programs may contain slashes."""
    service, _, instance = decode_key(path).partition(b"/")
    if not service or not instance:
        raise bad_request(f"the path must be {PATH}/SERVICE/INSTANCE")
    return SERVICES + service + b"/" + instance


def _registration(value: bytes) -> Registration:
    """Decode a stored value as it was registered."""
    record = _decode(value)
    return from_stored(record) if record.metadata else record


def _instance(item: t.KeyValue, status: str | None) -> bytes:
    """Encode an ``Instance``. A value written directly to the key can be anything."""
    service, _, instance = item.key.removeprefix(SERVICES).decode("utf-8", "replace").partition("/")
    fields: dict[str, Any] = {"service": service, "instance": instance}
    if item.version:
        try:
            fields |= msgspec.to_builtins(_registration(normalized(item.key, item.value)))
        except ValueError, RecursionError:
            fields["address"] = item.value.decode("utf-8", "replace")
    if status:
        fields["status"] = status
    return _json(fields)


def _encode_services(items: list[t.KeyValue]) -> Iterator[bytes]:
    counts = Counter(item.key.removeprefix(SERVICES).partition(b"/")[0] for item in items)
    return closing(
        _json(_Service(name.decode("utf-8", "replace"), count)) for name, count in counts.items()
    )


def _target(item: t.KeyValue, _: str) -> bytes:
    # One invalid target would make Prometheus discard the whole response.
    group = target_group(item)
    return b"" if group is None else _json(TargetGroup(*group))


def _event(change: t.Event, status: str | None) -> bytes:
    assert change.kv is not None, "an event has a key"
    # An instance may also have left the selection, as when a primary becomes a replica.
    return b"event: %b\ndata: %b\n" % (
        b"put" if status else b"delete",
        ascii_json(_instance(change.kv, status)),
    )
