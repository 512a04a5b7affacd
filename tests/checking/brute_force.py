"""A brute-force reference checker that tries every order of a few calls."""

from math import inf
from typing import TYPE_CHECKING

from kvstore.errors import KvError
from tests.checking.calls import is_serializable
from tests.checking.history import Outcome
from tests.checking.model import execute, plain

if TYPE_CHECKING:
    from tests.checking.history import Operation
    from tests.checking.past import Past


def has_order(past: Past, left: list[Operation], revision: int = 1) -> bool:
    """Return whether some order of the calls explains every response and every event.

    Args:
        past: The ground truth.
        left: The remaining puts, ranges, deletes and transactions, excluding rejected ones.
        revision: The revision before the first of them.
    """
    responded = [call for call in left if call.outcome is Outcome.OK]
    if not responded and not past.changes_at(revision + 1):
        # The remaining calls may never have applied.
        return True
    first_end = min((call.returned_at for call in responded), default=inf)
    for place, call in enumerate(left):
        # A serializable read may be stale, so treat it as called before all others.
        if call.called_at > first_end and not is_serializable(call.request):
            continue
        try:
            response, changes = execute(past, revision, call.request)
        except KvError:
            continue
        if changes and changes != past.changes_at(revision + 1):
            continue
        if call.outcome is Outcome.OK and plain(call.response) != response:
            continue
        if has_order(past, left[:place] + left[place + 1 :], revision + bool(changes)):
            return True
    return False
