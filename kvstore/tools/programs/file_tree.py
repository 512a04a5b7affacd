"""The file operations of ``run`` and ``render``, which follow no link below their folder.

Root may work in a folder that another user can change at any moment. So each path is opened one
part at a time, and permissions are read and set only through descriptors.
"""

import errno
import os
import re
import stat
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from posixpath import join
from typing import Final

from kvstore import atomic_file
from kvstore.shared.runtime.portable import is_posix, set_mode
from kvstore.tools.programs.feed import Rejected
from kvstore.tools.programs.permissions import ACL_ENTRY, ACL_HEADER_BYTES, DiskFile, Permissions

ABANDONED_SECONDS: Final = 24 * 3600
"""The age at which a temporary file of an unknown process is no longer in use."""
ACL_ATTRIBUTE: Final = "system.posix_acl_access"

_TEMPORARY: Final = re.compile(r"\.kvstore-[0-9a-f]{12}(\.[^.]*)?")
# Opening a pipe that has no writer would block.
_NO_LINK: Final = getattr(os, "O_NOFOLLOW", 0) | getattr(os, "O_NONBLOCK", 0)
_MISSING: Final = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENAMETOOLONG})
_ACL_MODE_TAGS: Final = frozenset({0x01, 0x10, 0x20})
"""The entries for the owner, the mask and other users, which ``chmod`` sets. See acl(5)."""


