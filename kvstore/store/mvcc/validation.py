"""Stateless request validation and quota costs, computed before a request is proposed.

The rules and their order follow etcd, whose clients match on the messages. No check depends on the
state, so any member can reject a request locally.

Apply validates each operation again, including entries logged before an upgrade. Rejecting those
under a new rule or a per-member limit would make members diverge. Such a check must be an argument
that apply omits, or be called only from ``kvstore/member/rpc``.
"""

from typing import Final

from kvstore.documents.type_markers import counted_keys
from kvstore.errors import ErrorKind
from kvstore.store.mvcc.keyrange import KeyRanges
from kvstore.store.mvcc.revision_log import VERSION_OVERHEAD_BYTES
from kvstore.types import (
    OPEN_END,
    DeleteRangeRequest,
    LeaseGrantRequest,
    PutRequest,
    RangeRequest,
    Record,
    RequestOp,
    SortOrder,
    SortTarget,
    TxnRequest,
)

TXN_DEPTH_MAX: Final = 64
"""Deeper nesting is rejected as TOO_MANY_OPS. Otherwise a raised operation limit could overflow the
interpreter stack.
"""

LEASE_BYTES: Final = 64
"""The quota cost of a lease."""

_SORT_ORDERS: Final = frozenset(int(order) for order in SortOrder)
_SORT_TARGETS: Final = frozenset(int(target) for target in SortTarget)


def check_range(request: RangeRequest) -> None:
    """Validate a range request.

    Raises:
        KvError: EMPTY_KEY or INVALID_SORT_OPTION.
    """
    if not request.key:
        raise ErrorKind.EMPTY_KEY.error()
    if request.sort_order not in _SORT_ORDERS or request.sort_target not in _SORT_TARGETS:
        raise ErrorKind.INVALID_SORT_OPTION.error()


def check_put(request: PutRequest) -> int:
    """Validate a put request.

    Returns:
        The bytes that the put adds to the store, an upper bound on its size in the log.

    Raises:
        KvError: EMPTY_KEY, VALUE_PROVIDED or LEASE_PROVIDED.
    """
    if not request.key:
        raise ErrorKind.EMPTY_KEY.error()
    if request.ignore_value and request.value:
        raise ErrorKind.VALUE_PROVIDED.error()
    if request.ignore_lease and request.lease:
        raise ErrorKind.LEASE_PROVIDED.error()
    return VERSION_OVERHEAD_BYTES + len(request.key) + len(request.value)


def check_delete_range(request: DeleteRangeRequest) -> None:
    """Validate a delete request.

    Raises:
        KvError: EMPTY_KEY.
    """
    if not request.key:
        raise ErrorKind.EMPTY_KEY.error()


def check_txn(request: TxnRequest, ops_max: int) -> int:
    """Validate both branches of a transaction, including nested transactions.

    Args:
        request: The transaction.
        ops_max: The maximum length of the compare list and of each branch. A nested transaction
            gets the remainder of its parent's allowance.

    Returns:
        An upper bound on its size in the log and in the store, or 0 if it is read-only.

    Raises:
        KvError: TOO_MANY_OPS, EMPTY_KEY, KEY_NOT_FOUND (an empty operation), DUPLICATE_KEY, or the
            error of an invalid operation.
    """
    bytes_max, writes = _check_shape(request, ops_max, TXN_DEPTH_MAX)
    for branch in (request.success, request.failure):
        # A single operation cannot have duplicates, unless it is a transaction.
        if len(branch) > 1 or (branch and branch[0].request_txn is not None):
            _check_branch(branch)
    return bytes_max if writes else 0


def _check_shape(request: TxnRequest, ops_max: int, depth: int) -> tuple[int, bool]:
    """Run every check except for duplicate keys. Return the size and whether it writes."""
    ops = max(len(request.compare), len(request.success), len(request.failure))
    if ops > ops_max:
        branches = (list(map(_key_of, each)) for each in (request.success, request.failure))
        ops = max(
            counted_keys([each.key for each in request.compare]), *map(counted_keys, branches)
        )
    if ops > ops_max or not depth:
        raise ErrorKind.TOO_MANY_OPS.error()
    # The overhead exceeds what any encoding adds to a compare or operation.
    size, writes = VERSION_OVERHEAD_BYTES * len(request.compare), False
    for compare in request.compare:
        if not compare.key:
            raise ErrorKind.EMPTY_KEY.error()
        size += len(compare.key) + len(compare.value or b"") + len(compare.range_end)
    for operation in (*request.success, *request.failure):
        ranged, deleted = operation.request_range, operation.request_delete_range
        if ranged is not None:
            check_range(ranged)
            size += VERSION_OVERHEAD_BYTES + len(ranged.key) + len(ranged.range_end)
            continue
        writes = True
        if operation.request_put is not None:
            size += check_put(operation.request_put)
        elif deleted is not None:
            check_delete_range(deleted)
            size += VERSION_OVERHEAD_BYTES + len(deleted.key) + len(deleted.range_end)
        elif operation.request_txn is not None:
            inner = _check_shape(operation.request_txn, ops_max - ops, depth - 1)
            size += VERSION_OVERHEAD_BYTES + inner[0]
        else:
            raise ErrorKind.KEY_NOT_FOUND.error()
    return size, writes


def _key_of(operation: RequestOp) -> bytes:
    request = operation.request_put or operation.request_delete_range or operation.request_range
    return b"" if request is None else request.key


def _check_branch(branch: list[RequestOp]) -> tuple[set[bytes], KeyRanges]:
    """Check that no key is put twice, or both put and deleted, in one revision.

    The two branches of a nested transaction are exclusive, so both may put the same key. As in
    etcd, unbounded deletes are not checked, nor are nested deletes against the puts of an earlier
    nested transaction; these run in order.

    Returns:
        The keys put and the ranges deleted, including nested ones.
    """
    deletes = KeyRanges()
    puts: set[bytes] = set()
    for operation in branch:
        delete = operation.request_delete_range
        if delete is not None and delete.range_end != OPEN_END:
            deletes.add(delete.key, delete.range_end or delete.key + b"\0")
    for operation in branch:
        nested = operation.request_txn
        if nested is None:
            continue
        puts_then, deletes_then = _check_branch(nested.success)
        puts_else, deletes_else = _check_branch(nested.failure)
        for key in puts_then | puts_else:
            if key in puts or key in deletes:
                raise ErrorKind.DUPLICATE_KEY.error()
        puts |= puts_then
        puts |= puts_else
        deletes.update(deletes_then)
        deletes.update(deletes_else)
    for operation in branch:
        put = operation.request_put
        if put is not None:
            if put.key in puts or put.key in deletes:
                raise ErrorKind.DUPLICATE_KEY.error()
            puts.add(put.key)
    return puts, deletes


def request_cost(request: Record | None) -> int:
    """Return the bytes that a request may add against the quota. A transaction costs as much as its
    larger branch.
    """
    if isinstance(request, PutRequest):
        return VERSION_OVERHEAD_BYTES + len(request.key) + len(request.value)
    if isinstance(request, TxnRequest):
        return max(
            sum([request_cost(op.request_put or op.request_txn) for op in branch])
            for branch in (request.success, request.failure)
        )
    return LEASE_BYTES if isinstance(request, LeaseGrantRequest) else 0
