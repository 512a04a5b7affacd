"""File access within a folder. Reads and writes never follow a symbolic link out of it."""

import errno
import os
import stat
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple, NoReturn

from kvstore.atomic_file import replace_file
from kvstore.changes.folders.tree import SETTINGS
from kvstore.documents.file_names import printable
from kvstore.documents.planning.safeguards import SPARSE, SkippedFile, skip_reason
from kvstore.errors import ConfigError
from kvstore.shared.runtime.portable import set_mode
from kvstore.tools.gitops.work_tree import WorkTree
from kvstore.tools.programs.permissions import secret_mode

FILE_BYTES_MAX: Final = 128 * 1024 * 1024
"""Larger than any value that a store accepts."""
FOLDER_LINKS_MAX: Final = 1_000
"""The maximum number of folder links followed per read, since nested links multiply the work."""

# Opening a pipe that has no writer would block. Windows has neither flag.
_FILE: Final = os.O_RDONLY | getattr(os, "O_NOFOLLOW", 0) | getattr(os, "O_NONBLOCK", 0)
_JUNCTION: Final = 0xA0000003
"""IO_REPARSE_TAG_MOUNT_POINT: a Windows link that ``lstat`` reports as a folder."""


class _Folder(NamedTuple):
    """An open folder. Windows cannot open one, so there it has a path instead of a descriptor."""

    descriptor: int | None
    path: str = ""

    def at(self, name: str) -> str:
        """Return the path of an entry, for use with ``dir_fd=descriptor``."""
        return os.path.join(self.path, name)

    def names(self) -> list[str]:
        return os.listdir(self.path if self.descriptor is None else self.descriptor)

    def mode(self, name: str) -> int:
        return os.lstat(self.at(name), dir_fd=self.descriptor).st_mode

    def open(self, name: str, flags: int) -> int:
        return os.open(self.at(name), flags, 0o666, dir_fd=self.descriptor)

    def unlink(self, name: str) -> None:
        os.unlink(self.at(name), dir_fd=self.descriptor)

    def subfolder(self, name: str) -> _Folder:
        """Open a subfolder, failing with ENOTDIR or ELOOP if it is a file or a link."""
        if self.descriptor is not None:
            return _Folder(self.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW))
        status = os.lstat(self.at(name))
        if not stat.S_ISDIR(status.st_mode) or getattr(status, "st_reparse_tag", 0) == _JUNCTION:
            raise OSError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), self.at(name))
        return _Folder(None, self.at(name))

    def close(self) -> None:
        if self.descriptor is not None:
            os.close(self.descriptor)


class Scan(NamedTuple):
    """The result of reading a folder. Paths are relative to it.

    Attributes:
        files: The contents of the key files, by path.
        skipped: All other files and folders, except ``.git``.
        folder_links: The links to folders that were followed.
        links: The links to files and folders, except those by which Kubernetes mounts a volume.
        empty_folders: The subfolders that have nothing but hidden files.
        modes: The permissions of the key files and the subfolders, by path.
    """

    files: dict[str, bytes]
    skipped: list[SkippedFile]
    folder_links: list[str]
    links: list[str]
    empty_folders: list[str]
    modes: dict[str, int]

    def effective_mode(self, path: str) -> int:
        """Return a file's permissions, without those of users who cannot enter its subfolders."""
        mode = self.modes[path]
        while path := path.rpartition("/")[0]:
            if not self.modes[path] & stat.S_IXOTH:
                mode &= ~stat.S_IRWXO
            if not self.modes[path] & stat.S_IXGRP:
                mode &= ~stat.S_IRWXG
        return mode


