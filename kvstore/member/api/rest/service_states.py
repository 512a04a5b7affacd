"""The endpoint that lists the instances that are not passing, which the console shows."""

from typing import Annotated, Final, Literal

import msgspec

from kvstore import types as t
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.rest.query import Query, Syntax
from kvstore.member.api.rest.request import RestRequest, below
from kvstore.member.api.rest.route import Handlers, Response, Returns, route
from kvstore.member.api.rest.serialize import json_response, revision_of
from kvstore.member.api.rest.services import ROOT
from kvstore.member.rpc.context import CallContext
from kvstore.types.rows import Rest

INSTANCES_MAX: Final = 2000
"""The limit on the instances of one request, whose states are computed without a pause."""

_NAME: Final = Syntax(lambda value, _: value, {"type": "string"})


class _StatesQuery(Query, frozen=True):
    service: Annotated[bytes, _NAME, "consider only this service"] = b""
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
    """The REST handler for the states of instances."""

    @route(Rest("GET", "/v1/service-states"), Returns(ServiceStates))
    async def get_service_states(
        self, _: RestRequest, query: _StatesQuery, caller: CallContext
    ) -> Response:
        """List the instances that are starting, ejected, failing or unchecked."""
        first, end = below(ROOT + query.service + b"/" if query.service else ROOT)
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
