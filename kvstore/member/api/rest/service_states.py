"""The endpoints for the health of services and instances, which the console shows."""

from typing import Annotated, Final, Literal

import msgspec

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.rest.query import Query, Syntax
from kvstore.member.api.rest.request import RestRequest, below
from kvstore.member.api.rest.route import Handlers, Response, Returns, route
from kvstore.member.api.rest.serialize import json_response, revision_of
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.discovery.summaries import ServiceSummaries
from kvstore.types.prefixes import SERVICES
from kvstore.types.rows import Rest

INSTANCES_MAX: Final = 2000
"""The limit on the instances of one request, whose states are computed without a pause."""

_NAME: Final = Syntax(lambda value, _: value, {"type": "string"})


class _ServiceQuery(Query, frozen=True):
    service: Annotated[bytes, _NAME, "consider only this service"] = b""


class _StatesQuery(_ServiceQuery, frozen=True):
    start: Annotated[bytes, _NAME, "begin at this key, such as the previous 'next'"] = b""


class ServiceStates(msgspec.Struct):
    """The state of each instance that is not passing, by its key.

    Attributes:
        next: The key at which to continue, or empty if all instances were considered.
    """

    revision: int
    states: dict[str, Literal["starting", "ejected", "failing", "unchecked"]]
    next: str


class RestServiceStates(Handlers):
    """REST handlers for the health of services and instances."""

    @route(Rest("GET", "/v1/service-states"), Returns(ServiceStates))
    async def get_service_states(
        self, _: RestRequest, query: _StatesQuery, caller: CallContext
    ) -> Response:
        """List the instances that are starting, ejected, failing or unchecked."""
        first, end = below(_prefix(query))
        read = t.RangeRequest(max(first, query.start), end, INSTANCES_MAX + 1)
        page: t.RangeResponse = await response_to(self._service.range, read, caller)
        items, rest = page.kvs[:INSTANCES_MAX], page.kvs[INSTANCES_MAX:]
        states = {
            item.key.decode(errors="replace"): state or "unchecked"
            for item, state in zip(items, self._service.handlers.lookups.states(items), strict=True)
            if state != t.HEALTH_PASSING
        }
        following = rest[0].key.decode(errors="replace") if rest else ""
        return json_response({"revision": revision_of(page), "states": states, "next": following})

    @route(Rest("GET", "/v1/service-summaries"), Returns(ServiceSummaries))
    async def get_service_summaries(
        self, _: RestRequest, query: _ServiceQuery, caller: CallContext
    ) -> Response:
        """Count the instances of each service that the caller may read, by status."""
        service, listing = self._service, t.ChildrenRequest(_prefix(query), limit=1)
        # This call catches up with the leader, waits for its turn, and appears in the audit log.
        try:
            await response_to(service.children, listing, caller)
        except KvError as error:
            if listing.prefix != SERVICES or not ErrorKind.PERMISSION_DENIED.matches(error):
                raise
            revision = service.machine.store.revision
            return json_response(
                ServiceSummaries(revision, more=False, is_restricted=True, services=[])
            )
        return json_response(await response_to(service.handlers.lookups.summaries, listing, caller))


def _prefix(query: _ServiceQuery) -> bytes:
    return SERVICES + query.service + b"/" if query.service else SERVICES
