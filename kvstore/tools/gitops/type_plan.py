"""Plans the changes to type markers that accompany the changes to values (decision 17)."""

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from kvstore.client import Client, Item, Store
from kvstore.client.lowlevel import is_unknown_call
from kvstore.errors import KvError
from kvstore.tools.common.policies import Policies
from kvstore.tools.common.quoting import escape_bytes, some_of
from kvstore.tools.gitops.apply_plan import PlannedChange, changes_of
from kvstore.tools.gitops.sources import SourceKeys
from kvstore.util.type_markers import DOTTED, RETYPED_MAX, TypeMarker, kinds_of, marker_of

FORMAT_WITH_TYPES: Final = 6
"""Members that support this state format know type markers."""
_DOCUMENTS: Final = (b"gateway/", b"services/")
"""Gateways would read the marker of a document's text as another, invalid document."""


def plan_types(
    store: Store,
    source: SourceKeys,
    keys: Collection[bytes],
    stored: Mapping[bytes, Item],
    changes: Sequence[PlannedChange],
    policies: Policies,
    *,
    prune: bool,
    force: bool,
) -> tuple[list[PlannedChange], list[str]]:
    """Return the changes to the markers of a source's ``keys``, and warnings about omitted ones.

    Unchanged keys get their first marker only along with other ``changes``, or by ``force``. A
    pipeline that applies an unchanged file must not start to write, or to change its document.
    """
    kinds = kinds_of((source.prefix + name, value) for name, value in source.values.items())
    wanted = {
        TypeMarker(key, kind).key: b""
        for key, kind in kinds.items()
        if (keys if kind == DOTTED else key in keys)
        and not (kind == "string" and key.startswith(_DOCUMENTS))
    }
    markers = {key: item for key, item in stored.items() if marker_of(key, item.value)}
    written = {change.key for change in changes}

    def is_outdated(key: bytes) -> bool:
        if key in keys:
            return prune or source.has_types or key in kinds
        # A marker without its key has no effect, so it is never the only change.
        return key in written or (prune and bool(changes) and key not in stored)

    planned = [c for c in changes_of(wanted, markers) if not c.before or is_outdated(c.subject)]
    known = written | {change.subject for change in planned if change.before}
    missing = [c for c in planned if source.has_types and not force and c.subject not in known]
    if changes and len(missing) <= RETYPED_MAX:
        # A rollout needs a canary for each key that requires one, and these may have none.
        missing = [c for c in missing if c.subject in stored and policies.rollout_policy(c.key)]
    fixes = dict.fromkeys((change.key for change in missing), "apply with --force to record them")
    fixes |= _unsupported(store, [change.key for change in planned if not change.before], policies)
    warnings = []
    for fix in filter(None, dict.fromkeys(fixes.values())):
        names = some_of([escape_bytes(c.subject) for c in planned if fixes.get(c.key) == fix])
        warnings.append(f"{names}: not recording types, so documents may have strings; {fix}")
    return [change for change in planned if change.key not in fixes], warnings


def _unsupported(store: Store, markers: list[bytes], policies: Policies) -> dict[bytes, str]:
    """Return the new markers that the cluster cannot use yet, with the fix if there is one."""
    try:
        status = Client.of(store.transport).upgrade() if markers else None
    except KvError as error:
        # etcd has no documents, and the write reports any other failure.
        return dict.fromkeys(markers if is_unknown_call(error) else (), "")
    if status is None or status.state_format >= FORMAT_WITH_TYPES:
        return {}
    if status.obstacles or status.newest_format < FORMAT_WITH_TYPES:
        return dict.fromkeys(markers, "once every member runs 0.4.0 or later, apply with --force")
    # After a rollback, members would report these as violations, and instances reject all values.
    fix = "run 'kvstore upgrade finalize', and apply with --force"
    return {key: fix for key in markers if policies.match(key).schema}
