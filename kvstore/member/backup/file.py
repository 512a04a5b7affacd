"""The backup file format: a snapshot file with optional padding and checksum.

::

    +---------------+-----------------------------+------------------------------------+
    | snapshot file | zero padding to a multiple  | SHA-256 of the preceding bytes     |
    |               | of 512 bytes, if downloaded | (32 bytes), if saved by etcdctl    |
    +---------------+-----------------------------+------------------------------------+

Members send the padding because etcdctl detects the SHA-256 from the file's length. A file copied
from a data directory has neither.

These functions block, and read a file once from start to end. They are for offline commands.
"""

import hashlib
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Final

import google_crc32c
import msgspec

from kvstore.errors import StateError
from kvstore.member.backup import encryption
from kvstore.member.backup.streams import ForwardFile, Read
from kvstore.member.node.snapshots.snapshot_export import padded
from kvstore.member.node.storage.data_dir import check_not_foreign, how_to_import
from kvstore.member.node.storage.state_factory import StateFactory
from kvstore.store.apply import SnapshotLoader, StateMachine
from kvstore.store.apply.snapshot_excerpt import Excerpt
from kvstore.store.auth.tokens import NoTokens
from kvstore.types import KeyValue, Member
from kvstore.util.time_slicing import CountedBudget, finish
from wal.encryption import NO_KEYS, Keyring
from wal.errors import CorruptError, ForeignError
from wal.etcd_files import HEAD_BYTES, is_etcd_database, is_etcd_segment, is_etcd_snapshot
from wal.interfaces import Disk, File, ReadableFile
from wal.snapshot_file import MAGIC, read_sections

DIGEST_BYTES: Final = 32
_READ_BYTES: Final = 1 << 20
_HINT: Final = "a corrupt backup cannot be used; choose another one"


class Summary(msgspec.Struct, frozen=True):
    """The description of a verified backup file. See ``Backup``."""

    revision: int
    key_count: int
    size_bytes: int
    state_hash: int
    cluster_version: str
    members: tuple[Member, ...] = ()
    time: int = 0
    """The time of the last change in Unix milliseconds, or 0 if it is unknown."""
    applied_index: int = 0


class Backup(msgspec.Struct, frozen=True):
    """The verified contents of a backup file.

    Attributes:
        machine: The state, without watchers.
        size_bytes: The file size, including padding and checksum.
        state_hash: The CRC32C of the state, as ``Hash`` returns it at the same applied index.
        digest: The SHA-256 of the state, independent of the member that wrote it.
    """

    machine: StateMachine
    size_bytes: int
    state_hash: int
    digest: bytes


class _NoWatchers:
    """An event sink that discards everything."""

    __slots__ = ()

    def publish(self, revision: int, records: list[KeyValue]) -> None:
        """Discard the events."""

    def publish_each(self, records: list[KeyValue]) -> None:
        """Discard the events."""

    def publish_range(self, revision: int) -> None:
        """Discard the events."""


def _offline_states() -> StateFactory:
    return StateFactory(_NoWatchers(), NoTokens(), 0, CountedBudget(1))


def new_loader() -> SnapshotLoader:
    """Return a snapshot loader for offline use."""
    return _offline_states().loader()


def new_machine(founders: Sequence[Member], root_hash: str = "") -> StateMachine:
    """Return the state before the first entry, for offline use."""
    return _offline_states().empty(tuple(founders), root_hash)


def read_backup(
    disk: Disk, path: str, *, check_hash: bool = True, keys: Keyring = NO_KEYS
) -> Backup:
    """Load and verify a whole backup file.

    Args:
        disk: The disk that holds the backup.
        path: The file, which is not modified.
        check_hash: Whether to verify a trailing SHA-256. The format's own checksums are always
            verified.
        keys: Decrypts a snapshot file from an encrypted data directory.

    Raises:
        CorruptError: The file is corrupt or not a snapshot.
        ForeignError: The path is an etcd file or a directory.
        FormatError: The file is in an unsupported format.
        StateError: The file is intact, but its state is inconsistent.
        OSError: The file is missing or unreadable.
    """
    with open_backup(disk, path) as read:
        return load(read, path, check_hash=check_hash, keys=keys)


@contextmanager
def open_backup(disk: Disk, path: str) -> Iterator[Read]:
    """Open a file for sequential reading, unless it is clearly not a backup."""
    with closing(disk.open_to_read(path)) as file:
        _check_file_type(disk, file, path)
        offset = 0

        def read(length: int) -> bytes:
            nonlocal offset
            chunk = file.read(length, offset)
            offset += len(chunk)
            return chunk

        yield read


def load(read: Read, path: str, *, check_hash: bool = True, keys: Keyring = NO_KEYS) -> Backup:
    """Load and verify a stream. See ``read_backup``."""
    sha = hashlib.sha256()
    machine, size_bytes, crc = _parse(
        read, path, new_loader(), sha.update, keys, check_hash=check_hash
    )
    return Backup(machine, size_bytes, crc, sha.digest())


