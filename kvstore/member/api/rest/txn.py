"""``POST /v1/txn``: transactions in a human-friendly JSON format."""

import json
from collections.abc import Iterator
from contextlib import suppress
from typing import Annotated, Any, Final

import msgspec
from msgspec import UNSET

from kvstore.errors import KvError
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.json import base64
from kvstore.member.api.rest.fields import INT64_MAX, Base64, Count, Maybe
from kvstore.member.api.rest.query import Flag, Query
from kvstore.member.api.rest.request import Range, RestRequest, bad_request, below, parse_lease
from kvstore.member.api.rest.route import ATTRIBUTION, REVISION, Handlers, Response, Returns, route
from kvstore.member.api.rest.serialize import Key, joined, json_as_of, record, revision_of
from kvstore.member.api.rest.type_warnings import WARNING, with_type_warnings
from kvstore.member.rpc.context import CallContext
from kvstore.types import (
    BatchRequest,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    KeyHint,
    PutRequest,
    RangeRequest,
    RequestOp,
    ResponseOp,
    TxnRequest,
    TxnResponse,
    calls,
)


class _Encoded(msgspec.Struct, forbid_unknown_fields=True):
    base64: Base64


_Bytes = str | _Encoded


class _Condition(msgspec.Struct, forbid_unknown_fields=True):
    key: _Bytes
    revision: Maybe[Count] = UNSET
    value: Maybe[_Bytes] = UNSET
    exists: Maybe[bool] = UNSET


class _Put(msgspec.Struct, forbid_unknown_fields=True):
    put: _Bytes
    value: _Bytes
    lease: str | int = 0
    hint: Maybe[str] = UNSET


class _Get(msgspec.Struct, forbid_unknown_fields=True):
    get: _Bytes
    prefix: bool = False
    limit: Count = 0


class _Delete(msgspec.Struct, forbid_unknown_fields=True):
    delete: _Bytes
    prefix: bool = False


class Txn(msgspec.Struct, forbid_unknown_fields=True, rename={"if_": "if", "else_": "else"}):
    """A transaction.

    ``parse`` reads it by hand, to detect duplicate fields and to locate errors.
    """

    if_: list[_Condition] = []
    then: list[_Put | _Get | _Delete] = []
    else_: list[_Put | _Get | _Delete] = []


class _Result(msgspec.Struct):
    revision: Maybe[int] = UNSET
    deleted: Maybe[int] = UNSET
    count: Maybe[int] = UNSET
    kvs: Maybe[list[Key]] = UNSET


class TxnResult(msgspec.Struct):
    """The result of each operation: `revision` for a put, `deleted`, or `count` and `kvs`."""

    succeeded: bool
    revision: int
    results: list[_Result]


_BRANCHES: Final = Txn.__struct_encode_fields__
_CONDITION: Final = _Condition.__struct_fields__
_OPERATIONS: Final = {it.__struct_fields__[0]: it.__struct_fields__ for it in (_Put, _Get, _Delete)}


class _TxnQuery(Query, frozen=True):
    batch: Annotated[Flag, "allow up to 10,000 operations on single keys"] = False


class RestTxn(Handlers):
    """The REST handler for transactions."""

    @route(calls.TXN, Returns(TxnResult, (*REVISION, WARNING)), body=Txn, headers=ATTRIBUTION)
    async def post_txn(
        self, request: RestRequest, query: _TxnQuery, caller: CallContext
    ) -> Response:
        """Atomically run 'then' if every condition in 'if' holds, or 'else' otherwise."""
        service, txn = self._service, parse(request.body)
        hints = txn.hints if isinstance(txn, BatchRequest) else []
        if query.batch or hints:
            batch = BatchRequest(txn.compare, txn.success, txn.failure, hints)
            response = await response_to(service.batch, batch, caller)
        else:
            response = await response_to(service.txn, txn, caller)
        revision = revision_of(response)
        branch = txn.success if response.succeeded else txn.failure
        puts = [op.request_put for op in branch if op.request_put is not None]
        result = json_as_of(revision, _slices(response, revision))
        return await with_type_warnings(result, service, puts, caller)


