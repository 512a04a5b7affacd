"""The effect of a change on the rollouts in progress, and whether it can be one."""

from collections.abc import AsyncIterator
from typing import Final

from kvstore import types as t
from kvstore.changes.checks.check import Change, Check, ErrorFinding
from kvstore.errors import ErrorKind
lazy from kvstore.changes.errors import ChangeConflictError
lazy from kvstore.changes.rollouts import describe, write_warnings


async def _affected(change: Change) -> AsyncIterator[t.Notice]:
    async for text in write_warnings(change.host.send, change.writes):
        yield t.Notice.warning(t.NoticeKind.ROLLOUT, text)


async def _in_progress(change: Change) -> AsyncIterator[t.Notice]:
    """Reject a plan for a whole prefix if a rollout would keep instances on other values."""
    draft = change.planned
    if rollout := draft.plan.outliving_rollout(any_key=change.request.no_rollouts or draft.is_past):
        problem = f"nothing was written: {describe(rollout)}"
        error = ChangeConflictError(problem, ErrorKind.ROLLOUT_IN_PROGRESS)
        yield ErrorFinding.of(t.NoticeKind.ROLLOUT_IN_PROGRESS, error)


async def _leases(change: Change) -> AsyncIterator[t.Notice]:
    if change.planned.leases:
        problem = "a rollout cannot restore leases"
        error = ChangeConflictError(problem, ErrorKind.LEASE_IN_ROLLOUT).advise("; omit --rollout")
        yield ErrorFinding.of(t.NoticeKind.LEASE_IN_ROLLOUT, error)


AFFECTED: Final = Check(
    _affected,
    # A plan has these warnings already.
    lambda change: change.draft is None and not change.is_rollout,
    "whether a rollout is in progress",
)
IN_PROGRESS: Final = Check(_in_progress, lambda change: change.draft is not None)
LEASES: Final = Check(_leases, lambda change: change.has_plan() and change.is_rollout)
