"""The rules for batches: transactions that are as large as a document, and carry hints."""

from collections.abc import Iterable, Sequence

from kvstore import types as t
from kvstore.documents.hints import hint_problem
from kvstore.documents.type_markers import counted_keys
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.schemas.checker import key_text
from kvstore.store.commands import Hints


def check_count(keys: Sequence[bytes], max_txn_ops: int) -> None:
    """Raise TOO_MANY_OPS unless one revision can change all of these keys."""
    limit = max(t.BATCH_CHANGES_MAX, max_txn_ops)
    if len(keys) > limit and counted_keys(keys) > limit:
        error = ErrorKind.TOO_MANY_OPS.error()
        error.hint = f"one revision can change at most {limit} keys; make the change in parts"
        raise error


def operations_max(batch: t.TxnRequest, max_txn_ops: int) -> int:
    """Return the limit for ``check_txn``. Ranges and nesting get no more than in a transaction.

    Raises:
        KvError: TOO_MANY_OPS.
    """
    compared = [each.key for each in batch.compare if not each.range_end]
    branches = [list(map(_single_key, each)) for each in (batch.success, batch.failure)]
    if len(batch.compare) - len(compared) > max_txn_ops or not all(map(all, branches)):
        return max_txn_ops
    for keys in (compared, *branches):
        check_count(keys, max_txn_ops)
    return max(len(batch.compare), *map(len, branches))


def _single_key(operation: t.RequestOp) -> bytes:
    """Return the only key that an operation reads or writes, or nothing if it may have more."""
    if operation.request_put is not None:
        return operation.request_put.key
    ranged = operation.request_range or operation.request_delete_range
    return b"" if ranged is None or ranged.range_end else ranged.key


def checked_hints(hints: Iterable[t.KeyHint], txn: t.TxnRequest) -> Hints:
    """Return the hints that the command for a transaction carries.

    Raises:
        KvError: A hint is invalid.
    """
    puts = {op.request_put.key for op in (*txn.success, *txn.failure) if op.request_put}
    by_key: dict[bytes, str] = {}
    for each in hints:
        problem = hint_problem(each.hint)
        if each.key not in puts:
            problem = "a hint needs a put of its key"
        elif by_key.setdefault(each.key, each.hint) != each.hint:
            problem = "a key can have only one hint in a transaction"
        if problem:
            raise KvError(Code.INVALID_ARGUMENT, f"kvstore: {key_text(each.key)}: {problem}")
    return tuple(by_key.items())
