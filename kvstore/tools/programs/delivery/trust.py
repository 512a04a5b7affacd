"""The rules for a manifest that two users share, such as a service's user and root.

A manifest can make its reader delete files and set permissions, and its hashes can reveal a short
secret. So another user's manifest counts only where that user could have acted directly, and root
gives its manifest only to a user who could do and read all that it describes.
"""

import stat
import sys

from msgspec.structs import replace

from kvstore.tools.programs.delivery.manifest import Entry, Manifest, Removed, digest_of
from kvstore.tools.programs.delivery.names import folders_of, original_name
from kvstore.tools.programs.delivery.plan import FolderState, Plan
from kvstore.tools.programs.permissions import READ, ROOT, WRITE_AND_SEARCH, Permissions, User


def credible_part(state: FolderState) -> Manifest:
    """Return the manifest without the claims that would give its author new access."""
    manifest, author = state.manifest, state.author
    if author is None:
        files = {name: _with_original(state, name, each) for name, each in manifest.files.items()}
        return replace(manifest, files=files)
    return replace(
        manifest,
        files={
            name: _with_credible_mode(state, author, name, entry)
            for name, entry in manifest.files.items()
            if _can_replace(state, author, name)
        },
        folders=[name for name in manifest.folders if _can_replace(state, author, name)],
        removed={
            name: replace(each, entry=replace(each.entry, open_mode=each.entry.open_mode & 0o777))
            for name, each in manifest.removed.items()
            if can_recreate(state, author, name, each.permissions)
        },
        removed_folders={
            name: permissions
            for name, permissions in manifest.removed_folders.items()
            if can_recreate(state, author, name, permissions)
        },
    )


def manifest_owner(state: FolderState, plan: Plan) -> int:
    """Return the user who gets the manifest. Root leaves it to the service's user if it can."""
    if state.user.uid != ROOT:
        return state.user.uid
    heirs = (each for each in state.owners if each.uid != ROOT and _can_inherit(state, plan, each))
    return next(heirs, state.user).uid


def can_recreate(state: FolderState, user: User, name: str, permissions: Permissions) -> bool:
    """Return whether a user can put a file with this owner and group at a path."""
    folder = state.folders[state.nearest_folder(name)]
    if folder.mode & stat.S_ISGID or sys.platform == "darwin":  # New files get the folder's group.
        user = User(user.uid, user.groups | {folder.gid})
    return user.can_assign(permissions) and _can_replace(state, user, name)


def is_genuine(state: FolderState, name: str, copy: str, entry: Entry) -> bool:
    """Return whether a copy is not some private file that another user has renamed to read it."""
    file = state.files[copy]
    # The copy may have been moved from its file's folder.
    folders = [state.folders[state.nearest_folder(each)] for each in (name, copy)]
    has_other_writers = any(
        each.uid not in (ROOT, file.permissions.uid) or each.mode & 0o022 for each in folders
    )
    is_authors = state.author is not None and state.author.uid == file.permissions.uid
    return entry.original == digest_of(file.content) or is_authors or not has_other_writers


def _with_original(state: FolderState, name: str, entry: Entry) -> Entry:
    """Add the hash of the original to an entry of version 0.10.0."""
    original = state.files.get(original_name(name))
    if entry.prefix is not None or entry.original or original is None or not original.is_readable:
        return entry
    return replace(entry, original=digest_of(original.content))


def _with_credible_mode(state: FolderState, author: User, name: str, entry: Entry) -> Entry:
    if (file := state.files.get(name)) is None:
        return replace(entry, modes=())
    allowed = file.mode | 0o777 if file.permissions.uid == author.uid else file.mode
    modes = (file.mode,) if file.mode in entry.modes else ()
    return replace(entry, modes=modes, open_mode=entry.open_mode & allowed)


def _can_replace(state: FolderState, user: User, name: str) -> bool:
    *outer, folder = (
        state.folders[each] for each in ("", *folders_of(name)) if each in state.folders
    )
    target = state.files[name].permissions if name in state.files else state.folders.get(name)
    if (
        folder.mode & stat.S_ISVTX
        and target is not None
        and user.uid not in (ROOT, folder.uid, target.uid)
    ):
        return False
    if user == state.user:
        return True  # The system checks this process, and knows about ACLs.
    return all(user.can(WRITE_AND_SEARCH, each) for each in (*outer, folder))


def _can_inherit(state: FolderState, plan: Plan, user: User) -> bool:
    for name, entry in (plan.during.files | plan.after.files).items():
        if not _can_replace(state, user, name):
            return False
        versions = [each[name] for each in (state.files, plan.writes, plan.modes) if name in each]
        if not all(user.can(READ, each.permissions) for each in versions):
            return False
        # Root would not believe this user about the mode that follows a secret.
        if (
            versions
            and versions[-1].permissions.uid != user.uid
            and entry.open_mode & ~versions[-1].mode
        ):
            return False
    folders = plan.during.removed_folders | plan.after.removed_folders
    removed = plan.during.removed | plan.after.removed
    records = [(name, each.permissions) for name, each in removed.items() if not _is_default(each)]
    return all(can_recreate(state, user, *each) for each in (*records, *folders.items()))


def _is_default(removed: Removed) -> bool:
    """Return whether root would create the same file without this record."""
    owner = removed.permissions
    return (owner.uid, owner.gid) == (ROOT, ROOT) and not removed.entry.is_users_mode
