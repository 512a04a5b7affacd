"""The ``/v1/top`` endpoint."""

from typing import Annotated

from kvstore import types as t
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.rest.fields import plain
from kvstore.member.api.rest.query import Flag, Number, Query
from kvstore.member.api.rest.request import RestRequest
from kvstore.member.api.rest.route import Handlers, Response, Returns, route
from kvstore.member.api.rest.serialize import json_response
from kvstore.member.rpc.context import CallContext
from kvstore.types import calls


class _TopQuery(Query, frozen=True):
    limit: Annotated[Number, "return at most this many rows per list (default 10, at most 100)"] = 0
    depth: Annotated[Number, "group keys by this many path segments (default 2, at most 3)"] = 0
    sizes: Annotated[Flag, "also estimate the largest prefixes at 'depth', without history"] = False
    space: Annotated[Flag, "also measure the largest prefixes and keys, with history"] = False


class RestTop(Handlers):
    """The REST handler for usage reports."""

    @route(calls.TOP, Returns(t.TopResponse))
    async def get_top(self, _: RestRequest, query: _TopQuery, caller: CallContext) -> Response:
        """List this member's heaviest clients, and its busiest and largest prefixes."""
        top = t.TopRequest(query.limit, query.depth, sizes=query.sizes, space=query.space)
        return json_response(plain(await response_to(self._service.top, top, caller)))
