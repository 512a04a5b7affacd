"""The consequences of destructive actions, computed once for the CLI and the web console.

An action is the API request that would be sent, or ``KeyChanges``. Each check reads the cluster
through the ordinary API as the caller, so it reveals nothing that the caller cannot read, and it
works with etcd. A check that cannot read what it needs reports it as a warning.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from itertools import islice
from typing import Final, TypeAlias

from kvstore import types as t
from kvstore.changes.consequences.changes import Delete, KeyChanges, Put
from kvstore.changes.consequences.keys import key_warnings, lease_warnings, leased_keys
from kvstore.changes.consequences.reader import Reader
from kvstore.errors import KvError
from kvstore.util.quoting import escape_text

__all__ = [
    "Action",
    "Delete",
    "KeyChanges",
    "Put",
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


def notices_for(reader: Reader, action: Action) -> list[str]:
    """Return the lines that a command prints about an action: its warnings, then its notes.

    Raises:
        KvError: No member is reachable, or the caller is not authenticated.
    """
    return [
        *(f"warning: {each}" for each in warnings_for(reader, action)),
        *(f"note: {each}" for each in notes_for(reader, action)),
    ]


def notes_for(reader: Reader, action: Action) -> list[str]:
    """Describe what an action exposes that may be intended, as one printable line per note.

    Pipelines stop at a warning, so these are not warnings.
    """
    notes: list[str] = []
    # The warnings need the same reads, and say why one fails.
    with suppress(KvError):
        if isinstance(action, t.LeaseRevokeRequest):
            action = KeyChanges.of((key, None) for key in leased_keys(reader, action.ID))
        if isinstance(action, KeyChanges) and action.touches(_ROUTES):
            from kvstore.changes.consequences.gateway import route_notes

            notes = route_notes(reader, action)
    if len(notes) > WARNINGS_MAX:
        notes[WARNINGS_MAX:] = [f"only the first {WARNINGS_MAX} notes are shown"]
    return list(map(escape_text, notes))


def warnings_for(reader: Reader, action: Action, *, with_readers: bool = True) -> list[str]:
    """Describe what an action breaks or exposes, as one line of printable text per warning.

    ``with_readers`` includes the check of configuration readers, which is slow in a large fleet.

    Raises:
        KvError: No member is reachable, or the caller is not authenticated.
    """
    warnings = list(islice(_warnings(reader, action, with_readers), WARNINGS_MAX + 1))
    if len(warnings) > WARNINGS_MAX:
        warnings[-1] = f"only the first {WARNINGS_MAX} warnings are shown"
    return warnings


def _warnings(reader: Reader, action: Action, with_readers: bool) -> Iterable[str]:
    # The other checks are imported on demand, so that `kvstore put` starts quickly.
    if isinstance(action, KeyChanges):
        return key_warnings(reader, action, with_readers=with_readers)
    if isinstance(action, t.PolicyValidateRequest):
        return map(escape_text, reader.read_extension(action, t.PolicyValidateResponse).warnings)
    if isinstance(action, t.LeaseRevokeRequest):
        return lease_warnings(reader, action.ID)
    if isinstance(action, t.CompactionRequest):
        from kvstore.changes.consequences.gateway import compaction_warnings

        return compaction_warnings(reader, action.revision)
    if isinstance(action, t.MemberRemoveRequest | t.AlarmRequest):
        from kvstore.changes.consequences.cluster import cluster_warnings

        return cluster_warnings(reader, action)
    from kvstore.changes.consequences.access import access_warnings

    return access_warnings(reader, action)


def summary_of(reader: Reader, action: Action) -> list[str]:
    """Describe whom a change to users, roles, tokens, issuers or routes concerns, if any.

    Raises:
        KvError: The action would fail with this error.
    """
    if isinstance(action, KeyChanges) and any(map(action.touches, _GATEWAY_ACCESS)):
        from kvstore.changes.consequences.gateway import route_plan

        summary = [f"would change access: {note}" for note in notes_for(reader, action)]
        # The warnings say why the routes cannot be read.
        with suppress(KvError):
            lines = list(route_plan(reader, action))
            summary += [f"would change access: {line}" for line in lines[:WARNINGS_MAX]]
            if len(lines) > WARNINGS_MAX:
                summary.append(f"would change access through {len(lines)} routes in all")
        return summary
    from kvstore.changes.consequences.access_summary import access_summary

    return access_summary(reader, action)
