"""The consequences of destructive actions, computed once for the CLI and the web console.

An action is the API request that would be sent, or ``KeyChanges``. Each check reads the cluster
through the ordinary API as the caller, so it reveals nothing that the caller cannot read, and it
works with etcd. A check that cannot read what it needs reports it as a warning.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final, TypeAlias

from kvstore import types as t
from kvstore.changes.consequences.changes import KeyChanges
from kvstore.changes.consequences.keys import key_warnings, lease_warnings, leased_keys
from kvstore.changes.consequences.reader import Reader
from kvstore.errors import KvError
from kvstore.util.quoting import escape_text

__all__ = [
    "Action",
    "KeyChanges",
    "Reader",
    "notes_for",
    "notices_for",
    "summary_of",
    "warnings_for",
]

Action: TypeAlias = KeyChanges | t.Record

WARNINGS_MAX: Final = 100
"""The maximum number of warnings about one action."""
_ROUTES: Final = b"gateway/routes/"
_GATEWAY_ACCESS: Final = (_ROUTES, b"gateway/issuers/")


async def notices_for(reader: Reader, action: Action) -> list[t.Notice]:
    """Return an action's warnings, then its notes.

    Raises:
        KvError: No member is reachable, or the caller is not authenticated.
    """
    warnings = await warnings_for(reader, action)
    return warnings + await notes_for(reader, action)


async def notes_for(reader: Reader, action: Action) -> list[t.Notice]:
    """Describe what an action exposes that may be intended.

    Pipelines stop at a warning, so these are not warnings.
    """
    lines: list[str] = []
    # The warnings need the same reads, and say why one fails.
    with suppress(KvError):
        if isinstance(action, t.LeaseRevokeRequest):
            action = KeyChanges.of((key, None) for key in await leased_keys(reader, action.ID))
        if isinstance(action, KeyChanges) and action.touches(_ROUTES):
            from kvstore.changes.consequences.gateway import route_notes

            lines = await route_notes(reader, action)
    return _first([t.Notice.note(t.NoticeKind.GATEWAY, escape_text(line)) for line in lines])


async def warnings_for(reader: Reader, action: Action) -> list[t.Notice]:
    """Describe what an action breaks or exposes.

    Raises:
        KvError: No member is reachable, or the caller is not authenticated.
    """
    return _first(await _warnings(reader, action))


def _first(notices: list[t.Notice]) -> list[t.Notice]:
    if len(notices) <= WARNINGS_MAX:
        return notices
    level = notices[0].level
    text = f"only the first {WARNINGS_MAX} {level}s are shown"
    return [*notices[:WARNINGS_MAX], t.Notice(level, t.NoticeKind.TRUNCATED, text)]


async def _warnings(reader: Reader, action: Action) -> list[t.Notice]:
    # The other checks are imported on demand, so that `kvstore put` starts quickly.
    if isinstance(action, KeyChanges):
        return await key_warnings(reader, action)
    if isinstance(action, t.LeaseRevokeRequest):
        return await lease_warnings(reader, action.ID)
    if isinstance(action, t.CompactionRequest):
        from kvstore.changes.consequences.gateway import compaction_warnings

        return await compaction_warnings(reader, action.revision)
    if isinstance(action, t.MemberRemoveRequest | t.AlarmRequest):
        from kvstore.changes.consequences.cluster import cluster_warnings

        return await cluster_warnings(reader, action)
    from kvstore.changes.consequences.access import access_warnings

    return await access_warnings(reader, action)


async def summary_of(reader: Reader, action: Action) -> list[str]:
    """Describe whom a change to users, roles, tokens, issuers or routes concerns, if any.

    Raises:
        KvError: The action would fail with this error.
    """
    if isinstance(action, KeyChanges) and any(map(action.touches, _GATEWAY_ACCESS)):
        from kvstore.changes.consequences.gateway import route_plan

        summary = [f"would change access: {note.text}" for note in await notes_for(reader, action)]
        # The warnings say why the routes cannot be read.
        with suppress(KvError):
            lines = [line async for line in route_plan(reader, action)]
            summary += [f"would change access: {line}" for line in lines[:WARNINGS_MAX]]
            if len(lines) > WARNINGS_MAX:
                summary.append(f"would change access through {len(lines)} routes in all")
        return summary
    from kvstore.changes.consequences.access_summary import access_summary

    return await access_summary(reader, action)
