"""Snapshot files: their format, and how they are written, received, read and pruned.

A file holds the entire state at one index, with a checksum per section and one overall.

Integers are little-endian::

    byte  0        4          8          16         24         28          28 + c     32 + c
          +--------+----------+----------+----------+----------+-----------+-----------+
          | "KSNP" | format   | index    | term     | length c | configur- | CRC32C of |   the head
          | magic  | u32      | u64      | u64      | u32      | ation     | it all    |
          +--------+----------+----------+----------+----------+-----------+-----------+

          +--------------+------------------+-----------+
          | length u32,  | CRC32C of length | bytes     |   a section: one chunk
          | not zero     | and bytes u32    |           |
          +--------------+------------------+-----------+

          +--------------+------------------+------------------+-----------------------+
          | zero u32     | sections u64     | whole file's     | CRC32C of the 16      |   the foot
          |              |                  | CRC32C before u32| bytes before it u32   |
          +--------------+------------------+------------------+-----------------------+

Format 2 differs from format 1 only in that each section's bytes are encrypted
(``wal/encryption.py``).

A file is written under a temporary name, synced and renamed, so one with its final name is either
complete or corrupt. Names contain the index and term in hexadecimal, so they sort by age. A file
that fails verification is renamed with a ``.corrupt`` suffix for inspection.

Everything here blocks, so run it on an I/O thread while the event loop is serving.
"""

import struct
from collections.abc import Callable, Generator, Iterator
from contextlib import closing, contextmanager, suppress
from typing import Final

import google_crc32c
import msgspec

from raft.codec import (  # type: ignore[attr-defined]  # CodecError: its module is none of ours
    CodecError,
    decode_configuration,
    encode_configuration,
)
from raft.types import Index, SnapshotMeta, Term
from wal.encryption import KEY_ID_BYTES, NO_KEYS, OVERHEAD_BYTES, Keyring
from wal.errors import CorruptError, FormatError, TransferError, WalError, disk_error
from wal.etcd_files import HEAD_BYTES, is_etcd_snapshot
from wal.interfaces import Disk, File, ReadableFile

MAGIC: Final = b"KSNP"
FORMAT: Final = 1
ENCRYPTED_FORMAT: Final = 2
SECTION_BYTES_MAX: Final = 1 << 20
SUFFIX: Final = ".snap"
_WRITING_SUFFIX: Final = ".new"
_RECEIVING_SUFFIX: Final = ".part"
_CORRUPT_SUFFIX: Final = ".corrupt"
_HINT: Final = (
    "the member falls back to an older snapshot and the log if possible, or to a peer's snapshot"
)

_HEAD: Final = struct.Struct("<4sIQQI")
_SECTION: Final = struct.Struct("<II")
_FOOT: Final = struct.Struct("<IQI")
_CRC: Final = struct.Struct("<I")
_POSITION: Final = struct.Struct("<4sQQQ")
FOOT_BYTES: Final = _FOOT.size + _CRC.size
SECTION_HEADER_BYTES: Final = _SECTION.size
_CONFIGURATION_BYTES_MAX: Final = 1 << 16
_SYNC_EVERY_BYTES: Final = 1 << 18
"""The sync interval, kept small because the log's syncs queue behind it. Their 99th percentile was
13 ms with 8 MiB, 2.4 ms with 1 MiB and 1 ms with 256 KiB.
"""

_crc32c: Final = google_crc32c.value
_extend: Final = google_crc32c.extend


class SnapshotFile(msgspec.Struct, frozen=True):
    """A complete snapshot file. ``crc`` is the checksum of everything before its footer.

    ``size_bytes`` and ``crc`` are those of the unencrypted file. If the file is encrypted, it is
    ``overhead_bytes`` larger.
    """

    path: str
    meta: SnapshotMeta
    size_bytes: int
    crc: int
    overhead_bytes: int = 0


