"""Creates backups: write, verify, rename, then delete the oldest.

    kvstore-20261221T230000Z-cdf818194e3a8c32-r1042.backup    time, cluster id, revision
    kvstore-20261221T230000Z-cdf818194e3a8c32.part            not verified yet

An encrypted backup's name ends in ``.backup.age``.

Names sort by time. Several clusters can share a destination; retention applies to each cluster
separately.
"""

import hashlib
import io
import logging
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final, NamedTuple

from kvstore.errors import Code, KvError
from kvstore.member.backup.destinations import BackupDestination
from kvstore.member.backup.encryption import encrypt
from kvstore.member.backup.file import summarize
from kvstore.member.backup.streams import Fetch, Read, pipe
from wal.errors import CorruptError, ForeignError, disk_error
from wal.etcd_files import HEAD_BYTES, is_etcd_database

log = logging.getLogger("kvstore.backup")

_TIME_FORMAT: Final = "%Y%m%dT%H%M%SZ"
_NAME: Final = re.compile(r"kvstore-(\d{8}T\d{6}Z)-([0-9a-f]{16})-r(\d+)\.backup(?:\.age)?")
_PART_SUFFIX: Final = ".part"
_READ_BYTES: Final = 1 << 20


class BackupSource(NamedTuple):
    """The cluster to back up.

    Attributes:
        revision: A revision that a majority has confirmed. The backup must include it.
        fetch: Downloads a member's snapshot.
        allows_etcd: Whether to accept etcd's snapshot, which only its SHA-256 verifies.
    """

    cluster_id: int
    revision: int
    fetch: Fetch
    allows_etcd: bool = False


class BackupInfo(NamedTuple):
    """A complete backup and the fields encoded in its name."""

    name: str
    time: datetime
    cluster_id: int
    revision: int


class Retention(NamedTuple):
    """The backups to keep: those that either rule selects, or all if both are 0.

    Attributes:
        last: The number of newest backups.
        daily: The number of days (UTC) whose last backup is kept. Days without one do not count.
    """

    last: int = 0
    daily: int = 0


def take(
    destination: BackupDestination,
    source: BackupSource,
    now: datetime,
    keep: Retention,
    recipients: Sequence[Any] = (),
) -> BackupInfo:
    """Take a backup, and delete those that ``keep`` does not select.

    With ``recipients`` (see ``parse_recipients``), only encrypted data is written.

    Raises:
        KvError: The request failed, or the member that served it is behind.
        OSError: The destination cannot be written.
        WalError: The written file is corrupt.
        StateError: The written state is inconsistent.
    """
    stem = name_prefix(source.cluster_id, now)
    _remove_unfinished(destination, source.cluster_id)
    part = stem + _PART_SUFFIX
    with _verified(destination, part, source, recipients) as revision:
        name = f"{stem}-r{revision}.backup{'.age' if recipients else ''}"
        destination.rename(part, name)
    backup = _parse_name(name)
    assert backup is not None, "the name matches its pattern"
    _remove_older(destination, backup, keep)
    return backup


def save_as(
    destination: BackupDestination, name: str, source: BackupSource, recipients: Sequence[Any]
) -> None:
    """Like ``take``, but create or replace the file ``name``, and delete no other backup."""
    part = name + _PART_SUFFIX
    with suppress(FileNotFoundError):
        destination.remove(part)
    with _verified(destination, part, source, recipients):
        destination.rename(part, name)


@contextmanager
def _verified(
    destination: BackupDestination, part: str, source: BackupSource, recipients: Sequence[Any]
) -> Iterator[int]:
    """Write and verify a temporary file, and provide its revision. A failure removes the file."""
    try:
        if recipients:
            revision = _write_encrypted(destination, part, source, recipients)
        else:
            revision = _write(destination, part, source)
        _check_revision(revision, source.revision)
        yield revision
    except BaseException:
        with suppress(OSError):
            destination.remove(part)
        raise


def name_prefix(cluster_id: int, now: datetime) -> str:
    """Return the prefix of a backup's name."""
    return f"kvstore-{now.astimezone(UTC):{_TIME_FORMAT}}-{cluster_id:016x}"


def _write(destination: BackupDestination, name: str, source: BackupSource) -> int:
    """Write a backup, verify the stored file, and return its revision."""
    destination.write(name, source.fetch)
    try:
        with destination.open(name) as read:
            # The download has verified and removed the SHA-256.
            return summarize(read, destination.location(name), check_hash=False).revision
    except ForeignError:
        if not source.allows_etcd:
            raise
        return source.revision


