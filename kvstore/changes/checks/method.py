"""Requires a rollout or a message as the store would, before the first of several transactions."""

from collections.abc import AsyncIterator
from typing import Final

from kvstore import types as t
from kvstore.changes.checks.check import Change, Check, ErrorFinding
from kvstore.errors import KvError


async def _missing(change: Change) -> AsyncIterator[t.Notice]:
    plan, host = change.planned.plan, change.host
    keys = [each.key for each in plan.changes]
    try:
        plan.policies.check_direct(() if host.is_emergency else keys)
    except KvError as error:
        yield ErrorFinding.of(t.NoticeKind.ROLLOUT_REQUIRED, error)
    try:
        plan.policies.check_message(() if host.has_message else keys, "")
    except KvError as error:
        yield ErrorFinding.of(t.NoticeKind.MESSAGE_REQUIRED, error)


CHECK: Final = Check(_missing, lambda change: change.has_plan() and not change.is_rollout)
