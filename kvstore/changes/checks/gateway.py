"""Keeps a change to the gateway's documents from admitting the wrong callers."""

from collections.abc import AsyncIterator
from typing import Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.checks.check import Change, Check
from kvstore.changes.consequences import WARNINGS_MAX, truncation
from kvstore.changes.exemptions import Exemption
from kvstore.types import NoticeKind
from kvstore.types.prefixes import GATEWAY
lazy from kvstore.changes.consequences.keys import subsystem_objections


async def _objections(change: Change) -> AsyncIterator[t.Notice]:
    count = 0
    async for each in subsystem_objections(change.reader, change.writes):
        if (count := count + 1) > WARNINGS_MAX:
            yield truncation("warning")
            return
        # An invalid document that may be forced still closes its routes.
        may_force = change.exemptions.get(each.kind) is Exemption.FORCE
        is_unstated = each.kind == NoticeKind.CHANGED_ACCESS and each.kind not in change.exemptions
        yield replace(each, kind=NoticeKind.UNINTENDED_ACCESS) if may_force or is_unstated else each


CHECK: Final = Check(_objections, question="whether this exposes a service", prefixes=(GATEWAY,))
