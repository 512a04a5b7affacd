"""Runs all history checkers."""

from typing import TYPE_CHECKING

from tests.checking import leases, linearizability, locks, permissions, watches
from tests.checking.calls import FIRST_REVISION

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tests.checking.history import History


def check_history(
    history: History,
    *,
    since: int = FIRST_REVISION,
    drift_share: float = 0.0,
    calm_since: float | None = None,
    compacted: Iterable[int] | None = (),
) -> list[str]:
    """Run all checkers on a history.

    Args:
        history: The recorded history.
        since: The revision before the first call, at which none of the keys existed.
        drift_share: The maximum relative drift between a member's clock and the clients'.
        calm_since: When the last fault ended, or None if unknown.
        compacted: Revisions compacted without a client call, or None if unknown.

    Returns:
        A description of each inconclusive check.

    Raises:
        ViolationError: A guarantee was violated.
    """
    watches.check(history, compacted)
    leases.check(history, drift_share=drift_share, calm_since=calm_since)
    locks.check(history, drift_share=drift_share)
    permissions.check(history)
    linearizability.check(history, since=since, compacted=compacted)
    return [] if history.truth else ["no ground truth: responses were not verified"]
