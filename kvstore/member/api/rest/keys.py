"""Reads and writes of keys. Each request maps to one RPC.

A conditional write is a single transaction.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Annotated, Final

import msgspec
from msgspec import UNSET

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.api.response import (
    HttpResponse,
    HttpStatusError,
    Leave,
    Outcome,
    PendingCall,
    Reply,
)
from kvstore.member.api.rest.body_cache import BodyCache
from kvstore.member.api.rest.checked_keys import begin_checked, gated_call, warned
from kvstore.member.api.rest.errors import CORS, NO_SNIFF, READ_HEAD, rest_error
from kvstore.member.api.rest.fields import Base64, Maybe, text_field
from kvstore.member.api.rest.modes import Mode
from kvstore.member.api.rest.preconditions import Tags, conditions_of, precondition_error
from kvstore.member.api.rest.query import (
    Bytes,
    Flag,
    Number,
    Query,
    Serializable,
    Syntax,
    UnixMs,
    Wait,
    Watch,
)
from kvstore.member.api.rest.request import (
    RestRequest,
    bad_request,
    below,
    decode_key,
    required_key,
)
from kvstore.member.api.rest.serialize import (
    Key,
    Page,
    Version,
    as_of,
    closing,
    json_as_of,
    key_version,
    opening,
    page_fields,
    record,
    revision_of,
    sliced,
)
from kvstore.member.api.rest.type_warnings import with_warnings
from kvstore.member.rpc.checks.gate import PLAIN_ATTEMPTS_MAX
from kvstore.member.rpc.context import CallContext, forward_errors
from kvstore.member.rpc.service import Service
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
    PutResponse,
    RangeRequest,
    RangeResponse,
    RequestOp,
    ResponseOp,
    SearchPlace,
    TxnRequest,
    TxnResponse,
)

_DENIED: Final = ErrorKind.PERMISSION_DENIED.error()
_TAGGED: Final = b'ETag: "%d"\r\nX-Kvstore-Revision: %d\r\n'
_RECORD: Final = _TAGGED + b"X-Kvstore-Create-Revision: %d\r\nX-Kvstore-Version: %d\r\n"

VALUE_OPTIONS: Final = b"Vary: Accept\r\n" + NO_SNIFF + READ_HEAD
VALUE_HEAD: Final = b"Content-Type: application/octet-stream\r\n" + VALUE_OPTIONS
_VALUE_TYPES: Final[dict[str, Callable[[bytes], object]]] = {
    "application/json": msgspec.json.decode,
    "text/plain": bytes.decode,
}
"""Validators that raise if a value is not of the media type."""

_PLACES: Final = {
    b"": SearchPlace.ANYWHERE,
    b"keys": SearchPlace.KEYS,
    b"values": SearchPlace.VALUES,
}


def _place(value: bytes, what: str) -> SearchPlace:
    if value not in _PLACES:
        raise bad_request(f"{what} must be 'keys' or 'values'; omit it to search both")
    return _PLACES[value]


_Place = Annotated[SearchPlace, Syntax(_place, {"type": "string", "enum": ["", "keys", "values"]})]
_AnyFlag = Annotated[bool, Syntax(lambda *_: True, {"type": "boolean"})]
"""A flag whose value does not matter, as in Consul: its clients also send ``raw=True``."""
_BROWSING: Final = "limit revision|time serializable reveal skip_reserved"
_LISTING: Final = "from limit keys_only serializable"


class KeyQuery(Query, frozen=True):
    """The parameters of ``GET /v1/kv/``."""

    prefix: Annotated[Flag, "list the keys that start with the path"] = False
    from_: Annotated[Bytes, "start at this key"] = b""
    limit: Annotated[Number, "return at most this many results"] = 0
    keys_only: Annotated[Flag, "omit the values"] = False
    revision: Annotated[Number, "read at this revision, or 'watch' or 'wait' after it"] = 0
    serializable: Serializable = False
    watch: Watch = False
    wait: Wait = 0
    history: Annotated[Flag, "list the key's versions, with their authors and messages"] = False
    children: Annotated[Flag, "list one level of keys, up to the next separator"] = False
    separator: Annotated[Bytes, "the separator between levels (default: a slash)"] = b""
    search: Annotated[Bytes, "search for this string in the keys and values under the path"] = b""
    in_: Annotated[_Place, "search only in 'keys', or only in 'values'"] = SearchPlace.ANYWHERE
    ignore_case: Annotated[Flag, "ignore case when searching"] = False
    skip_reserved: Annotated[Flag, "omit __kvstore/ from children or a search"] = False
    time: Annotated[UnixMs, "read at this time, such as 2026-12-22T14:03:00Z"] = 0
    reveal: Annotated[Flag, "with 'history', 'children' or 'search', do not mask secrets"] = False
    raw: Annotated[_AnyFlag, "return only the value (the default)"] = False

    modes = (
        Mode("children", f"separator from {_BROWSING}", "list one level of keys"),
        Mode("search", f"in ignore_case {_BROWSING}", "search keys and values", streams=True),
        Mode("watch", "prefix revision", "stream the changes", streams=True),
        Mode(
            "history",
            "revision limit serializable reveal",
            "list one key's versions; /v1/history/PREFIX lists those of a prefix",
        ),
        Mode(
            "prefix wait",
            f"{_LISTING} revision",
            "list the keys after their next change",
            ignores="raw",
        ),
        Mode(
            "prefix",
            f"{_LISTING} revision|time",
            "list the keys that start with the path",
            ignores="raw",
        ),
        Mode("wait", "revision serializable raw", "read the value after its next change"),
        Mode("", "revision|time serializable raw", "read the value"),
    )


class Listing(Page, kw_only=True):
    """A page of the keys under a prefix."""

    kvs: list[Key]


class History(msgspec.Struct, kw_only=True):
    """The versions of a key."""

    revision: int
    key: Maybe[str] = UNSET
    key_base64: Maybe[Base64] = UNSET
    more: bool
    skipped: Maybe[list[str]] = UNSET
    versions: list[Version]


def get(
    service: Service,
    listings: BodyCache[KeyValue],
    request: RestRequest,
    query: KeyQuery,
    caller: CallContext,
) -> PendingCall:
    """Validate and prepare a read of a key, or of the keys under a prefix."""
    if query.prefix:
        read = list_request(request, query)
        limit = read.limit
        # Read one extra key, which marks the start of the next page.
        read.limit = limit + 1 if limit else 0
        return PendingCall(
            partial(service.range, read, caller), partial(_list_response, listings, read, limit)
        )
    value = ValueRead(service, request, query)
    return PendingCall(partial(value.begin, b"", caller), value.finish)


class ValueRead:
    """The ``PreparedCall`` that reads one key's value."""

    __slots__ = ("_key", "_revision", "_serializable", "_service", "finish")

    def __init__(self, service: Service, request: RestRequest, query: KeyQuery) -> None:
        self._service = service
        self._key = required_key(request.path)
        conditions = conditions_of(request)
        self._revision, self._serializable = _read_revision(query), query.serializable
        accepted = [media for media in request.accepted() if media in _VALUE_TYPES]
        self.finish = partial(_value_response, self._revision, *conditions, accepted)

    def begin(self, body: bytes, caller: CallContext, reply: Reply) -> Leave | None:  # noqa: ARG002
        """Read the key."""
        if self._revision:
            read = RangeRequest(self._key, revision=self._revision, serializable=self._serializable)
            return self._service.range(read, caller, reply)
        return self._service.get(self._key, caller, reply, is_serializable=self._serializable)


