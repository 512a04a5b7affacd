"""Finds the versions that a plan would undo although its source has not seen them.

Only evidence counts. A version is *unseen* if it is not in an export's baseline, is newer than an
export's stamp, or comes from a commit that a full clone lacks. The plan is then rejected. An
emergency fix is kept instead, while the source still has the value that the fix replaced. If a
rename would undo it, the plan is rejected.

If Git fails, the evidence exists but cannot be read, so that rejects the plan too.
"""

from collections.abc import Sequence
from typing import NamedTuple

import kvstore.types as t
from kvstore.changes.emergency_fixes import (
    IN_EMERGENCY,
    Replaced,
    is_emergency,
    kept_notice,
    possible_deletions,
    unchecked_notice,
    undone_notice,
    value_of,
)
from kvstore.changes.moved_fixes import MovedFix, describe_lost, find_moved_fixes
from kvstore.changes.plan import Plan
from kvstore.changes.reads import LOOKUPS_MAX, read_versions
from kvstore.client import Store
from kvstore.client.lowlevel import run
from kvstore.documents.planning.baseline import STAMP_ID, SourceHistory, can_undo
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.planning.source import DIRTY, SourceKeys
from kvstore.util.quoting import escape_bytes, some_of


class Drift(NamedTuple):
    """The changes by others that a plan would undo.

    Attributes:
        notices: One for each key.
        stale_keys: The keys whose versions the source has not seen.
        fixes: The keys whose emergency fixes must be kept.
        is_unknown: Whether Git has failed, so that any change may undo an unseen version.
        lost_fixes: The emergency fixes that a rename would undo.
    """

    notices: Sequence[t.Notice] = ()
    stale_keys: Sequence[bytes] = ()
    fixes: Sequence[bytes] = ()
    is_unknown: bool = False
    lost_fixes: Sequence[MovedFix] = ()

    def problem(self, source: SourceKeys, label: str) -> str:
        """Name the stale keys, and the fix. Return an empty string if the plan may be made."""
        if self.is_unknown:
            return (
                f"Git cannot tell whether {label} is out of date ({source.history_error}). Correct "
                "that (a partial clone needs its remote, or clone without --filter), or pass "
                "--force to overwrite any later changes"
            )
        if self.lost_fixes:
            return f"{describe_lost(self.lost_fixes, label)}, or pass --force to undo it"
        if not self.stale_keys:
            return ""
        # Without --force, an export keeps an edited value, which then stays stale.
        problem = (
            f"after {label} was exported. Save your edits elsewhere, run 'kvstore export' again "
            "with --force (and --reveal to update a secret, or --prune to remove a deleted key), "
            "and repeat the edits. Or, in this command,"
        )
        if source.history is not None:
            problem = (
                f"in commits that {label} lacks. If it is out of date, merge them first, as with "
                "'git pull'. If they were amended, squashed or abandoned, or if this is a rollback,"
            )
        return (
            f"{some_of(list(map(escape_bytes, self.stale_keys)))} changed "
            f"{problem} pass --force to overwrite the changes"
        )


def find_drift(store: Store, plan: Plan, source: SourceKeys, *, force: bool) -> Drift:
    """Judge the version that each change replaces. With ``force``, only describe them.

    The source's baseline and stamp must be those of the plan's prefix and cluster.
    """
    changes = _undoing_changes(plan, source)
    added = [each.key for each in changes if each.before is None]
    histories, unchecked = _histories_of_added(store, plan.prefix, added, source)
    send = store.transport.invoke
    moved = run(find_moved_fixes(send, plan.prefix, plan.changes, source.values))
    undone = [each for each in moved if not each.is_carried and not _has_seen_fix(each, source)]
    lost = [] if force else undone
    notices = [undone_notice(each.change, IN_EMERGENCY, each.fix) for each in undone if force]
    settled = {each.change.key for each in (*undone, *(it for it in moved if it.is_carried))}
    stale_keys, fixes = [], []
    for change in (each for each in changes if each.key not in settled):
        # The versions of etcd have no number, author or commit.
        before = change.before
        version = before if isinstance(before, t.KeyVersion) and before.version else None
        earlier = histories.get(change.key, [])
        if earlier:
            *earlier, version = earlier
        elif version is not None and is_emergency(version):
            earlier = _versions_before(store, change.key, version)
        if version is not None and source.stamp and source.stamp.has_seen(version):
            continue
        if version is not None and not force and _is_pending_fix(change, version, earlier, source):
            fixes.append(change.subject)
            notices.append(kept_notice(change, version, "the files"))
            continue
        when = _unseen(store, change, version, earlier, source)
        if when and not force:
            stale_keys.append(change.subject)
        if when := when or _bypassed(version, source):
            notices.append(undone_notice(change, when, version))
    if unchecked:
        notices.append(unchecked_notice(unchecked))
    # An export's baseline is evidence of its own.
    is_unknown = bool(changes and source.history_error and not source.baseline)
    if is_unknown and force:
        text = f"not checking for later commits ({source.history_error})"
        notices.append(t.Notice.warning(t.NoticeKind.UNCHECKED, text))
    unique = {each.text: each for each in notices}.values()
    return Drift(
        [*unique],
        [*dict.fromkeys(stale_keys)],
        [*dict.fromkeys(fixes)],
        is_unknown and not force,
        lost,
    )