def summarize(
    read: Read, path: str, *, check_hash: bool = True, keys: Keyring = NO_KEYS
) -> Summary:
    """Verify a stream in constant memory. Raises the same errors as ``read_backup``."""
    return survey(read, path, None, check_hash=check_hash, keys=keys)[0]


def survey(
    read: Read, path: str, excerpt: Excerpt | None, *, check_hash: bool = True, keys: Keyring
) -> tuple[Summary, StateMachine]:
    """Verify a stream while filling any excerpt. The state has no keys and leases."""
    loader = new_loader()
    counter = loader.count_only(excerpt)
    machine, size_bytes, crc = _parse(
        read, path, loader, lambda _: None, keys, check_hash=check_hash
    )
    summary = Summary(
        machine.store.revision,
        counter.key_count,
        size_bytes,
        crc,
        machine.cluster_version,
        tuple(machine.roster.listed()),
        machine.store.time,
        machine.applied_index,
    )
    return summary, machine


def read_excerpt(read: Read, path: str, excerpt: Excerpt | None, keys: Keyring) -> StateMachine:
    """Verify a stream while filling any excerpt, and return its state without keys and leases."""
    return survey(read, path, excerpt, keys=keys)[1]


def _parse(
    read: Read,
    path: str,
    loader: SnapshotLoader,
    observe: Callable[[bytes], None],
    keys: Keyring,
    *,
    check_hash: bool,
) -> tuple[StateMachine, int, int]:
    """Return the loader's state, the size of the file, and the CRC32C of its sections."""
    file = ForwardFile(read, hashes=check_hash)
    crc = 0

    def feed(chunk: bytes) -> None:
        nonlocal crc
        crc = google_crc32c.extend(crc, chunk)
        observe(chunk)
        loader.feed(chunk)

    try:
        snapshot = read_sections(file, path, feed, alone=False, keys=keys)
        end = snapshot.size_bytes + snapshot.overhead_bytes
        _check_trailer(file, path, end, check_hash=check_hash)
        return finish(loader.finish(), loader.budget), file.size(), crc
    except CorruptError as error:
        raise CorruptError(path, error.offset, error.reason, _HINT) from error
    except StateError as error:
        raise StateError(f"{path}: {error}") from error


def _check_file_type(disk: Disk, file: File, path: str) -> None:
    try:
        head = file.read(HEAD_BYTES, 0)
    except IsADirectoryError:
        check_not_foreign(disk, path)
        raise ForeignError(
            f"{path} is a directory; expected a file written by 'kvstore snapshot save'"
        ) from None
    if MAGIC.startswith(head[: len(MAGIC)]) or head.startswith(
        (encryption.MAGIC, encryption.ARMOR)
    ):
        return
    if is_etcd_database(head):
        raise ForeignError(
            f"{path} is an etcd snapshot; create a cluster from it with 'kvstore import', which "
            "takes the same flags"
        )
    if is_etcd_snapshot(head) or is_etcd_segment(os.path.basename(path)):
        raise ForeignError(
            f"{path} is part of etcd's log. To use etcd's keys, {how_to_import('member/snap/db')}"
        )
    raise CorruptError(path, 0, "not a kvstore snapshot", _HINT)


def _check_trailer(file: ForwardFile, path: str, end: int, *, check_hash: bool) -> None:
    """Check the padding and checksum after the footer, which ends at ``end``."""
    full = padded(end)
    trailer = file.read(full - end + DIGEST_BYTES + 1, end)
    if not trailer:
        return
    size, padding = end + len(trailer), trailer[: full - end]
    zeros = len(padding) - len(padding.lstrip(b"\0"))
    if zeros < len(padding):
        raise CorruptError(path, end + zeros, "unexpected data after the footer", _HINT)
    if size < full:
        raise CorruptError(path, size, "the padding is truncated", _HINT)
    if size == full:
        return
    if size < full + DIGEST_BYTES:
        raise CorruptError(path, size, "the SHA-256 is truncated", _HINT)
    if size > full + DIGEST_BYTES:
        offset = full + DIGEST_BYTES
        raise CorruptError(path, offset, "unexpected data after the SHA-256", _HINT)
    if check_hash and file.digest(full) != trailer[full - end :]:
        raise CorruptError(path, full, "SHA-256 mismatch", _HINT)


def digest_of(file: ReadableFile, end: int) -> bytes:
    """Return the SHA-256 of a file's first ``end`` bytes, as ``etcdctl`` computes it."""
    sha = hashlib.sha256()
    for offset in range(0, end, _READ_BYTES):
        sha.update(file.read(min(_READ_BYTES, end - offset), offset))
    return sha.digest()
