"""Finds the readers' layers that were removed from a source, which a prune may therefore empty.

The evidence is that a key of the layer came from this source: its export or its Git history had it.
"""

from bisect import bisect_left

from kvstore import types as t
from kvstore.documents.hints import Hint
from kvstore.documents.planning.source import DIRTY, SourceKeys


def removed_from_layers(source: SourceKeys, preview: t.ChangeResponse) -> list[bytes]:
    """Return the name of one removed key for each emptied layer that the source once had.

    The source's baseline and stamp must be those of its prefix and of the store's cluster.
    """
    layers = [each.key for each in preview.notices if each.kind == t.NoticeKind.EMPTIED_LAYER]
    deleted = {each.key: each for each in preview.changes if each.change == "deleted"}
    keys = sorted(deleted)
    added = sum(each.change == "added" and each.key not in layers for each in preview.changes)
    is_mostly_stored = 2 * added < len(source.values)
    names = []
    for layer in layers:
        position = bisect_left(keys, layer)
        while position < len(keys) and keys[position].startswith(layer):
            change = deleted[keys[position]]
            if _had(source, change) or (is_mostly_stored and _may_have_had(source, change)):
                names.append(change.key.removeprefix(source.prefix))
                break
            position += 1
    return names


def _had(source: SourceKeys, change: t.PlannedKey) -> bool:
    # A stamped export covers its whole prefix. If a key is newer, the plan is rejected as stale.
    if source.stamp or (source.baseline and source.baseline.had_file(change.key)):
        return True
    name = change.key.removeprefix(source.prefix)
    return source.history is not None and source.history.has_removed(name)


def _may_have_had(source: SourceKeys, change: t.PlannedKey) -> bool:
    """Check whether a source whose history is missing or amended may have written a key."""
    assert change.before is not None, "only a stored key is deleted"
    if source.history is None:
        # A key from a configuration file has a rank, and one from a folder does not.
        return source.is_folder and not Hint.decode(change.before.hint).rank
    commit = change.before.commit.removesuffix(DIRTY)
    if not commit:
        return False
    name = change.key.removeprefix(source.prefix)
    return source.history.has_commit(commit) is None or source.history.has_replaced(commit, name)