class Part:
    """An object in the request body, with typed accessors whose errors give its location.

    Args:
        value: Any JSON value.
        where: Its location, such as ``then[0]``.

    Raises:
        KvError: The value is not an object.
    """

    def __init__(self, value: Any, where: str) -> None:
        if not isinstance(value, dict):
            raise bad_request(f"{where} must be an object")
        self.members: dict[str, Any] = value
        self.where = where

    def check(self, known: tuple[str, ...]) -> None:
        """Reject unknown fields."""
        for name in self.members:
            if name not in known:
                expected = ", ".join(known)
                raise bad_request(f"{self.where}: unknown field {name!r}; expected: {expected}")

    def invalid(self, name: str, expected: str) -> KvError:
        """Create the error for a field with an invalid value."""
        return bad_request(f"{self.where}: {name!r} must be {expected}")

    def bytes(self, name: str) -> bytes:
        """Return a field given as a string or as base64."""
        value = self.members.get(name)
        if isinstance(value, str):
            return value.encode()
        if isinstance(value, dict) and value.keys() == {"base64"}:
            encoded = value["base64"]
            with suppress(ValueError):
                if isinstance(encoded, str):
                    return base64.decode(encoded)
        raise self.invalid(name, 'a string, or bytes as {"base64": "…"}')

    def flag(self, name: str) -> bool:
        """Return a boolean field, or False if absent."""
        value = self.members.get(name, False)
        if not isinstance(value, bool):
            raise self.invalid(name, "true or false")
        return value

    def number(self, name: str) -> int:
        """Return a non-negative integer field, or 0 if absent."""
        value = self.members.get(name, 0)
        if type(value) is not int or not 0 <= value <= INT64_MAX:
            raise self.invalid(name, "a number of at least 0")
        return value

    def lease(self) -> int:
        """Return the lease ID. Clients should send a string, which JavaScript does not round."""
        value = self.members.get("lease", 0)
        if type(value) is int:
            value = str(value)
        if not isinstance(value, str):
            raise self.invalid("lease", "a lease ID")
        return parse_lease(value.encode(), f"{self.where}: 'lease'")


def parse(body: bytes) -> TxnRequest:
    """Parse a transaction from a request body. It is a batch if it has hints.

    Raises:
        KvError: The body is invalid. The message gives the location.
    """
    try:
        msgspec.json.decode(body)
        # Parse the valid JSON again, because msgspec silently drops duplicate fields.
        value = json.loads(body.decode(), object_pairs_hook=_unique_fields)
    except (ValueError, RecursionError) as error:
        raise bad_request(f"the body must be a JSON object: {error}") from None
    whole = Part(value, "the body")
    whole.check(_BRANCHES)
    compares: list[Compare] = []
    for part in _parts(whole, "if"):
        compares += _condition(part)
    then, otherwise = ([_operation(part) for part in _parts(whole, name)] for name in _BRANCHES[1:])
    parts = (part for name in _BRANCHES[1:] for part in _parts(whole, name))
    if hints := [_hint(part) for part in parts if "hint" in part.members]:
        return BatchRequest(compares, then, otherwise, hints)
    return TxnRequest(compares, then, otherwise)


def _hint(part: Part) -> KeyHint:
    if not isinstance(hint := part.members["hint"], str):
        raise part.invalid("hint", "a string")
    return KeyHint(part.bytes("put"), hint)


def _unique_fields(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members: dict[str, Any] = {}
    for name, value in pairs:
        if name in members:
            raise bad_request(f"duplicate field {name!r}; each operation needs its own {{}}")
        members[name] = value
    return members


def _parts(whole: Part, name: str) -> Iterator[Part]:
    values = whole.members.get(name, [])
    if not isinstance(values, list):
        raise whole.invalid(name, "a list")
    for index, value in enumerate(values):
        yield Part(value, f"{name}[{index}]")


def _condition(part: Part) -> Iterator[Compare]:
    part.check(_CONDITION)
    key = part.bytes("key")
    if len(part.members) < 2:
        raise bad_request(f"{part.where} needs one of: {', '.join(_CONDITION[1:])}")
    if "revision" in part.members:
        revision = part.number("revision")
        yield Compare(CompareResult.EQUAL, CompareTarget.MOD, key, mod_revision=revision)
    if "value" in part.members:
        yield Compare(CompareResult.EQUAL, CompareTarget.VALUE, key, value=part.bytes("value"))
    if "exists" in part.members:
        result = CompareResult.GREATER if part.flag("exists") else CompareResult.EQUAL
        yield Compare(result, CompareTarget.VERSION, key, version=0)


def _operation(part: Part) -> RequestOp:
    names = [name for name in _OPERATIONS if name in part.members]
    if len(names) != 1:
        raise bad_request(f"{part.where} must have one of: {', '.join(_OPERATIONS)}")
    (name,) = names
    part.check(_OPERATIONS[name])
    key = part.bytes(name)
    if name == "put":
        return RequestOp(request_put=PutRequest(key, part.bytes("value"), part.lease()))
    keys = below(key) if part.flag("prefix") else Range(key)
    if name == "get":
        return RequestOp(request_range=RangeRequest(*keys, part.number("limit")))
    return RequestOp(request_delete_range=DeleteRangeRequest(*keys))


def _slices(response: TxnResponse, revision: int) -> Iterator[bytes]:
    succeeded = b"true" if response.succeeded else b"false"
    yield b'{"succeeded":%b,"revision":%d,"results":[' % (succeeded, revision)
    comma = b""
    for op in response.responses:
        yield comma
        yield from _result(op, revision)
        comma = b","
    yield b"]}\n"


def _result(op: ResponseOp, revision: int) -> Iterator[bytes]:
    if op.response_range is not None:
        yield b'{"count":%d,"kvs":[' % op.response_range.count
        yield from joined(map(record, op.response_range.kvs))
        yield b"]}"
    elif op.response_delete_range is not None:
        yield b'{"deleted":%d}' % op.response_delete_range.deleted
    else:
        yield b'{"revision":%d}' % revision