def _write_encrypted(
    destination: BackupDestination, name: str, source: BackupSource, recipients: Sequence[Any]
) -> int:
    """Write an encrypted backup, and return its revision.

    The file cannot be decrypted here. So the plaintext is verified in transit, and the stored file
    is compared with what was written.
    """
    location, written, revision = destination.location(name), hashlib.sha256(), 0

    def fetch_verified(write: Callable[[bytes], object]) -> None:
        nonlocal revision
        verify = partial(_verify_download, source)
        revision = pipe(lambda also: source.fetch(_both(write, also)), verify)

    destination.write(
        name, lambda write: encrypt(fetch_verified, recipients, _both(write, written.update))
    )
    stored = hashlib.sha256()
    with destination.open(name) as read:
        while chunk := read(_READ_BYTES):
            stored.update(chunk)
    if stored.digest() != written.digest():
        raise CorruptError(location, 0, "the file differs from what was written", "try again")
    return revision


def _verify_download(source: BackupSource, read: Read) -> int:
    """Verify a snapshot in transit, and return its revision."""
    head = io.BytesIO(read(HEAD_BYTES))
    if source.allows_etcd and is_etcd_database(head.getvalue()):
        while read(_READ_BYTES):
            pass
        return source.revision

    def read_all(length: int) -> bytes:
        return head.read(length) or read(length)

    return summarize(read_all, "the downloaded snapshot", check_hash=False).revision


def _both(
    first: Callable[[bytes], object], second: Callable[[bytes], object]
) -> Callable[[bytes], object]:
    return lambda chunk: (first(chunk), second(chunk))


def _check_revision(revision: int, revision_min: int) -> None:
    if revision < revision_min:
        raise KvError(
            Code.UNAVAILABLE,
            f"the member is at revision {revision}, but the cluster is at {revision_min}; "
            "try again",
            retryable=True,
        )


def newest(destination: BackupDestination, cluster_id: int) -> BackupInfo | None:
    """Return a cluster's newest backup, or None."""
    return newest_by_cluster(destination).get(cluster_id)


def newest_by_cluster(destination: BackupDestination) -> dict[int, BackupInfo]:
    """Return the newest backup of each cluster that has one, by cluster ID."""
    backups = sorted(filter(None, map(_parse_name, destination.names())))
    return {backup.cluster_id: backup for backup in backups}


def _backups(destination: BackupDestination, cluster_id: int) -> Iterator[BackupInfo]:
    for name in destination.names():
        backup = _parse_name(name)
        if backup is not None and backup.cluster_id == cluster_id:
            yield backup


def _parse_name(name: str) -> BackupInfo | None:
    match = _NAME.fullmatch(name)
    if match is None:
        return None
    time, cluster_id, revision = match.groups()
    try:
        created = datetime.strptime(time, _TIME_FORMAT).replace(tzinfo=UTC)
    except ValueError:
        return None
    return BackupInfo(name, created, int(cluster_id, 16), int(revision))


def _remove_unfinished(destination: BackupDestination, cluster_id: int) -> None:
    """Delete temporary files left by a killed process, which may be filling the disk."""
    suffix = f"-{cluster_id:016x}{_PART_SUFFIX}"
    names = destination.names()
    try:
        for name in names:
            if name.startswith("kvstore-") and name.endswith(suffix):
                destination.remove(name)
    except OSError as error:
        # A policy that denies deletion must not prevent the next backup.
        log.warning("cannot remove temporary files: %s", disk_error(error))


def outdated(destination: BackupDestination, new: BackupInfo, keep: Retention) -> list[str]:
    """Return the backups to delete once ``new`` exists, which counts as one of those kept.

    Backups with later timestamps are kept, in case the clock moved backward.
    """
    older = [backup for backup in _backups(destination, new.cluster_id) if backup.name < new.name]
    if not any(keep):
        return []
    today = new.time.date()
    last_of_day = {backup.time.date(): backup for backup in older if backup.time.date() != today}
    kept = {*_newest(older, keep.last - 1), *_newest(list(last_of_day.values()), keep.daily - 1)}
    return [backup.name for backup in older if backup not in kept]


def _newest(backups: list[BackupInfo], count: int) -> list[BackupInfo]:
    return backups[-count:] if count > 0 else []


def _remove_older(destination: BackupDestination, new: BackupInfo, keep: Retention) -> None:
    try:
        for old in outdated(destination, new, keep):
            destination.remove(old)
            log.info("removed %s", old)
    except OSError as error:
        log.warning("cannot remove old backups: %s", disk_error(error))
