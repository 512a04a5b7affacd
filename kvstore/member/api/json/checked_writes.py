"""The Python client's writes of one key, which it marks with the header ``X-Kvstore-Check``.

Only the member knows a key's type and readers, so the client cannot choose the engine itself.
Without the header, as from etcd's clients, a write is always made as it is.
"""

from collections.abc import Callable
from functools import partial

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.api.response import Leave, Reply
from kvstore.member.rpc.checks.gate import PLAIN_ATTEMPTS_MAX
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service

type _Write = t.PutRequest | t.DeleteRangeRequest | t.TxnRequest


def write_checked(
    service: Service,
    plain: Callable[..., Leave | None],
    request: _Write,
    caller: CallContext,
    reply: Reply,
    attempts: int = PLAIN_ATTEMPTS_MAX,
) -> Leave | None:
    """Send a write through the engine if its key needs that, and otherwise to ``plain``."""
    write: _Write | None = request
    if isinstance(request, t.TxnRequest):
        first = request.success[0] if request.success else t.RequestOp()
        write = first.request_put or first.request_delete_range
    if not isinstance(write, t.PutRequest | t.DeleteRangeRequest):
        return plain(request, caller, reply)
    gate, batch = service.gate, _batch_of(request)
    decide = partial(gate.pass_all, batch.success[:1], caller)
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
        service.change(t.ChangeRequest(batch=batch), caller, done)

    return gate.write(decide, partial(plain, request), checked, reply, attempts)


def _batch_of(request: _Write) -> t.BatchRequest:
    if isinstance(request, t.TxnRequest):
        return t.BatchRequest(request.compare, request.success, request.failure)
    if isinstance(request, t.PutRequest):
        return t.BatchRequest(success=[t.RequestOp(request_put=request)])
    return t.BatchRequest(success=[t.RequestOp(request_delete_range=request)])
