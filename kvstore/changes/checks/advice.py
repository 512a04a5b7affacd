"""Describes the consequences of a change that never reject it (``consequences/``)."""

from collections.abc import AsyncIterator
from typing import Final

from kvstore import types as t
from kvstore.changes.checks.check import Change, Check
from kvstore.changes.consequences import notices_for
lazy from kvstore.changes.checks.empty_layers import mark_notice


def _is_news(change: Change) -> bool:
    """Exclude the commit of a dry run, which has shown them."""
    return change.has_writes() and (change.request.dry_run or not change.request.planned)


async def _consequences(change: Change) -> AsyncIterator[t.Notice]:
    for each in (*await notices_for(change.reader, change.writes), *map(mark_notice, change.marks)):
        yield each


CHECK: Final = Check(_consequences, _is_news)
