"""The consequences of destructive actions, computed once for the CLI and the web console.

An action is the API request that would be sent, or ``KeyChanges``. Each check reads the cluster
through the ordinary API as the caller, so it reveals nothing that the caller cannot read, and it
works with etcd. A check that cannot read what it needs reports it as a warning. The one exception
is that a member lets the checks of a team's routes see the auth services.
"""

from contextlib import suppress
from typing import Final

from kvstore import types as t
from kvstore.changes.consequences.changes import KeyChanges
from kvstore.changes.consequences.reader import Reader
from kvstore.errors import KvError
from kvstore.types.prefixes import ISSUERS, ROUTES
lazy from kvstore.changes.consequences.access import access_warnings
lazy from kvstore.changes.consequences.access_summary import access_summary
lazy from kvstore.changes.consequences.cluster import cluster_warnings
lazy from kvstore.changes.consequences.gateway import compaction_warnings, route_plan
lazy from kvstore.changes.consequences.keys import key_warnings, lease_warnings

__all__ = [
    "WARNINGS_MAX",
    "Action",
    "KeyChanges",
    "Reader",
    "notices_for",
    "summary_of",
    "truncation",
]

type Action = KeyChanges | t.Record

WARNINGS_MAX: Final = 100
"""The maximum number of warnings about one action."""
_GATEWAY_ACCESS: Final = (ROUTES, ISSUERS)


async def notices_for(reader: Reader, action: Action) -> list[t.Notice]:
    """Describe what an action breaks or exposes.

    Raises:
        KvError: No member is reachable, or the caller is not authenticated.
    """
    notices = await _warnings(reader, action)
    if len(notices) <= WARNINGS_MAX:
        return notices
    return [*notices[:WARNINGS_MAX], truncation(notices[0].level)]


def truncation(level: str) -> t.Notice:
    """Return the notice that follows the first ``WARNINGS_MAX``."""
    return t.Notice(
        level, t.NoticeKind.TRUNCATED, f"only the first {WARNINGS_MAX} {level}s are shown"
    )


async def _warnings(reader: Reader, action: Action) -> list[t.Notice]:
    if isinstance(action, KeyChanges):
        return await key_warnings(reader, action)
    if isinstance(action, t.LeaseRevokeRequest):
        return await lease_warnings(reader, action.ID)
    if isinstance(action, t.CompactionRequest):
        return await compaction_warnings(reader, action.revision)
    if isinstance(action, t.MemberRemoveRequest | t.AlarmRequest):
        return await cluster_warnings(reader, action)
    return await access_warnings(reader, action)


async def summary_of(reader: Reader, action: Action) -> list[str]:
    """Describe whom a change to users, roles, tokens, issuers or routes concerns, if any.

    Raises:
        KvError: The action would fail with this error.
    """
    if isinstance(action, KeyChanges) and any(map(action.touches, _GATEWAY_ACCESS)):
        summary = []
        # The warnings say why the routes cannot be read.
        with suppress(KvError):
            lines = [line async for line in route_plan(reader, action)]
            summary += [f"would change access: {line}" for line in lines[:WARNINGS_MAX]]
            if len(lines) > WARNINGS_MAX:
                summary.append(f"would change access through {len(lines)} routes in all")
        return summary
    return await access_summary(reader, action)
