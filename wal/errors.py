"""WAL exceptions.

These errors are not retried: a log in an unknown state accepts no more writes, because a member
that lost acknowledged data must not vote or acknowledge under the same ID. Only ``DiskFullError``
is recoverable, once space is freed.
"""

import errno
from typing import Final

REPLACE_HINT: Final = (
    "if this is an incomplete copy of the directory that the member last ran on, copy it again "
    "from there. Otherwise do not start this member on it or on an older copy, because "
    "acknowledged writes could be lost. The other members continue without it; run 'kvstore member "
    "replace NAME' (with --user=root if authentication is enabled) and start the new member on an "
    "empty directory. A cluster of one is restored from a backup: 'kvstore snapshot restore'"
)


class WalError(Exception):
    """Base class for all exceptions raised by this package."""

    def __reduce__(self) -> tuple[object, ...]:
        # The default calls ``cls(*self.args)``, which fails for subclasses with other parameters.
        return type(self).__new__, (type(self), *self.args), self.__dict__


class DiskError(WalError):
    """A disk operation failed. After a failed write or sync, the file's contents are unknown."""


class DiskFullError(DiskError):
    """The disk is full. Acknowledged data is safe, but no segment or snapshot can be created."""


_NO_SPACE: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})
_OWNER_HINT: Final = (
    "the user that runs this process must own the directory and its contents (chown -R)"
)
_HINTS: Final = {
    errno.ENOSPC: "the volume is out of bytes (df -h) or inodes (df -i)",
    errno.EACCES: _OWNER_HINT,
    errno.EPERM: _OWNER_HINT,
    errno.EROFS: "the file system is mounted read-only; check the kernel log (dmesg)",
    errno.EIO: "the disk or its connection is failing; check the kernel log (dmesg)",
}


def is_out_of_descriptors(error: BaseException) -> bool:
    """Return whether opening a file failed for lack of descriptors, which is safe to retry."""
    return isinstance(error, OSError) and error.errno in (errno.EMFILE, errno.ENFILE)


def disk_error(error: OSError) -> DiskError:
    """Convert an ``OSError`` to a ``DiskError``, adding a hint if there is one."""
    message = error_message(error)
    kind = DiskFullError if error.errno in _NO_SPACE else DiskError
    hint = _HINTS.get(error.errno or 0)
    return kind(f"{message}; {hint}" if hint else message)


def lost_file_error(path: str) -> DiskError:
    """Return the error for an open log file that is no longer at its path."""
    return DiskError(
        f"{path} was deleted, moved, replaced or unmounted: new writes would be lost at the next "
        "restart. If the data directory was moved or unmounted, put that same directory back and "
        "restart. Otherwise do not restart this member on an empty directory or an older copy: "
        "replace it with 'kvstore member replace NAME' (with --user=root if authentication is "
        "enabled), or restore a single-member cluster with 'kvstore snapshot restore'"
    )


def error_message(error: Exception) -> str:
    """Return an error's message without the errno prefix."""
    if not isinstance(error, OSError) or not error.strerror:
        return str(error)
    return f"{error.filename}: {error.strerror}" if error.filename else error.strerror


class CorruptError(WalError):
    """Data on disk differs from what was written and synced.

    ``file`` and ``offset`` locate the corruption, ``reason`` describes it, and ``advice`` tells the
    operator how to recover. ``summary`` is the message without that advice.
    """

    def __init__(self, file: str, offset: int, reason: str, advice: str = REPLACE_HINT) -> None:
        self.summary = f"{file}: damaged at byte {offset}: {reason}"
        super().__init__(f"{self.summary}; {advice}")
        self.file = file
        self.offset = offset
        self.reason = reason
        self.advice = advice


class FormatError(WalError):
    """The file is intact but has an unsupported format version."""

    def __init__(self, file: str, found: int, supported: int) -> None:
        super().__init__(
            f"{file}: written in format {found}, but this version reads format {supported}; "
            "start the version that wrote it, or a newer one"
        )
        self.file = file
        self.found = found
        self.supported = supported


class EncryptionKeyError(WalError):
    """The file is intact, but its key is missing or wrong. It must not be treated as corrupt."""


class ForeignError(WalError):
    """A file or directory may belong to another program, and must not be moved or removed."""


class LockedError(WalError):
    """The directory is in use by another process or node. ``pid`` is 0 if unknown."""

    def __init__(self, directory: str, pid: int) -> None:
        holder = f"process {pid}" if pid else "another node"
        super().__init__(
            f"{directory}: in use by {holder}; stop it first, or give this node its own directory"
        )
        self.directory = directory
        self.pid = pid


class NoLogError(WalError):
    """The directory has no log, and no metadata was provided to create one."""


class TransferError(WalError):
    """A received snapshot chunk is out of sequence. ``expected_offset`` is the next byte needed."""

    def __init__(self, message: str, expected_offset: int) -> None:
        super().__init__(f"{message}; expected offset {expected_offset}")
        self.expected_offset = expected_offset


def wal_error(cause: BaseException) -> WalError:
    """Convert the cause of a log failure to a ``WalError``."""
    if isinstance(cause, WalError):
        return cause
    if isinstance(cause, OSError):
        return disk_error(cause)
    error = WalError(f"internal error in the log writer: {cause!r}")
    error.__cause__ = cause
    return error
