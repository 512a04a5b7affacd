"""The ``?children`` and ``?search`` parameters, for browsing and searching keys."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from functools import partial
from typing import Final

from kvstore.api.response import HttpResponse, Outcome, PendingCall
from kvstore.api.rest.prefixes import LINES_HEAD, last_line
from kvstore.api.rest.request import Parameters, RestRequest, bad_request, decode_key
from kvstore.api.rest.serialize import MASKED, as_of, json_time, named_bytes, page
from kvstore.api.rest.watch import Streaming
from kvstore.rpc.context import CallContext
from kvstore.rpc.service import Service
from kvstore.types import (
    Child,
    ChildrenRequest,
    ChildrenResponse,
    SearchHit,
    SearchPlace,
    SearchRequest,
    SearchResponse,
)

CHILDREN_DEFAULT: Final = 1000
"""The default ``limit`` for children."""

_CHILDREN_PARAMETERS: Final = (
    "children",
    "separator",
    "from",
    "limit",
    "revision",
    "serializable",
    "reveal",
)
_SEARCH_PARAMETERS: Final = (
    "search",
    "in",
    "ignore_case",
    "limit",
    "revision",
    "serializable",
    "reveal",
)
_PLACES: Final = {
    b"": SearchPlace.ANYWHERE,
    b"keys": SearchPlace.KEYS,
    b"values": SearchPlace.VALUES,
}


def children(
    service: Service, request: RestRequest, parameters: Parameters, caller: CallContext
) -> PendingCall:
    """Prepare a listing of one level of keys under the path.

    Raises:
        KvError: The request is invalid.
    """
    parameters.reject_others(_CHILDREN_PARAMETERS, "children")
    if "separator" in parameters and not parameters.raw("separator"):
        raise bad_request("parameter 'separator' must not be empty; use 'prefix' for a flat list")
    prefix, first = decode_key(request.path), parameters.raw("from")
    if first and not first.startswith(prefix):
        raise bad_request("parameter 'from' must be a full key that starts with the path")
    query = ChildrenRequest(
        prefix,
        parameters.raw("separator"),
        first,
        parameters.number("limit", 0) or CHILDREN_DEFAULT,
        parameters.number("revision", 0),
        parameters.flag("serializable"),
        parameters.flag("reveal"),
    )
    return PendingCall(partial(service.children, query, caller), _level)


def _level(outcome: Outcome) -> HttpResponse:
    response: ChildrenResponse = outcome
    items = map(_child, response.children)
    return page(response.revision, response.count, response.next_name, b"children", items)


def _child(child: Child) -> bytes:
    if child.keys:
        return b'{%b,"keys":%d}' % (named_bytes("prefix", child.name), child.keys)
    details = b'"time":%b,%b%b' % (
        json_time(child.time),
        named_bytes("preview", child.preview),
        MASKED * child.masked,
    )
    return b'{%b,"version":%d,"create_revision":%d,"mod_revision":%d,"value_bytes":%d,%b}' % (
        named_bytes("key", child.name),
        child.version,
        child.create_revision,
        child.mod_revision,
        child.value_bytes,
        details,
    )


async def search(
    service: Service, request: RestRequest, parameters: Parameters, caller: CallContext
) -> Streaming:
    """Stream the matches under the path, one per line.

    Raises:
        KvError: The request is invalid, or the search cannot start.
    """
    parameters.reject_others(_SEARCH_PARAMETERS, "search")
    if request.method == "HEAD":
        raise bad_request("parameter 'search' requires GET")
    place = _PLACES.get(parameters.raw("in"))
    if place is None:
        raise bad_request("parameter 'in' must be 'keys' or 'values'; omit it to search both")
    query = SearchRequest(
        parameters.raw("search"),
        decode_key(request.path),
        place,
        parameters.flag("ignore_case"),
        parameters.number("limit", 0),
        parameters.number("revision", 0),
        parameters.flag("serializable"),
        parameters.flag("reveal"),
    )
    responses = service.search(query, caller)
    # The first response gives the revision being searched.
    first = await anext(responses)
    head = LINES_HEAD + as_of(first.revision)
    return Streaming(head, _lines(first, responses), last_line)


async def _lines(
    first: SearchResponse, responses: AsyncGenerator[SearchResponse, None]
) -> AsyncGenerator[bytes, None]:
    async with aclosing(responses):
        yield _progress(first)
        hit_count = 0
        async for response in responses:
            hit_count += len(response.hits)
            lines = list(map(_hit, response.hits))
            if response.done:
                more = b"true" if response.more else b"false"
                end = b',"found":%d,"more":%b' % (hit_count, more)
                lines.append(_progress(response, end))
            elif response.searched or not lines:
                lines.append(_progress(response))
            yield b"".join(lines)


def _progress(response: SearchResponse, more: bytes = b"") -> bytes:
    return b'{"searched":%d,"of":%d%b}\n' % (response.searched, response.total, more)


def _hit(hit: SearchHit) -> bytes:
    place = b'"value",%b' % named_bytes("excerpt", hit.excerpt) if hit.in_value else b'"key"'
    return b'{%b,"mod_revision":%d,"in":%b%b}\n' % (
        named_bytes("key", hit.key),
        hit.mod_revision,
        place,
        MASKED * hit.masked,
    )
