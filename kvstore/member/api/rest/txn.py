"""``POST /v1/txn``: transactions in a human-friendly JSON format."""

import json
from collections.abc import Iterator
from functools import partial
from typing import Annotated, Any, ClassVar, Final

import msgspec
from msgspec import UNSET

from kvstore.errors import KvError
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.response import Leave, Reply
from kvstore.member.api.rest.bodies import Body, RejectedBodyError, problems_of
from kvstore.member.api.rest.checked_keys import warned
from kvstore.member.api.rest.fields import Bytes, Count, Maybe, bytes_of
from kvstore.member.api.rest.prefixes import DeletionQuery, check_deletions
from kvstore.member.api.rest.query import Flag
from kvstore.member.api.rest.request import Range, RestRequest, below, parse_lease
from kvstore.member.api.rest.route import ATTRIBUTION, REVISION, Handlers, Response, Returns, route
from kvstore.member.api.rest.serialize import Key, joined, json_as_of, record, revision_of
from kvstore.member.api.rest.type_warnings import WARNING, with_type_warnings
from kvstore.member.rpc.context import CallContext
from kvstore.store.mvcc.validation import check_txn
from kvstore.types import (
    BatchRequest,
    ChangeResponse,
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


class _Condition(msgspec.Struct, forbid_unknown_fields=True):
    key: Bytes
    revision: Maybe[Count] = UNSET
    value: Maybe[Bytes] = UNSET
    exists: Maybe[bool] = UNSET

    def __post_init__(self) -> None:
        if self.revision is UNSET and self.value is UNSET and self.exists is UNSET:
            raise ValueError("needs one of: revision, value, exists")


class _Put(msgspec.Struct, forbid_unknown_fields=True):
    put: Bytes
    value: Bytes
    lease: str | int = 0
    hint: Maybe[str] = UNSET

    def __post_init__(self) -> None:
        # Clients should send a string, which JavaScript does not round.
        try:
            if self.lease != 0:
                self.lease = parse_lease(str(self.lease).encode(), "`lease`")
        except KvError as error:
            raise ValueError(error.message) from None


class _Get(msgspec.Struct, forbid_unknown_fields=True):
    get: Bytes
    prefix: bool = False
    limit: Count = 0


class _Delete(msgspec.Struct, forbid_unknown_fields=True):
    delete: Bytes
    prefix: bool = False


class Txn(Body, rename={"if_": "if", "else_": "else"}):
    """A transaction."""

    if_: list[_Condition] = msgspec.field(default_factory=list)
    then: list[_Put | _Get | _Delete] = msgspec.field(default_factory=list)
    else_: list[_Put | _Get | _Delete] = msgspec.field(default_factory=list)

    example: ClassVar = {
        "if": [{"key": "deploy/lock", "exists": False}],
        "then": [{"put": "deploy/lock", "value": "web-1"}, {"delete": "deploy/old"}],
        "else": [{"get": "deploy/lock"}],
    }


class _Branches(msgspec.Struct, forbid_unknown_fields=True, rename={"if_": "if", "else_": "else"}):
    """``Txn`` with its operations still undecoded, because msgspec's unions need a tag."""

    if_: list[_Condition] = msgspec.field(default_factory=list)
    then: list[dict[str, Any]] = msgspec.field(default_factory=list)
    else_: list[dict[str, Any]] = msgspec.field(default_factory=list)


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
_OPERATIONS: Final[dict[str, type[_Put | _Get | _Delete]]] = {
    "put": _Put,
    "get": _Get,
    "delete": _Delete,
}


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
        batch = BatchRequest(txn.compare, txn.success, txn.failure, hints)
        if not (hints or query.batch):
            check_txn(txn, service.handlers.backend.config.max_txn_ops)

        def write(_: object, caller: CallContext, reply: Reply) -> Leave | None:
            operations = [*txn.success, *txn.failure]
            return service.gate.write(
                lambda: None if hints else service.gate.pass_all(operations, caller),
                partial(service.batch, batch) if query.batch else partial(service.txn, txn),
                partial(service.change, query.change(batch), caller, reply),
                reply,
            )

        response = await response_to(write, txn, caller)
        if isinstance(response, ChangeResponse):
            assert response.result is not None, "a batch has a result"
            slices = _slices(response.result, response.revision)
            return warned(json_as_of(response.revision, slices), response)
        revision = revision_of(response)
        branch = txn.success if response.succeeded else txn.failure
        puts = [op.request_put for op in branch if op.request_put is not None]
        result = json_as_of(revision, _slices(response, revision))
        return await with_type_warnings(result, service, puts, caller)


def parse(body: bytes) -> TxnRequest:
    """Parse a transaction from a request body. It is a batch if it has hints.

    Raises:
        RejectedBodyError: The body is invalid. Each problem gives its location.
    """
    try:
        # msgspec would silently drop duplicate fields.
        value = json.loads(decode_text(body, "the body"), object_pairs_hook=_unique_fields)
        msgspec.json.encode(value)  # Fails on the unpaired surrogates that ``json`` accepts.
    except UnicodeEncodeError:
        problem = 'unpaired surrogate in an escape sequence; write binary data as {"base64": "…"}'
        raise RejectedBodyError(Txn, [problem], _SUBJECT) from None
    except (ValueError, RecursionError) as error:
        problem = f"the body must be a JSON object: {error}"
        raise RejectedBodyError(Txn, [problem], _SUBJECT) from None
    hints: list[KeyHint] = []
    try:
        branches = msgspec.convert(value, _Branches)
        then = [_operation(fields, hints) for fields in branches.then]
        otherwise = [_operation(fields, hints) for fields in branches.else_]
    except msgspec.ValidationError:
        raise RejectedBodyError(Txn, _problems(value), _SUBJECT) from None
    compares = [compare for condition in branches.if_ for compare in _compares(condition)]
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


def _problems(body: Any) -> Iterator[str]:
    yield from problems_of(body, _Branches, "$")
    for name in ("then", "else") if isinstance(body, dict) else ():
        for index, fields in enumerate(body[name] if isinstance(body.get(name), list) else ()):
            try:
                if isinstance(fields, dict):
                    yield from problems_of(fields, _kind(fields), f"$.{name}[{index}]")
            except msgspec.ValidationError as error:
                yield f"{name}[{index}]: {error}"


def _kind(fields: dict[str, Any]) -> type[_Put | _Get | _Delete]:
    names = fields.keys() & _OPERATIONS.keys()
    if len(names) != 1:
        raise msgspec.ValidationError(f"must have one of: {', '.join(_OPERATIONS)}")
    return _OPERATIONS[names.pop()]


def _compares(condition: _Condition) -> Iterator[Compare]:
    key = bytes_of(condition.key)
    if condition.revision is not UNSET:
        yield Compare(CompareResult.EQUAL, CompareTarget.MOD, key, mod_revision=condition.revision)
    if condition.value is not UNSET:
        value = bytes_of(condition.value)
        yield Compare(CompareResult.EQUAL, CompareTarget.VALUE, key, value=value)
    if condition.exists is not UNSET:
        result = CompareResult.GREATER if condition.exists else CompareResult.EQUAL
        yield Compare(result, CompareTarget.VERSION, key, version=0)


def _operation(fields: dict[str, Any], hints: list[KeyHint]) -> RequestOp:
    """Convert an operation, and add any hint of a put to ``hints``."""
    operation = msgspec.convert(fields, _kind(fields))
    if isinstance(operation, _Put):
        put = PutRequest(bytes_of(operation.put), bytes_of(operation.value), int(operation.lease))
        if operation.hint is not UNSET:
            hints.append(KeyHint(put.key, operation.hint))
        return RequestOp(request_put=put)
    key = bytes_of(operation.get if isinstance(operation, _Get) else operation.delete)
    keys = below(key) if operation.prefix else Range(key)
    if isinstance(operation, _Get):
        return RequestOp(request_range=RangeRequest(*keys, operation.limit))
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
