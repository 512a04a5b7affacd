"""Tests for the compaction checker."""

from typing import Any

import pytest

from kvstore.errors import ErrorKind
from kvstore.types import (
    CompactionRequest,
    CompactionResponse,
    RangeRequest,
    RangeResponse,
    RequestOp,
    ResponseHeader,
    ResponseOp,
    TxnRequest,
    TxnResponse,
)
from tests.checking import compactions
from tests.checking.history import History, Operation, Outcome
from tests.checking.violation import ViolationError


def ok(at: float, method: str, request: Any, response: Any, revision: int) -> Operation:
    """Return a successful call that took 0.1 seconds."""
    response.header = ResponseHeader(revision=revision)
    return Operation(1, method, request, 0, at, at + 0.1, Outcome.OK, response)


def compact(at: float, to: int, revision: int = 9) -> Operation:
    return ok(at, "compact", CompactionRequest(to), CompactionResponse(), revision)


def read(at: float, past: int, revision: int = 9, *, serializable: bool = False) -> Operation:
    request = RangeRequest(b"k", revision=past, serializable=serializable)
    return ok(at, "range", request, RangeResponse(), revision)


def either(at: float, then: int, otherwise: int) -> Operation:
    """Return a successful transaction whose failure branch reads another revision."""
    one, other = (
        [RequestOp(request_range=RangeRequest(b"k", revision=past))] for past in (then, otherwise)
    )
    done = [ResponseOp(response_range=RangeResponse())]
    return ok(at, "txn", TxnRequest([], one, other), TxnResponse(None, True, done), 9)


def rejected(operation: Operation, kind: ErrorKind) -> Operation:
    operation.outcome, operation.response = Outcome.REJECTED, None
    operation.error = kind.message
    return operation


def unknown(operation: Operation) -> Operation:
    return Operation(2, operation.method, operation.request, 0, operation.called_at)


COMPACTED, FUTURE = ErrorKind.COMPACTED, ErrorKind.FUTURE_REVISION
RIGHT = {
    "read before": [read(1, 5), compact(2, 6)],
    "read of a retained revision": [compact(1, 6), read(2, 6)],
    "read while it was compacted": [compact(1, 6), read(1.05, 5)],
    "read on a lagging member": [compact(1, 6), read(2, 5, serializable=True)],
    "in the branch that did not run": [compact(1, 6), either(2, 6, 5)],
    "rejected": [compact(1, 6), rejected(read(2, 5), COMPACTED)],
    "rejected after an unknown compaction": [
        unknown(compact(1, 6)),
        rejected(read(2, 5), COMPACTED),
    ],
    "compacted twice": [compact(1, 6), rejected(compact(2, 6), COMPACTED)],
    "future revision": [read(1, 0, 4), rejected(read(2, 5), FUTURE)],
    "future revision on a lagging member": [
        read(1, 0, 5),
        rejected(read(2, 5, serializable=True), FUTURE),
    ],
}
WRONG = {
    "after it was compacted": [compact(1, 6), read(2, 5)],
    "after it was compacted, by its revision": [compact(1, 6, 8), read(1.05, 5, 9)],
    "after it was compacted, in a transaction": [compact(1, 6), either(2, 5, 6)],
    "no compaction was requested": [rejected(read(2, 5), COMPACTED), compact(3, 6)],
    "but no compaction": [compact(1, 5), rejected(read(2, 5), COMPACTED)],
    "compacted twice": [compact(1, 6), compact(2, 6)],
    "future revision was compacted": [compact(1, 10)],
    "but 5 was seen": [read(1, 0, 5), rejected(read(2, 5), FUTURE)],
}


@pytest.mark.parametrize("operations", RIGHT.values(), ids=RIGHT)
def test_valid_history_is_accepted(operations: list[Operation]) -> None:
    compactions.check(History(operations))


@pytest.mark.parametrize(("message", "operations"), WRONG.items(), ids=WRONG)
def test_violation_is_detected(message: str, operations: list[Operation]) -> None:
    with pytest.raises(ViolationError, match=message.partition(",")[0]):
        compactions.check(History(operations))


def test_automatic_compaction_explains_a_rejection() -> None:
    history = History([rejected(read(2, 5), COMPACTED)])
    compactions.check(history, (6,))
    compactions.check(history, None)
    with pytest.raises(ViolationError):
        compactions.check(history, (5,))
