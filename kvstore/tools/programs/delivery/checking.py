"""``run --check``: the program's own checker, on staged files or in place."""

import contextlib
import os
import re
import shutil
import stat
import tempfile
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Final

from kvstore.shared.runtime.portable import is_posix, try_lock
from kvstore.tools.programs.delivery.folder import Files, Folder
from kvstore.tools.programs.delivery.names import folders_of
from kvstore.tools.programs.feed import Rejected
from kvstore.tools.programs.file_tree import FileTree, open_tree, set_permissions
from kvstore.tools.programs.files import file_errors
from kvstore.tools.programs.permissions import EXECUTABLE, DiskFile, Permissions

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
    if is_in_place:
        with folder.on_trial(files):
            yield folder.root / folder.only
    else:
        with file_errors(folder.root / folder.only), _staged(folder, files) as staged:
            yield staged / folder.only


@contextlib.contextmanager
def _staged(folder: Folder, files: Files) -> Iterator[Path]:
    """Provide a folder with the files and the permissions that the real one will have."""
    state, plan = folder.preview(files)
    existing = {name: state.files[name] for name in files if name in state.files}
    contents = existing | plan.modes | plan.writes
    with _temporary_folder(folder.root) as temporary, _locked(Path(temporary)):
        staged = Path(os.path.realpath(temporary))
        _remove_abandoned_stages(staged.parent)
        with open_tree(staged) as stage, open_tree(folder.root) as live:
            if stage.names(""):
                raise Rejected(f"another process has replaced {staged}; try again")
            subfolders = _fill(stage, live, folder, contents, plan.removals)
            # The stage opens last, so nobody else can change it while it is filled.
            for name in sorted(subfolders, reverse=True):
                _open_like(stage, name, live.folder(name) or plan.new_folders.get(name))
            if not _bypasses_private_folder(staged, folder.root):
                _open_like(stage, "", state.folders[""])
        yield staged


def _fill(
    stage: FileTree,
    live: FileTree,
    folder: Folder,
    contents: Mapping[str, DiskFile],
    removals: Collection[str],
) -> set[str]:
    """Stage the new files and the user's, so that includes resolve, and return the subfolders."""
    planned = {*contents, *removals}
    subfolders = {
        *folders_of(name) for name in planned if contents.keys().isdisjoint(folders_of(name))
    }
    for name in sorted(subfolders):
        stage.make_folder(name)
    for name, file in contents.items():
        content = _redirected(file.content, folder, stage.root)
        stage.create(name, DiskFile(content, file.permissions.with_mode(file.mode & 0o777)))
    # A link between two subfolders, such as nginx's sites-enabled, must lead to the new file.
    pending = [""]
    for source in pending:
        for path in (folder.root / source / each for each in live.names(source)):
            name = path.relative_to(folder.root).as_posix()
            if name in planned or path.name.startswith(".kvstore-"):
                continue
            if path.is_symlink():
                stage.link(name, _moved(path, folder.root, stage.root))
            elif name in subfolders:
                pending.append(name)
            elif not folder.only and _has_links(path):
                stage.make_folder(name)
                subfolders.add(name)
                pending.append(name)
            else:
                _stage_user_file(stage, live, folder, name)
    return subfolders


def _open_like(stage: FileTree, name: str, live: Permissions | None) -> None:
    """Give a staged folder the readers of the live one. Only its owner can write it."""
    if live is not None and is_posix():
        with stage.open(name) as descriptor:
            set_permissions(descriptor, live.with_mode(live.mode & 0o055 | stat.S_IRWXU))


def _bypasses_private_folder(staged: Path, root: Path) -> bool:
    """Return whether a folder above the live one keeps out users who could reach the stage."""
    bypassed = set(root.parents).difference(staged.parents)
    return any(each.stat().st_mode & 0o011 != 0o011 for each in bypassed)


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


def _stage_user_file(stage: FileTree, live: FileTree, folder: Folder, name: str) -> None:
    """Link to a file or folder that has no key, or copy a file that may include one that has."""
    path, file = folder.root / name, None
    with contextlib.suppress(OSError):
        if not folder.only and path.stat().st_size <= USER_FILE_BYTES_MAX:
            file = live.read(name)
    if file is not None and not file.mode & EXECUTABLE:
        redirected = _redirected(file.content, folder, stage.root)
        if redirected != file.content:
            stage.create(name, DiskFile(redirected, file.permissions))
            return
    stage.link(name, path)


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
