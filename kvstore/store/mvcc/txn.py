"""The executor for writes and transactions, each of which runs at one revision.

A transaction runs in three phases. First, all compares, including nested ones, are evaluated
against the prior state to select the operations. Next, those operations are validated against the
same state, so that an error changes nothing. Finally, they run in order at one unpublished
revision, each seeing the effects of earlier ones.

The caller publishes the result. Execution is sliced because a transaction may read or delete a
million keys; small transactions never check the budget.
"""

from collections.abc import Iterator
from typing import Final, Protocol

import msgspec

from kvstore.errors import ErrorKind, RenamedError
from kvstore.store.mvcc.keyrange import upper_bound
from kvstore.store.mvcc.store import Store
from kvstore.store.mvcc.validation import TXN_DEPTH_MAX, check_delete_range, check_put, check_range
from kvstore.types import (
    OPEN_END,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    DeleteRangeResponse,
    KeyValue,
    LeaseId,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    RequestOp,
    ResponseHeader,
    ResponseOp,
    TxnRequest,
    TxnResponse,
)
from kvstore.util.time_slicing import Budget, Sliced

STEP: Final = 64
"""Operations or keys between budget checks."""

UNLIMITED_BYTES: Final = 1 << 62
"""The response size limit in a replicated transaction, where per-member limits must not apply."""


class Leases(Protocol):
    """The lease operations that writes need."""

    def exists(self, lease_id: LeaseId) -> bool:
        """Return whether the lease exists."""

    def attach(self, lease_id: LeaseId, key: bytes) -> None:
        """Attach a key to a lease."""

    def detach(self, lease_id: LeaseId, key: bytes) -> None:
        """Detach a key from a lease."""


# --- single writes --------------------------------------------------------------------------------


def put(store: Store, leases: Leases, request: PutRequest) -> KeyValue | None:
    """Write one key without publishing it.

    Returns:
        The previous record, or None if the key did not exist.

    Raises:
        KvError: LEASE_NOT_FOUND, KEY_NOT_FOUND (no value or lease to keep), EMPTY_KEY,
            VALUE_PROVIDED or LEASE_PROVIDED.
    """
    key = request.key
    lease = request.lease
    value = request.value
    if not key:
        raise ErrorKind.EMPTY_KEY.error()
    if lease and not leases.exists(LeaseId(lease)):
        raise ErrorKind.LEASE_NOT_FOUND.error()
    if request.ignore_value or request.ignore_lease:
        value, lease = _resolve_ignored(store, request)
    previous = store.put(key, value, lease)
    previous_lease = previous.lease if previous is not None else 0
    if previous_lease != lease:
        if previous_lease:
            leases.detach(LeaseId(previous_lease), key)
        if lease:
            leases.attach(LeaseId(lease), key)
    return previous


def _resolve_ignored(store: Store, request: PutRequest) -> tuple[bytes, int]:
    """Return the value and lease for a put with ``ignore_value`` or ``ignore_lease``."""
    check_put(request)
    current = store.get_written(request.key)
    if current is None:
        raise ErrorKind.KEY_NOT_FOUND.error()
    return (
        current.value if request.ignore_value else request.value,
        current.lease if request.ignore_lease else request.lease,
    )


def delete_range(
    store: Store, leases: Leases, request: DeleteRangeRequest, budget: Budget
) -> Sliced[list[KeyValue]]:
    """Delete a key or a range of keys without publishing.

    Returns:
        The deleted records, in key order.
    """
    deleted: list[KeyValue] = []
    if not request.range_end:
        _delete(store, leases, request.key, deleted)
        return deleted
    high = upper_bound(request.key, request.range_end)
    keys = store.known_keys(request.key, True, high, STEP)
    while keys:
        records = store.delete_all(keys)
        deleted += records
        for record in records:
            if record.lease:
                leases.detach(LeaseId(record.lease), record.key)
        if len(keys) < STEP:
            break
        if budget.spent():
            yield
        keys = store.known_keys(keys[-1], False, high, STEP)
    return deleted


def delete_keys(store: Store, leases: Leases, keys: list[bytes], budget: Budget) -> Sliced[None]:
    """Delete the keys of a revoked lease, in the given order, without publishing."""
    deleted: list[KeyValue] = []
    for start in range(0, len(keys), STEP):
        for key in keys[start : start + STEP]:
            _delete(store, leases, key, deleted)
        deleted.clear()
        if start + STEP < len(keys) and budget.spent():
            yield