def history(
    service: Service, request: RestRequest, query: KeyQuery, caller: CallContext
) -> PendingCall:
    """Validate and prepare a read of a key's versions, optionally after a revision."""
    read = HistoryRequest(
        required_key(request.path),
        after=query.revision,
        limit=query.limit,
        serializable=query.serializable,
        reveal=query.reveal,
    )
    return PendingCall(partial(service.history, read, caller), partial(_versions, read))


def put(
    service: Service, request: RestRequest, lease: int, caller: CallContext, *, force: bool = False
) -> PendingCall:
    """Validate and prepare a put that attaches the key to a lease (0 for none)."""
    plain = ValueWrite(service, request, lease, force=force)
    write = PutRequest(plain.key, request.body, lease, prev_kv=True)
    condition = _condition(request, plain.key, RequestOp(request_put=write))
    if condition is None:
        return PendingCall(partial(plain.begin, request.body, caller), plain.finish)
    finish = partial(_conditional_response, request)
    unchecked = partial(service.txn, condition), finish
    return gated_call(service, condition, caller, unchecked, finish, force=force)


class _CheckedPut(PutResponse):
    warnings: Sequence[str] = ()


class ValueWrite:
    """The ``PreparedCall`` that writes one key unconditionally."""

    __slots__ = ("_force", "_lease", "_service", "key")

    def __init__(
        self, service: Service, request: RestRequest, lease: int, *, force: bool = False
    ) -> None:
        self._service = service
        self._lease = lease
        self.key = required_key(request.path)
        self._force = force
        check_body(request)

    def begin(
        self, body: bytes, caller: CallContext, reply: Reply, attempts: int = PLAIN_ATTEMPTS_MAX
    ) -> Leave | None:
        """Put the key. Its previous record distinguishes 201 from 200, and is not sent."""
        write = PutRequest(self.key, body, self._lease, prev_kv=True)
        # ``Gate.write``, inlined because every put comes here.
        passed = self._service.gate.pass_put(self.key, body, caller) if attempts else None
        if passed is None:
            txn = TxnRequest(success=[RequestOp(request_put=write)])
            begin_checked(self._service, txn, caller, reply, force=self._force)
            return None
        written = partial(self._written, body, caller, reply, attempts)
        return self._service.put(write, passed, written)

    def _written(
        self, body: bytes, caller: CallContext, reply: Reply, attempts: int, outcome: Outcome
    ) -> None:
        if not isinstance(outcome, KvError):
            previous = outcome.prev_kv
            # Only the previous value shows that a type marker may exist.
            if previous is not None and self._service.types.may_have_type(previous):
                self._check_type(body, caller, reply, outcome)
            else:
                reply(outcome)
        elif outcome == _DENIED:
            self._write_blindly(body, caller, reply)
        elif ErrorKind.STALE_CHECK.matches(outcome):
            self.begin(body, caller, reply, attempts - 1)
        else:
            reply(outcome)

    def _write_blindly(self, body: bytes, caller: CallContext, reply: Reply) -> None:
        """Put the key for a caller that may not read it, nor learn whether it existed."""
        service, gate = self._service, self._service.gate
        write = PutRequest(self.key, body, self._lease, prev_kv=True)
        txn = TxnRequest(success=[RequestOp(request_put=write)])
        gate.write(
            partial(gate.pass_put, self.key, body, caller),
            partial(service.put, PutRequest(self.key, body, self._lease)),
            partial(begin_checked, service, txn, caller, reply, force=self._force),
            forward_errors(partial(self._check_type, body, caller, reply), reply),
        )

    def _check_type(
        self,
        body: bytes,
        caller: CallContext,
        reply: Reply,
        put: PutResponse,
    ) -> None:
        """Reply that the put succeeded, with any warning about its type."""

        def checked(warnings: Outcome) -> None:
            reply(_CheckedPut(put.header, KeyValue(), warnings))

        self._service.types.check([PutRequest(self.key, body)], caller, checked)

    def finish(self, outcome: Outcome) -> HttpResponse:
        """Build the response."""
        if type(outcome) is PutResponse:
            return stored(revision_of(outcome), is_new=outcome.prev_kv is None)
        if type(outcome) is _CheckedPut:
            return with_warnings(stored(revision_of(outcome), is_new=False), outcome.warnings)
        is_new = outcome.result.responses[0].response_put.prev_kv is None
        return warned(stored(outcome.revision, is_new=is_new), outcome)


