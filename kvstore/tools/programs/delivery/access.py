"""The rule that decides which delivered files a program can read.

A file counts with the mode that the next installation would give it, because that is what the next
start finds. Folders above the user's are ignored: a program may enter its folder before it changes
its user, or use ``chroot``.
"""

import contextlib
import os
from pathlib import Path

from kvstore.tools.processes.credentials import Credentials
from kvstore.tools.programs.delivery.manifest import Manifest
from kvstore.tools.programs.delivery.names import folders_of
from kvstore.tools.programs.delivery.version import Files, origin_of
from kvstore.tools.programs.file_tree import FileTree
from kvstore.tools.programs.permissions import READ, SEARCH, DiskFile, Permissions, User
from kvstore.types import ACCESS_PATHS_MAX, FileAccess, UnreadablePath


def access_of(
    program: Credentials, tree: FileTree, only: str, files: Files, manifest: Manifest
) -> FileAccess:
    """Return a program's access to the installed files."""
    user = User(program.uid, program.groups)
    unreadable, readable_secrets = [], set()
    for name in _folders(files):
        folder = tree.folder(name)
        if folder is not None and not user.is_granted(SEARCH, folder):
            unreadable.append(_with_fix(name, folder))
    for name, file in files.items():
        permissions, entry = _permissions(tree, name), manifest.files.get(name)
        if permissions is None or entry is None:
            continue
        entry = entry.with_mode_of(DiskFile(b"", permissions))
        if not user.is_granted(READ, permissions.with_mode(entry.mode_for(file))):
            unreadable.append(_with_fix(name, permissions))
        elif user.is_granted(READ, permissions.with_mode(entry.secret_mode)):
            readable_secrets.add(name)
    # A member knows only the keys, which may lead to their files through links.
    linked = [key for key in origin_of(files).keys if key not in files]
    readable_secrets.update([key for key in linked if _target(tree.root, key) in readable_secrets])
    return FileAccess(
        user=_text(program.user_name),
        group=_text(program.group_name),
        folder=_text(str(tree.root)),
        file=_text(only),
        unreadable=unreadable[:ACCESS_PATHS_MAX],
        readable_secrets=list(map(_text, sorted(readable_secrets)[:ACCESS_PATHS_MAX])),
    )


def paths_of(files: Files) -> list[str]:
    """Return the paths on which the access to some files depends."""
    return list(dict.fromkeys([*_folders(files), *files, *origin_of(files).keys]))


def _folders(files: Files) -> list[str]:
    return sorted({"", *(each for name in files for each in folders_of(name))})


def _permissions(tree: FileTree, name: str) -> Permissions | None:
    with contextlib.suppress(OSError):
        return tree.file_permissions(name)
    return None


def _with_fix(name: str, permissions: Permissions) -> UnreadablePath:
    return UnreadablePath(_text(name), permissions.mode).with_group_access()


def _target(root: Path, key: str) -> str:
    return os.path.relpath(os.path.realpath(root / key), root)


def _text(name: str) -> str:
    """Return a name that can be sent, although a path need not be UTF-8."""
    return name.encode(errors="replace").decode()
