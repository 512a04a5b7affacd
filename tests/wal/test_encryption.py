"""Encrypted logs and snapshots: secrecy, unique nonces, missing keys and transfers."""

import copy
from contextlib import closing
from random import Random

import google_crc32c
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.memory_disk import MemoryDisk
from tests.wal.support import DIRECTORY, Node, entries, mark, segments, state
from wal.encryption import NO_KEYS, Keyring, key_id
from wal.errors import CorruptError, EncryptionKeyError
from wal.format import HEADER_BYTES, MAGIC, peek_key_id
from wal.interfaces import SECTOR_BYTES
from wal.scrub import scrub_segment, scrub_snapshot
from wal.snapshot_file import (
    SECTION_BYTES_MAX,
    SnapshotFile,
    SnapshotReader,
    SnapshotWriter,
    newest_valid,
)
from wal.snapshot_transfer import open_to_receive, open_to_send

OLD, NEW = bytes(range(32)), bytes(range(1, 33))
MARKER = b"a value that must not reach the disk"


def files(disk: MemoryDisk, directory: str) -> dict[str, bytes]:
    return {name: disk.content(f"{directory}/{name}") for name in disk.list(directory)}


def written(keys: Keyring, count: int = 40) -> Node:
    node = Node(MemoryDisk(), keys=keys)
    for index in range(1, count + 1):
        node.write(entries(index, index, data=MARKER * 20), state(1, commit_index=index))
    return node


def snapshot(disk: MemoryDisk, keys: Keyring, chunks: list[bytes]) -> SnapshotFile:
    writer = SnapshotWriter(disk, "snap", mark(7), keys)
    for chunk in chunks:
        writer.append(chunk)
    return writer.finish()


def test_log_is_unreadable_on_disk_and_recovered_with_its_key() -> None:
    node = written(Keyring(OLD))
    assert len(node.wal.written()) > 2
    for each in node.wal.written():
        assert sum(scrub_segment(node.disk, DIRECTORY, each)) > 0
    assert MARKER not in b"".join(files(node.disk, DIRECTORY).values())
    node.disk.crash(Random(1))
    assert Node(node.disk, keys=Keyring(OLD)).recovered.entries == entries(1, 40, data=MARKER * 20)


def test_nonces_differ_after_restarts_and_between_clones() -> None:
    disk = written(Keyring(OLD), 3).disk
    disk.crash(Random(1))
    nonces = set()
    for clone in (disk, copy.deepcopy(disk)):
        Node(clone, keys=Keyring(OLD)).write(entries(4, 4))
        data = clone.content(segments(clone)[0])
        starts = [at for at in range(0, len(data), SECTOR_BYTES) if data.startswith(MAGIC, at)]
        nonces |= {data[at + HEADER_BYTES : at + HEADER_BYTES + 32] for at in starts}
    # They share the first four batches, and each adds two.
    assert len(nonces) == 4 + 2 + 2


@pytest.mark.parametrize("keys", [NO_KEYS, Keyring(NEW)])
def test_missing_key_is_named_and_nothing_is_written(keys: Keyring) -> None:
    node = written(Keyring(OLD))
    node.disk.crash(Random(1))
    before = files(node.disk, DIRECTORY)
    with pytest.raises(EncryptionKeyError, match=f"key {key_id(OLD).hex()}, which is missing"):
        Node(node.disk, keys=keys)
    assert files(node.disk, DIRECTORY) == before


def test_failed_tag_under_a_valid_checksum_is_not_corruption() -> None:
    node = written(Keyring(OLD), 0)
    node.disk.crash(Random(1))
    path = segments(node.disk)[0]
    sector = bytearray(node.disk.content(path)[:SECTOR_BYTES])
    sector[HEADER_BYTES + 40] ^= 1
    node.disk.overwrite(path, 0, bytes(sector))
    with pytest.raises(CorruptError):
        Node(node.disk, keys=Keyring(OLD))
    sector[36:40] = google_crc32c.value(bytes(sector[HEADER_BYTES:])).to_bytes(4, "little")
    sector[44:48] = google_crc32c.value(bytes(sector[:44])).to_bytes(4, "little")
    node.disk.overwrite(path, 0, bytes(sector))
    with pytest.raises(EncryptionKeyError, match="the key is wrong"):
        Node(node.disk, keys=Keyring(OLD))


