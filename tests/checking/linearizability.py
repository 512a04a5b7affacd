"""Checks that one order of the calls explains every response.

Linearizability (Herlihy and Wing): a successful call takes effect at one instant between its
invocation and its response, a call of unknown outcome at any later instant or never, and a rejected
call never. A serializable read only has to show the state at its header revision, which must exist
by the time it returns.

No search is needed, because each response carries its revision and the ground truth gives each
revision's changes. The checker verifies that revisions agree with real-time order, that the model
returns the same response at each revision, and that each revision comes from one call or a lease
expiry. ``leases.py`` checks the timing of expiries.
"""

from functools import partial
from typing import TYPE_CHECKING

from kvstore.errors import KvError
from kvstore.types import SYSTEM_PREFIX
from tests.checking import compactions
from tests.checking.calls import (
    FIRST_REVISION,
    KEY_CALLS,
    ORDERED,
    SeenRevisions,
    has_written,
    is_serializable,
    meaning_of,
    produces,
    revision_of,
    unclaimed,
)
from tests.checking.history import Outcome, wrong
from tests.checking.model import LeaseEnd, execute, plain
from tests.checking.past import Past

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tests.checking.calls import PossibleWrite
    from tests.checking.history import History, Operation

CHECKER = "linearizability"
_wrong = partial(wrong, CHECKER)


def check(
    history: History, *, since: int = FIRST_REVISION, compacted: Iterable[int] | None = ()
) -> None:
    """Check that a history is linearizable.

    Args:
        history: The recorded history. Without ``truth``, only real-time order is checked.
        since: The revision before the first call, at which none of the keys existed.
        compacted: Revisions compacted without a client call, or None if unknown.

    Raises:
        ViolationError: No order explains the responses.
    """
    past, seen = Past(history.truth), SeenRevisions(history, since)
    writers: dict[int, Operation] = {}
    for operation in history.operations:
        if operation.outcome is not Outcome.OK or operation.method not in ORDERED:
            continue
        _check_time(history, operation, seen)
        if has_written(operation.response):
            other = writers.setdefault(revision_of(operation), operation)
            if other is not operation:
                raise _wrong(f"two writes have revision {revision_of(operation)}", other, operation)
        if history.truth:
            _check_response(operation, past)
    compactions.check(history, compacted)
    _check_writers(past, unclaimed(history, past, seen), history.changed_by_engine)


def _check_time(history: History, operation: Operation, seen: SeenRevisions) -> None:
    """Check that a write is newer, and a read no older, than all revisions seen before the call."""
    place, wrote = revision_of(operation), has_written(operation.response)
    if not place:
        raise _wrong("a response without a revision", operation)
    if 0 < history.last_revision < place:
        raise _wrong(f"revision {place} never existed", operation)
    newest, number = seen.before(operation.called_at)
    if place - wrote < newest and not is_serializable(operation.request):
        message = (
            f"it {'wrote' if wrote else 'saw'} revision {place}, but {newest} was seen earlier"
        )
        raise _wrong(message, operation, *([history.operations[number]] if number >= 0 else []))


def _check_response(operation: Operation, past: Past) -> None:
    """Check that the model produces the same response and changes at the call's revision."""
    request, response = meaning_of(operation), operation.response
    if request is None:
        return
    place, wrote = revision_of(operation), has_written(response)
    try:
        expected, changes = execute(past, place - wrote, request)
    except KvError as error:
        raise _wrong(f"the model rejects it at revision {place}: {error}", operation) from error
    happened = past.changes_at(place) if wrote else []
    if changes != happened:
        message = f"revision {place} has {happened}, but the call changes {changes}"
        raise _wrong(message, operation)
    if operation.method in KEY_CALLS:
        is_right = plain(response) == expected
    else:
        is_right = operation.method != "leader" or expected.kvs == [response.kv]
    if not is_right:
        raise _wrong(f"expected {expected}", operation)


def _check_writers(
    past: Past, writers: dict[int, list[PossibleWrite]], by_engine: tuple[bytes, ...]
) -> None:
    """Match unclaimed revisions to distinct calls (Kuhn's algorithm) or to lease expiries."""
    taken: dict[PossibleWrite, int] = {}

    def find_writer(revision: int, tried: set[PossibleWrite]) -> bool:
        for call in writers[revision]:
            if call not in tried:
                tried.add(call)
                if call not in taken or find_writer(taken[call], tried):
                    taken[call] = revision
                    return True
        return False

    for revision, calls in writers.items():
        if any(
            change.key.startswith((SYSTEM_PREFIX, *by_engine))
            for change in past.changes_at(revision)
        ):
            # Members write reports, rollouts and plans themselves, which other checkers cover.
            continue
        if not _is_end_of_lease(past, revision) and not find_writer(revision, set()):
            message = f"no call can have written revision {revision}: {past.changes_at(revision)}"
            raise _wrong(message, *(call.operation for call in calls))


def _is_end_of_lease(past: Past, revision: int) -> bool:
    before = past.get(past.changes_at(revision)[0].key, revision - 1)
    if before is None or not before.lease:
        return False
    return produces(past, revision, LeaseEnd(before.lease))