def _delete(store: Store, leases: Leases, key: bytes, deleted: list[KeyValue]) -> None:
    record = store.delete(key)
    if record is not None:
        deleted.append(record)
        if record.lease:
            leases.detach(LeaseId(record.lease), key)


# --- transactions ---------------------------------------------------------------------------------


class _TxnPlan(msgspec.Struct):
    """The selected branch of a transaction, and the plans of its nested transactions."""

    succeeded: bool
    operations: list[RequestOp]
    nested: list[_TxnPlan]


def _operations(request: TxnRequest) -> Iterator[RequestOp]:
    """Yield all operations of both branches, iteratively since the depth is not yet validated."""
    pending = [request]
    while pending:
        current = pending.pop()
        for branch in (current.success, current.failure):
            for operation in branch:
                yield operation
                if operation.request_txn is not None:
                    pending.append(operation.request_txn)


def is_read_only(request: TxnRequest) -> bool:
    """Return whether both branches contain only ranges, so that no log entry is needed."""
    for branch in (request.success, request.failure):
        for operation in branch:
            if (
                operation.request_put is not None
                or operation.request_delete_range is not None
                or operation.request_txn is not None
            ):
                return False
    return True


def failing(store: Store, request: TxnRequest) -> TxnRequest | None:
    """Reduce a transaction to its read-only failure branch if a compare currently fails.

    Return None if no single-key compare fails, or if the failure branch may write.
    """
    for compare in request.compare:
        if not compare.range_end and not _holds(compare, store.get(compare.key)):
            reduced = TxnRequest(request.compare, [], request.failure)
            return reduced if is_read_only(reduced) else None
    return None


def has_puts(request: TxnRequest) -> bool:
    """Return whether either branch contains a put, at any depth."""
    return any(operation.request_put is not None for operation in _operations(request))


def has_writes(request: TxnRequest) -> bool:
    """Return whether either branch contains a put or delete, at any depth."""
    return any(
        operation.request_put is not None or operation.request_delete_range is not None
        for operation in _operations(request)
    )


def read_txn(
    store: Store, request: TxnRequest, budget: Budget, bytes_max: int
) -> Sliced[TxnResponse]:
    """Execute a read-only transaction at the revision that is current when it starts.

    Raises:
        KvError: COMPACTED, FUTURE_REVISION, or RESPONSE_TOO_LARGE if a range response exceeds
            ``bytes_max``.
    """
    assert is_read_only(request), "a transaction that may write goes through the log"
    return (yield from _Execution(store, None, budget, bytes_max).run(request))


def execute_txn(
    store: Store, leases: Leases, request: TxnRequest, budget: Budget
) -> Sliced[TxnResponse]:
    """Execute a transaction without publishing. ``store.dirty`` shows whether it wrote.

    Raises:
        KvError: COMPACTED, FUTURE_REVISION, LEASE_NOT_FOUND, KEY_NOT_FOUND, EMPTY_KEY and others.
            The store is unchanged.
    """
    return (yield from _Execution(store, leases, budget, UNLIMITED_BYTES).run(request))


def compare_and_set(store: Store, leases: Leases, request: TxnRequest) -> TxnResponse | None:
    """Execute single-key compares followed by at most one plain put or get, without slicing.

    Returns:
        The response, or None if the transaction needs ``execute_txn`` and was not executed.
    """
    if len(request.compare) > STEP:
        return None
    succeeded = True
    for compare in request.compare:
        if compare.range_end:
            return None
        if not _holds(compare, store.get(compare.key)):
            succeeded = False
            break
    operations = request.success if succeeded else request.failure
    if not operations:
        return TxnResponse(None, succeeded, [])
    if len(operations) > 1:
        return None
    request_range = operations[0].request_range
    if request_range is not None and request_range.key:
        # The caller has no pending writes, so the published revision is current.
        range_response = None
        if request_range == RangeRequest(request_range.key):
            range_response = store.range_now(request_range)
        if range_response is None:
            return None
        range_response.header = ResponseHeader(revision=store.revision)
        return TxnResponse(None, succeeded, [ResponseOp(response_range=range_response)])
    request_put = operations[0].request_put
    if request_put is None or request_put.lease:
        return None
    if request_put.ignore_value or request_put.ignore_lease:
        return None
    previous = put(store, leases, request_put)
    header = ResponseHeader(revision=store.writing_revision)
    response = PutResponse(header, previous if request_put.prev_kv else None)
    return TxnResponse(None, succeeded, [ResponseOp(response_put=response)])


