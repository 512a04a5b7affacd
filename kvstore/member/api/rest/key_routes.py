"""The ``/v1/kv/`` routes, whose query parameters select the call."""

from collections.abc import Awaitable
from typing import Annotated, Any, Final

from kvstore.member.api.await_reply import await_response, response_to
from kvstore.member.api.caller_headers import check_deadline
from kvstore.member.api.response import HttpResponse, PendingCall, PreparedCall
from kvstore.member.api.rest import keys
from kvstore.member.api.rest.body_cache import BodyCache, measure_records
from kvstore.member.api.rest.keys import KeyQuery
from kvstore.member.api.rest.modes import Mode
from kvstore.member.api.rest.preconditions import Tags, conditions_of
from kvstore.member.api.rest.prefixes import (
    LINES,
    MORE,
    Deleted,
    DeletionQuery,
    delete_below,
    lines,
)
from kvstore.member.api.rest.query import Flag, LeaseId, Override, Query, Seconds
from kvstore.member.api.rest.request import (
    PATH,
    Range,
    RestRequest,
    bad_request,
    below,
    decode_key,
    required_key,
)
from kvstore.member.api.rest.revisions import with_revision
from kvstore.member.api.rest.route import (
    CONDITIONS,
    REVISION,
    TAGGED,
    WRITE_HEADERS,
    Handlers,
    Response,
    Returns,
    route,
)
from kvstore.member.api.rest.search import Children, children, search
from kvstore.member.api.rest.serialize import revision_of
from kvstore.member.api.rest.ttl import TtlWrite
from kvstore.member.api.rest.type_warnings import WARNING, with_type_warnings
from kvstore.member.api.rest.unchanged import unchanged
from kvstore.member.api.rest.watch import EVENTS, RestWatches, after_revision
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.types import PutRequest, RangeRequest, RangeResponse
from kvstore.types.rows import Rest

_KEY: Final = PATH + "{key}"
_RECORD: Final = (*TAGGED, "X-Kvstore-Create-Revision", "X-Kvstore-Version", "X-Kvstore-Lease")

# Spelled out, because generated clients reduce a union with "any value" to an unknown type.
_StoredJson = dict | list[Any] | str | float | bool | None  # type: ignore[type-arg]


class _PutQuery(Query, frozen=True):
    ttl: Annotated[Seconds, "expire the key after this duration, unless it is written again"] = 0
    lease: Annotated[LeaseId, "attach the key to this lease (decimal, or hexadecimal with 0x)"] = 0
    force: Annotated[Override, "write it even if that breaks a reader or the key's type"] = False

    modes = (Mode("", "lease|ttl force", "store the value"),)


class _DeleteQuery(DeletionQuery, frozen=True):
    prefix: Annotated[Flag, "delete all keys that start with the path"] = False

    modes = (
        Mode("prefix", "all force", "delete the keys under the prefix"),
        Mode("", "force", "delete the key"),
    )


def _asks_for_lines(request: RestRequest, query: KeyQuery) -> bool:
    return query.prefix and request.method == "GET" and LINES in request.accepted()


def _watched(request: RestRequest, query: KeyQuery) -> Range:
    return below(decode_key(request.path)) if query.prefix else Range(required_key(request.path))


def _call(pending: PendingCall, caller: CallContext) -> Awaitable[HttpResponse]:
    check_deadline(caller)
    return await_response(pending)