class KeyFolder:
    """A folder whose files are keys.

    Args:
        root: The folder, which may itself be a symbolic link.
        label: Its name in messages; by default ``root``.
    """

    def __init__(self, root: Path, label: str = "") -> None:
        self._root = root
        self._label = label or str(root)

    def read(self) -> dict[str, bytes]:
        """Read the key files before they are rewritten, including those that Git ignores.

        Raises:
            ConfigError: As for ``scan``, or a folder link maps one file to two keys.
            OSError: A file cannot be read.
        """
        scan = self.scan()
        for path in scan.folder_links:
            self._reject(path, "is a link to a folder: replace it with the folder")
        return scan.files

    def scan(self, work_tree: WorkTree | None = None) -> Scan:
        """Read the key files, following links that stay within the folder.

        Args:
            work_tree: Git's view of this folder, or None to ignore Git.

        Raises:
            ConfigError: A file is not a regular one, or a link cannot be followed.
            OSError: A file cannot be read.
        """
        # The root may be a link that is switched to another folder during the read.
        root = work_tree.root if work_tree else Path(os.path.realpath(self._root))
        version = os.path.realpath(root / "..data")
        scan = Scan(files={}, skipped=[], folder_links=[], links=[], empty_folders=[], modes={})
        pinned = KeyFolder(root, self._label)
        pending = [("", root)]
        while pending:
            pending += pinned._scan_folder(*pending.pop(), work_tree, scan)
        if version != os.path.realpath(root / "..data"):
            raise ConfigError(f"Kubernetes updated {self._label} while it was read: try again")
        scan.skipped.sort()
        return scan

    def _scan_folder(
        self, below: str, folder: Path, work_tree: WorkTree | None, scan: Scan
    ) -> list[tuple[str, Path]]:
        """Add the files of one folder to a scan, and return its subfolders."""
        excluded = work_tree.excluded(folder) if work_tree else {}
        subfolders = []
        with self._opened(folder.relative_to(self._root).parts) as here:
            names = sorted({*here.names(), *excluded} - {".git"})
            if below and all(name.startswith(".") for name in names):
                scan.empty_folders.append(below)
            for name in names:
                path = below + name
                if reason := excluded.get(name) or (path != SETTINGS and skip_reason(name)):
                    may_be_folder = reason == SPARSE or os.path.isdir(folder / name)
                    scan.skipped.append(SkippedFile(path, reason, may_be_folder))
                    continue
                mode = here.mode(name)
                if stat.S_ISDIR(mode):
                    subfolders.append((f"{path}/", folder / name))
                elif not stat.S_ISLNK(mode):
                    scan.files[path] = self._read(here.open(name, _FILE), path)
                elif (target := self._target(folder / name, path, work_tree)).is_dir():
                    scan.folder_links.append(path)
                    if folder.is_relative_to(target) or len(scan.folder_links) > FOLDER_LINKS_MAX:
                        self._reject(path, "is a link in a loop, or too many links: remove it")
                    subfolders.append((f"{path}/", target))
                else:
                    with self._opened(target.parent.relative_to(self._root).parts) as parent:
                        opened = parent.open(target.name, _FILE)
                    scan.files[path] = self._read(opened, path)
                if stat.S_ISLNK(mode):
                    mode = (folder / name).stat().st_mode
                    if path != SETTINGS and not os.readlink(folder / name).startswith("..data/"):
                        scan.links.append(path)
                scan.modes[path] = stat.S_IMODE(mode)
        return subfolders

    def has(self, path: str) -> bool:
        """Check whether a path exists, whatever its type."""
        return os.path.lexists(self._root / path)

    def write(self, path: str, content: bytes, *, is_private: bool = False) -> None:
        """Create or atomically replace a file. It keeps its mode, unless ``is_private`` limits it.

        Raises:
            ConfigError: A file, a folder or a link is in the way.
            OSError: The file cannot be written.
        """
        *folders, name = path.split("/")

        def keep_mode(descriptor: int) -> None:
            with suppress(FileNotFoundError):
                if stat.S_ISREG(old_mode := here.mode(name)):
                    mode = stat.S_IMODE(old_mode)
                    set_mode(descriptor, secret_mode(mode, is_chosen=True) if is_private else mode)

        with self._opened(folders, make=True) as here:
            try:
                # Like Git, do not sync a work tree: it may have thousands of files.
                replace_file(
                    Path(here.at(name)),
                    content,
                    mode=0o600 if is_private else 0o666,
                    set_attributes=keep_mode,
                    dir_fd=here.descriptor,
                    sync=False,
                )
            except IsADirectoryError:
                self._reject(path, "is a folder but must be a file: remove it")

    def remove(self, path: str) -> None:
        """Remove a file and any parent folders that become empty.

        Raises:
            OSError: The file cannot be removed.
        """
        *folders, name = path.split("/")
        with self._opened(folders) as here:
            here.unlink(name)
        while folders:
            name = folders.pop()
            with self._opened(folders) as here:
                try:
                    os.rmdir(here.at(name), dir_fd=here.descriptor)
                except OSError:
                    return

    @contextmanager
    def _opened(self, folders: Sequence[str], *, make: bool = False) -> Iterator[_Folder]:
        """Open a subfolder one component at a time, so that no link is followed."""
        if hasattr(os, "O_DIRECTORY"):
            here = _Folder(os.open(self._root, os.O_RDONLY | os.O_DIRECTORY))
        else:
            here = _Folder(None, str(self._root))
        try:
            for depth, name in enumerate(folders, start=1):
                if make:
                    with suppress(FileExistsError):
                        os.mkdir(here.at(name), dir_fd=here.descriptor)
                try:
                    below = here.subfolder(name)
                except OSError as error:
                    if error.errno in (errno.ENOTDIR, errno.ELOOP):
                        self._reject("/".join(folders[:depth]), "must be a folder: remove it")
                    raise
                here.close()
                here = below
            yield here
        finally:
            here.close()

    def _target(self, link: Path, path: str, work_tree: WorkTree | None) -> Path:
        """Resolve a link, whose target must be something that a commit of this folder would
        include.
        """
        target = Path(os.path.realpath(link))
        if not target.is_relative_to(self._root) or ".git" in target.relative_to(self._root).parts:
            if os.path.isdir(target):
                self._reject(path, "is a link to an outside folder: replace it with the folder")
            self._reject(path, "is a link to an outside path: replace it with the file")
        if work_tree and (reason := work_tree.exclusion(target)):
            self._reject(path, f"is a link to a file that is {reason}: replace it with the file")
        if not os.path.exists(target):
            self._reject(path, "is a broken link: fix or remove it")
        return target

    def _read(self, opened: int, path: str) -> bytes:
        with open(opened, "rb") as file:
            status = os.fstat(opened)
            if not stat.S_ISREG(status.st_mode):
                self._reject(path, "is not a regular file: remove it")
            if status.st_size > FILE_BYTES_MAX:
                self._reject(path, "exceeds the maximum value size: remove it")
            return file.read()

    def _reject(self, path: str, problem: str) -> NoReturn:
        raise ConfigError(f"{self._label}/{printable(path)} {problem}")
