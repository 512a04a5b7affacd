"""Single files of ``run`` and ``render``: their replacement, locks, errors and modes."""

import contextlib
import errno
import functools
import os
import stat
from collections.abc import Callable, Iterator
from pathlib import Path

from kvstore.file_advice import this_user
from kvstore.shared.runtime.portable import is_posix
from kvstore.tools.programs.feed import DiskFull, Rejected, log
from kvstore.tools.programs.file_tree import open_tree, set_permissions
from kvstore.tools.programs.permissions import DiskFile, Permissions, secret_mode
from kvstore.util.private_keys import contains_private_key
from kvstore.util.quoting import command


@contextlib.contextmanager
def file_errors(path: Path) -> Iterator[None]:
    """Convert an ``OSError`` to a rejection that names the file."""
    try:
        yield
    except OSError as error:
        fix = ""
        if error.errno == errno.EROFS:
            fix = "; choose a writable folder, or mount a volume there"
        elif error.errno == errno.EACCES:
            fix = f"; {this_user()} must be able to read the file and write to its folder"
        elif error.errno == errno.EBUSY:
            fix = "; mount its folder instead of the file"
        elif error.errno == errno.ENOSPC:
            fix = "; the volume is out of bytes (df -h) or inodes (df -i)"
        kind = DiskFull if error.errno in (errno.ENOSPC, errno.EDQUOT) else Rejected
        raise kind(f"cannot update {path}: {error.strerror}{fix}") from error


def hidden_sibling(path: Path, purpose: str) -> Path:
    """Return the path of a hidden file that keeps state beside a file."""
    return path.parent / f".{path.name}.kvstore-{purpose}"


def read_file(path: Path) -> DiskFile | None:
    """Return a regular file, or None if the path is a link, anything else or missing."""
    with (
        contextlib.suppress(FileNotFoundError, NotADirectoryError),
        open_tree(path.parent.resolve()) as tree,
    ):
        return tree.read(path.name)
    return None


def write_file(path: Path, file: DiskFile) -> None:
    """Replace a file atomically, with the given permissions as far as this user can set them."""
    with open_tree(path.parent.resolve()) as tree:
        tree.replace(path.name, file)


def replace_file(
    path: Path,
    content: bytes,
    *,
    is_private: bool,
    has_secret: bool = False,
    before_replace: Callable[[Path], None] | None = None,
) -> None:
    """Replace a file, so that readers and a crash see either all of the old or the new content.

    Args:
        path: The file to replace or create.
        content: The new content.
        is_private: Make a new file readable only by its owner. A private key does that too.
        has_secret: Whether a policy masks part of the content, which restricts an existing file.
            Otherwise, that keeps its mode.
        before_replace: Called with the complete temporary file. If it raises, nothing changes.

    Raises:
        Rejected: The file cannot be written.
    """
    with file_errors(path), open_tree(path.parent.resolve()) as tree:
        tree.remove_abandoned("")
        old = tree.read(path.name)
        permissions = tree.new_file_permissions("") if old is None else old.permissions
        file = DiskFile(content, permissions)
        if old is None and (is_private or has_secret or contains_private_key(content)):
            file = file.private_copy()
        elif has_secret:
            file = DiskFile(content, _restricted(permissions))
        tree.replace(
            path.name,
            file,
            suffix=path.suffix,  # Some checkers require it.
            needs_owner=True,
            before_replace=before_replace,
        )
    if old is not None and old.mode != file.mode:
        _log_restricted(path, file.mode)
    log_kept_mode(path, file)


def restrict_file(path: Path, file: DiskFile) -> None:
    """Restrict the mode of a file whose content has become secret, without replacing it."""
    permissions = _restricted(file.permissions)
    if permissions != file.permissions:
        with open_tree(path.parent.resolve()) as tree:
            tree.change_mode(path.name, file, permissions.mode)
        _log_restricted(path, permissions.mode)


def _restricted(permissions: Permissions) -> Permissions:
    # Windows has no such modes.
    mode = secret_mode(permissions.mode, is_chosen=True) if is_posix() else permissions.mode
    return permissions.with_mode(mode)


def _log_restricted(path: Path, mode: int) -> None:
    name = command(str(path))
    log(
        f"{path} has a secret, so its mode is now {mode:o}; if the program reads it as another "
        f"user, run: chgrp GROUP {name} && chmod 640 {name}"
    )


def log_kept_mode(path: Path, file: DiskFile) -> None:
    """Say once that a private key was written to an existing file that all users can read."""
    if is_posix() and file.mode & stat.S_IROTH and contains_private_key(file.content):
        _log_kept_mode(path, file.mode)


@functools.lru_cache(maxsize=4096)
def _log_kept_mode(path: Path, mode: int) -> None:
    log(
        f"{path} has a private key, and keeps its mode {mode:o}, so all users can read it; "
        "a secret policy makes it private"
    )


def private_to_owner(path: Path) -> Permissions:
    """Return permissions for the owner of a path, whom a job as root must not lock out."""
    status = path.stat()
    return Permissions(0o600, status.st_uid, status.st_gid)


@contextlib.contextmanager
def open_lock(path: Path, permissions: Permissions) -> Iterator[int]:
    """Provide the descriptor of a lock file, which gets these permissions if it is new."""
    with open_tree(path.parent.resolve()) as tree, contextlib.ExitStack() as stack:
        try:
            lock = stack.enter_context(tree.open(path.name, os.O_RDWR | os.O_CREAT | os.O_EXCL))
            set_permissions(lock, permissions)
        except FileExistsError:
            lock = stack.enter_context(tree.open(path.name, os.O_RDWR))
        yield lock
