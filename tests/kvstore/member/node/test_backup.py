"""Backups from a member, etcdctl or a data directory are accepted, and corrupt ones are not."""

import hashlib

import google_crc32c
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.errors import StateError
from kvstore.member.backup.file import read_backup
from kvstore.store.apply import hash_state
from kvstore.util.time_slicing import CountedBudget, finish
from tests.kvstore.store.apply.support import captured
from tests.support.backups import PLAIN, SAVED, SENT, rig, snapshot_file
from tests.support.memory_disk import MemoryDisk
from wal.errors import CorruptError, FormatError

PATH = "/backup"


def disk_with(content: bytes) -> MemoryDisk:
    disk = MemoryDisk()
    file = disk.create(PATH)
    file.write([content], 0)
    file.sync()
    return disk


@pytest.mark.parametrize("content", [PLAIN, SENT, SAVED], ids=["plain", "sent", "saved"])
def test_backup_is_read_from_every_source(content: bytes) -> None:
    backup = read_backup(disk_with(content), PATH)
    store = backup.machine.store
    assert (store.revision, store.key_count, backup.size_bytes) == (3, 2, len(content))
    expected = finish(hash_state(rig().machine.capture(), CountedBudget(1)), CountedBudget(1))
    assert backup.state_hash == expected
    assert backup.digest == hashlib.sha256(b"".join(captured(rig().machine))).digest()


@given(st.integers(0, len(SAVED) - 1), st.integers(1, 255))
def test_any_corrupt_byte_is_detected_and_located(offset: int, mask: int) -> None:
    disk = disk_with(SAVED)
    disk.flip(PATH, offset, mask)
    with pytest.raises(CorruptError, match=rf"^{PATH}: damaged at byte \d+: ") as raised:
        read_backup(disk, PATH)
    # A checksum error reports the start of the range it covers; padding errors report the exact
    # byte.
    reported = raised.value.offset
    assert reported == offset if len(PLAIN) <= offset < len(SENT) else reported <= len(SENT)
    assert "choose another one" in str(raised.value)


@given(st.integers(0, len(SAVED) - 1))
def test_truncated_file_is_rejected(size: int) -> None:
    whole = {len(PLAIN), len(SENT)}
    disk = disk_with(SAVED[:size])
    if size in whole:
        assert read_backup(disk, PATH).machine.store.revision == 3
        return
    with pytest.raises(CorruptError, match=rf"^{PATH}: damaged at byte \d+: "):
        read_backup(disk, PATH)


@pytest.mark.parametrize("content", [PLAIN, SENT, SAVED], ids=["plain", "sent", "saved"])
def test_trailing_garbage_is_rejected(content: bytes) -> None:
    with pytest.raises(CorruptError, match=r"unexpected data after|SHA-256 is truncated"):
        read_backup(disk_with(content + b"x"), PATH)


def test_only_the_trailing_digest_check_can_be_skipped() -> None:
    wrong = SENT + bytes(32)
    with pytest.raises(CorruptError, match=f"at byte {len(SENT)}: SHA-256 mismatch"):
        read_backup(disk_with(wrong), PATH)
    assert read_backup(disk_with(wrong), PATH, check_hash=False).machine.store.revision == 3
    disk = disk_with(wrong)
    disk.flip(PATH, len(PLAIN) // 2, 1)
    with pytest.raises(CorruptError, match="fails its checksum"):
        read_backup(disk, PATH, check_hash=False)


def test_other_file_types_are_distinguished_from_corruption() -> None:
    with pytest.raises(CorruptError, match="at byte 0: not a kvstore snapshot"):
        read_backup(disk_with(bytes(4096)), PATH)
    with pytest.raises(FileNotFoundError):
        read_backup(MemoryDisk(), PATH)


def test_inconsistent_state_is_rejected_with_the_file_name() -> None:
    stream = b"".join(captured(rig().machine))
    with pytest.raises(StateError, match=f"^{PATH}: snapshot is truncated"):
        read_backup(disk_with(snapshot_file([stream[:-1]])), PATH)


def test_future_format_is_named_in_the_error() -> None:
    head = bytearray(PLAIN[: 28 + int.from_bytes(PLAIN[24:28], "little")])
    head[4] = 9
    crc = int(google_crc32c.value(bytes(head))).to_bytes(4, "little")
    with pytest.raises(FormatError, match="written in format 9"):
        read_backup(disk_with(bytes(head) + crc + PLAIN[len(head) + 4 :]), PATH)
