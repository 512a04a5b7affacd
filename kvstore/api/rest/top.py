"""The ``/v1/top`` endpoint."""

from typing import Annotated, Any

import msgspec
from msgspec import UNSET
from msgspec.structs import asdict

from kvstore import types as t
from kvstore.api.await_reply import response_to
from kvstore.api.rest.fields import Base64, Maybe, text_field
from kvstore.api.rest.query import Flag, Number, Query
from kvstore.api.rest.request import RestRequest
from kvstore.api.rest.route import Handlers, Response, Returns, route
from kvstore.api.rest.serialize import json_response
from kvstore.rpc.context import CallContext
from kvstore.types import calls


class _TopQuery(Query, frozen=True):
    limit: Annotated[Number, "return at most this many rows per list (default 10, at most 100)"] = 0
    depth: Annotated[Number, "group keys by this many path segments (default 2, at most 3)"] = 0
    sizes: Annotated[Flag, "also compute the largest prefixes"] = False


class _Client(msgspec.Struct):
    user: str
    address: str
    reads: int
    writes: int
    bytes: int
    cost_us: int
    queued: int


class _Busy(msgspec.Struct, kw_only=True):
    prefix: Maybe[str] = UNSET
    reads: int
    writes: int
    bytes: int
    cost_us: int
    prefix_base64: Maybe[Base64] = UNSET


class _Large(msgspec.Struct, kw_only=True):
    prefix: Maybe[str] = UNSET
    keys: int
    bytes: int
    prefix_base64: Maybe[Base64] = UNSET


class Top(msgspec.Struct):
    """A member's usage report."""

    window_ms: int
    clients: list[_Client]
    busiest: list[_Busy]
    largest: list[_Large]
    sampled: bool


class RestTop(Handlers):
    """The REST handler for usage reports."""

    @route(calls.TOP, Returns(Top))
    async def get_top(self, _: RestRequest, query: _TopQuery, caller: CallContext) -> Response:
        """List this member's heaviest clients, and its busiest and largest prefixes."""
        top = t.TopRequest(query.limit, query.depth, sizes=query.sizes)
        report: t.TopResponse = await response_to(self._service.top, top, caller)
        clients = [_Client(**asdict(client)) for client in report.clients]
        busiest = [_Busy(**_with_prefix(row)) for row in report.busiest]
        largest = [_Large(**_with_prefix(row)) for row in report.largest]
        return json_response(Top(report.window_ms, clients, busiest, largest, report.sampled))


def _with_prefix(row: t.PrefixUsage | t.PrefixSize) -> dict[str, Any]:
    fields = asdict(row)
    return text_field("prefix", fields.pop("prefix")) | fields
