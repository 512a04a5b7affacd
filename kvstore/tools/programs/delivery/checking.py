"""``run --check``: the program's own checker, on staged files or in place."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from kvstore.shared.runtime.portable import try_lock
from kvstore.tools.programs.delivery.folder import Files, Folder
from kvstore.tools.programs.delivery.names import folders_of
from kvstore.tools.programs.feed import Rejected
from kvstore.tools.programs.files import file_errors

STAGE_PREFIX: Final = ".kvstore-stage-"
USER_FILE_BYTES_MAX: Final = 1 << 20
"""A larger file of the user is data, and is not searched for includes."""


@contextlib.contextmanager
def checked_path(folder: Folder, files: Files, *, is_in_place: bool) -> Iterator[Path]:
    """Provide the path at which to check a version. Files that pass in place stay installed.

    Raises:
        Rejected: The block raised it. The folder has its previous files.
    """
    files = folder.locate(files)
    if not is_in_place:
        with file_errors(folder.root / folder.only), _staged(folder, files) as staged:
            yield staged / folder.only
        return
    previous = folder.installed()
    folder.install(files)
    try:
        yield folder.root / folder.only
    except Rejected:
        folder.install(previous)
        raise


@contextlib.contextmanager
def _staged(folder: Folder, files: Files) -> Iterator[Path]:
    """Provide a private folder that looks as the real one will, so that includes resolve."""
    contents = folder.retired(files) | {name: file.content for name, file in files.items()}
    subfolders = {each for name in contents for each in folders_of(name)} - files.keys()
    with _temporary_folder(folder.root) as temporary, _locked(Path(temporary)):
        staged = Path(temporary)
        _remove_abandoned_stages(staged.parent)
        for name, content in contents.items():
            if content is not None:
                (staged / name).parent.mkdir(parents=True, exist_ok=True)
                (staged / name).write_bytes(_redirected(content, folder, staged))
        # A link between two subfolders, such as nginx's sites-enabled, must lead to the new file.
        pending = [folder.root]
        for source in pending:
            for path in source.iterdir():
                name = path.relative_to(folder.root).as_posix()
                if name in contents or path.name.startswith(".kvstore-"):
                    continue
                if path.is_symlink():
                    (staged / name).symlink_to(_moved(path, folder.root, staged))
                elif name in subfolders or (not folder.only and _has_links(path)):
                    (staged / name).mkdir(exist_ok=True)
                    pending.append(path)
                else:
                    _stage_user_file(name, folder, staged)
        yield staged


def _redirected(content: bytes, folder: Folder, staged: Path) -> bytes:
    """Make the absolute paths in text files lead to the stage instead of the real folder.

    Debian's nginx.conf includes /etc/nginx/conf.d/*.conf. Its check would otherwise read the
    current files, so it would accept a bad change, and then reject the fix.
    """
    if folder.only or b"\0" in content or not folder.root.name:
        return content
    paths = sorted({bytes(folder.root), bytes(folder.alias)}, key=len, reverse=True)
    pattern = rb"(?<![\w./-])(?:%b)(?=[/\s\"';,]|\Z)" % b"|".join(map(re.escape, paths))
    return bytes(staged).join(re.split(pattern, content))


def _stage_user_file(name: str, folder: Folder, staged: Path) -> None:
    """Link to a file or folder that has no key, or copy a file that may include one that has."""
    path, content = folder.root / name, b""
    with contextlib.suppress(OSError):
        if not folder.only and path.is_file() and path.stat().st_size <= USER_FILE_BYTES_MAX:
            content = path.read_bytes()
    redirected = _redirected(content, folder, staged)
    if redirected == content or os.access(path, os.X_OK):
        (staged / name).symlink_to(path)
    else:
        (staged / name).write_bytes(redirected)


def _has_links(path: Path) -> bool:
    with contextlib.suppress(OSError), os.scandir(path) as entries:
        return any(entry.is_symlink() for entry in entries)
    return False


def _moved(link: Path, root: Path, staged: Path) -> Path:
    """Return the target that a link has in the staged folder."""
    target = Path(os.path.realpath(link))
    return staged / target.relative_to(root) if target.is_relative_to(root) else target


def _temporary_folder(root: Path) -> tempfile.TemporaryDirectory[str]:
    """Prefer a sibling, in which ``../`` works and which a watching program does not see."""
    for parent in (root.parent, None):
        with contextlib.suppress(OSError):
            return tempfile.TemporaryDirectory(prefix=STAGE_PREFIX, dir=parent)
    return tempfile.TemporaryDirectory(prefix=STAGE_PREFIX, dir=root)


@contextlib.contextmanager
def _locked(stage: Path) -> Iterator[bool]:
    """Try to mark a stage as in use for the block, and provide whether that succeeded."""
    with contextlib.ExitStack() as stack:
        is_locked = False
        with contextlib.suppress(OSError):  # Not every system can lock a folder.
            descriptor = os.open(stage, os.O_RDONLY)
            stack.callback(os.close, descriptor)
            is_locked = try_lock(descriptor)
        yield is_locked


def _remove_abandoned_stages(parent: Path) -> None:
    """Remove the stages of killed processes, which may hold secrets."""
    for stage in parent.glob(f"{STAGE_PREFIX}*"):
        with contextlib.suppress(OSError):
            if not any(stage.iterdir()):
                continue  # Its process may be about to lock it.
            with _locked(stage) as is_abandoned:
                if is_abandoned:
                    shutil.rmtree(stage)
