"""The ``/v1/kv/`` endpoints. Each request maps to one RPC.

A conditional write is a single transaction.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from kvstore.api.caller_headers import check_deadline
from kvstore.api.response import HttpResponse, HttpStatusError, Outcome, PendingCall, Reply
from kvstore.api.rest.errors import CORS, NO_SNIFF, rest_error
from kvstore.api.rest.preconditions import Tags, conditions_of, precondition_error
from kvstore.api.rest.prefixes import delete_below
from kvstore.api.rest.request import (
    Parameters,
    RestRequest,
    bad_request,
    below,
    decode_key,
    required_key,
)
from kvstore.api.rest.serialize import as_of, page, record, revision_of, versions
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.rpc.context import CallContext
from kvstore.rpc.service import Service
from kvstore.types import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    DeleteRangeResponse,
    HistoryRequest,
    HistoryResponse,
    KeyValue,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    ResponseOp,
    TxnRequest,
    TxnResponse,
)

_DENIED: Final = ErrorKind.PERMISSION_DENIED.error()

VALUE_OPTIONS: Final = b"Vary: Accept\r\n" + NO_SNIFF + CORS
VALUE_HEAD: Final = b"Content-Type: application/octet-stream\r\n" + VALUE_OPTIONS
_VALUE_TYPES: Final[dict[str, Callable[[bytes], object]]] = {
    "application/json": msgspec.json.decode,
    "text/plain": bytes.decode,
}
"""Validators that raise if a value is not of the media type."""

_READ_PARAMETERS: Final = {
    "revision": "read at this revision; with 'watch' or 'wait', report changes after it",
    "serializable": "read from this member only, which may be stale",
}
GET_PARAMETERS: Final = {
    "prefix": "list the keys that start with the path",
    "from": "start at this key",
    "limit": "return at most this many results",
    "keys_only": "omit the values",
    **_READ_PARAMETERS,
    "watch": "send each change as a server-sent event",
    "wait": "respond at the next change, or with 304 after this duration",
    "history": "list the key's versions, with their authors and messages",
    "children": "list one level of keys under the path, up to the next separator",
    "separator": "the separator between levels (default: a slash)",
    "search": "search for this string in the keys under the path and in their values",
    "in": "search only in 'keys', or only in 'values'",
    "ignore_case": "ignore case when searching",
    "time": "read at this time, such as 2026-12-22T14:03:00Z",
    "reveal": "with 'history', 'children' or 'search', do not mask secret values",
    "raw": "return only the value (the default)",
}
PUT_PARAMETERS: Final = {
    "ttl": "expire the key after this duration, unless it is written again",
    "lease": "attach the key to this lease ID (decimal, or hexadecimal with 0x)",
}
DELETE_PARAMETERS: Final = {"prefix": "delete all keys that start with the path"}


class KeyHandlers:
    """REST handlers for keys."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._calls: dict[str, Callable[[RestRequest, CallContext], PendingCall]] = {
            "GET": self._get,
            "HEAD": self._get,
            "PUT": self._put,
            "DELETE": self._delete,
        }

    def pending(self, request: RestRequest, caller: CallContext) -> PendingCall:
        """Validate a request and return the call that serves it.

        Raises:
            KvError: The request is invalid, or its deadline has passed.
        """
        pending = self._calls[request.method](request, caller)
        check_deadline(caller)
        return pending

    def _get(self, request: RestRequest, caller: CallContext) -> PendingCall:
        parameters = Parameters(request.query, GET_PARAMETERS)
        if parameters.flag("prefix"):
            return self._list(request, parameters, caller)
        for name in ("from", "limit", "keys_only"):
            if name in parameters:
                raise bad_request(f"parameter {name!r} requires 'prefix'")
        key = required_key(request.path)
        if_match, if_none_match = conditions_of(request)
        query = _range_request(key, parameters)
        begin = partial(self._service.range, query, caller)
        accepted = request.accepted()
        return PendingCall(
            begin, partial(_value_response, query, if_match, if_none_match, accepted)
        )

    def history(
        self, request: RestRequest, parameters: Parameters, caller: CallContext
    ) -> PendingCall:
        """Prepare a read of a key's versions, optionally after a revision.

        Raises:
            KvError: The request is invalid.
        """
        query = HistoryRequest(
            required_key(request.path),
            parameters.number("revision", 0),
            parameters.number("limit", 0),
            parameters.flag("serializable"),
            parameters.flag("reveal"),
        )
        return PendingCall(partial(self._service.history, query, caller), partial(_versions, query))

    def _list(
        self, request: RestRequest, parameters: Parameters, caller: CallContext
    ) -> PendingCall:
        query = list_request(request, parameters)
        limit = query.limit
        # Read one extra key, which marks the start of the next page.
        query.limit = limit + 1 if limit else 0
        begin = partial(self._service.range, query, caller)
        return PendingCall(begin, partial(_list_response, query, limit))

    def _put(self, request: RestRequest, caller: CallContext) -> PendingCall:
        return self.put_under(Parameters(request.query, PUT_PARAMETERS).lease(), request, caller)

    def put_under(self, lease: int, request: RestRequest, caller: CallContext) -> PendingCall:
        """Prepare a put that attaches the key to a lease (0 for none).

        Raises:
            KvError: The request is invalid.
        """
        key = required_key(request.path)
        _check_body(request)
        # The previous record distinguishes 201 from 200. It is not sent to the client.
        put = PutRequest(key, request.body, lease, prev_kv=True)
        condition = _condition(request, key, RequestOp(request_put=put))
        if condition is not None:
            return PendingCall(partial(self._service.txn, condition, caller), _conditional_response)
        return PendingCall(partial(self._put_unconditionally, put, caller), partial(_put_done, put))

    def _put_unconditionally(self, put: PutRequest, caller: CallContext, reply: Reply) -> None:
        """Put a key, retrying without ``prev_kv`` if the caller may write it but not read it."""

        def done(outcome: Outcome) -> None:
            if put.prev_kv and isinstance(outcome, KvError) and outcome == _DENIED:
                put.prev_kv = False
                self._service.put(put, caller, reply)
            else:
                reply(outcome)

        self._service.put(put, caller, done)

    def _delete(self, request: RestRequest, caller: CallContext) -> PendingCall:
        if Parameters(request.query, DELETE_PARAMETERS).flag("prefix"):
            return delete_below(self._service, request, caller)
        key = required_key(request.path)
        delete = DeleteRangeRequest(key)
        condition = _condition(request, key, RequestOp(request_delete_range=delete))
        if condition is not None:
            return PendingCall(partial(self._service.txn, condition, caller), _conditional_response)
        return PendingCall(partial(self._service.delete_range, delete, caller), _deleted)


