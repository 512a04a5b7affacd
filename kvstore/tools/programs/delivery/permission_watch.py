"""Notices changes to the permissions of delivered files, at a cost that does not grow with them."""

import contextlib
import os
import sys
from collections.abc import Iterable, Sequence
from itertools import chain, cycle, islice
from pathlib import Path
from typing import Final, NamedTuple

from kvstore.tools.programs.file_tree import ACL_ATTRIBUTE

PATHS_PER_POLL: Final = 150


class _Stamp(NamedTuple):
    """The identity and permissions of a path. Its times would also change with its content."""

    inode: int
    mode: int
    uid: int
    gid: int
    acl: bytes


class PermissionWatch:
    """Compares some paths with their state at its creation, a few at a time.

    It only triggers another read of the permissions, so unlike ``FileTree`` it may follow links.
    """

    def __init__(self, root: Path, names: Sequence[str]) -> None:
        self._root = root
        self._stamps = {name: self._stamp(name) for name in names}
        self._rotation = cycle(self._stamps)

    def poll(self, urgent: Iterable[str] = ()) -> bool:
        """Check the urgent paths and the next few others, and return whether one has changed."""
        names = chain(
            (name for name in urgent if name in self._stamps),
            islice(self._rotation, min(len(self._stamps), PATHS_PER_POLL)),
        )
        return any(self._stamp(name) != self._stamps[name] for name in names)

    def _stamp(self, name: str) -> _Stamp | None:
        path, acl = f"{self._root}/{name}", b""
        try:
            status = os.lstat(path)
        except OSError:
            return None
        if sys.platform == "linux":
            with contextlib.suppress(OSError):
                acl = os.getxattr(path, ACL_ATTRIBUTE, follow_symlinks=False)
        return _Stamp(status.st_ino, status.st_mode, status.st_uid, status.st_gid, acl)