def delete(
    service: Service, request: RestRequest, caller: CallContext, *, force: bool = False
) -> PendingCall:
    """Validate and prepare the deletion of one key."""
    key = required_key(request.path)
    write = DeleteRangeRequest(key)
    operation = RequestOp(request_delete_range=write)
    condition = _condition(request, key, operation)
    finish = partial(_conditional_response, request)
    if condition is not None:
        unchecked = partial(service.txn, condition), finish
        return gated_call(service, condition, caller, unchecked, finish, force=force)
    plain = partial(service.delete_range, write), _deleted
    return gated_call(service, TxnRequest(success=[operation]), caller, plain, finish, force=force)


# --- Requests -------------------------------------------------------------------------------------


def _read_revision(query: KeyQuery) -> int:
    # With 'wait', the revision is where the wait starts; the read itself is current.
    return 0 if "wait" in query.given else query.revision


def list_request(request: RestRequest, query: KeyQuery) -> RangeRequest:
    """Build the range request for the keys that start with the path.

    Raises:
        KvError: The request is invalid.
    """
    first, end = below(decode_key(request.path))
    read = RangeRequest(max(first, query.from_), end)
    read.revision, read.serializable = _read_revision(query), query.serializable
    read.keys_only, read.limit = query.keys_only, query.limit
    return read


def check_body(request: RestRequest) -> None:
    """Reject encoded and partial bodies: the body must be the value (RFC 9110 §8.4, §14.5)."""
    if "Content-Encoding" not in request.headers and "Content-Range" not in request.headers:
        return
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
    if if_match is None and if_none_match is None:
        return None
    read = RequestOp(request_range=RangeRequest(key, keys_only=True))
    step: TxnRequest | None = None
    if if_none_match is not None:
        passes = _none_of(key, if_none_match, sorted(if_none_match.revisions))
        step = TxnRequest(passes, [write], [read])
    if if_match is not None:
        fails = _none_of(key, if_match, sorted(if_match.revisions))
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
    read_revision: int,
    if_match: Tags | None,
    if_none_match: Tags | None,
    accepted: list[str],
    outcome: Outcome,
) -> HttpResponse:
    response: RangeResponse = outcome
    revision = read_revision or revision_of(response)
    mod_revision = response.kvs[0].mod_revision if response.kvs else 0
    if if_match is not None and not if_match.matches(mod_revision):
        return precondition_failed(revision, response.kvs)
    if not response.kvs:
        return _missing(revision)
    item = response.kvs[0]
    if if_none_match is not None and if_none_match.matches(mod_revision):
        return HttpResponse(b"", None, 304, READ_HEAD + _record_head(revision, item))
    head = _value_head(accepted, item.value) if accepted else VALUE_HEAD
    return HttpResponse(item.value, None, 200, head + _record_head(revision, item))


