"""Atomic, durable file replacement.

The client wheel includes this module but not ``wal``, so it cannot use ``wal.durability``.
"""

import errno
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final
lazy import fcntl

_UNSUPPORTED: Final = frozenset({errno.ENOTSUP, errno.ENOTTY, errno.EINVAL})


def replace_file(
    path: Path,
    content: bytes,
    *,
    mode: int = 0o600,
    suffix: str = "",
    set_attributes: Callable[[int], None] | None = None,
    before_replace: Callable[[Path], None] | None = None,
    dir_fd: int | None = None,
    sync: bool = True,
) -> None:
    """Replace or create a file, so that readers and a crash see all of the old or the new content.

    Args:
        path: The file. A symbolic link is replaced, not followed.
        content: The new content.
        mode: The new file's permissions, before the umask.
        suffix: The suffix of the hidden temporary file.
        set_attributes: Called with the temporary file's descriptor, to set its owner or mode.
        before_replace: Called with the complete temporary file. If it raises, nothing changes.
        dir_fd: The open directory that contains ``path``.
        sync: Whether the result must survive a power failure.

    Raises:
        OSError: The file cannot be written.
    """
    temporary = write_temporary(
        path.parent,
        content,
        mode=mode,
        suffix=suffix,
        set_attributes=set_attributes,
        dir_fd=dir_fd,
        sync=sync,
    )
    with _removed_on_error(temporary, dir_fd):
        if before_replace is not None:
            before_replace(temporary)
        os.replace(temporary, path, src_dir_fd=dir_fd, dst_dir_fd=dir_fd)
    if sync:
        sync_directory(path.parent, dir_fd)


def keep_owner(path: Path, descriptor: int) -> None:
    """Give a private file's replacement to its owner, whom a job as root must not lock out.

    That user must also own the folder: in a shared one, anyone could have created the file.
    """
    if sys.platform != "win32":
        with suppress(OSError):  # The file is new, or this user is not root.
            old = path.lstat()
            if old.st_uid == path.parent.stat().st_uid:
                os.fchown(descriptor, old.st_uid, old.st_gid)


def write_temporary(
    folder: Path,
    content: bytes,
    *,
    mode: int = 0o600,
    suffix: str = "",
    set_attributes: Callable[[int], None] | None = None,
    dir_fd: int | None = None,
    sync: bool = True,
) -> Path:
    """Write the hidden file that ``replace_file`` would rename, and return its path."""
    temporary = folder / temporary_name(suffix)

    def create(name: str, flags: int) -> int:
        return os.open(name, flags, mode, dir_fd=dir_fd)

    with _removed_on_error(temporary, dir_fd), open(temporary, "xb", opener=create) as file:
        file.write(content)
        file.flush()
        if set_attributes is not None:
            set_attributes(file.fileno())
        if sync:
            _sync(file.fileno())
    return temporary


def temporary_name(suffix: str = "") -> str:
    """Return a new name for a hidden temporary file."""
    return f".kvstore-{os.urandom(6).hex()}{suffix}"


@contextmanager
def _removed_on_error(temporary: Path, dir_fd: int | None) -> Iterator[None]:
    try:
        yield
    except BaseException:
        with suppress(OSError):
            os.unlink(temporary, dir_fd=dir_fd)
        raise


def sync_directory(path: Path, dir_fd: int | None = None) -> None:
    """Make the renames in a directory durable, where the system can."""
    if not hasattr(os, "O_DIRECTORY"):  # Windows cannot sync a directory.
        return
    try:
        directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY, dir_fd=dir_fd)
        try:
            _sync(directory)
        finally:
            os.close(directory)
    except OSError as error:
        # A directory may be writable but unreadable, and some file systems cannot sync one.
        if error.errno not in {errno.EACCES, *_UNSUPPORTED}:
            raise


def _sync(descriptor: int) -> None:
    """Sync an open file. On macOS, only F_FULLFSYNC flushes the drive's cache."""
    if sys.platform == "darwin":
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
            return
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise
    os.fsync(descriptor)  # noqa: TID251  # see the module's docstring
