"""Fast JSON decoding and encoding for the hottest RPCs.

msgspec decodes the common request forms, including base64, into a small struct in one pass. It is
used only where it cannot disagree with the reference decoder. It rejects unknown names, nulls,
unpadded base64 and trailing text itself. Numbers and enums stay raw and are matched here. Duplicate
fields, which msgspec would miss, are caught by counting colons, since no accepted value can contain
one. Anything rejected falls back to the reference decoder, which alone reports errors.

Each response uses a single format string, which yields the same bytes as ``encode`` at a fraction
of the cost.
"""

import re
from collections.abc import Callable
from enum import IntEnum
from functools import lru_cache
from types import GenericAlias
from typing import Any, Final

import msgspec
from msgspec import UNSET, Raw, UnsetType

from kvstore.member.api.json.decode import VALUES_MAX, decode, exceeds
from kvstore.member.api.json.encode import SLICE_RECORDS, encode, key_value_text
from kvstore.types import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    LeaseKeepAliveResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    Record,
    RequestOp,
    ResponseHeader,
    TxnRequest,
    TxnResponse,
)

_INTEGER: Final = re.compile(rb'"?(-?(?:0|[1-9][0-9]{0,18}))"?')
"""A decimal integer, bare or quoted."""
_INTEGER_MAX: Final = 2**63 - 1
"""Lease IDs come close to this limit."""


class _Fallback(Exception):
    """Raised when the input needs the reference decoder."""


