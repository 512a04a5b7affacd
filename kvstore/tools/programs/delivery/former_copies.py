"""Moves the copies that versions up to 0.11.0 left in subfolders, where a program may load them."""

import contextlib
import errno
import re
import stat
from collections.abc import Iterator
from posixpath import dirname, join
from typing import Final

from kvstore.tools.programs.delivery.manifest import digest_of
from kvstore.tools.programs.delivery.names import edited_name, manifest_name, original_name
from kvstore.tools.programs.delivery.plan import FolderState
from kvstore.tools.programs.file_tree import FileTree

_COPY: Final = re.compile(r"\.(.+)\.kvstore-(original|edited)", re.DOTALL)


def move_former_copies(tree: FileTree, state: FolderState) -> tuple[bool, dict[str, str]]:
    """Move them to the top of the folder.

    Returns:
        Whether any has moved, and a warning for each path that cannot be moved.
    """
    has_moved, warnings = False, {}
    for source, target in list(_former_copies(tree, state)):
        try:
            _move(tree, source, target)
            has_moved = True
        except OSError as error:
            warnings[source] = (
                f"cannot move {tree.root / source}, which the program may load: {error.strerror}; "
                f"move it to {tree.root / target}"
            )
    return has_moved, warnings


def _former_copies(tree: FileTree, state: FolderState) -> Iterator[tuple[str, str]]:
    for folder in sorted(state.folders.keys() - {""}):
        with contextlib.suppress(OSError):
            entries = set(tree.names(folder))
            for match in filter(None, map(_COPY.fullmatch, sorted(entries))):
                source, name = join(folder, match[0]), join(folder, match[1])
                # Another `run` may have this subfolder as its --dir, or this file as its --file.
                has_other_owner = entries & {manifest_name(""), manifest_name(match[1])}
                status = tree.status(source)
                is_file = status is not None and stat.S_ISREG(status.st_mode)
                if is_file and (name in state.manifest.files or not has_other_owner):
                    yield source, (original_name if match[2] == "original" else edited_name)(name)


def _move(tree: FileTree, source: str, target: str) -> None:
    if (earlier := tree.read(target)) is not None:
        # After a downgrade, there can be two. The one in the subfolder is the later.
        tree.rename(target, f"{target}-{digest_of(earlier.content)[:8]}")
    try:
        tree.rename(source, target)
    except OSError as error:
        # The subfolder may be another volume.
        if error.errno != errno.EXDEV or (copy := tree.read(source)) is None:
            raise
        tree.replace(target, copy)
        tree.remove(source)
    tree.sync("")
    tree.sync(dirname(source))
