"""Plans the changes to type markers that accompany the changes to values (decision 17)."""

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from kvstore.client import Client, Item, Store
from kvstore.errors import KvError
from kvstore.tools.common.policies import Policies
from kvstore.tools.gitops.apply_plan import PlannedChange, changes_of
from kvstore.tools.gitops.past import is_unknown_call
from kvstore.tools.gitops.sources import SourceKeys
from kvstore.util.type_markers import DOTTED, TypeMarker, kinds_of, marker_of

FORMAT_WITH_TYPES: Final = 6
"""Members that support this state format know type markers."""
_DOCUMENTS: Final = (b"gateway/", b"services/")
"""Gateways would read the marker of a document's text as another, invalid document."""


def marker_changes(
    source: SourceKeys,
    keys: Collection[bytes],
    stored: Mapping[bytes, Item],
    changes: Sequence[PlannedChange],
    *,
    prune: bool,
) -> tuple[list[PlannedChange], list[PlannedChange]]:
    """Return the necessary changes to markers, and the first markers of a file's unchanged keys.

    Args:
        source: The desired keys and markers.
        keys: The full keys that it manages.
        stored: Everything under its prefix.
        changes: The planned changes to values.
        prune: Whether to delete all markers that the source lacks.
    """
    kinds = kinds_of((source.prefix + name, value) for name, value in source.values.items())
    wanted = {
        TypeMarker(key, kind).key: b""
        for key, kind in kinds.items()
        if (keys if kind == DOTTED else key in keys)
        and not (kind == "string" and key.startswith(_DOCUMENTS))
    }
    markers = {key: item for key, item in stored.items() if marker_of(key, item.value)}
    written, had_type = {each.key for each in changes}, kinds_of((key, b"") for key in markers)
    necessary: list[PlannedChange] = []
    missing: list[PlannedChange] = []
    for change in changes_of(wanted, markers):
        key = change.subject
        if change.value is not None:
            is_missing = source.has_types and key not in written and key not in had_type
            (missing if is_missing else necessary).append(change)
        elif key in keys:
            necessary += [change] if prune or source.has_types or key in kinds else []
        # A marker without its key has no effect, so it is never the only change.
        elif key in written or (prune and changes and key not in stored):
            necessary.append(change)
    return necessary, missing


def unsupported_markers(
    store: Store, added: list[PlannedChange], policies: Policies
) -> tuple[list[PlannedChange], str]:
    """Return the new markers that the cluster cannot use yet, and the fix if there is one."""
    try:
        status = Client.of(store.transport).upgrade() if added else None
    except KvError as error:
        # etcd has no documents, and the write reports any other failure.
        return added if is_unknown_call(error) else [], ""
    if status is None or status.state_format >= FORMAT_WITH_TYPES:
        return [], ""
    if status.obstacles or status.newest_format < FORMAT_WITH_TYPES:
        return added, "once every member runs 0.4.0 or later, apply with --force"
    # After a rollback, members would report these as violations, and instances reject all values.
    governed = [each for each in added if policies.match(each.key).schema]
    return governed, "run 'kvstore upgrade finalize', and apply with --force"