class FileTree:
    """An open folder. Names are relative to it, and the empty name is the folder itself.

    Args:
        root: The folder's real path.
        descriptor: The open folder, or None on Windows, which cannot open one.
    """

    def __init__(self, root: Path, descriptor: int | None) -> None:
        self.root = root
        self._descriptor = descriptor

    @contextmanager
    def _entry(self, name: str) -> Iterator[tuple[str, int | None]]:
        """Provide the ``path`` and ``dir_fd`` arguments that reach a name."""
        if (parent := self._descriptor) is None:
            if not is_real(self.root / name):
                raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))
            yield str(self.root / name), None
            return
        *folders, last = name.split("/")
        with ExitStack() as stack:
            for folder in folders:
                parent = _open_folder(folder, parent)
                stack.callback(os.close, parent)
            yield last or ".", parent

    @contextmanager
    def open(self, name: str, flags: int = os.O_RDONLY) -> Iterator[int]:
        """Provide the descriptor of a file or folder. A new file is private."""
        flags |= _NO_LINK | getattr(os, "O_BINARY", 0)
        with self._entry(name) as (path, parent):
            descriptor = os.open(path, flags, 0o600, dir_fd=parent)
        try:
            yield descriptor
        finally:
            os.close(descriptor)

    def status(self, name: str) -> os.stat_result | None:
        """Return the status of a name, or None if it is missing or lies behind a link."""
        try:
            with self._entry(name) as (path, parent):
                return os.lstat(path, dir_fd=parent)
        except OSError as error:
            if error.errno in _MISSING:
                return None
            raise

    def read(self, name: str) -> DiskFile | None:
        """Return a regular file, or None if the name is anything else.

        Raises:
            PermissionError: The file is unreadable.
        """
        status = self.status(name)
        if status is None or not stat.S_ISREG(status.st_mode):
            return None
        with self.open(name) as descriptor:
            return _read(descriptor)

    def folder(self, name: str) -> Permissions | None:
        """Return the permissions of a folder, or None if the name is anything else."""
        status = self.status(name)
        if status is None or not stat.S_ISDIR(status.st_mode):
            return None
        with suppress(OSError), self.open(name) as descriptor:
            return _permissions_of(descriptor)
        return Permissions(stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid)

    def file_permissions(self, name: str) -> Permissions | None:
        """Return the permissions of a regular file, or None if the name is anything else."""
        status = self.status(name)
        if status is None or not stat.S_ISREG(status.st_mode):
            return None
        with self.open(name) as descriptor:
            return _permissions_of(descriptor)

    def check_replaceable(self, name: str, suffix: str) -> None:
        """Raise ``OSError`` if an existing file is immutable, or is a mount point."""
        if self._descriptor is None:
            return
        try:
            with self.open(name, os.O_WRONLY):
                pass
        except OSError as error:
            if error.errno in (errno.EPERM, errno.EROFS):  # A file's own mode prevents nothing.
                raise
        with self._entry(name) as (path, parent):
            link = atomic_file.temporary_name(suffix)
            try:
                os.link(path, link, src_dir_fd=parent, dst_dir_fd=parent, follow_symlinks=False)
            except OSError as error:
                if error.errno == errno.EXDEV:  # Other errors mean that links are not allowed.
                    raise OSError(errno.EBUSY, os.strerror(errno.EBUSY)) from error
            else:
                os.unlink(link, dir_fd=parent)

    def names(self, folder: str) -> list[str]:
        """List a folder."""
        if self._descriptor is None:
            return os.listdir(self.root / folder)
        with self.open(folder) as descriptor:
            return os.listdir(descriptor)

    def new_file_permissions(self, folder: str, suffix: str = "") -> Permissions:
        """Return those of a new file, which depend on the umask and the folder's default ACL."""
        sampled: list[Permissions] = []

        def sample(descriptor: int) -> None:
            sampled.append(_permissions_of(descriptor))

        with self._entry(join(folder, "")) as (path, parent):
            temporary = atomic_file.write_temporary(
                Path(path),
                b"",
                mode=0o666,
                suffix=suffix,
                set_attributes=sample,
                dir_fd=parent,
                sync=False,
            )
            os.unlink(temporary, dir_fd=parent)
        return sampled[0]

    @contextmanager
    def prepare(
        self, name: str, file: DiskFile, *, folder: str, suffix: str, needs_owner: bool
    ) -> Iterator[str]:
        """Provide a complete temporary file in a folder, and remove it unless it was renamed.

        Raises:
            Rejected: The file cannot get its owner and group, although it ``needs_owner``.
        """
        owned = self.root / name if needs_owner else None
        assign = partial(set_permissions, permissions=file.permissions, must_own=owned)
        with self._entry(join(folder, "")) as (path, parent):
            written = atomic_file.write_temporary(
                Path(path), file.content, suffix=suffix, set_attributes=assign, dir_fd=parent
            )
        temporary = join(folder, written.name)
        try:
            yield temporary
        finally:
            with suppress(OSError):
                self.remove(temporary)

    def replace(
        self,
        name: str,
        file: DiskFile,
        *,
        suffix: str = "",
        needs_owner: bool = False,
        before_replace: Callable[[Path], None] | None = None,
    ) -> None:
        """Replace or create one file atomically and durably."""

        def announce(temporary: Path) -> None:
            if before_replace is not None:
                before_replace((self.root / name).with_name(temporary.name))

        owned = self.root / name if needs_owner else None
        assign = partial(set_permissions, permissions=file.permissions, must_own=owned)
        with self._entry(name) as (path, parent):
            atomic_file.replace_file(
                Path(path),
                file.content,
                suffix=suffix,
                set_attributes=assign,
                before_replace=announce,
                dir_fd=parent,
            )

    def create(self, name: str, file: DiskFile) -> None:
        """Create a file that need not survive a crash."""
        with self.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL) as descriptor:
            with open(descriptor, "wb", closefd=False) as stream:
                stream.write(file.content)
            set_permissions(descriptor, file.permissions)

    def change_mode(self, name: str, expected: DiskFile, mode: int) -> None:
        """Change the mode of a file, or raise ``Rejected`` if another one has taken its place."""
        with self.open(name) as descriptor:
            if _read(descriptor).content != expected.content:
                raise Rejected(f"{self.root / name} changed during the update; try again")
            set_mode(descriptor, mode)

    def rename(self, source: str, target: str) -> None:
        """Rename a file or folder, replacing the target."""
        with self._entry(source) as (old, old_parent), self._entry(target) as (new, new_parent):
            os.replace(old, new, src_dir_fd=old_parent, dst_dir_fd=new_parent)

    def remove(self, name: str) -> None:
        """Remove a file, if it exists."""
        with suppress(FileNotFoundError), self._entry(name) as (path, parent):
            os.unlink(path, dir_fd=parent)

    def link(self, name: str, target: Path) -> None:
        """Create a symbolic link."""
        with self._entry(name) as (path, parent):
            os.symlink(target, path, dir_fd=parent)

    def make_folder(self, name: str) -> None:
        """Create a folder."""
        with self._entry(name) as (path, parent):
            os.mkdir(path, dir_fd=parent)

    def remove_if_empty(self, folder: str) -> None:
        """Remove a folder, unless it has entries or is none."""
        with suppress(OSError), self._entry(folder) as (path, parent):
            os.rmdir(path, dir_fd=parent)

    def sync(self, folder: str) -> None:
        """Make the renames in a folder durable."""
        with self._entry(join(folder, "")) as (path, parent):
            atomic_file.sync_directory(Path(path), parent)

    def remove_abandoned(self, folder: str, unused_suffix: str = "") -> None:
        """Remove old temporary files, and all with a suffix that no live process is using."""
        now = time.time()  # noqa: TID251  # compared with modification times
        temporaries = []
        with suppress(OSError):
            temporaries = [each for each in self.names(folder) if _TEMPORARY.fullmatch(each)]
        for name in (join(folder, each) for each in temporaries):
            with suppress(OSError):
                status = self.status(name)
                is_old = status is not None and now - status.st_mtime > ABANDONED_SECONDS
                if is_old or (unused_suffix and name.endswith(unused_suffix)):
                    self.remove_if_empty(name)
                    self.remove(name)


