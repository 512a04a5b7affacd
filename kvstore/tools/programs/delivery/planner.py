"""The decisions of an installation. This module does no I/O.

The history of a file decides what happens when a version lacks its key:

==========  =============================================  ===================================
History     When ``run`` first saw the committed key       Without the key
==========  =============================================  ===================================
created     There was no file.                             It is removed.
adopted     The user's file equaled the key.               It is removed if the key is deleted.
overridden  The user's file differed.                      The user's file returns.
==========  =============================================  ===================================

A user's file counts as overridden while its key is only a candidate. An edited file always stays.
"""

from typing import Final

from msgspec.structs import replace

from kvstore.changes.folders.normalize import value_of
from kvstore.errors import ConfigError
from kvstore.tools.programs.delivery import trust
from kvstore.tools.programs.delivery.manifest import Entry, Manifest, Removed, digest_of
from kvstore.tools.programs.delivery.names import (
    adopted_name,
    deleted_name,
    edited_name,
    folders_of,
    original_name,
)
from kvstore.tools.programs.delivery.plan import FolderState, Plan
from kvstore.tools.programs.delivery.version import File, Files, origin_of
from kvstore.tools.programs.permissions import EXECUTABLE, ROOT, DiskFile, Permissions
from kvstore.util.private_keys import contains_private_key

REMOVED_MAX: Final = 1_000
"""How many removed files, and how many removed folders, can return with their permissions."""


