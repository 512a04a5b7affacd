"""Archives an unusable member directory next to its successor, for later inspection.

data-dir/member               in use
data-dir/member.damaged-1     archived; higher numbers are newer
data-dir/before-restore-1/    all of the above from before a restore; never deleted
"""

import logging
import os
import re
from contextlib import ExitStack

import msgspec

from kvstore.errors import StateError
from kvstore.member.node.identity import BootstrapInfo
from kvstore.member.node.storage.bootstrap import layout
from wal.encryption import NO_KEYS, Keyring
from wal.errors import WalError
from wal.format import (
    DecodedBatch,
    Metadata,
    Place,
    Record,
    RecordError,
    decode_batch,
    decode_records,
    peek_place,
)
from wal.interfaces import SECTOR_BYTES, Disk
from wal.recovery import CLEAN_NAME
from wal.segment import TEMPORARY_SUFFIX, is_segment, segment_numbers, segment_path
from wal.snapshot_file import SUFFIX

log = logging.getLogger("kvstore.server")

KEPT_MAX = 2
"""The number of archived directories to keep."""
_IN_USE = "member"
_PREFIX = "member.damaged-"
_RESTORE_PREFIX = "before-restore-"
_SNAPSHOT = re.compile(
    rf"[0-9a-f]{{16}}-[0-9a-f]{{16}}{re.escape(SUFFIX)}(?!.*{TEMPORARY_SUFFIX}$)"
)


class Owner(msgspec.Struct, frozen=True):
    """The owner of a log, according to an intact metadata record."""

    cluster_id: int
    member_id: int
    log_id: int
    name: str
    is_restored: bool


def kept(disk: Disk, data_dir: str) -> list[str]:
    """Return the names of the archived directories, oldest first."""
    return [f"{_PREFIX}{number}" for number in _numbers(disk, data_dir, _PREFIX)]


def former_clusters(disk: Disk, data_dir: str) -> list[str]:
    """Return the names of the data directories that restores have archived, oldest first."""
    return [f"{_RESTORE_PREFIX}{number}" for number in _numbers(disk, data_dir, _RESTORE_PREFIX)]


def is_of_former_cluster(member_directory: str) -> bool:
    """Return whether a member directory is in a restore's archive."""
    return os.path.basename(os.path.dirname(member_directory)).startswith(_RESTORE_PREFIX)


def member_directories(disk: Disk, data_dir: str) -> list[str]:
    """Return the paths of the active and all archived member directories, newest first."""
    former = [os.path.join(data_dir, name) for name in reversed(former_clusters(disk, data_dir))]
    return [
        os.path.join(directory, name)
        for directory in (data_dir, *former)
        for name in (_IN_USE, *reversed(kept(disk, directory)))
    ]


def _numbers(disk: Disk, data_dir: str, prefix: str) -> list[int]:
    return sorted(
        int(name.removeprefix(prefix))
        for name in disk.list(data_dir)
        if name.startswith(prefix) and name.removeprefix(prefix).isdecimal()
    )


def remains(disk: Disk, data_dir: str) -> list[str]:
    """Return the paths of the log and snapshot files in the active member directory.

    Temporary files from before the log was created do not count, nor do unrelated files such as
    lost+found or an editor's backups.
    """
    paths = layout(data_dir)
    log = [name for name in disk.list(paths.wal) if is_segment(name) or name == CLEAN_NAME]
    snapshots = [name for name in disk.list(paths.snapshots) if _SNAPSHOT.match(name)]
    return [
        *[os.path.join(paths.wal, name) for name in log],
        *[os.path.join(paths.snapshots, name) for name in snapshots],
    ]


def archive_member(disk: Disk, data_dir: str) -> str:
    """Durably archive the active member directory, and delete the oldest archive. Blocks.

    Returns:
        The new path, or "" if there was nothing to archive.

    Raises:
        LockedError: Another process has the directory open.
        OSError: A disk operation failed.
    """
    member = os.path.join(data_dir, _IN_USE)
    paths = layout(data_dir)
    if not remains(disk, data_dir):
        # An empty directory must not displace one of the few archives.
        return ""
    disk.make_directory(paths.wal)
    lock = disk.lock(paths.wal)
    try:
        older = kept(disk, data_dir)
        for name in older[: len(older) + 1 - KEPT_MAX]:
            # Delete first, because the disk may be full.
            log.warning("removing %s: only the newest %d archives are kept", name, KEPT_MAX)
            disk.remove_tree(os.path.join(data_dir, name))
        number = int(older[-1].removeprefix(_PREFIX)) + 1 if older else 1
        target = os.path.join(data_dir, f"{_PREFIX}{number}")
        disk.rename(member, target)
        disk.sync_directory(data_dir)
    finally:
        lock.release()
    log.warning("archived %s as %s", member, target)
    return target


def archive_cluster(disk: Disk, data_dir: str) -> str:
    """Durably move all member directories into a nested data directory. Blocks.

    See ``archive_member`` for the result and the errors.
    """
    names = kept(disk, data_dir)
    with ExitStack() as stack:
        if _IN_USE in disk.list(data_dir):
            # It moves last, so that the member can still start after an interruption.
            names.append(_IN_USE)
            disk.make_directory(layout(data_dir).wal)
            stack.callback(disk.lock(layout(data_dir).wal).release)
        if not names:
            return ""
        number = max(_numbers(disk, data_dir, _RESTORE_PREFIX), default=0) + 1
        target = os.path.join(data_dir, f"{_RESTORE_PREFIX}{number}")
        disk.make_directory(target)
        for name in names:
            disk.rename(os.path.join(data_dir, name), os.path.join(target, name))
            disk.sync_directory(target)
            disk.sync_directory(data_dir)
    return target


def owner_of(disk: Disk, data_dir: str, keys: Keyring = NO_KEYS) -> Owner | None:
    """Return the owner of the active or last archived directory, or None if it is unreadable."""
    for name in (_IN_USE, *reversed(kept(disk, data_dir))):
        directory = os.path.join(data_dir, name, "wal")
        if disk.list(directory):
            return _read_owner(disk, directory, keys)
    return None


def _read_owner(disk: Disk, directory: str, keys: Keyring) -> Owner | None:
    """Read the owner from the newest segment whose metadata is intact."""
    try:
        numbers = segment_numbers(disk, directory)
    except WalError:
        return None
    for number in reversed(numbers):
        path = segment_path(directory, number)
        file = disk.open_to_read(path)
        data = file.read(file.size(), 0)
        file.close()
        try:
            metadata = _first_record(data, number, path, keys)
            if isinstance(metadata, Metadata):
                bootstrap_info = BootstrapInfo.read(metadata.bootstrap, metadata.member_id)
                return Owner(
                    metadata.cluster_id,
                    metadata.member_id,
                    bootstrap_info.log_id,
                    bootstrap_info.name,
                    is_restored=bootstrap_info.is_restored,
                )
        except (WalError, RecordError, StateError) as error:
            log.debug("cannot read the owner of %s: %s", path, error)
    return None


def _first_record(data: bytes, number: int, path: str, keys: Keyring) -> Record | None:
    if len(data) < SECTOR_BYTES:
        return None
    place = Place(number, len(data), 0, *peek_place(data))
    batch = decode_batch(data, place, path, keys)
    return next(decode_records(batch.payload), None) if isinstance(batch, DecodedBatch) else None