class _Execution:
    """A running transaction. Without ``leases``, it is read-only and sees one fixed revision."""

    __slots__ = ("_budget", "_bytes_max", "_deleted_from", "_leases", "_start", "_steps", "_store")

    def __init__(self, store: Store, leases: Leases | None, budget: Budget, bytes_max: int) -> None:
        self._store = store
        self._leases = leases
        self._budget = budget
        self._bytes_max = bytes_max
        self._start = store.revision
        self._steps = 0
        # The lowest start key of the unbounded deletes checked so far.
        self._deleted_from: bytes | None = None

    def run(self, request: TxnRequest) -> Sliced[TxnResponse]:
        """Select, validate and execute the operations."""
        pin = self._store.pin()
        try:
            plan = yield from self._choose(request, TXN_DEPTH_MAX)
            yield from self._check(plan)
            return (yield from self._do(plan))
        finally:
            self._store.unpin(pin)

    def _should_yield(self) -> bool:
        """Return whether to end the slice, checking the budget every ``STEP`` calls."""
        self._steps += 1
        return not self._steps % STEP and self._budget.spent()

    # --- phase 1: evaluate compares against the prior state ---------------------------------------

    def _choose(self, request: TxnRequest, depth: int) -> Sliced[_TxnPlan]:
        if not depth:
            raise ErrorKind.TOO_MANY_OPS.error()
        succeeded = True
        for compare in request.compare:
            if self._should_yield():
                yield
            if compare.range_end:
                succeeded = yield from self._range_holds(compare)
            else:
                succeeded = _holds(compare, self._store.get(compare.key, self._start))
            if not succeeded:
                break
        operations = request.success if succeeded else request.failure
        inner = [operation.request_txn for operation in operations]
        nested: list[_TxnPlan] = []
        for request_txn in filter(None, inner):
            plan = yield from self._choose(request_txn, depth - 1)
            nested.append(plan)
        return _TxnPlan(succeeded, operations, nested)

    def _range_holds(self, compare: Compare) -> Sliced[bool]:
        """Return whether a compare holds for all keys in range (or a missing key, if empty)."""
        store = self._store
        high = upper_bound(compare.key, compare.range_end)
        keys = store.known_keys(compare.key, True, high, STEP)
        empty = True
        while keys:
            for key in keys:
                record = store.get(key, self._start)
                if record is not None:
                    empty = False
                    if not _holds(compare, record):
                        return False
            if len(keys) < STEP:
                break
            if self._budget.spent():
                yield
            keys = store.known_keys(keys[-1], False, high, STEP)
        return not empty or _holds(compare, None)

    # --- phase 2: validate before changing anything -----------------------------------------------

    def _check(self, plan: _TxnPlan) -> Sliced[None]:
        nested = iter(plan.nested)
        for operation in plan.operations:
            if self._should_yield():
                yield
            if operation.request_txn is not None:
                yield from self._check(next(nested))
                continue
            if operation.request_put is not None:
                self._check_put(operation.request_put)
            elif operation.request_range is not None:
                self._check_range(operation.request_range)
            elif operation.request_delete_range is not None:
                self._check_delete(operation.request_delete_range)
            else:
                raise ErrorKind.KEY_NOT_FOUND.error()

    def _check_put(self, request: PutRequest) -> None:
        assert self._leases is not None, "put in a read-only transaction"
        check_put(request)
        no_lease = request.lease and not self._leases.exists(LeaseId(request.lease))
        if request.ignore_value or request.ignore_lease:
            exists = self._store.get(request.key, self._start) is not None
            # An unbounded delete may precede a put of the same key (the only permitted overlap),
            # leaving no value or lease to keep. etcd crashes in this case.
            if not exists or (self._deleted_from is not None and request.key >= self._deleted_from):
                if no_lease:
                    # If both are missing, report the lease, as a plain put and etcd 3.7 do.
                    raise RenamedError(ErrorKind.LEASE_NOT_FOUND, ErrorKind.KEY_NOT_FOUND)
                raise ErrorKind.KEY_NOT_FOUND.error()
        if no_lease:
            raise ErrorKind.LEASE_NOT_FOUND.error()

    def _check_range(self, request: RangeRequest) -> None:
        check_range(request)
        if request.revision > self._start:
            raise ErrorKind.FUTURE_REVISION.error()
        # Unlike in a plain range, a negative revision counts as compacted here. The exception is -1
        # in a store that was never compacted.
        if request.revision and request.revision < self._store.compacted_revision:
            raise ErrorKind.COMPACTED.error()

    def _check_delete(self, request: DeleteRangeRequest) -> None:
        check_delete_range(request)
        if request.range_end == OPEN_END and (
            self._deleted_from is None or request.key < self._deleted_from
        ):
            self._deleted_from = request.key

    # --- phase 3: execute -------------------------------------------------------------------------

    def _do(self, plan: _TxnPlan) -> Sliced[TxnResponse]:
        responses: list[ResponseOp] = []
        nested = iter(plan.nested)
        for operation in plan.operations:
            if self._should_yield():
                yield
            if operation.request_txn is not None:
                inner = yield from self._do(next(nested))
                inner.header = ResponseHeader()
                responses.append(ResponseOp(response_txn=inner))
            elif operation.request_put is not None:
                responses.append(ResponseOp(response_put=self._put(operation.request_put)))
            elif operation.request_range is not None:
                response = yield from self._range(operation.request_range)
                responses.append(ResponseOp(response_range=response))
            elif operation.request_delete_range is not None:
                deleted = yield from self._delete_range(operation.request_delete_range)
                responses.append(ResponseOp(response_delete_range=deleted))
        return TxnResponse(None, plan.succeeded, responses)

    def _header(self) -> ResponseHeader:
        return ResponseHeader(revision=self._revision())

    def _revision(self) -> int:
        """Return the revision that the next operation reads, including earlier writes."""
        wrote = self._leases is not None and self._store.dirty
        return self._start + 1 if wrote else self._start

    def _put(self, request: PutRequest) -> PutResponse:
        assert self._leases is not None, "put in a read-only transaction"
        previous = put(self._store, self._leases, request)
        return PutResponse(self._header(), previous if request.prev_kv else None)

    def _delete_range(self, request: DeleteRangeRequest) -> Sliced[DeleteRangeResponse]:
        assert self._leases is not None, "delete in a read-only transaction"
        deleted = yield from delete_range(self._store, self._leases, request, self._budget)
        return DeleteRangeResponse(self._header(), len(deleted), deleted if request.prev_kv else [])

    def _range(self, request: RangeRequest) -> Sliced[RangeResponse]:
        revision = request.revision if request.revision > 0 else self._revision()
        response = yield from self._store.range_at(request, revision, self._budget, self._bytes_max)
        response.header = self._header()
        return response


