"""Keeps a team's routes, consumers and instances from affecting another team."""

from collections.abc import AsyncIterator
from typing import Final

from kvstore import types as t
from kvstore.changes.checks.check import Change, Check, ErrorFinding
from kvstore.errors import KvError


async def _foreign(change: Change) -> AsyncIterator[t.Notice]:
    try:
        await change.host.check_ownership(change.writes)
    except KvError as error:
        yield ErrorFinding.of(t.NoticeKind.OWNERSHIP, error)


CHECK: Final = Check(_foreign)
