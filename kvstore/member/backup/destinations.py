"""Backup destinations: a local directory, or an object store through fsspec.

A file is written under a temporary name and verified there before it is renamed.
"""

import errno
import logging
import os
import re
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from functools import partial
from typing import Any, Final, Protocol

from kvstore.errors import ConfigError, KvstoreError
from kvstore.member.backup.encryption import decrypting
from kvstore.member.backup.file import Backup, Summary, load, open_backup, summarize
from kvstore.member.backup.streams import Fetch, Read
from wal.encryption import NO_KEYS, Keyring
from wal.errors import ForeignError, WalError, disk_error
from wal.interfaces import Disk

log = logging.getLogger("kvstore.backup")

_MISTYPED_URL: Final = re.compile(r"(s3|gcs|gs|abfs|az|sftp)(?::/?(?!/)|//)")


class BackupDestination(Protocol):
    """A flat collection of files. All methods block, and raise ``OSError`` on storage errors."""

    def names(self) -> list[str]:
        """Return the sorted file names."""

    def write(self, name: str, fetch: Fetch) -> None:
        """Write a new file durably."""

    def open(self, name: str) -> AbstractContextManager[Read]:
        """Open a backup for reading."""

    def location(self, name: str) -> str:
        """Return a file's path or URL, for messages."""

    def size_bytes(self, name: str) -> int:
        """Return the size of a file."""

    def rename(self, source: str, target: str) -> None:
        """Rename a file."""

    def remove(self, name: str) -> None:
        """Remove a file."""


class BackupDirectory:
    """A local directory, created on the first write."""

    def __init__(self, disk: Disk, path: str) -> None:
        self._disk = disk
        self._path = path

    def names(self) -> list[str]:
        """Return the sorted file names."""
        return self._disk.list(self._path)

    def write(self, name: str, fetch: Fetch) -> None:
        """Write a new file that only the current user can read."""
        self._disk.make_directory(self._path)
        file = self._disk.create(self.location(name))
        offset = 0

        def write(chunk: bytes) -> None:
            nonlocal offset
            file.write((chunk,), offset)
            offset += len(chunk)

        with closing(file):
            fetch(write)
            file.sync()

    def open(self, name: str) -> AbstractContextManager[Read]:
        """Open a backup for reading."""
        return open_backup(self._disk, self.location(name))

    def location(self, name: str) -> str:
        """Return a file's path."""
        return os.path.join(self._path, name)

    def size_bytes(self, name: str) -> int:
        """Return the size of a file."""
        with closing(self._disk.open_to_read(self.location(name))) as file:
            return file.size()

    def rename(self, source: str, target: str) -> None:
        """Rename a file durably."""
        self._disk.rename(self.location(source), self.location(target))
        self._disk.sync_directory(self._path)

    def remove(self, name: str) -> None:
        """Remove a file."""
        self._disk.remove(self.location(name))


class ObjectStore:
    """A prefix in a bucket, or a directory of another fsspec file system.

    It makes only requests that a policy limited to the prefix allows, and never creates a bucket.

    Args:
        files: An ``fsspec.AbstractFileSystem``.
        path: The directory in that file system.
    """

    def __init__(self, files: Any, path: str) -> None:
        self._files = files
        self._path = path.rstrip("/")
        # Paths on real file systems (SFTP) are absolute; object store paths start with a bucket.
        self._bucket = self._path.partition("/")[0]

    def names(self) -> list[str]:
        """Return the sorted file names."""
        with _request(self._files, self._path, "list", "s3:ListBucket"):
            # The cached listing would miss other processes' changes.
            self._files.invalidate_cache()
            try:
                paths = self._files.ls(self._path, detail=False)
            except FileNotFoundError:
                self._check_bucket()
                return []
            return sorted(str(path).rstrip("/").rpartition("/")[2] for path in paths)

    def _check_bucket(self) -> None:
        """Distinguish a missing bucket from a prefix that has no objects yet."""
        if not self._bucket:
            return
        try:
            # A policy limited to the prefix denies this request, but only if the bucket exists.
            with suppress(PermissionError):
                self._files.info(self._bucket)
        except FileNotFoundError as error:
            raise FileNotFoundError(
                f"bucket {self._bucket!r} does not exist; check the name, or create it first"
            ) from error

    def write(self, name: str, fetch: Fetch) -> None:
        """Write a new file."""
        path = self._path_of(name)
        with _request(self._files, path, "write", "s3:PutObject"):
            if not self._bucket:
                with suppress(NotImplementedError):
                    self._files.makedirs(self._path, exist_ok=True)
            with self._files.open(path, "wb") as file:
                fetch(file.write)

    def open(self, name: str) -> AbstractContextManager[Read]:
        """Open a backup for reading."""
        return _open_object(self._files, self._path_of(name))

    def location(self, name: str) -> str:
        """Return a file's URL."""
        return str(self._files.unstrip_protocol(self._path_of(name)))

    def size_bytes(self, name: str) -> int:
        """Return the size of a file."""
        path = self._path_of(name)
        with _request(self._files, path, "read", "s3:GetObject"):
            return int(self._files.size(path))

    def rename(self, source: str, target: str) -> None:
        """Rename a file. In a bucket, this copies it and deletes the original."""
        old, new = self._path_of(source), self._path_of(target)
        with _request(self._files, new, "write", "s3:PutObject"):
            if not self._bucket:
                self._files.mv(old, new)
                return
            # Not mv: s3fs deletes with a bulk request and ignores the errors in its response.
            self._files.cp_file(old, new)
        try:
            self.remove(source)
        except OSError as error:
            log.warning("the temporary copy was not removed: %s", disk_error(error))

    def remove(self, name: str) -> None:
        """Remove a file."""
        path = self._path_of(name)
        with _request(self._files, path, "delete", "s3:DeleteObject"):
            self._files.rm_file(path)

    def _path_of(self, name: str) -> str:
        return f"{self._path}/{name}"


