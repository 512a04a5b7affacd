"""``POST /v1/txn``: transactions in a human-friendly JSON format."""

import json
from collections.abc import Iterator
from contextlib import suppress
from typing import Annotated, Any, ClassVar, Final

import msgspec
from msgspec import UNSET

from kvstore.errors import KvError
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.json import base64
from kvstore.member.api.rest.bodies import PROBLEMS_MAX, Body, RejectedBodyError
from kvstore.member.api.rest.fields import INT64_MAX, Base64, Count, Maybe
from kvstore.member.api.rest.prefixes import DeletionQuery, check_deletions
from kvstore.member.api.rest.query import Flag
from kvstore.member.api.rest.request import Range, RestRequest, below, parse_lease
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
from kvstore.util.text_encoding import decode_text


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


class Txn(Body, rename={"if_": "if", "else_": "else"}):
    """A transaction.

    ``parse`` reads it by hand, to detect duplicate fields and to locate errors.
    """

    if_: list[_Condition] = msgspec.field(default_factory=list)
    then: list[_Put | _Get | _Delete] = msgspec.field(default_factory=list)
    else_: list[_Put | _Get | _Delete] = msgspec.field(default_factory=list)

    example: ClassVar = {
        "if": [{"key": "deploy/lock", "exists": False}],
        "then": [{"put": "deploy/lock", "value": "web-1"}, {"delete": "deploy/old"}],
        "else": [{"get": "deploy/lock"}],
    }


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


_SUBJECT: Final = "transaction"
_BRANCHES: Final = Txn.__struct_encode_fields__
_CONDITION: Final = _Condition.__struct_fields__
_OPERATIONS: Final = {it.__struct_fields__[0]: it.__struct_fields__ for it in (_Put, _Get, _Delete)}


class _TxnQuery(DeletionQuery, frozen=True):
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
        deletes = [op.request_delete_range for op in (*txn.success, *txn.failure)]
        ranges = [each for each in deletes if each is not None and each.range_end]
        await check_deletions(service, ranges, query, caller)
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
    """An object in the request body. Its accessors report an invalid field, and return a default.

    Args:
        members: Its fields.
        where: Its location, such as ``then[0]``.
        problems: The problems of the whole body so far.
    """

    def __init__(self, members: dict[str, Any], where: str, problems: list[str]) -> None:
        self.members = members
        self.where = where
        self.problems = problems

    def report(self, problem: str) -> None:
        """Record a problem, and stop parsing once no more can be listed."""
        self.problems.append(problem)
        if len(self.problems) > PROBLEMS_MAX:
            raise RejectedBodyError(Txn, self.problems, _SUBJECT)

    def check(self, known: tuple[str, ...]) -> None:
        """Report unknown fields."""
        for name in self.members:
            if name not in known:
                self.report(f"{self.where}: unknown field {name!r}; expected: {', '.join(known)}")

    def invalid(self, name: str, expected: str) -> None:
        """Report a field with an invalid value."""
        self.report(f"{self.where}: {name!r} must be {expected}")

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
        self.invalid(name, 'a string, or bytes as {"base64": "…"}')
        return b""

    def flag(self, name: str) -> bool:
        """Return a boolean field, or False if absent."""
        value = self.members.get(name, False)
        if not isinstance(value, bool):
            self.invalid(name, "true or false")
            return False
        return value

    def number(self, name: str) -> int:
        """Return a non-negative integer field, or 0 if absent."""
        value = self.members.get(name, 0)
        if type(value) is not int or not 0 <= value <= INT64_MAX:
            self.invalid(name, "a number of at least 0")
            return 0
        return value

    def lease(self) -> int:
        """Return the lease ID. Clients should send a string, which JavaScript does not round."""
        value = self.members.get("lease", 0)
        if type(value) is int:
            value = str(value)
        if not isinstance(value, str):
            self.invalid("lease", "a lease ID")
            return 0
        try:
            return parse_lease(value.encode(), f"{self.where}: 'lease'")
        except KvError as error:
            self.report(error.message)
            return 0


def parse(body: bytes) -> TxnRequest:
    """Parse a transaction from a request body. It is a batch if it has hints.

    Raises:
        RejectedBodyError: The body is invalid. Each problem gives its location.
    """
    try:
        msgspec.json.decode(text := decode_text(body, "the body"))
        # Parse the valid JSON again, because msgspec silently drops duplicate fields.
        value = json.loads(text, object_pairs_hook=_unique_fields)
    except (ValueError, RecursionError) as error:
        problem = f"the body must be a JSON object: {error}"
        raise RejectedBodyError(Txn, [problem], _SUBJECT) from None
    if not isinstance(value, dict):
        raise RejectedBodyError(Txn, ["the body must be an object"], _SUBJECT)
    whole = Part(value, "the body", [])
    whole.check(_BRANCHES)
    compares: list[Compare] = []
    for part in _parts(whole, "if"):
        compares += _condition(part)
    hints: list[KeyHint] = []
    then = [_operation(part, hints) for part in _parts(whole, "then")]
    otherwise = [_operation(part, hints) for part in _parts(whole, "else")]
    if whole.problems:
        raise RejectedBodyError(Txn, whole.problems, _SUBJECT)
    if hints:
        return BatchRequest(compares, then, otherwise, hints)
    return TxnRequest(compares, then, otherwise)


def _unique_fields(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members: dict[str, Any] = {}
    for name, value in pairs:
        if name in members:
            raise ValueError(f"duplicate field {name!r}; each operation needs its own {{}}")
        members[name] = value
    return members


def _parts(whole: Part, name: str) -> Iterator[Part]:
    values = whole.members.get(name, [])
    if not isinstance(values, list):
        whole.invalid(name, "a list")
        return
    for index, value in enumerate(values):
        if isinstance(value, dict):
            yield Part(value, f"{name}[{index}]", whole.problems)
        else:
            whole.report(f"{name}[{index}] must be an object")


def _condition(part: Part) -> Iterator[Compare]:
    part.check(_CONDITION)
    key = part.bytes("key")
    if part.members.keys().isdisjoint(_CONDITION[1:]):
        part.report(f"{part.where} needs one of: {', '.join(_CONDITION[1:])}")
    if "revision" in part.members:
        revision = part.number("revision")
        yield Compare(CompareResult.EQUAL, CompareTarget.MOD, key, mod_revision=revision)
    if "value" in part.members:
        yield Compare(CompareResult.EQUAL, CompareTarget.VALUE, key, value=part.bytes("value"))
    if "exists" in part.members:
        result = CompareResult.GREATER if part.flag("exists") else CompareResult.EQUAL
        yield Compare(result, CompareTarget.VERSION, key, version=0)


def _operation(part: Part, hints: list[KeyHint]) -> RequestOp:
    """Parse an operation, and add any hint of a put to ``hints``."""
    names = [name for name in _OPERATIONS if name in part.members]
    if len(names) != 1:
        part.report(f"{part.where} must have one of: {', '.join(_OPERATIONS)}")
        return RequestOp()
    (name,) = names
    part.check(_OPERATIONS[name])
    key = part.bytes(name)
    if name == "put":
        if isinstance(hint := part.members.get("hint"), str):
            hints.append(KeyHint(key, hint))
        elif "hint" in part.members:
            part.invalid("hint", "a string")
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
