"""The Python client's writes, which it marks with the header ``X-Kvstore-Check``.

Only the member knows a key's type and readers, so the client cannot choose the engine itself.
Without the header, as from etcd's clients, a write is always made as it is.
"""

from collections.abc import Callable
from functools import partial

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.api.response import Leave, Reply
from kvstore.member.rpc.checks.gate import PLAIN_ATTEMPTS_MAX, Gate
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.store.mvcc.validation import check_txn
from kvstore.types.batch import nested_operations

type _Write = t.PutRequest | t.DeleteRangeRequest | t.TxnRequest


def write_checked(
    service: Service,
    plain: Callable[..., Leave | None],
    request: _Write,
    caller: CallContext,
    reply: Reply,
    attempts: int = PLAIN_ATTEMPTS_MAX,
) -> Leave | None:
    """Send a write through the engine if a key needs that, and otherwise to ``plain``."""
    gate, batch = service.gate, _batch_of(request)
    decide = partial(_pass_batch, gate, batch, caller)
    if isinstance(request, t.PutRequest):
        decide = partial(gate.pass_put, request.key, request.value, caller)

    def done(outcome: t.ChangeResponse | KvError) -> None:
        if isinstance(outcome, KvError):
            reply(outcome)
        elif isinstance(request, t.TxnRequest):
            reply(outcome.result)
        else:
            assert outcome.result is not None, "a batch has a result"
            (only,) = outcome.result.responses
            reply(only.response_put or only.response_delete_range)

    def checked() -> None:
        try:
            # The engine's batch has higher limits than a transaction.
            if isinstance(request, t.TxnRequest):
                check_txn(request, service.handlers.backend.config.max_txn_ops)
        except KvError:
            plain(request, caller, reply)
            return
        # The client has asked for ``all_keys`` when it built the operation.
        service.change(t.ChangeRequest(batch=batch, all_keys=True), caller, done)

    return gate.write(decide, partial(plain, request), checked, reply, attempts)


def _pass_batch(gate: Gate, batch: t.BatchRequest, caller: CallContext) -> CallContext | None:
    return gate.pass_all(list(nested_operations([*batch.success, *batch.failure])), caller)


def _batch_of(request: _Write) -> t.BatchRequest:
    if isinstance(request, t.TxnRequest):
        return t.BatchRequest(request.compare, request.success, request.failure)
    if isinstance(request, t.PutRequest):
        return t.BatchRequest(success=[t.RequestOp(request_put=request)])
    return t.BatchRequest(success=[t.RequestOp(request_delete_range=request)])