class RestKeys(Handlers):
    """REST handlers for keys."""

    def __init__(self, service: Service, watches: RestWatches) -> None:
        super().__init__(service, watches)
        self._listings = BodyCache(measure_records)

    def _prepare_get(self, request: RestRequest, query: KeyQuery) -> PreparedCall | None:
        is_plain = query.given.keys() <= {"serializable", "raw"}
        return keys.ValueRead(self._service, request, query) if is_plain else None

    def _prepare_put(self, request: RestRequest, query: _PutQuery) -> PreparedCall | None:
        if conditions_of(request) != (None, None):
            return None
        if query.ttl:
            return TtlWrite(self._service, request, query.ttl, force=query.force)
        return keys.ValueWrite(self._service, request, query.lease, force=query.force)

    @route(
        Rest("GET", _KEY),
        Returns(
            keys.Listing | keys.History | Children | _StoredJson,
            (*_RECORD, MORE),
            description="The value, a list, a level of keys, events, or lines of a list or search.",
            media=("application/octet-stream", "text/plain", EVENTS, LINES),
        ),
        Returns(None, _RECORD, 304, "The ETag matches, or nothing changed before the timeout."),
        headers=(*CONDITIONS, "Last-Event-ID"),
        streams=_asks_for_lines,
        prepare=_prepare_get,
    )
    async def get_key(self, request: RestRequest, query: KeyQuery, caller: CallContext) -> Response:
        """Read a key, list or search the keys under a prefix, or watch for changes."""
        service = self._service
        if not query.given:
            return await _call(keys.get(service, self._listings, request, query, caller), caller)
        if "time" in query.given:
            query = await with_revision(service, query, caller)
        if query.children:
            return await await_response(children(service, request, query, caller))
        if "search" in query.given:
            return await search(service, request, query, caller)
        if _asks_for_lines(request, query):
            if query.watch or query.wait:
                name = "watch" if query.watch else "wait"
                raise bad_request(f"parameter {name!r} cannot be combined with {LINES!r}")
            return await lines(service, keys.list_request(request, query), caller)
        if query.watch:
            after = after_revision(request, query)
            return self._watches.stream(request, _watched(request, query), after, caller)
        if query.history:
            return await await_response(keys.history(service, request, query, caller))
        # Validate before waiting, so that an invalid request fails immediately.
        pending = keys.get(service, self._listings, request, query, caller)
        check_deadline(caller)
        if query.wait and (response := await self._wait(request, query, caller)):
            return response
        return await await_response(pending)

    async def _wait(
        self, request: RestRequest, query: KeyQuery, caller: CallContext
    ) -> HttpResponse | None:
        """Wait while the client is current. Return the 304 response, or None to read the keys."""
        after, watched = after_revision(request, query), _watched(request, query)
        tags = None if query.prefix else conditions_of(request)[1]
        if tags is None or tags.anything:
            quiet = await self._watches.quiet_after(query.wait, watched, after, caller)
            return None if quiet is None else unchanged(quiet)
        revision, mod_revision = await self._version(required_key(request.path), tags, caller)
        is_current = tags.matches(mod_revision)
        # A 404 has no ETag, so a client that has seen it can only send its revision.
        if not is_current and (mod_revision or after is None):
            return None
        after = revision if after is None else after
        quiet = await self._watches.quiet_after(query.wait, watched, after, caller)
        if quiet is None or not is_current:
            return None
        return unchanged(quiet, b'ETag: "%d"\r\n' % mod_revision)

    async def _version(self, key: bytes, tags: Tags, caller: CallContext) -> tuple[int, int]:
        """Return the store's revision, and the key's mod revision then (0 if it is missing).

        A local read is enough if it matches, because the wait then finds any later change.
        """
        revision, mod_revision = await self._read_version(key, caller, serializable=True)
        if tags.matches(mod_revision):
            return revision, mod_revision
        return await self._read_version(key, caller, serializable=False)

    async def _read_version(
        self, key: bytes, caller: CallContext, *, serializable: bool
    ) -> tuple[int, int]:
        read = RangeRequest(key, keys_only=True, serializable=serializable)
        response: RangeResponse = await response_to(self._service.range, read, caller)
        return revision_of(response), response.kvs[0].mod_revision if response.kvs else 0

    @route(
        Rest("PUT", _KEY),
        Returns(None, (*TAGGED, WARNING), 200, "The key was written."),
        Returns(None, (*TAGGED, WARNING), 201, "The key was created."),
        body={"application/octet-stream": str},
        example="db1",
        headers=WRITE_HEADERS,
        prepare=_prepare_put,
    )
    async def put_key(
        self, request: RestRequest, query: _PutQuery, caller: CallContext
    ) -> Response:
        """Store the body as the key's value."""
        service = self._service
        if query.ttl:
            write = TtlWrite(service, request, query.ttl, force=query.force)
            response = write.finish(await response_to(write.begin, request.body, caller))
        else:
            response = await _call(
                keys.put(service, request, query.lease, caller, force=query.force), caller
            )
        # ``ValueWrite`` checks the type of an unconditional put.
        if response.status not in (200, 201) or conditions_of(request) == (None, None):
            return response
        put = PutRequest(required_key(request.path), request.body)
        if service.gate.checks_put(put.key, b""):
            return response
        return await with_type_warnings(response, service, [put], caller)

    @route(
        Rest("DELETE", _KEY),
        Returns(Deleted, (*REVISION, WARNING)),
        Returns(None, (*REVISION, WARNING), 204, "The key was deleted."),
        headers=WRITE_HEADERS,
    )
    async def delete_key(
        self, request: RestRequest, query: _DeleteQuery, caller: CallContext
    ) -> Response:
        """Delete a key, or all keys under a prefix."""
        if query.prefix:
            return await _call(await delete_below(self._service, request, query, caller), caller)
        return await _call(keys.delete(self._service, request, caller, force=query.force), caller)
