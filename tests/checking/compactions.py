"""Checks that historical reads are rejected if and only if their revision was compacted.

Like every call, a compaction is ordered by its header revision. It precedes a read if it returned
before the read was called, or if its revision is lower than the read's header revision.
"""

from functools import partial
from typing import TYPE_CHECKING

from kvstore.errors import ErrorKind
from kvstore.types import CompactionRequest, RangeRequest
from tests.checking.calls import SeenRevisions, is_serializable, leaves, revision_of
from tests.checking.history import Outcome, wrong

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tests.checking.history import History, Operation

CHECKER = "linearizability"
_wrong = partial(wrong, CHECKER)


class Compactions:
    """The revisions that may have been compacted at each point in time.

    Args:
        history: The recorded history.
        unasked: Revisions compacted without a client call, or None if unknown.
    """

    def __init__(self, history: History, automatic: Iterable[int] | None) -> None:
        self._unasked = None if automatic is None else list(automatic)
        self._asked = [
            (operation.called_at, operation.request.revision)
            for operation in history.operations
            if isinstance(operation.request, CompactionRequest)
            and operation.outcome is not Outcome.REJECTED
        ]

    def has(self, revision: int, at: float) -> bool:
        """Return whether the store may have been compacted to exactly this revision."""
        return self._unasked is None or revision in self._by(at)

    def hides(self, revision: int, at: float) -> bool:
        """Return whether a revision may have been compacted away."""
        return self._unasked is None or any(to > revision for to in self._by(at))

    def _by(self, at: float) -> list[int]:
        return [*(self._unasked or ()), *(to for called_at, to in self._asked if called_at <= at)]


def check(history: History, compacted: Iterable[int] | None = ()) -> None:
    """Check the compactions and historical reads in a history.

    Args:
        history: The recorded history.
        compacted: Revisions compacted without a client call, or None if unknown.

    Raises:
        ViolationError: A compacted revision was read, or an available one was rejected.
    """
    compactions, seen = Compactions(history, compacted), SeenRevisions(history)
    responded = [
        operation
        for operation in history.operations
        if operation.method == "compact" and operation.outcome is Outcome.OK
    ]
    for operation in history.operations:
        if operation.outcome is Outcome.OK:
            _check_succeeded(operation, responded)
        elif operation.outcome is Outcome.REJECTED:
            _check_rejected(operation, compactions, seen)


def _check_succeeded(operation: Operation, compactions: list[Operation]) -> None:
    """Check that a successful call neither read nor compacted an already compacted revision."""
    requested = _revisions(operation)
    for before in compactions:
        to = before.request.revision
        in_time = before.returned_at < operation.called_at
        if operation.method == "compact":
            if in_time and to >= operation.request.revision:
                raise _wrong(
                    "compacted twice to the same or an earlier revision", before, operation
                )
        elif requested and to > min(requested):
            in_time = in_time and not is_serializable(operation.request)
            if in_time or revision_of(before) < revision_of(operation):
                message = f"revision {min(requested)} was read after it was compacted"
                raise _wrong(message, before, operation)
    if operation.method == "compact" and max(requested) > revision_of(operation):
        raise _wrong("a future revision was compacted", operation)


def _check_rejected(operation: Operation, compactions: Compactions, seen: SeenRevisions) -> None:
    """Check that COMPACTED follows a compaction, and that FUTURE_REVISION is truly unseen."""
    requested = _revisions(operation)
    if not requested:
        return
    if ErrorKind.COMPACTED.message in operation.error:
        kept = min(requested) - (operation.method == "compact")
        if not compactions.hides(kept, operation.returned_at):
            raise _wrong("rejected as compacted, but no compaction was requested", operation)
    elif ErrorKind.FUTURE_REVISION.message in operation.error:
        newest, _ = seen.before(operation.called_at)
        if max(requested) <= newest and not is_serializable(operation.request):
            raise _wrong(f"rejected as a future revision, but {newest} was seen", operation)


def _revisions(operation: Operation) -> list[int]:
    """Return the revisions that a call requested, in the executed branch if known."""
    return [
        leaf.revision
        for leaf in leaves(operation.request, operation.response)
        if isinstance(leaf, RangeRequest | CompactionRequest) and leaf.revision > 0
    ]
