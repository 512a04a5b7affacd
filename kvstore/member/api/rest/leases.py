"""The ``/v1/leases`` endpoints."""

import asyncio
from collections.abc import Iterable
from typing import Annotated, Any, Final

import msgspec
from msgspec import UNSET

from kvstore import types as t
from kvstore.errors import Code, ErrorKind
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.response import HttpResponse, HttpStatusError
from kvstore.member.api.rest.errors import JSON_HEAD
from kvstore.member.api.rest.fields import Base64, Maybe, Skipped, text_field
from kvstore.member.api.rest.modes import Mode
from kvstore.member.api.rest.query import LEASE_PATTERN, Number, Query, Syntax, matching
from kvstore.member.api.rest.request import RestRequest, bad_request, parse_lease
from kvstore.member.api.rest.route import Handlers, Response, Returns, route
from kvstore.member.api.rest.serialize import sliced
from kvstore.member.rpc.context import CallContext
from kvstore.types import calls
from kvstore.types.rows import Rest

IDS_MAX: Final = 200
"""Each ID costs a request to the leader."""
KEYS_SHOWN: Final = 3

_DENIED: Final = ErrorKind.PERMISSION_DENIED.error()


def _ids(value: bytes, _: str) -> list[int]:
    parts = value.split(b",")
    if len(parts) > IDS_MAX:
        raise bad_request(f"'ids' is limited to {IDS_MAX} leases")
    return [parse_lease(part, "each of 'ids'") for part in parts]


class _LeasesQuery(Query, frozen=True):
    limit: Annotated[Number, "return at most this many leases"] = 0
    skip: Annotated[Number, "skip this many leases first"] = 0
    ids: Annotated[
        Iterable[int],
        Syntax(_ids, matching(f"{LEASE_PATTERN}(,{LEASE_PATTERN})*")),
        "return the remaining TTL and first keys of these leases (comma-separated IDs)",
    ] = ()

    modes = (Mode("ids", "", "describe these leases"), Mode("", "limit skip", "list the leases"))


class _Key(msgspec.Struct):
    key: Maybe[str] = UNSET
    key_base64: Maybe[Base64] = UNSET


class _Lease(msgspec.Struct):
    id: str
    hex: str
    ttl_seconds: Maybe[int] = UNSET
    granted_seconds: Maybe[int] = UNSET
    key_count: Maybe[int] = UNSET
    keys: Maybe[list[_Key]] = UNSET


class Leases(msgspec.Struct):
    """A page of leases. Only a request with `ids` gets their TTLs and keys."""

    count: int
    skipped: Skipped
    leases: list[_Lease]


class LeaseState(msgspec.Struct):
    """A lease and its keys."""

    id: str
    hex: str
    ttl_seconds: int
    granted_seconds: int
    keys: list[_Key]


class RestLeases(Handlers):
    """REST handlers for leases."""

    @route(Rest("GET", "/v1/leases"), Returns(Leases))
    async def get_leases(
        self, _: RestRequest, query: _LeasesQuery, caller: CallContext
    ) -> Response:
        """List leases, soonest expiry first."""
        if "ids" in query.given:
            return await self._details(query.ids, caller)
        limit, skip = query.limit, query.skip
        response = await response_to(self._service.lease_leases, t.LeaseLeasesRequest(), caller)
        page = response.leases[skip : skip + limit if limit else None]
        return _response(
            Leases(len(response.leases), UNSET, []), (_Lease(*_id(it.ID)) for it in page)
        )

    async def _details(self, ids: Iterable[int], caller: CallContext) -> HttpResponse:
        """Return lease details, omitting expired leases and those with unreadable keys."""
        results: list[t.LeaseTimeToLiveResponse | BaseException] = await asyncio.gather(
            *(self._time_to_live(lease, caller) for lease in ids), return_exceptions=True
        )
        rows = []
        for lease in results:
            if isinstance(lease, BaseException):
                if lease != _DENIED:
                    raise lease
            elif lease.TTL >= 0:
                count, keys = len(lease.keys), list(map(_key, lease.keys[:KEYS_SHOWN]))
                rows.append(_Lease(*_id(lease.ID), lease.TTL, lease.grantedTTL, count, keys))
        skipped = [t.SKIPPED_FORBIDDEN] if _DENIED in results else UNSET
        return _response(Leases(len(rows), skipped, []), rows)

    @route(calls.LEASE_TIME_TO_LIVE, Returns(LeaseState))
    async def get_lease(self, request: RestRequest, _: Query, caller: CallContext) -> Response:
        """Get a lease's remaining TTL and its keys."""
        lease_id = parse_lease(request.path.encode("utf-8", "replace"), "the lease ID")
        lease: t.LeaseTimeToLiveResponse = await self._time_to_live(lease_id, caller)
        if lease.TTL < 0:
            raise HttpStatusError(404, Code.NOT_FOUND, "there is no such lease")
        state = LeaseState(*_id(lease.ID), lease.TTL, lease.grantedTTL, [])
        return _response(state, map(_key, lease.keys))

    async def _time_to_live(self, lease: int, caller: CallContext) -> Any:
        request = t.LeaseTimeToLiveRequest(lease, keys=True)
        return await response_to(self._service.lease_time_to_live, request, caller)


def _id(lease: int) -> tuple[str, str]:
    """Format an ID as decimal and hex strings. JSON numbers lose precision; CLIs show hex."""
    return str(lease), f"0x{lease:x}"


def _key(key: bytes) -> _Key:
    return _Key(**text_field("key", key))


def _response(outer: msgspec.Struct, items: Iterable[msgspec.Struct]) -> HttpResponse:
    return HttpResponse(b"", sliced(outer, items), 200, JSON_HEAD)
