"""Finds the secrets whose files were removed, which a prune deletes. It keeps the others.

Only evidence counts: the export or Git must have had the file, and the secret must not have been
stored again since. A removed line is no evidence, because a document may omit its secrets.
"""

from collections.abc import Iterable

from kvstore.client import Store
from kvstore.documents.planning.source import DIRTY, SourceKeys
from kvstore.tools.gitops.drift import versions_of


def removed_secrets(store: Store, source: SourceKeys, kept: Iterable[bytes]) -> list[bytes]:
    """Return the names of those kept secrets whose files were removed.

    The source's baseline must be that of its prefix and of the store's cluster.
    """
    if not source.is_folder:
        return []
    names = (key.removeprefix(source.prefix) for key in kept)
    return [name for name in names if name not in source.values and _had(store, source, name)]


def _had(store: Store, source: SourceKeys, name: bytes) -> bool:
    key, history = source.prefix + name, source.history
    # If the secret has changed since the export, the plan is rejected as stale.
    if history is None:
        return source.baseline is not None and source.baseline.had_file(key)
    if source.baseline is not None and source.baseline.had_file(key):
        item = store.get(key)
        if item is not None and item.revision == source.baseline.revisions.get(key):
            return True
    # Most secrets never had a file, and need no request.
    if not history.has_removed(name) or not (versions := versions_of(store, key)):
        return False
    # Times are in seconds, so the last deletion shows which removals were already applied.
    applied = next((each.commit for each in reversed(versions) if each.deleted), "")
    return history.has_removed(
        name, after_commit=applied.removesuffix(DIRTY), since_seconds=versions[-1].time // 1000
    )
