"""Keeps the hidden files of ``run`` out of Git.

The copy of an ignored ``.env`` matches none of the user's rules. Their ``.gitignore`` is theirs, so
the patterns go to ``info/exclude``, which is local to one clone. See gitignore(5).
"""

import os
from pathlib import Path
from typing import Final

from kvstore.tools.programs.file_tree import open_tree
from kvstore.tools.programs.files import read_file
from kvstore.tools.programs.permissions import DiskFile

PATTERNS: Final = (
    b".*.kvstore-*",
    b".kvstore-cache-*",
    b".kvstore-files",
    b".kvstore-lock",
    b".kvstore-stage-*",
    b".kvstore-of-*",
    b".kvstore-" + b"[0-9a-f]" * 12 + b"*",
)
_EXCLUDE: Final = "info/exclude"


def exclude_hidden_files(folder: Path) -> bool:
    """Make a repository that contains a folder ignore them, or return False if that fails."""
    markers = (each / ".git" for each in (folder, *folder.parents))
    marker = next(filter(os.path.lexists, markers), None)
    try:
        return marker is None or _add_patterns(_repository_of(marker), marker.lstat().st_uid)
    except OSError, ValueError:
        return False


def _repository_of(marker: Path) -> Path:
    """Follow the pointers of a submodule or a linked work tree. See gitrepository-layout(5)."""
    repository = marker
    if (pointer := read_file(marker)) is not None:
        repository = marker.parent / os.fsdecode(pointer.content.removeprefix(b"gitdir:").strip())
    repository = Path(os.path.realpath(repository))
    if (pointer := read_file(repository / "commondir")) is not None:
        repository /= os.fsdecode(pointer.content.strip())
    return Path(os.path.realpath(repository))


def _add_patterns(repository: Path, owner: int) -> bool:
    with open_tree(repository) as tree:
        head, old = tree.read("HEAD"), tree.read(_EXCLUDE)
        content = b"" if old is None else old.content
        missing = [each for each in PATTERNS if each not in content.splitlines()]
        if head is None or not missing:
            return True
        permissions = tree.folder("")
        is_link = old is None and tree.status(_EXCLUDE) is not None
        # A pointer must not lead root into another user's repository.
        if permissions is None or permissions.uid != owner or is_link:
            return False
        if tree.status("info") is None:
            tree.make_folder("info")
        content += b"\n".join([b"", b"# The hidden files of 'kvstore run'", *missing, b""])
        tree.replace(_EXCLUDE, DiskFile(content, (old or head).permissions))
    return True
