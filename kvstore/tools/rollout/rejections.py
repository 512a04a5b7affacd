"""Finds the change behind each rejection, because a report may have any later revision."""

from collections.abc import Sequence
from functools import cache
from typing import Final

import kvstore.types as t
from kvstore.client import Client
from kvstore.errors import Code, KvError
from kvstore.types import calls

LOOKUPS_MAX: Final = 64
"""Limits the scans of the history, because each instance of a fleet may have its own layer."""


def rejected_changes(client: Client, instances: Sequence[t.InstanceReport]) -> dict[str, int]:
    """Return the revision of the last change to each rejecting instance's layers, by its ID.

    An instance is omitted if that change is unknown, as after a compaction.
    """

    @cache
    def last_change(prefix: bytes, revision: int) -> int:
        request = t.PrefixHistoryRequest(prefix, revision, limit=1)
        changes = client.call(calls.PREFIX_HISTORY, request).changes
        return changes[0].written.revision if changes and changes[0].written else 0

    # Candidates are not stored, so the history has nothing about them.
    rejecting = [each for each in instances if each.error and not each.rollout]
    revisions: dict[str, int] = {}
    for each in rejecting:
        if last_change.cache_info().currsize >= LOOKUPS_MAX:
            break
        try:
            layers = (last_change(prefix, each.revision) for prefix in each.prefixes)
            revisions[each.id] = max(layers, default=0)
        except KvError as error:
            if error.code is not Code.PERMISSION_DENIED:
                break
    return _without_compacted(client, revisions) if revisions else {}


def _without_compacted(client: Client, revisions: dict[str, int]) -> dict[str, int]:
    """Drop the revisions after which a compaction may have removed a deletion."""
    try:
        oldest = client.call(calls.REVISIONS, t.RevisionsRequest()).oldest
    except KvError:
        return {}
    first = oldest.revision if oldest else 1
    return {name: revision for name, revision in revisions.items() if revision >= first}