# --- compares -------------------------------------------------------------------------------------

_ABSENT: Final = KeyValue()

_OPERANDS: Final[dict[int, str]] = {
    CompareTarget.VERSION: "version",
    CompareTarget.CREATE: "create_revision",
    CompareTarget.MOD: "mod_revision",
    CompareTarget.VALUE: "value",
    CompareTarget.LEASE: "lease",
}
"""The field name for each compare target, which is the same in the record and the compare."""


def _holds(compare: Compare, record: KeyValue | None) -> bool:
    """Return whether a compare holds for a record.

    A missing key has zeros in all numeric fields, and fails every value comparison. An unknown
    target compares as equal, and an unknown operator is true.
    """
    if record is None:
        if compare.target == CompareTarget.VALUE:
            return False
        record = _ABSENT
    left = right = 0
    name = _OPERANDS.get(compare.target)
    if name is not None:
        left = getattr(record, name)
        # An operand that does not match the target counts as 0 or empty.
        right = getattr(compare, name) or getattr(_ABSENT, name)
    result = compare.result
    if result == CompareResult.EQUAL:
        return bool(left == right)
    if result == CompareResult.NOT_EQUAL:
        return bool(left != right)
    if result == CompareResult.GREATER:
        return bool(left > right)
    return bool(left < right) if result == CompareResult.LESS else True