def _histories_of_added(
    store: Store, prefix: bytes, added: Sequence[bytes], source: SourceKeys
) -> tuple[dict[bytes, list[t.KeyVersion]], int]:
    """Read the versions of the added keys that someone may have deleted, and count the others."""
    keys, unchecked = run(possible_deletions(store.transport.invoke, prefix, added))
    if source.history or source.baseline or source.stamp:
        # These sources must not undo an ordinary deletion either.
        keys = [*dict.fromkeys([*keys, *added[:LOOKUPS_MAX]])]
        unchecked = len(added) - len(keys)
    return {key: versions_of(store, key) for key in keys}, unchecked


def _has_seen_fix(moved: MovedFix, source: SourceKeys) -> bool:
    """Check whether the source had a fix before the rename, so that undoing it is deliberate."""
    if source.stamp and source.stamp.has_seen(moved.fix):
        return True
    if source.baseline and source.baseline.has_seen(moved.change):
        return True
    # The rename itself removes the old file, so a removal in Git is no adoption.
    if source.history is None or moved.fix.deleted:
        return False
    name = moved.change.key.removeprefix(source.prefix)
    return _has_adopted(source.history, name, moved.fix, moved.replaced)


def _undoing_changes(plan: Plan, source: SourceKeys) -> list[PlannedChange]:
    """Return the changes that may undo something that the source's baseline lacks."""
    retyped = plan.retyped()
    changes = [each for each in plan.changes if not each.is_marker or each.subject in retyped]
    changes = [each for each in changes if each.is_marker or can_undo(each)]
    return [each for each in changes if not (source.baseline and source.baseline.has_seen(each))]


def versions_of(store: Store, key: bytes, after: int = 0) -> list[t.KeyVersion]:
    """Return the versions of a key that the server still has, oldest first. etcd has none."""
    return run(read_versions(store.transport.invoke, key, after))


def _versions_before(store: Store, key: bytes, version: t.KeyVersion) -> list[t.KeyVersion]:
    return [each for each in versions_of(store, key) if each.revision < version.revision]


def _is_pending_fix(
    change: PlannedChange, fix: t.KeyVersion, earlier: Sequence[t.KeyVersion], source: SourceKeys
) -> bool:
    """Check whether a change restores what an emergency fix, or a series of them, replaced."""
    if not is_emergency(fix):
        return False
    replaced = Replaced.by(fix, earlier)
    history, name = source.history, change.key.removeprefix(source.prefix)
    # A file may be stored with its exact bytes, or normalized.
    forms = (source.values[name], source.contents[name]) if name in source.contents else ()
    restores = any(each in replaced.values for each in (change.value, *forms))
    if history is None:
        return restores
    since_seconds = fix.time // 1000
    if not restores:
        if not replaced.is_compacted:
            return False
        # The replaced version is compacted, but Git shows whether the value predates the fix.
        is_newer = history.had_value(name, change.value, since_seconds=since_seconds)
        if is_newer or not history.had_value(name, change.value):
            return False
    return not _has_adopted(history, name, fix, replaced)


def _has_adopted(
    history: SourceHistory, name: bytes, fix: t.KeyVersion, replaced: Replaced
) -> bool:
    """Check whether a commit has adopted a fix, so that another that reverts it is deliberate."""
    after_commit = replaced.oldest.commit.removesuffix(DIRTY)
    return bool(
        history.has_commit(fix.commit)
        or history.had_value(
            name, value_of(fix), after_commit=after_commit, since_seconds=fix.time // 1000
        )
    )


def _unseen(
    store: Store,
    change: PlannedChange,
    version: t.KeyVersion | None,
    earlier: Sequence[t.KeyVersion],
    source: SourceKeys,
) -> str:
    """Say when a version was written, if there is proof that the source has not seen it."""
    if (history := source.history) is None:
        # etcd does not record which versions came from a stamped file.
        is_after_stamp = source.stamp is not None and (
            version is not None or (change.before is None and source.stamp.had_key(change.key))
        )
        return "after the export" if source.baseline or is_after_stamp else ""
    if version is None or not change.changes_value:
        return ""
    commit, name = version.commit.removesuffix(DIRTY), change.key.removeprefix(source.prefix)
    # The files spell such a key in another way, so their history does not have its name.
    is_respelled = change.value is not None and name not in source.values
    if is_respelled or history.has_commit(commit) is not False:
        return ""
    # A squashed or rebased branch has other commits, but the same values.
    if (had_value := history.had_value(name, value_of(version))) is None:
        return ""
    if had_value:
        earlier = earlier or _versions_before(store, change.key, version)
        if not _is_unseen_rollback(history, name, change.value, [*earlier, version]):
            return ""
    # Adding a key undoes its deletion only if the files had the key before that.
    if version.deleted and not (earlier and history.had_value(name, earlier[-1].value)):
        return ""
    return "" if history.has_replaced(commit, name) else f"in commit {commit[:12]}"


def _is_unseen_rollback(
    history: SourceHistory, name: bytes, wanted: bytes | None, versions: Sequence[t.KeyVersion]
) -> bool:
    """Check whether the files had a key's current value only before their last applied commit."""
    *earlier, current = versions
    between: list[bytes | None] = []
    for version in reversed(earlier):
        if history.has_commit(commit := version.commit.removesuffix(DIRTY)):
            # A branch that changed a value and changed it back leaves no trace in its squash.
            if value_of(version) == value_of(current) and wanted not in between:
                return False
            return history.had_value(name, value_of(current), after_commit=commit) is False
        between.append(value_of(version))
    return False


def _bypassed(version: t.KeyVersion | None, source: SourceKeys) -> str:
    """Say when a version was written, if it did not come from files like the source's."""
    if version is None:
        return ""
    if source.history is not None:
        return "outside Git" if version.commit.startswith(STAMP_ID) or not version.commit else ""
    return IN_EMERGENCY if is_emergency(version) else ""