class Planner:
    """Makes one plan from a folder's state and a version."""

    def __init__(self, state: FolderState, files: Files) -> None:
        self._state = state
        self._files = files
        self._origin = origin_of(files)
        self._view = self._origin.view
        self._before = state.manifest
        self._plan = Plan()
        self._retained: dict[str, Entry] = {}
        """The entries that have no key in this version, but may have one for another ``run``."""
        self._removed = dict(self._before.removed)

    def retirement(self) -> Plan:
        """Plan only the fate of the files that have no key."""
        for name, entry in self._before.files.items():
            if name not in self._files:
                self._retire(name, entry)
        return self._plan

    def installation(self, blocked: dict[str, str]) -> Plan:
        """Plan all changes. The ``blocked`` files keep their state and their records."""
        plan, before, existing = self.retirement(), self._before, self._state.folders
        plan.blocked = blocked
        self._retained |= {name: before.files[name] for name in blocked}
        entries = {
            name: self._deliver(name, file)
            for name, file in self._files.items()
            if name not in blocked
        }
        needed = {*folders_of(name) for name in entries}
        plan.old_folders = sorted((existing.keys() & before.folders) - needed, reverse=True)
        for name in sorted(needed - existing.keys()):
            plan.new_folders[name] = before.removed_folders.get(name)
        removed_folders = before.removed_folders | {
            name: existing[name] for name in plan.old_folders
        }
        plan.during = Manifest(
            files=before.files | entries,
            folders=sorted({*before.folders, *plan.new_folders}),
            keys=self._keys(),
            removed=self._removed,
            removed_folders=removed_folders,
        )
        finished = {
            name: replace(entry, digests=entry.digests[:1], modes=entry.modes[:1])
            for name, entry in entries.items()
        }
        plan.after = replace(
            plan.during,
            files=self._retained | finished,
            keys={key: each for key, each in plan.during.keys.items() if key not in plan.removals},
            removed=_latest(self._removed, without=set(entries)),
            removed_folders=_latest(removed_folders, without=needed),
        )
        return plan

    def commit(self) -> Plan:
        """Record that the installed version is committed, and that the program has accepted it."""
        entries, removed = dict(self._before.files), self._removed
        for name in entries.keys() & self._files.keys():
            entries[name] = self._with_history(name, self._files[name], entries[name])
        for name, record in removed.items():
            if self._is_own(record.entry):
                # A later key of this name creates a new file, which a rollback must remove.
                entry = replace(record.entry, is_adopted=False, revision=0, original="")
                removed[name] = replace(record, entry=entry)
        return Plan(after=replace(self._before, files=entries, keys=self._keys(), removed=removed))

    def _keys(self) -> dict[str, str]:
        """Return the committed keys, and then the former ones whose paths are still occupied."""
        origin, before = self._origin, self._before
        keys = {
            key: prefix
            for key, prefix in origin.keys.items()
            if not self._view.rollout or key in before.keys
        }
        for name, entry in before.files.items():
            # Only a return from candidates to stable values is known to delete no committed key.
            may_be_deleted = entry.prefix is None or (self._view.rollout and self._is_own(entry))
            if origin.prefixes and may_be_deleted and name not in self._files:
                keys[name] = origin.prefixes[0] if entry.prefix is None else entry.prefix
        for key, prefix in before.keys.items():
            if key in self._state.occupied:
                keys.setdefault(key, prefix)
        return keys

    def _is_own(self, entry: Entry) -> bool:
        return entry.prefix in self._origin.prefixes

    # --- Files that have a key ---

    def _deliver(self, name: str, file: File) -> Entry:
        """Plan a file's content and permissions, and return its entry during the change."""
        plan, old, digest = self._plan, self._state.files.get(name), digest_of(file.content)
        entry, permissions = (
            self._missing(name, digest) if old is None else self._present(name, old)
        )
        if old is None and name not in self._removed and contains_private_key(file.content):
            # Without a policy, only a new file is private: a program may rely on an existing mode.
            entry = entry if file.is_secret else replace(entry, open_mode=entry.secret_mode)
        entry = self._with_history(name, file, entry)
        mode = entry.mode_for(file)
        entry = replace(entry, modes=(mode, permissions.mode))
        new = DiskFile(file.content, permissions.with_mode(mode))
        # Root may have created the file in a job. Nobody chose that owner, so it can change.
        is_owner_chosen = entry.is_users_mode or (permissions.uid, permissions.gid) != (ROOT, ROOT)
        can_change_mode = is_owner_chosen or self._state.user.uid == ROOT
        if (
            old is not None
            and old.content == file.content
            and (mode == old.mode or can_change_mode)
        ):
            if mode != old.mode:
                plan.modes[name] = new
            if old.mode & EXECUTABLE and entry.digests and digest not in entry.digests:
                entry = replace(entry, former=entry.digests[0])
            return replace(entry, digests=(digest,))
        plan.writes[name] = new
        if old is None:
            return replace(entry, digests=(digest,), is_written=True)
        if is_owner_chosen:
            plan.needs_owner.add(name)
        known = (digest_of(old.content),) if entry.recognizes(old) else ()
        return replace(self._preserve(name, entry, old), digests=(digest, *known), is_written=True)

    def _present(self, name: str, old: DiskFile) -> tuple[Entry, Permissions]:
        entry = self._before.files.get(name, Entry((), (), 0))
        return entry.with_mode_of(old), old.permissions

    def _missing(self, name: str, digest: str) -> tuple[Entry, Permissions]:
        """Return a new file's entry and permissions, which are its old ones if it was removed."""
        if (removed := self._removed.get(name)) is not None:
            entry = removed.entry
            if digest not in entry.digests:
                entry = replace(entry, open_mode=entry.open_mode & 0o666)
            return entry, removed.permissions
        default = self._state.defaults[self._state.nearest_folder(name)]
        entry = self._before.files.get(name, Entry((), (), 0))
        return replace(entry, open_mode=default.mode, is_users_mode=False), default

    def _with_history(self, name: str, file: File, entry: Entry) -> Entry:
        """Note a file's key, and decide on adoption when that key is first seen committed."""
        view, old = self._view, self._state.files.get(name)
        if file.prefix is None:
            return entry
        if entry.prefix is not None and not self._is_own(entry):
            entry = entry.disowned() if entry.is_adopted else replace(entry, revision=0)
        # Version 0.10.0 recorded only that the user's file equaled its key.
        was_equal = entry.prefix is None and not entry.is_written and entry.recognizes(old)
        entry = replace(entry, prefix=file.prefix, cluster_id=view.cluster_id)
        if entry.revision:
            # Restoring a backup can lower the cluster's revision.
            return replace(entry, revision=min(entry.revision, view.revision))
        if view.rollout:
            return entry
        users = self._state.files.get(original_name(name), None if entry.is_written else old)
        if users is None or not file.has_own_key or not (was_equal or _equals(users, file)):
            # The cluster may have a newer value than the cache.
            return entry if view.is_cached else replace(entry, revision=view.revision)
        digests = (digest_of(users.content),) if users == old else entry.digests
        return replace(entry, digests=digests, revision=view.revision, is_adopted=True)

    def _preserve(self, name: str, entry: Entry, old: DiskFile) -> Entry:
        """Copy the user's content. An original is never replaced, but an edit is by the next."""
        plan, root = self._plan, self._state.root
        original = self._state.files.get(original_name(name))
        if entry.recognizes(old) and (entry.is_written or self._state.only):
            return entry
        if entry.recognizes(old) and entry.is_adopted:
            plan.copies[adopted_name(name)] = old.private_copy()
            return replace(entry, original=digest_of(old.content))
        is_first = not (entry.is_written or entry.is_adopted)
        # A killed process may have restored the original without recording that.
        is_original = is_first or entry.original == digest_of(old.content)
        if (is_original and original is None) or _have_same_content(original, old):
            copy, entry = original_name(name), replace(entry, original=digest_of(old.content))
        else:
            copy = edited_name(name)
        plan.copies[copy] = old.private_copy()
        plan.messages.append(
            f"replacing {root / name}, which kvstore did not write; its copy is {root / copy}"
        )
        return entry

    # --- Files that have none ---

    def _retire(self, name: str, entry: Entry) -> None:
        plan, old = self._plan, self._state.files.get(name)
        original = self._state.files.get(original_name(name))
        if old is None:
            if entry.is_adopted:
                self._shelve_original(name)
            if self._view.rollout or name in self._state.occupied:
                self._retained[name] = entry  # A returning key is not new; see ``obstacles.py``.
        elif self._state.is_shared and not self._is_own(entry):
            self._retain(name, entry, "another 'kvstore run' may use it")
        elif not entry.recognizes(old):
            plan.staying[name] = "kvstore did not write it"
            if old.mode & EXECUTABLE:
                self._retained[name] = entry  # Likewise.
            if _have_same_content(original, old):  # A kill has left the copy behind.
                plan.discards.append(original_name(name))
        elif entry.is_adopted:
            self._retire_adopted(name, entry, old)
        elif not entry.is_written:
            self._release(name, entry, old)
        elif original is None:
            self._remove(name, entry, old)
        else:
            self._restore(name, entry, old, original_name(name))

    def _retire_adopted(self, name: str, entry: Entry, old: DiskFile) -> None:
        plan, view, state = self._plan, self._view, self._state
        if not self._is_own(entry) or entry.cluster_id != view.cluster_id:
            self._retain(name, entry, "its key is under another prefix or in another cluster")
        elif view.revision < entry.revision:
            # These values are older than the key, so the file is the user's again.
            copies = [
                each for each in (original_name(name), adopted_name(name)) if each in state.files
            ]
            if entry.is_written and copies:
                self._restore(name, entry, old, copies[0])
            else:
                self._release(name, entry, old)
        elif view.is_cached:
            self._retain(name, entry, "the cached values may be outdated")
        elif not trust.can_recreate(state, state.user, name, old.permissions):
            self._retain(name, entry, "this user could not restore its owner in a rollback")
        else:
            copy = deleted_name(name) if entry.is_written else adopted_name(name)
            plan.copies[copy] = old.private_copy()
            plan.messages.append(f"removing {state.root / name}; its copy is {state.root / copy}")
            self._shelve_original(name)
            if not entry.is_written:
                entry = replace(entry, original=digest_of(old.content))
            self._remove(name, entry, old)

    def _shelve_original(self, name: str) -> None:
        """Move the original of a file that was adopted later, so that it never returns."""
        original = self._state.files.get(original_name(name))
        if original is not None and original.is_readable:
            self._plan.copies[adopted_name(name)] = original.private_copy()
            self._plan.discards.append(original_name(name))

    def _release(self, name: str, entry: Entry, old: DiskFile) -> None:
        """Leave a file to the user, with the mode that it had before a secret key matched it."""
        self._plan.staying[name] = "kvstore did not write it"
        mode = entry.with_mode_of(old).open_mode
        if mode != old.mode and self._is_own(entry) and not entry.is_written:
            self._plan.modes[name] = DiskFile(old.content, old.permissions.with_mode(mode))

    def _retain(self, name: str, entry: Entry, reason: str) -> None:
        self._retained[name] = entry
        self._plan.staying[name] = reason

    def _remove(self, name: str, entry: Entry, old: DiskFile) -> None:
        # Only the same content may be executable again. Any other hash could reveal a secret.
        digests = (digest_of(old.content),) if old.mode & EXECUTABLE else ()
        entry = replace(entry.with_mode_of(old), digests=digests)
        self._removed[name] = Removed(entry, old.permissions)
        self._plan.removals.append(name)

    def _restore(self, name: str, entry: Entry, old: DiskFile, copy: str) -> None:
        plan, original = self._plan, self._state.files[copy]
        if not original.is_readable:
            self._retain(name, entry, f"this user cannot read its original, {copy}")
            return
        if trust.is_genuine(self._state, name, copy, entry):
            mode = entry.with_mode_of(old).open_mode
            original = DiskFile(original.content, old.permissions.with_mode(mode))
        plan.writes[name] = original
        plan.needs_owner.add(name)
        plan.discards.append(copy)
        plan.messages.append(f"restored the original {self._state.root / name}")


def _equals(existing: DiskFile, file: File) -> bool:
    """Return whether ``apply`` would store a file as this value, with or without ``exact``."""
    if not existing.is_readable:
        return False
    try:
        return existing.content == file.content or value_of(existing.content) == file.content
    except ConfigError:
        return False


def _have_same_content(copy: DiskFile | None, file: DiskFile) -> bool:
    if copy is None or not (copy.is_readable and file.is_readable):
        return False
    return copy.content == file.content


def _latest[T](records: dict[str, T], *, without: set[str]) -> dict[str, T]:
    return dict([item for item in records.items() if item[0] not in without][-REMOVED_MAX:])