@contextmanager
def _request(files: Any, path: str, action: str, s3_permission: str) -> Iterator[None]:
    """Convert a store's exceptions to an ``OSError`` that names the URL and the failed action."""
    try:
        yield
    except KvstoreError, WalError:
        raise
    except Exception as error:
        url = files.unstrip_protocol(path)
        # Each object store has its own exceptions, such as for missing credentials.
        reason = f"{type(error).__name__}: {error}"
        if isinstance(error, OSError):
            reason = error.strerror or str(error)
        if isinstance(error, FileNotFoundError) and reason.endswith(path):
            reason = "no such file"
        if isinstance(error, PermissionError) and url.startswith("s3"):
            reason += f"; check the credentials, and that their policy allows {s3_permission}"
        # s3fs translates S3's NotImplemented to ENOSYS.
        if isinstance(error, OSError) and error.errno == errno.ENOSYS and url.startswith("s3"):
            reason += (
                "; the store lacks an S3 feature, see "
                "docs/operations/backups.md#s3-compatible-stores"
            )
        # No errno: the advice for local disks does not apply.
        raise OSError(None, f"cannot {action}: {reason}", url) from error


@contextmanager
def _open_object(files: Any, path: str) -> Iterator[Read]:
    with _request(files, path, "read", "s3:GetObject"):
        if files.info(path)["type"] == "directory":
            url = files.unstrip_protocol(path)
            raise ForeignError(f"{url} is a directory; add the name of a backup in it")
        with files.open(path, "rb") as file:
            yield file.read


def open_destination(disk: Disk, location: str) -> BackupDestination:
    """Return the destination for a path or URL.

    Raises:
        ConfigError: The URL is invalid, or its library is not installed.
    """
    location = location.removeprefix("file://")
    return (
        ObjectStore(*_open_url(location)) if _is_url(location) else BackupDirectory(disk, location)
    )


def open_path_or_url(disk: Disk, path: str) -> AbstractContextManager[Read]:
    """Open a backup on a disk or in an object store.

    Raises:
        ConfigError: See ``open_destination``. See ``read_backup`` for other errors.
    """
    path = path.removeprefix("file://")
    return _open_object(*_open_url(path)) if _is_url(path) else open_backup(disk, path)


def read_path_or_url(
    disk: Disk,
    path: str,
    *,
    check_hash: bool = True,
    identities: Sequence[Any] = (),
    keys: Keyring = NO_KEYS,
) -> Backup:
    """Load and verify a backup. See ``open_path_or_url`` and ``decrypting``."""
    with open_path_or_url(disk, path) as read:
        parse = partial(load, path=path, check_hash=check_hash, keys=keys)
        return decrypting(read, path, identities, parse)


def summarize_path_or_url(
    disk: Disk, path: str, identities: Sequence[Any] = (), keys: Keyring = NO_KEYS
) -> Summary:
    """Verify a backup in constant memory. See ``open_path_or_url`` and ``decrypting``."""
    with open_path_or_url(disk, path) as read:
        return decrypting(read, path, identities, partial(summarize, path=path, keys=keys))


def _is_url(location: str) -> bool:
    """Return whether this is a URL. Reject a mistyped one instead of treating it as a path."""
    if typo := _MISTYPED_URL.match(location):
        raise ConfigError(
            f"{location} is not a valid URL; did you mean {typo[1]}://{location[typo.end() :]}? "
            f"For a local path, write ./{location}"
        )
    return "://" in location


def _open_url(url: str) -> tuple[Any, str]:
    scheme = url.partition("://")[0]
    # Some stores, such as Cloudflare R2, require equal parts. By default, s3fs uploads whatever it
    # has buffered, which varies with the sizes of the writes.
    options = {"fixed_upload_size": True} if scheme in ("s3", "s3a") else {}
    try:
        from fsspec.core import url_to_fs  # noqa: PLC0415 - optional

        files, path = url_to_fs(url, **options)
    except ImportError as error:
        raise ConfigError(
            f"{scheme}:// needs a library that is not installed ({error}); "
            "for s3://, install kvstore with the 'backup' extra "
            "(from its repository: the kvstore on PyPI is an unrelated package)"
        ) from error
    except ValueError as error:
        raise ConfigError(f"{url}: {error}") from error
    if not path:
        raise ConfigError(f"{url} names no bucket; expected {scheme}://BUCKET/PATH")
    return files, path
