"""Writes that go through the engine, as the member's ``Gate`` decides."""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.api.response import HttpResponse, Leave, Outcome, PendingCall, Reply
from kvstore.member.api.rest.type_warnings import with_warnings
from kvstore.member.rpc.checks.type_check import WARNINGS_MAX
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.types.batch import nested_operations

_DENIED: Final = ErrorKind.PERMISSION_DENIED.error()


def gated_call(
    service: Service,
    txn: t.TxnRequest,
    caller: CallContext,
    plain: tuple[Callable[[CallContext, Reply], Leave | None], Callable[[Any], HttpResponse]],
    finish: Callable[[t.TxnResponse], HttpResponse],
    *,
    force: bool,
) -> PendingCall:
    """Prepare a write of one key, which goes through the engine if the gate requires that.

    Args:
        service: The service to call.
        txn: The write as a transaction.
        caller: The caller.
        plain: Makes the write without the engine, and builds the response to that.
        finish: Builds the response to the checked transaction, which then gets the warnings.
        force: Whether to override the checks.
    """
    write, finish_plain = plain

    def begin(reply: Reply) -> Leave | None:
        operations = list(nested_operations([*txn.success, *txn.failure]))
        decide = partial(service.gate.pass_all, operations, caller)
        checked = partial(begin_checked, service, txn, caller, reply, force=force)
        return service.gate.write(decide, write, checked, reply)

    def finish_either(outcome: Outcome) -> HttpResponse:
        if isinstance(outcome, t.ChangeResponse):
            assert outcome.result is not None, "a batch has a result"
            return warned(finish(outcome.result), outcome)
        return finish_plain(outcome)

    return PendingCall(begin, finish_either)


def begin_checked(
    service: Service, txn: t.TxnRequest, caller: CallContext, reply: Reply, *, force: bool
) -> None:
    """Reply with the ``ChangeResponse`` of a transaction."""
    batch = t.BatchRequest(txn.compare, txn.success, txn.failure)
    put = None if txn.compare else txn.success[0].request_put

    def done(outcome: Outcome) -> None:
        if outcome == _DENIED and put is not None and put.prev_kv:
            # A caller that may write but not read does not learn whether the key existed.
            blind = t.RequestOp(request_put=t.PutRequest(put.key, put.value, put.lease))
            retry = t.ChangeRequest(
                batch=t.BatchRequest(success=[blind]), force=force, unmask=force
            )
            service.change(retry, caller, partial(_as_replaced, reply))
        else:
            reply(outcome)

    service.change(t.ChangeRequest(batch=batch, force=force, unmask=force), caller, done)


def _as_replaced(reply: Reply, outcome: Outcome) -> None:
    if not isinstance(outcome, KvError):
        outcome.result.responses[0].response_put.prev_kv = t.KeyValue()
    reply(outcome)


def warned(response: HttpResponse, change: t.ChangeResponse) -> HttpResponse:
    """Add the first warnings to the response of a write that was made."""
    warnings = change.warnings if response.status < 300 else []
    if len(warnings) > WARNINGS_MAX:
        warnings[WARNINGS_MAX - 1 :] = [f"{len(warnings) - WARNINGS_MAX + 1} more warnings"]
    return with_warnings(response, warnings)
