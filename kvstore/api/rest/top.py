"""The ``/v1/top`` endpoint."""

from typing import Any, Final

from msgspec.structs import asdict
from pybase64 import b64encode_as_string

from kvstore.api.await_reply import response_to
from kvstore.api.response import HttpResponse
from kvstore.api.rest.request import Parameters, RestRequest
from kvstore.api.rest.serialize import json_response
from kvstore.rpc.context import CallContext
from kvstore.rpc.service import Service
from kvstore.types import PrefixSize, PrefixUsage, TopRequest, TopResponse

TOP_PATH: Final = "/v1/top"
TOP_PARAMETERS: Final = {
    "limit": "return at most this many rows per list (default 10, at most 100)",
    "depth": "group keys by this many path segments (default 2, at most 3)",
    "sizes": "also compute the largest prefixes",
}


async def top(service: Service, request: RestRequest, caller: CallContext) -> HttpResponse:
    """Return this member's heaviest clients and prefixes."""
    parameters = Parameters(request.query, TOP_PARAMETERS)
    limit, depth = parameters.number("limit", 0), parameters.number("depth", 0)
    query = TopRequest(limit, depth, parameters.flag("sizes"))
    report: TopResponse = await response_to(service.top, query, caller)
    return json_response(
        {
            "window_ms": report.window_ms,
            "clients": [asdict(client) for client in report.clients],
            "busiest": [_with_prefix(row) for row in report.busiest],
            "largest": [_with_prefix(row) for row in report.largest],
            "sampled": report.sampled,
        }
    )


def _with_prefix(row: PrefixUsage | PrefixSize) -> dict[str, Any]:
    fields = asdict(row)
    try:
        fields["prefix"] = row.prefix.decode()
    except UnicodeDecodeError:
        fields["prefix_base64"] = b64encode_as_string(fields.pop("prefix"))
    return fields