@contextmanager
def open_tree(root: Path) -> Iterator[FileTree]:
    """Open a folder by its real path."""
    if not hasattr(os, "O_DIRECTORY"):
        yield FileTree(root, None)
        return
    descriptor = _open_folder(str(root), None)
    try:
        yield FileTree(root, descriptor)
    finally:
        os.close(descriptor)


def is_real(path: Path) -> bool:
    """Return whether an absolute path has no links."""
    return Path(os.path.realpath(path)) == path


def set_permissions(
    descriptor: int, permissions: Permissions, must_own: Path | None = None
) -> None:
    """Give an open file its permissions. If its group cannot be set, that group gains no access.

    Raises:
        Rejected: The owner or the group cannot be set, and ``must_own`` names the file.
    """
    if not is_posix():
        return
    mode, uid, gid = permissions.mode, permissions.uid, permissions.gid
    if not _try_chown(descriptor, uid, gid):
        if must_own is not None:
            raise Rejected(
                f"cannot keep the owner {uid}:{gid} of {must_own}; "
                "run as that user and group, or change the file's owner"
            )
        mode &= 0o777
        if not _try_chown(descriptor, -1, gid):
            common = mode & (mode >> 3) & stat.S_IRWXO
            mode = (mode & stat.S_IRWXU) | (common << 3) | common
    if sys.platform == "linux" and _acl_of(descriptor) != permissions.acl:
        try:
            if permissions.acl:
                os.setxattr(descriptor, ACL_ATTRIBUTE, permissions.acl)
            else:
                os.removexattr(descriptor, ACL_ATTRIBUTE)
        except OSError:
            mode &= ~stat.S_IRWXG  # These bits would apply to other users than intended.
    try:
        set_mode(descriptor, mode)
    except OSError:
        # Some file systems have fixed modes. A new file was created as private as they allow.
        if mode not in (0o600, stat.S_IMODE(os.fstat(descriptor).st_mode)):
            raise


def _try_chown(descriptor: int, uid: int, gid: int) -> bool:
    status = os.fstat(descriptor)
    try:
        if (status.st_uid, status.st_gid) != (uid, gid):
            os.fchown(descriptor, uid, gid)
    except OSError as error:
        # An ID that a user namespace does not map is invalid.
        if error.errno not in (errno.EPERM, errno.EACCES, errno.EINVAL, errno.ENOTSUP):
            raise
        return False
    return True


def _open_folder(path: str, parent: int | None) -> int:
    # O_PATH needs no permission to list the folder.
    return os.open(path, getattr(os, "O_PATH", 0) | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)


def _read(descriptor: int) -> DiskFile:
    if not stat.S_ISREG(os.fstat(descriptor).st_mode):
        raise OSError(errno.EINVAL, "it is no longer a regular file")
    with open(descriptor, "rb", closefd=False) as stream:
        return DiskFile(stream.read(), _permissions_of(descriptor))


def _permissions_of(descriptor: int) -> Permissions:
    status = os.fstat(descriptor)
    mode = stat.S_IMODE(status.st_mode)
    return Permissions(mode, status.st_uid, status.st_gid, _acl_of(descriptor))


def _acl_of(descriptor: int) -> bytes:
    """Return a file's ACL in a form that grants nothing until the mode is set."""
    acl = b""
    if sys.platform == "linux":
        with suppress(OSError):
            acl = os.getxattr(descriptor, ACL_ATTRIBUTE)
    return acl[:ACL_HEADER_BYTES] + b"".join(
        ACL_ENTRY.pack(tag, 0 if tag in _ACL_MODE_TAGS else access, subject)
        for tag, access, subject in ACL_ENTRY.iter_unpack(acl[ACL_HEADER_BYTES:])
    )
