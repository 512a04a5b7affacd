"""A reference model of the store, used to check responses.

Executing a call against a revision returns the correct response and changes, without modifying the
state.
"""

from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import astuple

from kvstore.errors import ErrorKind
from kvstore.types import (
    DeleteRangeRequest,
    DeleteRangeResponse,
    KeyValue,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    ResponseHeader,
    ResponseOp,
    TxnRequest,
    TxnResponse,
)
from tests.kvstore.store.mvcc.model import expected_range, holds, in_range

if TYPE_CHECKING:
    from tests.checking.past import Past


class LeaseEnd(msgspec.Struct, frozen=True):
    """A lease revocation or expiry, which deletes the lease's keys in one revision."""

    lease: int


type Request = PutRequest | DeleteRangeRequest | TxnRequest | RangeRequest | LeaseEnd


def execute(past: Past, revision: int, request: Request) -> tuple[Any, list[KeyValue]]:
    """Execute a request against the state at a revision.

    Returns:
        The response, whose headers hold only revisions (None for a ``LeaseEnd``), and the new
        records in order, with tombstones (version 0) for deletes.

    Raises:
        KvError: The request is rejected and changes nothing.
    """
    execution = _Execution(past, revision)
    response = execution.run(request)
    return response, execution.changes


class _Execution:
    """A call in progress and its writes so far."""

    def __init__(self, past: Past, revision: int) -> None:
        self._past = past
        self._revision = revision
        self._written: dict[bytes, KeyValue] = {}
        self.changes: list[KeyValue] = []

    def run(self, request: Any) -> Any:
        response: Any = None
        match request:
            case PutRequest():
                response = self._put(request)
            case RangeRequest():
                response = self._range(request)
            case DeleteRangeRequest():
                gone = self._find(request.key, request.range_end)
                self._delete([record.key for record in gone])
                response = DeleteRangeResponse(None, len(gone), gone if request.prev_kv else [])
            case TxnRequest():
                response = self._txn(request)
            case LeaseEnd():
                self._delete(self._past.keys_of(request.lease, self._revision))
                return None
        response.header = ResponseHeader(revision=self._revision + bool(self.changes))
        return response

    def _get(self, key: bytes) -> KeyValue | None:
        record = self._written.get(key) or self._past.get(key, self._revision)
        return record if record is not None and record.version else None

    def _find(self, key: bytes, range_end: bytes) -> list[KeyValue]:
        records = {record.key: record for record in self._past.at(self._revision, key, range_end)}
        records |= {name: r for name, r in self._written.items() if in_range(name, key, range_end)}
        return [records[name] for name in sorted(records) if records[name].version]

    def _write(self, record: KeyValue) -> None:
        self._written[record.key] = record
        self.changes.append(record)

    def _delete(self, keys: list[bytes]) -> None:
        for key in keys:
            self._write(KeyValue(key, 0, self._revision + 1))

    def _put(self, request: PutRequest) -> PutResponse:
        old = self._get(request.key)
        value, lease = request.value, request.lease
        if request.ignore_value or request.ignore_lease:
            if old is None:
                raise ErrorKind.KEY_NOT_FOUND.error()
            value = old.value if request.ignore_value else value
            lease = old.lease if request.ignore_lease else lease
        revision = self._revision + 1
        created, version = (old.create_revision, old.version + 1) if old else (revision, 1)
        self._write(KeyValue(request.key, created, revision, version, value, lease))
        return PutResponse(None, old if request.prev_kv else None)

    def _range(self, request: RangeRequest) -> RangeResponse:
        if request.revision > self._revision:
            raise ErrorKind.FUTURE_REVISION.error()
        if request.revision > 0:
            records = self._past.at(request.revision, request.key, request.range_end)
        else:
            records = self._find(request.key, request.range_end)
        return expected_range(records, request)

    def _txn(self, request: TxnRequest) -> TxnResponse:
        """Run a transaction. All compares, including nested ones, see the initial state."""
        succeeded = all(
            holds(each, {r.key: r for r in self._past.at(self._revision, each.key, each.range_end)})
            for each in request.compare
        )
        done = [
            ResponseOp(*(part and self.run(part) for part in astuple(operation)))
            for operation in (request.success if succeeded else request.failure)
        ]
        for operation in done:
            if operation.response_txn is not None:
                operation.response_txn.header = ResponseHeader()
        return TxnResponse(None, succeeded, done)


def plain(response: Any) -> Any:
    """Normalize a response for comparison with the result of ``execute``."""
    revision = response.header.revision if response.header else 0
    copied = msgspec.structs.replace(response, header=ResponseHeader(revision=revision))
    if isinstance(response, TxnResponse):
        copied.responses = [
            ResponseOp(*(part and plain(part) for part in astuple(done)))
            for done in response.responses
        ]
    return copied