def test_each_change_of_key_starts_a_segment() -> None:
    disk = MemoryDisk()
    for index, current in enumerate([None, OLD, OLD, NEW, None], 1):
        Node(disk, keys=Keyring(current, [OLD, NEW])).write(entries(index, index))
        disk.crash(Random(1))
    ids = [peek_key_id(disk.content(path)[:SECTOR_BYTES]) for path in segments(disk)]
    assert [each for each in ids if each is not None] == [b"", key_id(OLD), key_id(NEW), b""]
    assert Node(disk, keys=Keyring(None, [OLD, NEW])).recovered.entries == entries(1, 5)


def test_snapshot_with_a_missing_key_is_scrubbed_but_not_quarantined() -> None:
    disk = MemoryDisk()
    file = snapshot(disk, Keyring(OLD), [MARKER, bytes(SECTION_BYTES_MAX)])
    before = files(disk, "snap")
    assert MARKER not in disk.content(file.path)
    assert len(list(scrub_snapshot(disk, file.path))) == 2
    with pytest.raises(EncryptionKeyError):
        newest_valid(disk, "snap", bool, print, Keyring(NEW))
    assert files(disk, "snap") == before
    assert newest_valid(disk, "snap", bool, print, Keyring(NEW, [OLD])) == file


@given(
    chunks=st.lists(st.binary(max_size=200).map(MARKER.__add__), min_size=1, max_size=6),
    sender=st.sampled_from([None, OLD]),
    receiver=st.sampled_from([None, NEW]),
    steps=st.lists(st.tuples(st.integers(1, 150), st.sampled_from(["go", "suspend", "crash"]))),
    rng=st.randoms(use_true_random=False),
)
def test_interrupted_transfer_between_any_keys_stores_the_same_sections(
    chunks: list[bytes],
    sender: bytes | None,
    receiver: bytes | None,
    steps: list[tuple[int, str]],
    rng: Random,
) -> None:
    source, target, plain, keys = MemoryDisk(), MemoryDisk(), MemoryDisk(), Keyring(receiver)
    file = snapshot(source, Keyring(sender), chunks)
    wire = plain.content(snapshot(plain, NO_KEYS, chunks).path)
    reader = open_to_send(source, file, Keyring(sender))
    sink = open_to_receive(target, "snap", file, keys)
    for length, then in [*steps, (len(wire), "go")]:
        data = reader.read_raw(sink.offset, length)
        assert data == wire[sink.offset : sink.offset + length]
        sink.write(sink.offset, data)
        if receiver:
            assert MARKER not in b"".join(files(target, "snap").values())
        if then != "go":
            reached = sink.offset
            sink.suspend()
            # An unencrypted torn file is detected only at the end, and is then sent again.
            if then == "crash" and receiver:
                target.crash(Random(rng.getrandbits(32)))
            sink = open_to_receive(target, "snap", file, keys)
            assert then == "crash" or reached - sink.offset < 300
    stored = sink.finish()
    assert (stored.size_bytes, stored.crc) == (len(wire), file.crc)
    with closing(SnapshotReader(target, stored, keys)) as loaded:
        assert list(loaded.chunks()) == chunks


@pytest.mark.parametrize("offset", [-80, -62, -30])
def test_snapshot_that_is_corrupted_in_transit_is_not_stored(offset: int) -> None:
    source, target = MemoryDisk(), MemoryDisk()
    file = snapshot(source, NO_KEYS, [MARKER, MARKER])
    wire = bytearray(source.content(file.path))
    wire[offset] ^= 0x40
    sink = open_to_receive(target, "snap", file, Keyring(NEW))
    sink.write(0, bytes(wire))
    with pytest.raises(CorruptError, match="not the announced snapshot"):
        sink.finish()
    assert target.list("snap") == []
