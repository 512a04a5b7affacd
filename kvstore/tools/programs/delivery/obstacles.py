"""The things in a folder that a key must not replace. They reject only a new or changed key.

A package upgrade can replace a delivered file with a script, a link or a folder. If the key is
unchanged, nobody has asked to replace that, so it stays, and the program still starts.
"""

import os
from pathlib import Path

from kvstore.client.models import quote_key
from kvstore.tools.programs.delivery.manifest import digest_of
from kvstore.tools.programs.delivery.names import folders_of
from kvstore.tools.programs.delivery.plan import FolderState
from kvstore.tools.programs.delivery.planner import Planner
from kvstore.tools.programs.delivery.version import File, Files
from kvstore.tools.programs.feed import Rejected
from kvstore.tools.programs.file_tree import is_real
from kvstore.tools.programs.files import file_errors
from kvstore.tools.programs.permissions import EXECUTABLE


def blocked_files(state: FolderState, files: Files) -> dict[str, str]:
    """Return the files of unchanged keys that cannot be written, each with its obstacle.

    Raises:
        Rejected: An obstacle is in the way of a new or changed key.
    """
    removals = Planner(state, files).retirement().removals
    removable = {state.root / name for name in (*removals, *state.manifest.folders)}
    blocked = {}
    for name, file in files.items():
        with file_errors(state.root / name):
            obstacle, advice = _obstacle(state, name, file, removable)
        if not obstacle:
            continue
        entry = state.manifest.files.get(name)
        if state.only or entry is None or not entry.has_had_key(digest_of(file.content)):
            raise Rejected(obstacle + advice)
        blocked[name] = obstacle
    return blocked


def _obstacle(state: FolderState, name: str, file: File, removable: set[Path]) -> tuple[str, str]:
    """Return what is in the way of a file and the rest of the error, or two empty strings."""
    path = state.root / name
    if (old := state.files.get(name)) is not None:
        if old.mode & EXECUTABLE and not state.only and old.content != file.content:
            return f"{path} is executable", (
                ", so a key must not replace it; rename the key, or remove the file's execute "
                "permission"
            )
        return "", ""
    fix = "; name a file with --file" if state.only else "; remove it, or rename the key"
    if not state.only and state.root not in Path(os.path.realpath(path)).parents:
        key = quote_key(os.fsencode(name))
        return f"key {key} leads out of {state.root} through a link", "; remove the link or the key"
    if not is_real(path):
        return f"a link has appeared in the path {path}", "; remove it"
    for folder in (state.root / each for each in folders_of(name)):
        if os.path.lexists(folder) and not folder.is_dir() and folder not in removable:
            return f"{folder} is not a folder", fix
    if os.path.lexists(path) and not (path in removable and removable.issuperset(path.rglob("*"))):
        return f"{path} is not a regular file", fix
    return "", ""