class SnapshotEncoder:
    """Frames a snapshot file in order: ``head``, then any sections, then the footer.

    Attributes:
        crc: The checksum of everything before the footer.
        size_bytes: The size of the file, once the footer is added.
    """

    __slots__ = ("_encryptor", "_meta", "_sections", "crc", "head", "size_bytes")

    def __init__(self, meta: SnapshotMeta, keys: Keyring = NO_KEYS) -> None:
        self._meta = meta
        self._encryptor = keys.new_encryptor()
        self.head = _encode_head(meta, FORMAT if self._encryptor is None else ENCRYPTED_FORMAT)
        self.crc: int = _crc32c(self.head)
        self.size_bytes = len(self.head) + FOOT_BYTES
        self._sections = 0

    def section(self, chunk: bytes) -> tuple[bytes, bytes]:
        """Return the parts of a section of 1 to ``SECTION_BYTES_MAX`` bytes."""
        assert 0 < len(chunk) <= SECTION_BYTES_MAX, "a section holds 1 byte to 1 MiB"
        if self._encryptor is not None:
            chunk = b"".join(self._encryptor.encrypt(chunk, _position(self._meta, self._sections)))
        return self.frame(chunk)

    def frame(self, chunk: bytes) -> tuple[bytes, bytes]:
        """Return the parts of a section whose bytes are already in their stored form."""
        length = _CRC.pack(len(chunk))
        header = length + _CRC.pack(_extend(_crc32c(length), chunk))
        self.crc = _extend(_extend(self.crc, header), chunk)
        self._sections += 1
        self.size_bytes += len(header) + len(chunk)
        return header, chunk

    def foot(self) -> bytes:
        """Return the footer."""
        foot = _FOOT.pack(0, self._sections, self.crc)
        return foot + _CRC.pack(_crc32c(foot))


