"""The ``?children`` and ``?search`` parameters, for browsing and searching keys."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from functools import partial
from typing import Final

import msgspec
from msgspec import UNSET

from kvstore.member.api.response import HttpResponse, Outcome, PendingCall
from kvstore.member.api.rest.fields import Base64, Maybe, Skipped, Timestamp, text_field
from kvstore.member.api.rest.keys import KeyQuery
from kvstore.member.api.rest.prefixes import LINES_HEAD, last_line
from kvstore.member.api.rest.request import RestRequest, bad_request, decode_key
from kvstore.member.api.rest.serialize import (
    Page,
    as_of,
    format_time,
    json_as_of,
    named_bytes,
    page_fields,
    sliced,
)
from kvstore.member.api.rest.watch import Streaming
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.types import (
    Child,
    ChildrenRequest,
    ChildrenResponse,
    SearchHit,
    SearchRequest,
    SearchResponse,
)

CHILDREN_DEFAULT: Final = 1000
"""The default ``limit`` for children."""


class _Folder(msgspec.Struct, kw_only=True):
    prefix: Maybe[str] = UNSET
    prefix_base64: Maybe[Base64] = UNSET
    keys: int


class _Leaf(msgspec.Struct, kw_only=True):
    key: Maybe[str] = UNSET
    key_base64: Maybe[Base64] = UNSET
    version: int
    create_revision: int
    mod_revision: int
    value_bytes: int
    time: Timestamp | None
    preview: Maybe[str] = UNSET
    preview_base64: Maybe[Base64] = UNSET
    masked: Maybe[bool] = UNSET


class Children(Page, kw_only=True):
    """A page of one level of keys."""

    skipped: Skipped = UNSET
    children: list[_Folder | _Leaf]


def children(
    service: Service, request: RestRequest, query: KeyQuery, caller: CallContext
) -> PendingCall:
    """Prepare a listing of one level of keys under the path.

    Raises:
        KvError: The request is invalid.
    """
    if "separator" in query.given and not query.separator:
        raise bad_request("parameter 'separator' must not be empty; use 'prefix' for a flat list")
    prefix = decode_key(request.path)
    if query.from_ and not query.from_.startswith(prefix):
        raise bad_request("parameter 'from' must be a full key that starts with the path")
    read = ChildrenRequest(
        prefix,
        separator=query.separator,
        from_name=query.from_,
        limit=query.limit or CHILDREN_DEFAULT,
        revision=query.revision,
        serializable=query.serializable,
        reveal=query.reveal,
        skip_reserved=query.skip_reserved,
    )
    return PendingCall(partial(service.children, read, caller), _level)


def _level(outcome: Outcome) -> HttpResponse:
    level: ChildrenResponse = outcome
    page = Children(**page_fields(level.revision, level.count, level.next_name), children=[])
    page.skipped = level.skipped or UNSET
    return json_as_of(level.revision, sliced(page, map(_child, level.children)))


def _child(child: Child) -> _Folder | _Leaf:
    if child.keys:
        return _Folder(**text_field("prefix", child.name), keys=child.keys)
    return _Leaf(
        **text_field("key", child.name),
        version=child.version,
        create_revision=child.create_revision,
        mod_revision=child.mod_revision,
        value_bytes=child.value_bytes,
        time=format_time(child.time),
        **text_field("preview", child.preview),
        masked=child.masked or UNSET,
    )


async def search(
    service: Service, request: RestRequest, query: KeyQuery, caller: CallContext
) -> Streaming:
    """Stream the matches under the path, one per line.

    Raises:
        KvError: The request is invalid, or the search cannot start.
    """
    read = SearchRequest(
        query.search,
        place=query.in_,
        prefix=decode_key(request.path),
        ignore_case=query.ignore_case,
        limit=query.limit,
        revision=query.revision,
        serializable=query.serializable,
        reveal=query.reveal,
        skip_reserved=query.skip_reserved,
    )
    responses = service.search(read, caller)
    # The first response gives the revision being searched.
    first = await anext(responses)
    head = LINES_HEAD + as_of(first.revision)
    return Streaming(head, _lines(first, responses), last_line)


async def _lines(
    first: SearchResponse, responses: AsyncGenerator[SearchResponse]
) -> AsyncGenerator[bytes]:
    async with aclosing(responses):
        yield _progress(first)
        hit_count = 0
        async for response in responses:
            hit_count += len(response.hits)
            lines = list(map(_hit, response.hits))
            if response.done:
                more = b"true" if response.more else b"false"
                end = b',"found":%d,"more":%b' % (hit_count, more)
                if response.skipped:
                    end += b',"skipped":%b' % msgspec.json.encode(response.skipped)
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
        b',"masked":true' if hit.masked else b"",
    )
