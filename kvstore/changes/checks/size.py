"""Splits a plan that exceeds a transaction, unless a reader could see the state in between."""

from collections.abc import AsyncIterator
from typing import Final

from kvstore import types as t
from kvstore.changes.checks.check import Change, Check, ErrorFinding
from kvstore.changes.errors import HOW_TO_FORCE, conflict
from kvstore.errors import ErrorKind
from kvstore.util.prefixes import common_prefix
from kvstore.util.quoting import escape_bytes, escape_text
lazy from kvstore.changes import writer


async def _too_large(change: Change) -> AsyncIterator[t.Notice]:
    draft, host = change.planned, change.host
    error = None if change.is_rollout else await host.size_error(change.whole)
    if error is None:
        change.transactions = [draft.plan.changes]
    elif draft.too_large is not None:
        yield ErrorFinding.of(t.NoticeKind.TOO_LARGE, draft.too_large(error))
    elif draft.guards is not None or not host.may_split:
        yield ErrorFinding.of(t.NoticeKind.TOO_LARGE, error)
    else:
        change.transactions = await writer.split(host, draft.plan.changes)


async def _partial(change: Change) -> AsyncIterator[t.Notice]:
    keys = [each.key for each in change.planned.plan.changes]
    limit, advice = "", " raise the members' --max-request-bytes,"
    if len(keys) > t.BATCH_CHANGES_MAX:
        limit, advice = f" of at most {t.BATCH_CHANGES_MAX:,} keys", ""
    for each in await change.host.readers(common_prefix(keys)):
        layers = tuple(each.prefixes)
        if not each.is_layout and any(key.startswith(layers) for key in keys):
            error = conflict(
                ErrorKind.PARTIAL_UPDATE,
                f"it needs {len(change.transactions)} transactions, and "
                f"{escape_text(each.display_name)} reads {' + '.join(map(escape_bytes, layers))}. "
                f"Nothing was written; make the change in parts{limit} that are each valid",
            ).advise(f",{advice} or {HOW_TO_FORCE}")
            yield ErrorFinding.of(t.NoticeKind.PARTIAL_UPDATE, error)
            return


CHECK: Final = Check(_too_large, Change.has_plan)
ATOMIC: Final = Check(_partial, lambda change: len(change.transactions) > 1)