# --- Requests -------------------------------------------------------------------------------------


def _range_request(key: bytes, parameters: Parameters) -> RangeRequest:
    return RangeRequest(
        key,
        # With 'wait', the revision is where the wait starts; the read itself is current.
        revision=0 if "wait" in parameters else parameters.number("revision", 0),
        serializable=parameters.flag("serializable"),
    )


def list_request(request: RestRequest, parameters: Parameters) -> RangeRequest:
    """Build the range request for the keys that start with the path.

    Raises:
        KvError: The request is invalid.
    """
    first, end = below(decode_key(request.path))
    query = _range_request(max(first, parameters.raw("from")), parameters)
    query.range_end = end
    query.keys_only = parameters.flag("keys_only")
    query.limit = parameters.number("limit", 0)
    return query


def _check_body(request: RestRequest) -> None:
    """Reject encoded and partial bodies: the body must be the value (RFC 9110 §8.4, §14.5)."""
    if (request.header("Content-Encoding") or "identity").lower() != "identity":
        message = "Content-Encoding is not supported; send the value unencoded"
        raise HttpStatusError(415, Code.INVALID_ARGUMENT, message, b"Accept-Encoding: identity\r\n")
    if request.header("Content-Range") is not None:
        raise bad_request("Content-Range is not supported; send the whole value")


def _condition(request: RestRequest, key: bytes, write: RequestOp) -> TxnRequest | None:
    """Wrap a write in a transaction for If-Match and If-None-Match, or return None.

    If-Match is evaluated first (RFC 9110 §13.2.2). A transaction requires all of its compares to
    hold, but only one tag has to match, so we test that none matches and write in the failure
    branch. A rejected write reads the key instead, to report its current tag.
    """
    if_match, if_none_match = conditions_of(request)
    read = RequestOp(request_range=RangeRequest(key, keys_only=True))
    step: TxnRequest | None = None
    if if_none_match is not None:
        passes = _none_of(key, if_none_match, sorted(if_none_match.weak))
        step = TxnRequest(passes, [write], [read])
    if if_match is not None:
        fails = _none_of(key, if_match, sorted(if_match.strong))
        then = write if step is None else RequestOp(request_txn=step)
        step = TxnRequest(fails, [read], [then])
    return step


def _none_of(key: bytes, tags: Tags, revisions: list[int]) -> list[Compare]:
    """Return compares that hold if no tag matches the key. A missing key has no tag."""
    if tags.anything:
        return [Compare(CompareResult.EQUAL, CompareTarget.VERSION, key, version=0)]
    return [
        Compare(CompareResult.NOT_EQUAL, CompareTarget.MOD, key, mod_revision=revision)
        for revision in revisions
    ]


# --- Responses ------------------------------------------------------------------------------------


