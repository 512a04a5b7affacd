"""Prefix operations: atomic deletion, and streamed listings of any length."""

from collections.abc import AsyncGenerator, Awaitable
from functools import partial
from typing import Annotated, Final

import msgspec

from kvstore.errors import ErrorKind, KvError
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.response import HttpResponse, PendingCall
from kvstore.member.api.rest.checked_keys import warned
from kvstore.member.api.rest.errors import JSON_HEAD, NO_SNIFF, READ_HEAD, error_fields
from kvstore.member.api.rest.fields import INT64_MAX
from kvstore.member.api.rest.preconditions import Tags, parse_tags, precondition_error
from kvstore.member.api.rest.query import Override, Query
from kvstore.member.api.rest.request import RestRequest, bad_request, below, decode_key
from kvstore.member.api.rest.serialize import as_of, record, revision_of, slices
from kvstore.member.api.rest.watch import Streaming
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.types import (
    BatchRequest,
    ChangeRequest,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    DeleteRangeResponse,
    RangeRequest,
    RangeResponse,
    RequestOp,
    TxnResponse,
)
from kvstore.types.prefixes import check_all_keys
lazy from kvstore.client.neighbors import check_neighbors

LINES: Final = "application/x-ndjson"
LINES_HEAD: Final = b"Content-Type: application/x-ndjson\r\n" + NO_SNIFF + READ_HEAD
MORE: Final = "X-Kvstore-More"
_MORE_HEAD: Final = b"X-Kvstore-More: true\r\n"


class Deleted(msgspec.Struct):
    """The number of keys deleted."""

    revision: int
    deleted: int


class DeletionQuery(Query, frozen=True):
    """The parameters that widen the deletion of a prefix."""

    all_: Annotated[Override, "let an empty prefix delete all keys"] = False
    force: Annotated[Override, "allow deleting a folder's neighbors, or breaking a reader"] = False

    def change(self, batch: BatchRequest) -> ChangeRequest:
        """Return the request with which the engine makes some writes."""
        return ChangeRequest(batch=batch, all_keys=self.all_, force=self.force, unmask=self.force)


async def check_deletions(
    service: Service, deletes: list[DeleteRangeRequest], query: DeletionQuery, caller: CallContext
) -> None:
    """Reject deletions that cover more keys than they name, unless the query asks for those.

    Raises:
        KvError: A prefix is empty or has neighbors, or ``all`` has no empty prefix.
    """
    if any((each.key, each.range_end) == below(b"") for each in deletes):
        check_all_keys(b"", all_keys=query.all_, spelling="the parameter 'all'")
    elif query.all_:
        raise ErrorKind.INVALID_PREFIX.detailed(
            "parameter 'all' requires the deletion of an empty prefix"
        )

    def read(_: object, request: RangeRequest) -> Awaitable[RangeResponse]:
        return response_to(service.range, request, caller)

    if not query.force:
        for each in deletes:
            await check_neighbors(read, each, force="the parameter 'force'")


async def delete_below(
    service: Service, request: RestRequest, query: DeletionQuery, caller: CallContext
) -> PendingCall:
    """Prepare the deletion of all keys that start with the path.

    Raises:
        KvError: The request is invalid, or would delete keys that it does not name.
    """
    prefix = decode_key(request.path)
    tags = parse_tags(request.header("If-Match"), "If-Match")
    if request.header("If-None-Match") is not None:
        raise bad_request("If-None-Match cannot be combined with 'prefix'")
    if not prefix and tags is not None:
        # If-Match is the other way to ask for all keys.
        query = msgspec.structs.replace(query, all_=True)
    delete = DeleteRangeRequest(*below(prefix))
    await check_deletions(service, [delete], query, caller)
    batch = BatchRequest(success=[RequestOp(request_delete_range=delete)])
    if tags is not None:
        batch = _unless_changed(delete, tags)
    begin = partial(service.change, query.change(batch), caller)
    return PendingCall(begin, lambda change: warned(_deleted(change.result), change))


def _unless_changed(delete: DeleteRangeRequest, tags: Tags) -> BatchRequest:
    """Build a transaction that deletes unless a key changed after the newest tagged revision.

    For ``*``, it deletes if any key exists. On failure it reads a conflicting key.
    """
    key, end = delete.key, delete.range_end
    probe = RangeRequest(key, end, limit=1, keys_only=True)
    if tags.anything:
        compare = Compare(CompareResult.GREATER, CompareTarget.CREATE, key, create_revision=0)
    else:
        # The proposal must fit in 64 bits, and no real revision is that high.
        after = min(max(tags.revisions, default=-1) + 1, INT64_MAX)
        compare = Compare(CompareResult.LESS, CompareTarget.MOD, key, mod_revision=after)
        probe.min_mod_revision = after
    compare.range_end = end
    return BatchRequest(
        [compare], [RequestOp(request_delete_range=delete)], [RequestOp(request_range=probe)]
    )


def _deleted(response: TxnResponse) -> HttpResponse:
    revision = revision_of(response)
    (op,) = response.responses
    if op.response_delete_range is not None:
        return _counted(op.response_delete_range, revision)
    assert op.response_range is not None, "a rejected write reads the keys"
    now = "there is no such key"
    if op.response_range.kvs:
        item = op.response_range.kvs[0]
        name = item.key.decode("utf-8", "backslashreplace")
        now = f'{name!r} is at "{item.mod_revision}"'
    return precondition_error(revision, now)


def _counted(response: DeleteRangeResponse, revision: int) -> HttpResponse:
    body = msgspec.json.encode(Deleted(revision, response.deleted)) + b"\n"
    return HttpResponse(body, None, 200, JSON_HEAD + as_of(revision))


async def lines(service: Service, query: RangeRequest, caller: CallContext) -> Streaming:
    """Stream a listing with one key per line, all at one revision.

    Raises:
        KvError: Permission is denied, or the revision has been compacted.
    """
    # This read returns the current revision and ensures that this member has applied it.
    probe = msgspec.structs.replace(query, limit=1, keys_only=True)
    response: RangeResponse = await response_to(service.range, probe, caller)
    revision = query.revision or revision_of(response)
    whole = msgspec.structs.replace(query, revision=revision, serializable=True)
    head = LINES_HEAD + as_of(revision)
    if 0 < query.limit < response.count:
        head += _MORE_HEAD
    return Streaming(head, _lines(service, whole, caller), last_line)


async def _lines(
    service: Service, query: RangeRequest, caller: CallContext
) -> AsyncGenerator[bytes]:
    async for reply in service.range_stream(query, caller):
        response = reply.range_response
        assert response is not None, "every chunk has a range response"
        for chunk in slices(
            record(item, keys_only=query.keys_only) + b"\n" for item in response.kvs
        ):
            yield chunk


def last_line(error: KvError) -> bytes:
    """Encode the error line that ends a response early."""
    return msgspec.json.encode(error_fields(error)) + b"\n"