class _Form(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    """Base class of the structs that msgspec decodes into."""


class _Put(_Form):
    key: bytes | UnsetType = UNSET
    value: bytes | UnsetType = UNSET
    lease: Raw | UnsetType = UNSET
    prev_kv: bool | UnsetType = UNSET


class Get(_Form):
    """A range request for a single key, with no option other than ``serializable``."""

    key: bytes
    serializable: bool = False


class _Range(_Form):
    key: bytes | UnsetType = UNSET
    range_end: bytes | UnsetType = UNSET
    limit: Raw | UnsetType = UNSET
    revision: Raw | UnsetType = UNSET
    serializable: bool | UnsetType = UNSET
    keys_only: bool | UnsetType = UNSET
    count_only: bool | UnsetType = UNSET


class _DeleteRange(_Form):
    key: bytes | UnsetType = UNSET
    range_end: bytes | UnsetType = UNSET
    prev_kv: bool | UnsetType = UNSET


class _Compare(_Form):
    result: Raw | UnsetType = UNSET
    target: Raw | UnsetType = UNSET
    key: bytes | UnsetType = UNSET
    version: Raw | UnsetType = UNSET
    create_revision: Raw | UnsetType = UNSET
    mod_revision: Raw | UnsetType = UNSET
    value: bytes | UnsetType = UNSET
    lease: Raw | UnsetType = UNSET
    range_end: bytes | UnsetType = UNSET


class _Op(_Form):
    request_range: _Range | UnsetType = UNSET
    request_put: _Put | UnsetType = UNSET
    request_delete_range: _DeleteRange | UnsetType = UNSET


class _Txn(_Form):
    compare: list[_Compare] | UnsetType = UNSET
    success: list[_Op] | UnsetType = UNSET
    failure: list[_Op] | UnsetType = UNSET


def _in_camel_case[F: _Form](form: type[F], **types: Any) -> type[F]:
    """Return a copy of a struct type that uses protobuf's camelCase names (``requestPut``).

    Args:
        form: The struct type.
        types: Replacement types for nested struct fields, by snake_case name.
    """
    fields = [
        (field.name, types.get(field.name, field.type), field.default)
        for field in msgspec.structs.fields(form)
    ]
    renamed: Any = msgspec.defstruct(
        form.__name__, fields, bases=(_Form,), rename="camel", gc=False
    )
    return renamed  # type: ignore[no-any-return]  # made of the same fields


_CamelRange: Final = _in_camel_case(_Range)
_CamelOp: Final = _in_camel_case(
    _Op,
    request_range=_CamelRange | UnsetType,
    request_put=_in_camel_case(_Put) | UnsetType,
    request_delete_range=_in_camel_case(_DeleteRange) | UnsetType,
)
_CamelTxn: Final = _in_camel_case(
    _Txn,
    compare=GenericAlias(list, _in_camel_case(_Compare)) | UnsetType,
    success=GenericAlias(list, _CamelOp) | UnsetType,
    failure=GenericAlias(list, _CamelOp) | UnsetType,
)

_read_get: Final = msgspec.json.Decoder(Get).decode
_read_put: Final = msgspec.json.Decoder(_Put).decode
# Keyed by whether the body has an underscore. If not, it can be decoded as camelCase.
_read_range: Final = {
    True: msgspec.json.Decoder(_Range).decode,
    False: msgspec.json.Decoder(_CamelRange).decode,
}
_read_txn: Final = {
    True: msgspec.json.Decoder(_Txn).decode,
    False: msgspec.json.Decoder(_CamelTxn).decode,
}

_FALLBACK_ERRORS: Final = (msgspec.MsgspecError, _Fallback, UnicodeDecodeError, RecursionError)


def _enum_spellings(member: IntEnum) -> tuple[bytes, bytes]:
    return b'"%b"' % member.name.encode(), b"%d" % member.value


_ENUMS: Final[dict[str, type[IntEnum]]] = {"result": CompareResult, "target": CompareTarget}
_ENUM_SPELLINGS: Final[dict[str, dict[bytes, IntEnum]]] = {
    name: {text: member for member in kind for text in _enum_spellings(member)}
    for name, kind in _ENUMS.items()
}


_PUT_BYTES: Final = len(b'{"key":"","value":""}')
_FIELD_BYTES_MIN: Final = len(b',"":0')


def decode_put(body: bytes) -> PutRequest:
    """Decode a put request. Raises the same errors as ``decode``."""
    try:
        form = _read_put(body)
        key, value = form.key, form.value
        if key is not UNSET and value is not UNSET:
            strings = (len(key) + 2) // 3 * 4 + (len(value) + 2) // 3 * 4
            # There is no room for a third field, so skip the colon count, which would dominate.
            if len(body) - strings < _PUT_BYTES + _FIELD_BYTES_MIN:
                return PutRequest(key, value)
        request = PutRequest()
        if _fill(request, form) == body.count(b":"):
            return request
    except _FALLBACK_ERRORS:
        pass
    return decode(PutRequest, body)


def decode_get(body: bytes) -> Get | None:
    """Decode a range request if it is a simple get; otherwise return None."""
    colons = body.count(b":")
    # Most other ranges differ in the second field; checking is cheaper than a msgspec error.
    if colons > 2 or (colons == 2 and b'"serializable"' not in body):
        return None
    try:
        form = _read_get(body)
    except _FALLBACK_ERRORS:
        return None
    return form if form.key and colons == 1 + form.serializable else None


def decode_range(body: bytes) -> RangeRequest:
    """Decode a range request. Raises the same errors as ``decode``."""
    get = decode_get(body)
    if get is not None:
        return RangeRequest(get.key, serializable=get.serializable)
    try:
        request = RangeRequest()
        if _fill(request, _read_range[b"_" in body](body)) == body.count(b":"):
            return request
    except _FALLBACK_ERRORS:
        pass
    return decode(RangeRequest, body)


def decode_txn(body: bytes, values_max: int = VALUES_MAX) -> TxnRequest:
    """Decode a transaction. Raises the same errors as ``decode``."""
    try:
        if not exceeds(body, values_max):
            request = TxnRequest()
            if _fill_txn(request, _read_txn[b"_" in body](body)) == body.count(b":"):
                return request
    except _FALLBACK_ERRORS:
        pass
    return decode(TxnRequest, body, values_max)


def _fill(request: Record, form: _Form) -> int:
    """Copy the fields that are set, and return their number."""
    count = 0
    for name in form.__struct_fields__:
        value = getattr(form, name)
        if value is not UNSET:
            if type(value) is Raw:
                value = _raw(name, value)
            setattr(request, name, value)
            count += 1
    return count


def _fill_txn(request: TxnRequest, form: _Txn) -> int:
    count = 0
    if form.compare is not UNSET:
        count += 1
        for item in form.compare:
            count += _fill_compare(item, request.compare)
    for ops, into in ((form.success, request.success), (form.failure, request.failure)):
        if ops is not UNSET:
            count += 1
            for op in ops:
                count += _fill_op(op, into)
    return count


def _fill_compare(form: _Compare, into: list[Compare]) -> int:
    """Like ``_fill``, but specialized for compares because nearly every transaction has one."""
    version, created, modified = form.version, form.create_revision, form.mod_revision
    value, lease = form.value, form.lease
    result, target, key, end = form.result, form.target, form.key, form.range_end
    missing = (version, created, modified, value, lease).count(UNSET)
    if missing < 4:
        raise _Fallback
    into.append(
        Compare(
            CompareResult.EQUAL if result is UNSET else _raw("result", result),
            CompareTarget.VERSION if target is UNSET else _raw("target", target),
            b"" if key is UNSET else key,
            None if version is UNSET else _raw("version", version),
            None if created is UNSET else _raw("create_revision", created),
            None if modified is UNSET else _raw("mod_revision", modified),
            None if value is UNSET else value,
            None if lease is UNSET else _raw("lease", lease),
            b"" if end is UNSET else end,
        )
    )
    return 9 - missing - (result, target, key, end).count(UNSET)


def _fill_op(op: _Op, into: list[RequestOp]) -> int:
    put, read, delete = op.request_put, op.request_range, op.request_delete_range
    if put is not UNSET and read is UNSET and delete is UNSET:
        key, value = put.key, put.value
        if not (key is UNSET or value is UNSET) and put.lease is put.prev_kv is UNSET:
            into.append(RequestOp(request_put=PutRequest(key, value)))
            return 3
        request_put = PutRequest()
        into.append(RequestOp(request_put=request_put))
        return 1 + _fill(request_put, put)
    if read is not UNSET and put is UNSET and delete is UNSET:
        request_range = RangeRequest()
        into.append(RequestOp(request_range=request_range))
        return 1 + _fill(request_range, read)
    if delete is not UNSET and put is UNSET and read is UNSET:
        request_delete_range = DeleteRangeRequest()
        into.append(RequestOp(request_delete_range=request_delete_range))
        return 1 + _fill(request_delete_range, delete)
    raise _Fallback


def _raw(name: str, value: Raw) -> int:
    strings = _ENUM_SPELLINGS.get(name)
    if strings is not None:
        known = strings.get(bytes(value))
        if known is None:
            raise _Fallback
        return known
    match = _INTEGER.fullmatch(value)
    if match is None or abs(number := int(match[1])) > _INTEGER_MAX:
        raise _Fallback
    return number


def _header(header: ResponseHeader) -> str:
    cluster_id, member_id = header.cluster_id, header.member_id
    revision, raft_term = header.revision, header.raft_term
    if not (cluster_id and member_id and revision and raft_term):
        return encode(header).decode("ascii")
    start, end = _around_revision(cluster_id, member_id, raft_term)
    return f"{start}{revision}{end}"


@lru_cache(16)
def _around_revision(cluster_id: int, member_id: int, raft_term: int) -> tuple[str, str]:
    """Format the fields of a header that rarely change."""
    start = f'{{"cluster_id":"{cluster_id}","member_id":"{member_id}","revision":"'
    return start, f'","raft_term":"{raft_term}"}}'


def encode_put(response: PutResponse) -> bytes:
    """Encode a put response."""
    header = response.header
    if header is None or response.prev_kv is not None:
        return encode(response)
    return f'{{"header":{_header(header)}}}'.encode("ascii")


def encode_range[T](
    response: RangeResponse, other: Callable[[Any], bytes | T] = encode
) -> bytes | T:
    """Encode a range response with at most one key, or delegate to ``other``."""
    header, kvs, count = response.header, response.kvs, response.count
    if header is None or response.more or len(kvs) != count or count > 1:
        return other(response)
    records = f',"kvs":[{key_value_text(kvs[0])}],"count":"1"' if kvs else ""
    return f'{{"header":{shared_header(header)}{records}}}'.encode("ascii")


def shared_header(header: ResponseHeader) -> str:
    """Format a header, with caching: it repeats between writes and across an event's watchers."""
    return _header_of(header.cluster_id, header.member_id, header.revision, header.raft_term)


@lru_cache(256)
def _header_of(*numbers: int) -> str:
    return _header(ResponseHeader(*numbers))


def encode_keep_alive(response: LeaseKeepAliveResponse) -> bytes:
    """Encode a lease keep-alive response."""
    header = response.header
    if header is None or not (response.ID and response.TTL):
        return encode(response)
    text = f'{{"header":{shared_header(header)},"ID":"{response.ID}","TTL":"{response.TTL}"}}'
    return text.encode("ascii")


def encode_txn[T](response: TxnResponse, other: Callable[[Any], bytes | T] = encode) -> bytes | T:
    """Encode the response to a transaction of a few puts, or delegate to ``other``."""
    header = response.header
    if header is None or not 0 < len(response.responses) <= SLICE_RECORDS:
        return other(response)
    puts = []
    for op in response.responses:
        put = op.response_put
        inner = put.header if put is not None and put.prev_kv is None else None
        if inner is None or inner != ResponseHeader(revision=max(inner.revision, 1)):
            return other(response)
        puts.append(f'{{"response_put":{{"header":{{"revision":"{inner.revision}"}}}}}}')
    succeeded = '"succeeded":true,' if response.succeeded else ""
    text = f'{{"header":{_header(header)},{succeeded}"responses":[{",".join(puts)}]}}'
    return text.encode("ascii")