def _value_head(accepted: list[str], value: bytes) -> bytes:
    """Return headers for the first accepted type that fits the value, never active content."""
    for media in accepted:
        try:
            _VALUE_TYPES[media](value)
        except ValueError, RecursionError:
            continue
        charset = "; charset=utf-8" if media == "text/plain" else ""
        return f"Content-Type: {media}{charset}\r\n".encode() + VALUE_OPTIONS
    return VALUE_HEAD


def _list_response(
    listings: BodyCache[KeyValue], query: RangeRequest, limit: int, outcome: Outcome
) -> HttpResponse:
    response: RangeResponse = outcome
    revision = query.revision or revision_of(response)
    items = response.kvs
    following = items[limit].key if limit and len(items) > limit else b""
    visible = items[:limit] if limit else items
    page = Listing(**page_fields(revision, response.count, following), kvs=[])
    name = (query.key, query.range_end, b"%d %d" % (query.revision, limit))
    encode = _encode_keys if query.keys_only else _encode_records
    return listings.response(name, revision, opening(page), visible, encode)


def _encode_records(items: list[KeyValue]) -> Iterator[bytes]:
    return closing(map(record, items))


def _encode_keys(items: list[KeyValue]) -> Iterator[bytes]:
    return closing(record(item, keys_only=True) for item in items)


def _versions(query: HistoryRequest, outcome: Outcome) -> HttpResponse:
    response: HistoryResponse = outcome
    revision = revision_of(response)
    # An empty result after a given revision does not mean that the key is missing.
    if not response.versions and not query.after:
        return _missing(revision)
    body = History(
        revision=revision,
        **text_field("key", query.key),
        more=response.more,
        skipped=response.skipped or UNSET,
        versions=[],
    )
    return json_as_of(revision, sliced(body, map(key_version, response.versions)))


def _deleted(outcome: Outcome) -> HttpResponse:
    return _removed(outcome, revision_of(outcome))


def _conditional_response(request: RestRequest, outcome: Outcome) -> HttpResponse:
    revision, op = revision_of(outcome), _last_op(outcome)
    if op.response_put is not None:
        return stored(revision, is_new=op.response_put.prev_kv is None)
    if op.response_delete_range is not None:
        return _removed(op.response_delete_range, revision)
    assert op.response_range is not None, "a rejected write reads the key"
    _, if_none_match = conditions_of(request)
    return precondition_failed(revision, op.response_range.kvs, if_none_match)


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
    return deleted_at(revision)


def deleted_at(revision: int) -> HttpResponse:
    """Build the response to a successful deletion."""
    return HttpResponse(b"", None, 204, CORS + as_of(revision))


def renewed(response: RangeResponse) -> HttpResponse:
    """Build the response to a put that did not change the value."""
    head = _tagged(response.kvs[0].mod_revision, revision_of(response))
    return HttpResponse(b"", None, 200, CORS + head)


def precondition_failed(
    revision: int, current: list[KeyValue], if_none_match: Tags | None = None
) -> HttpResponse:
    """Build the 412 response, given the key's current record, if any."""
    if not current:
        return precondition_error(revision, "there is no such key")
    tag = b'ETag: "%d"\r\n' % current[0].mod_revision
    if if_none_match is not None and if_none_match.anything:
        hint = "Nothing was written. To change an existing key, omit 'If-None-Match: *'."
        return precondition_error(revision, "the key already exists", tag, hint)
    return precondition_error(revision, f'the key is at "{current[0].mod_revision}"', tag)


def _missing(revision: int) -> HttpResponse:
    kind = ErrorKind.NO_SUCH_KEY
    return rest_error(HttpStatusError(404, kind.code, kind.message, as_of(revision)))


def _tagged(mod_revision: int, revision: int) -> bytes:
    return _TAGGED % (mod_revision, revision)


def _record_head(revision: int, item: KeyValue) -> bytes:
    head = _RECORD % (item.mod_revision, revision, item.create_revision, item.version)
    return head + b"X-Kvstore-Lease: %d\r\n" % item.lease if item.lease else head