def _value_response(
    query: RangeRequest,
    if_match: Tags | None,
    if_none_match: Tags | None,
    accepted: list[str],
    outcome: Outcome,
) -> HttpResponse:
    response: RangeResponse = outcome
    revision = query.revision or revision_of(response)
    mod_revision = response.kvs[0].mod_revision if response.kvs else 0
    if if_match is not None and not if_match.has_strong(mod_revision):
        return precondition_failed(revision, response.kvs)
    if not response.kvs:
        return _missing(revision)
    item = response.kvs[0]
    if if_none_match is not None and if_none_match.has_weak(mod_revision):
        return HttpResponse(b"", None, 304, CORS + _record_head(revision, item))
    head = _value_head(accepted, item.value) + _record_head(revision, item)
    return HttpResponse(item.value, None, 200, head)


def _value_head(accepted: list[str], value: bytes) -> bytes:
    """Return headers for the first accepted type that fits the value, never active content."""
    for media in accepted:
        validate = _VALUE_TYPES.get(media)
        if validate is not None:
            try:
                validate(value)
            except (ValueError, RecursionError):
                continue
            charset = "; charset=utf-8" if media == "text/plain" else ""
            return f"Content-Type: {media}{charset}\r\n".encode() + VALUE_OPTIONS
    return VALUE_HEAD


def _list_response(query: RangeRequest, limit: int, outcome: Outcome) -> HttpResponse:
    response: RangeResponse = outcome
    revision = query.revision or revision_of(response)
    items = response.kvs
    following = items[limit].key if limit and len(items) > limit else b""
    visible = items[:limit] if limit else items
    records = (record(item, keys_only=query.keys_only) for item in visible)
    return page(revision, response.count, following, b"kvs", records)


def _versions(query: HistoryRequest, outcome: Outcome) -> HttpResponse:
    history: HistoryResponse = outcome
    # An empty result after a given revision does not mean that the key is missing.
    if not history.versions and not query.after:
        return _missing(revision_of(history))
    return versions(history, query.key)


def _put_done(put: PutRequest, outcome: Outcome) -> HttpResponse:
    # If the caller may not learn whether the key existed, respond with 200 in both cases.
    return stored(revision_of(outcome), is_new=put.prev_kv and outcome.prev_kv is None)


def _deleted(outcome: Outcome) -> HttpResponse:
    return _removed(outcome, revision_of(outcome))


def _conditional_response(outcome: Outcome) -> HttpResponse:
    revision, op = revision_of(outcome), _last_op(outcome)
    if op.response_put is not None:
        return stored(revision, is_new=op.response_put.prev_kv is None)
    if op.response_delete_range is not None:
        return _removed(op.response_delete_range, revision)
    assert op.response_range is not None, "a rejected write reads the key"
    return precondition_failed(revision, op.response_range.kvs)


def _last_op(response: TxnResponse) -> ResponseOp:
    """Return the single operation that ran, however deeply it is nested."""
    (op,) = response.responses
    return op if op.response_txn is None else _last_op(op.response_txn)


def stored(revision: int, *, is_new: bool) -> HttpResponse:
    """Build the response to a write that created or replaced a key."""
    return HttpResponse(b"", None, 201 if is_new else 200, CORS + _tagged(revision, revision))


def _removed(response: DeleteRangeResponse, revision: int) -> HttpResponse:
    if not response.deleted:
        return _missing(revision)
    return HttpResponse(b"", None, 204, CORS + as_of(revision))


def renewed(response: RangeResponse) -> HttpResponse:
    """Build the response to a put that did not change the value."""
    head = _tagged(response.kvs[0].mod_revision, revision_of(response))
    return HttpResponse(b"", None, 200, CORS + head)


def precondition_failed(revision: int, current: list[KeyValue]) -> HttpResponse:
    """Build the 412 response, given the key's current record, if any."""
    if not current:
        return precondition_error(revision, "there is no such key")
    tag = b'ETag: "%d"\r\n' % current[0].mod_revision
    return precondition_error(revision, f'the key is at "{current[0].mod_revision}"', tag)


def _missing(revision: int) -> HttpResponse:
    message = "there is no such key"
    return rest_error(HttpStatusError(404, Code.NOT_FOUND, message, as_of(revision)))


def _tagged(mod_revision: int, revision: int) -> bytes:
    return b'ETag: "%d"\r\n%b' % (mod_revision, as_of(revision))


def _record_head(revision: int, item: KeyValue) -> bytes:
    head = b"%bX-Kvstore-Create-Revision: %d\r\nX-Kvstore-Version: %d\r\n" % (
        _tagged(item.mod_revision, revision),
        item.create_revision,
        item.version,
    )
    return head + b"X-Kvstore-Lease: %d\r\n" % item.lease if item.lease else head
