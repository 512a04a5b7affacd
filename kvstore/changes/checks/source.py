"""The problems that a source has found while it planned."""

from collections.abc import AsyncIterator
from typing import Final

from kvstore import types as t
from kvstore.changes.checks.check import Change, Check, ErrorFinding
from kvstore.errors import ErrorKind
from kvstore.util.quoting import command
lazy from kvstore.changes.errors import ChangeConflictError


async def _objection(change: Change) -> AsyncIterator[t.Notice]:
    if error := change.planned.objection:
        yield ErrorFinding.of(t.NoticeKind.SOURCE, error)


async def _doubt(change: Change) -> AsyncIterator[t.Notice]:
    if error := change.planned.doubt:
        yield ErrorFinding.of(t.NoticeKind.DOUBTFUL_SOURCE, error)


async def _emptying(change: Change) -> AsyncIterator[t.Notice]:
    plan = change.planned.plan
    if plan.is_emptying and not change.planned.may_empty:
        deletion = command("kvstore", "del", "--prefix", plan.prefix)
        error = ChangeConflictError("there are no keys to apply", ErrorKind.DELETES_ALL).advise(
            ", and --prune would delete all "
            f"{len(change.writes.deletes)}: use '{deletion}' if that is intended, or empty a layer "
            "that is still read with 'kvstore edit --prefix'"
        )
        yield ErrorFinding.of(t.NoticeKind.DELETES_ALL, error)


OBJECTION: Final = Check(_objection, Change.has_plan)
DOUBT: Final = Check(_doubt, Change.has_plan)
EMPTYING: Final = Check(_emptying, Change.has_plan)
