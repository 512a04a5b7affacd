"""Sends and receives encrypted snapshots.

Each member has its own keys, so a snapshot always travels as the bytes of an unencrypted file.
"""

from collections.abc import Iterator
from contextlib import suppress

from wal.encryption import NO_KEYS, OVERHEAD_BYTES, Keyring
from wal.errors import CorruptError
from wal.interfaces import Disk
from wal.snapshot_file import (
    FOOT_BYTES,
    SECTION_BYTES_MAX,
    SECTION_HEADER_BYTES,
    SnapshotEncoder,
    SnapshotFile,
    SnapshotReader,
    SnapshotReceiver,
    walk_stored,
)


def open_to_send(disk: Disk, file: SnapshotFile, keys: Keyring = NO_KEYS) -> SnapshotReader:
    """Return a reader whose raw bytes are those of the unencrypted file."""
    return (_DecryptingReader if file.overhead_bytes else SnapshotReader)(disk, file, keys)


def open_to_receive(
    disk: Disk, directory: str, file: SnapshotFile, keys: Keyring = NO_KEYS
) -> SnapshotReceiver:
    """Return a receiver that stores an unencrypted file's bytes under the current key, if any."""
    kind = _EncryptingReceiver if keys.current_id else SnapshotReceiver
    return kind(disk, directory, file, keys)


class _DecryptingReader(SnapshotReader):
    """Rebuilds the unencrypted file as it is read. Reading backward starts over."""

    __slots__ = ("_buffer", "_meta", "_parts", "_start")

    def __init__(self, disk: Disk, file: SnapshotFile, keys: Keyring) -> None:
        super().__init__(disk, file, keys)
        self._meta = file.meta
        self._rewind()

    def _rewind(self) -> None:
        self._parts, self._buffer, self._start = self._unencrypted(), bytearray(), 0

    def _unencrypted(self) -> Iterator[bytes]:
        encoder = SnapshotEncoder(self._meta)
        yield encoder.head
        for chunk in self.chunks():
            yield from encoder.section(chunk)
        yield encoder.foot()

    def read_raw(self, offset: int, length: int) -> bytes:
        if offset < self._start:
            self._rewind()
        buffer = self._buffer
        while True:
            skipped = min(len(buffer), offset - self._start)
            del buffer[:skipped]
            self._start += skipped
            if len(buffer) >= length or (part := next(self._parts, None)) is None:
                return bytes(buffer[:length])
            buffer += part


class _EncryptingReceiver(SnapshotReceiver):
    """Stores each section once it is complete. ``finish`` compares them with the announced file."""

    __slots__ = ("_buffer", "_encoder", "_is_invalid", "_offset", "_skipped")

    def __init__(self, disk: Disk, directory: str, file: SnapshotFile, keys: Keyring) -> None:
        super().__init__(disk, directory, file, keys)
        self._buffer = bytearray()
        self._is_invalid = False

    def _resume(self) -> bool:
        self._encoder = encoder = SnapshotEncoder(self._announced.meta, self._keys)
        new, size = self._new, len(encoder.head)
        self._offset, self._skipped = 0, size
        if not new.size:
            new.append(encoder.head)
            return True
        self._offset, self._skipped = size, 0
        is_head_intact = new.file.read(size, 0) == encoder.head
        # A partial file has no footer, so this always ends in an error.
        with suppress(CorruptError):
            for stored in walk_stored(new.file, new.path):
                encoder.frame(stored)
                size += SECTION_HEADER_BYTES + len(stored)
                self._offset += SECTION_HEADER_BYTES + len(stored) - OVERHEAD_BYTES
        return is_head_intact and size == new.size

    @property
    def offset(self) -> int:
        return self._offset

    def _append(self, data: bytes) -> None:
        self._offset += len(data)
        if self._is_invalid:
            return
        buffer = self._buffer
        buffer += data[self._skipped :]
        self._skipped -= min(self._skipped, len(data))
        parts: list[bytes] = []
        while len(buffer) >= SECTION_HEADER_BYTES:
            length = int.from_bytes(buffer[:4], "little")
            if not 0 < length <= SECTION_BYTES_MAX:
                # Only the footer has no length.
                self._is_invalid = bool(length) or len(buffer) > FOOT_BYTES
                break
            end = SECTION_HEADER_BYTES + length
            if len(buffer) < end:
                break
            parts += self._encoder.section(bytes(buffer[SECTION_HEADER_BYTES:end]))
            del buffer[:end]
        if parts:
            self._new.append(b"".join(parts))

    def _complete(self) -> None:
        self._new.append(self._encoder.foot())
