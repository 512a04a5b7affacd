"""Reads the state of a folder, from which an installation is planned."""

import contextlib
import os
import stat
from pathlib import Path
lazy import pwd

from kvstore.shared.runtime.portable import is_posix
from kvstore.tools.programs.delivery import trust
from kvstore.tools.programs.delivery.manifest import decode_manifest
from kvstore.tools.programs.delivery.names import (
    adopted_name,
    folders_of,
    manifest_name,
    original_name,
)
from kvstore.tools.programs.delivery.plan import FolderState
from kvstore.tools.programs.delivery.version import Files
from kvstore.tools.programs.feed import log
from kvstore.tools.programs.file_tree import FileTree
from kvstore.tools.programs.files import file_errors
from kvstore.tools.programs.permissions import ROOT, DiskFile, Permissions, User


def survey(tree: FileTree, only: str, files: Files, *, is_shared: bool) -> FolderState:
    """Read all of the state except its ``defaults``, without changing the folder.

    Raises:
        Rejected: A file that has a key is unreadable.
    """
    state = FolderState(tree.root, only, _this_user(), is_shared)
    _read_folders(tree, state, {""})
    _read_manifest(tree, state)
    manifest = state.manifest
    names = list(dict.fromkeys([*files, *manifest.files]))
    paths = [*names, *manifest.removed, *manifest.removed_folders, *manifest.folders]
    _read_folders(tree, state, {*folders_of(name) for name in paths} | {*manifest.folders})
    for name in names:
        with file_errors(tree.root / name):
            for each in (name, original_name(name), adopted_name(name)):
                if file := tree.read(each) if each in files else _read_if_permitted(tree, each):
                    state.files[each] = file
    state.occupied = {
        key for key in manifest.keys if key in state.files or is_occupied(tree.root, key)
    }
    state.manifest = trust.credible_part(state)
    if state.user.uid == ROOT:
        owned = [state.folders[""], *(each.permissions for each in state.files.values())]
        state.owners = [state.author] if state.author else []
        state.owners += [
            _user(uid) for uid in dict.fromkeys(each.uid for each in owned) if uid != ROOT
        ]
    return state


def is_occupied(root: Path, key: str) -> bool:
    """Return whether a key's path has a file or a link. The path may lead through links."""
    path = root / key
    is_inside = Path(os.path.realpath(path.parent)).is_relative_to(root)
    return is_inside and (os.path.islink(path) or os.path.isfile(path))


def _read_manifest(tree: FileTree, state: FolderState) -> None:
    """Without a usable manifest, all files count as the user's."""
    name = manifest_name(state.only)
    try:
        if (file := tree.read(name)) is None:
            return
        state.manifest = decode_manifest(file.content, state.only)
    except (OSError, ValueError, RecursionError) as error:
        log(
            f"warning: ignoring {tree.root / name}, so the files of deleted keys may "
            f"remain: {error}"
        )
        return
    trusted, uid = (ROOT, state.user.uid), file.permissions.uid
    if uid in trusted and file.mode & stat.S_IRWXO:
        # A manifest is private, so the folder's owner may have given another file this name.
        uid = state.folders[""].uid
    if uid not in trusted:
        state.author = _user(uid)


def _read_folders(tree: FileTree, state: FolderState, names: set[str]) -> None:
    for name in names:
        with contextlib.suppress(PermissionError) if name else contextlib.nullcontext():
            if (permissions := tree.folder(name)) is not None:
                state.folders[name] = permissions


def _read_if_permitted(tree: FileTree, name: str) -> DiskFile | None:
    try:
        return tree.read(name)
    except PermissionError:
        return DiskFile(b"", Permissions(0, ROOT, ROOT), is_readable=False)


def _this_user() -> User:
    if not is_posix():
        return User(ROOT, frozenset())  # Windows reports this owner for all files.
    return User(os.geteuid(), frozenset({os.getegid(), *os.getgroups()}))


def _user(uid: int) -> User:
    """Look up a user. One without an account, as in a container, has the group of its own ID."""
    if is_posix():
        with contextlib.suppress(KeyError):
            account = pwd.getpwuid(uid)
            return User(uid, frozenset(os.getgrouplist(account.pw_name, account.pw_gid)))
    return User(uid, frozenset({uid}))