class _NewFile:
    """A file that is written under a temporary name and renamed when complete."""

    __slots__ = ("_directory", "_disk", "_temporary", "_unsynced", "file", "path", "size")

    def __init__(self, disk: Disk, directory: str, meta: SnapshotMeta, suffix: str) -> None:
        self._disk = disk
        self._directory = directory
        self._unsynced = 0
        self.path = f"{directory}/{snapshot_name(meta)}"
        self._temporary = self.path + suffix
        self.size = 0
        with _disk_errors():
            disk.make_directory(directory)
            try:
                self.file = disk.open(self._temporary)
                self.size = self.file.size()
            except FileNotFoundError:
                self.file = disk.create(self._temporary)

    def append(self, *parts: bytes) -> None:
        """Append data, removing the file if the write fails."""
        with self._abort_on_error():
            self.file.write(parts, self.size)
            length = sum(map(len, parts))
            self.size += length
            self._unsynced += length
            if self._unsynced >= _SYNC_EVERY_BYTES:
                self.file.sync()
                self._unsynced = 0

    def publish(self) -> None:
        """Sync the file and durably give it its final name."""
        with self._abort_on_error():
            self.file.sync()
            self.file.close()
            self._disk.rename(self._temporary, self.path)
            self._disk.sync_directory(self._directory)

    def abort(self) -> None:
        """Close and remove the temporary file."""
        self.file.close()
        with suppress(OSError):
            self._disk.remove(self._temporary)

    @contextmanager
    def _abort_on_error(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            # On a full disk, a partial file would take space that the log needs.
            self.abort()
            raise disk_error(error) from error


class SnapshotWriter:
    """Writes a new snapshot file, and removes it on any failure.

    Args:
        disk: The disk that holds the snapshots.
        directory: The snapshot directory, created if missing.
        meta: The snapshot's index, term and configuration.
        keys: Encrypts the sections, if it has a current key.

    Raises:
        DiskError: A disk operation failed, here or in ``append`` or ``finish``.
    """

    __slots__ = ("_encoder", "_meta", "_new", "_unencrypted")

    def __init__(
        self, disk: Disk, directory: str, meta: SnapshotMeta, keys: Keyring = NO_KEYS
    ) -> None:
        self._meta = meta
        self._encoder = SnapshotEncoder(meta, keys)
        self._unencrypted = SnapshotEncoder(meta) if keys.current_id else self._encoder
        self._new = _NewFile(disk, directory, meta, _WRITING_SUFFIX)
        if self._new.size:
            # Left over from an interrupted writer. Only receivers resume partial files.
            self._new.abort()
            self._new = _NewFile(disk, directory, meta, _WRITING_SUFFIX)
        self._new.append(self._encoder.head)

    @property
    def size_bytes(self) -> int:
        """The number of bytes written so far."""
        return self._new.size

    def append(self, *chunks: bytes) -> None:
        """Add sections of 1 to ``SECTION_BYTES_MAX`` bytes each, in one write."""
        if self._unencrypted is not self._encoder:
            for chunk in chunks:
                self._unencrypted.section(chunk)
        self._new.append(*[part for chunk in chunks for part in self._encoder.section(chunk)])

    def finish(self) -> SnapshotFile:
        """Write the footer and durably publish the snapshot."""
        self._new.append(self._encoder.foot())
        self._new.publish()
        return _describe(self._new.path, self._meta, self._unencrypted, self._new.size)

    def abort(self) -> None:
        """Discard the partial snapshot."""
        self._new.abort()


class SnapshotReader:
    """Reads a snapshot as verified sections for loading, or as raw bytes for sending.

    Args:
        disk: The disk that holds the snapshots.
        file: The snapshot to read.
        keys: Decrypts the sections, if they are encrypted.

    Raises:
        DiskError: A disk operation failed, here or in any method.
    """

    __slots__ = ("_file", "_keys", "_path")

    def __init__(self, disk: Disk, file: SnapshotFile, keys: Keyring = NO_KEYS) -> None:
        self._keys = keys
        self._path = file.path
        with _disk_errors():
            self._file = disk.open(file.path)

    def chunks(self) -> Iterator[bytes]:
        """Yield the sections in order.

        Raises:
            CorruptError: The file is corrupt, and the sections already yielded must be discarded.
        """
        yield from walk(self._file, self._path, keys=self._keys)

    def read_raw(self, offset: int, length: int) -> bytes:
        """Read ``length`` raw bytes at ``offset``, or fewer at the end of the file."""
        with _disk_errors():
            return self._file.read(length, offset)

    def close(self) -> None:
        """Close the file."""
        self._file.close()


class SnapshotReceiver:
    """Receives a peer's snapshot file in order, resuming an interrupted transfer.

    ``finish`` verifies the whole file, including any bytes received before a crash.

    Args:
        disk: The disk that holds the snapshots.
        directory: The snapshot directory, created if missing.
        file: The sender's description of the file. Its path is ignored.
        keys: Only for a subclass that encrypts (``wal/snapshot_transfer.py``).

    Raises:
        DiskError: A disk operation failed, here or in any method. The partial file is removed.
    """

    __slots__ = ("_announced", "_keys", "_new")

    def __init__(
        self, disk: Disk, directory: str, file: SnapshotFile, keys: Keyring = NO_KEYS
    ) -> None:
        self._keys = keys
        self._announced = file
        suffix = f".{file.crc:08x}{keys.current_id.hex()}{_RECEIVING_SUFFIX}"
        self._new = _NewFile(disk, directory, file.meta, suffix)
        if not self._resume():
            self._new.abort()
            self._new = _NewFile(disk, directory, file.meta, suffix)
            self._resume()

    def _resume(self) -> bool:
        """Prepare to continue after the file's contents, and return whether that is possible."""
        return self._new.size <= self._announced.size_bytes

    def _append(self, data: bytes) -> None:
        self._new.append(data)

    def _complete(self) -> None:
        """Finish storing the file, before it is verified."""

    @property
    def offset(self) -> int:
        """The offset of the next expected byte."""
        return self._new.size

    def write(self, offset: int, data: bytes) -> None:
        """Write the chunk at ``offset`` of the sender's file.

        Raises:
            TransferError: The chunk is out of sequence or exceeds the announced size.
        """
        expected = self.offset
        if offset != expected:
            raise TransferError(f"received a chunk at offset {offset}", expected)
        if expected + len(data) > self._announced.size_bytes:
            raise TransferError(
                f"received more than the announced {self._announced.size_bytes} bytes", expected
            )
        self._append(data)

    def finish(self) -> SnapshotFile:
        """Verify the file and durably publish it.

        Raises:
            TransferError: The transfer is incomplete.
            CorruptError: The file is invalid or not the announced snapshot, and was removed.
        """
        announced = self._announced
        new = self._new
        if self.offset != announced.size_bytes:
            raise TransferError(f"incomplete snapshot of {announced.size_bytes} bytes", self.offset)
        self._complete()
        try:
            verified = _verify(new.file, new.path, self._keys)
            if (verified.meta, verified.crc) != (announced.meta, announced.crc):
                raise CorruptError(new.path, 0, "not the announced snapshot", _HINT)
        except WalError:
            new.abort()
            raise
        new.publish()
        return verified

    def suspend(self) -> None:
        """Close the partial file, keeping it so that the transfer can resume."""
        self._new.file.close()

    def abort(self) -> None:
        """Discard the partial snapshot."""
        self._new.abort()


def snapshot_name(meta: SnapshotMeta) -> str:
    """Return the file name of a snapshot."""
    return f"{meta.index:016x}-{meta.term:016x}{SUFFIX}"


def snapshot_index(name: str) -> int:
    """Return the index in a snapshot's file name, or 0 if it is named differently."""
    try:
        return int(name.partition("-")[0], 16)
    except ValueError:
        return 0


def snapshot_names(disk: Disk, directory: str) -> list[str]:
    """Return the snapshot names in a directory, oldest first, without verifying them.

    Snapshots written by etcd are skipped, so that they are never renamed or removed.
    """
    names = []
    for name in disk.list(directory):
        if name.endswith(SUFFIX):
            # An obsolete snapshot may be removed concurrently.
            with (
                suppress(FileNotFoundError),
                closing(disk.open_to_read(f"{directory}/{name}")) as file,
            ):
                if not is_etcd_snapshot(file.read(HEAD_BYTES, 0)):
                    names.append(name)
    return names


def newest_valid(
    disk: Disk,
    directory: str,
    accept: Callable[[SnapshotMeta], bool],
    report: Callable[[WalError], None],
    keys: Keyring = NO_KEYS,
) -> SnapshotFile | None:
    """Return the newest snapshot that passes full verification, or None.

    Args:
        disk: The disk that holds the snapshots.
        directory: The snapshot directory, which need not exist.
        accept: Selects the usable snapshots. Others are skipped and kept.
        report: Called for each corrupt snapshot, which is quarantined, and for each one in an
            unsupported format, which is kept.
        keys: Decrypts the snapshots that are encrypted.

    Raises:
        EncryptionKeyError: A key is missing or wrong. The file is kept.
        DiskError: A disk operation failed.
    """
    with _disk_errors():
        for name in reversed(snapshot_names(disk, directory)):
            path = f"{directory}/{name}"
            try:
                file = disk.open_to_read(path)
                try:
                    if not accept(_read_head(file, path)[0]):
                        continue
                    return _verify(file, path, keys)
                finally:
                    file.close()
            except CorruptError as error:
                quarantine_snapshot(disk, directory, name)
                report(error)
            except FormatError as error:
                report(error)
    return None


def quarantine_snapshot(disk: Disk, directory: str, name: str) -> None:
    """Rename a corrupt snapshot so that it is ignored but can still be inspected."""
    with _disk_errors(), suppress(FileNotFoundError):
        disk.rename(f"{directory}/{name}", f"{directory}/{name}{_CORRUPT_SUFFIX}")
        disk.sync_directory(directory)


def remove_snapshot(disk: Disk, file: SnapshotFile) -> None:
    """Remove a snapshot that no mark refers to.

    Raises:
        DiskError: A disk operation failed.
    """
    with _disk_errors(), suppress(FileNotFoundError):
        disk.remove(file.path)


def prune(disk: Disk, directory: str, proven: SnapshotFile, keep: int = 2) -> list[str]:
    """Remove the files that a verified snapshot makes obsolete, except quarantined ones.

    Args:
        disk: The disk that holds the snapshots.
        directory: The snapshot directory.
        proven: A snapshot that was just written or verified.
        keep: The number of snapshots to keep, including ``proven`` but not newer ones.

    Returns:
        The removed paths: older snapshots and their partial files.

    Raises:
        DiskError: A disk operation failed.
    """
    assert keep >= 1, "the verified snapshot must be kept"
    own_name = proven.path.rpartition("/")[2]
    with _disk_errors():
        older = [name for name in snapshot_names(disk, directory) if name < own_name]
        obsolete = older[: max(0, len(older) - (keep - 1))]
        unfinished = (_WRITING_SUFFIX, _RECEIVING_SUFFIX)
        stem = len(own_name)
        obsolete += [
            name
            for name in disk.list(directory)
            if name.endswith(unfinished) and name[:stem] <= own_name
        ]
        for name in obsolete:
            disk.remove(f"{directory}/{name}")
        if obsolete:
            disk.sync_directory(directory)
    return [f"{directory}/{name}" for name in obsolete]


@contextmanager
def _disk_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise disk_error(error) from error


def _position(meta: SnapshotMeta, section: int) -> bytes:
    return _POSITION.pack(MAGIC, meta.index, meta.term, section)


def _describe(
    path: str, meta: SnapshotMeta, unencrypted: SnapshotEncoder, stored_bytes: int
) -> SnapshotFile:
    size = unencrypted.size_bytes
    return SnapshotFile(path, meta, size, unencrypted.crc, stored_bytes - size)


def _encode_head(meta: SnapshotMeta, version: int) -> bytes:
    configuration = encode_configuration(meta.configuration)
    head = _HEAD.pack(MAGIC, version, meta.index, meta.term, len(configuration)) + configuration
    return head + _CRC.pack(_crc32c(head))


def _read_head(file: ReadableFile, path: str) -> tuple[SnapshotMeta, bytes]:
    fixed = file.read(_HEAD.size, 0)
    if len(fixed) < _HEAD.size:
        raise CorruptError(path, len(fixed), "the header is truncated", _HINT)
    magic, version, index, term, length = _HEAD.unpack(fixed)
    rest = file.read(min(length, _CONFIGURATION_BYTES_MAX) + _CRC.size, _HEAD.size)
    configuration = rest[: -_CRC.size]
    if magic != MAGIC or rest[-_CRC.size :] != _CRC.pack(_crc32c(fixed + configuration)):
        raise CorruptError(path, 0, "the header fails its checksum", _HINT)
    if version not in (FORMAT, ENCRYPTED_FORMAT):
        raise FormatError(path, version, ENCRYPTED_FORMAT)
    try:
        meta = SnapshotMeta(Index(index), Term(term), decode_configuration(configuration))
    except CodecError as error:
        raise CorruptError(path, _HEAD.size, str(error), _HINT) from error
    return meta, fixed + rest


def snapshot_key_id(file: ReadableFile, path: str) -> bytes:
    """Return the ID of a snapshot's key, which is empty if it is not encrypted.

    Raises:
        WalError: The header is corrupt or in an unsupported format.
    """
    _, head = _read_head(file, path)
    return file.read(KEY_ID_BYTES, len(head) + _SECTION.size) if _is_encrypted(head) else b""


def _is_encrypted(head: bytes) -> bool:
    return head[len(MAGIC)] == ENCRYPTED_FORMAT


def walk(
    file: ReadableFile, path: str, *, alone: bool = True, keys: Keyring = NO_KEYS
) -> Generator[bytes, None, SnapshotFile]:
    """Yield each verified section, then return the description of the verified file.

    Args:
        file: The open file.
        path: The file's path, for error messages.
        alone: Whether the file must end at the footer. If not, the caller checks what follows.
        keys: Decrypts the sections, if they are encrypted.

    Raises:
        CorruptError: The file is corrupt.
        EncryptionKeyError: The key is missing or wrong.
        FormatError: The format version is unsupported.
        DiskError: A read failed.
    """
    with _disk_errors():
        meta, head = _read_head(file, path)
    sections = _walk_sections(file, path, meta, head, alone=alone)
    if not _is_encrypted(head):
        return (yield from sections)
    unencrypted, count = SnapshotEncoder(meta), 0
    while True:
        try:
            chunk = keys.decrypt(next(sections), _position(meta, count), path)
        except StopIteration as stop:
            return _describe(path, meta, unencrypted, stop.value.size_bytes)
        unencrypted.section(chunk)
        count += 1
        yield chunk


def walk_stored(file: ReadableFile, path: str) -> Iterator[bytes]:
    """Yield each verified section as it is stored, which needs no key. See ``walk``."""
    with _disk_errors():
        meta, head = _read_head(file, path)
    yield from _walk_sections(file, path, meta, head, alone=True)


def _walk_sections(
    file: ReadableFile, path: str, meta: SnapshotMeta, head: bytes, *, alone: bool
) -> Generator[bytes, None, SnapshotFile]:
    bytes_max = SECTION_BYTES_MAX + (OVERHEAD_BYTES if _is_encrypted(head) else 0)
    with _disk_errors():
        crc = _crc32c(head)
        offset = len(head)
        sections = 0
        while True:
            header = file.read(FOOT_BYTES, offset)
            if len(header) < FOOT_BYTES:
                raise CorruptError(path, offset, "the file ends before its footer", _HINT)
            length, section_crc = _SECTION.unpack_from(header)
            if not length:
                break
            # Bound the read, so that a corrupt length cannot allocate gigabytes.
            chunk = file.read(min(length, bytes_max), offset + _SECTION.size)
            if len(chunk) != length or section_crc != _extend(_crc32c(header[:4]), chunk):
                raise CorruptError(path, offset, f"section {sections} fails its checksum", _HINT)
            crc = _extend(_extend(crc, header[: _SECTION.size]), chunk)
            yield chunk
            sections += 1
            offset += _SECTION.size + length
        foot = header[: _FOOT.size]
        if header != foot + _CRC.pack(_crc32c(foot)) or _FOOT.unpack(foot) != (0, sections, crc):
            raise CorruptError(path, offset, "the footer does not match the contents", _HINT)
        size = offset + FOOT_BYTES
        if alone and file.size() != size:
            raise CorruptError(path, size, "unexpected data after the footer", _HINT)
    return SnapshotFile(path, meta, size, crc)


def read_sections(
    file: ReadableFile,
    path: str,
    feed: Callable[[bytes], object],
    *,
    alone: bool = True,
    keys: Keyring = NO_KEYS,
) -> SnapshotFile:
    """Pass each verified section to ``feed``, and describe the verified file. See ``walk``."""
    sections = walk(file, path, alone=alone, keys=keys)
    while True:
        try:
            feed(next(sections))
        except StopIteration as stop:
            verified: SnapshotFile = stop.value
            return verified


def _verify(file: File, path: str, keys: Keyring) -> SnapshotFile:
    return read_sections(file, path, lambda _: None, keys=keys)
