"""Another program's directory is recognized and left unchanged."""

import asyncio
import logging
import re
from pathlib import Path

import pytest

from kvstore.member.backup.file import read_backup
from kvstore.member.backup.restore import check_unused
from kvstore.member.config.server import ServerConfig
from kvstore.member.daemon import run
from kvstore.member.node.storage.data_dir import check_not_foreign, has_log
from raft.types import Configuration, Index, SnapshotMeta, Term
from tests.support.memory_disk import MemoryDisk
from wal.disk import OsDisk
from wal.errors import DiskError, ForeignError
from wal.snapshot_file import SnapshotWriter, prune, snapshot_names

BBOLT = bytes(16) + (0xED0CDAED).to_bytes(4, "little") + bytes(4076)
"""The header of a bbolt database, for any page size."""
V2_SNAPSHOT = b"\x08\xb9\xda\xa7\xf5\x0d\x12\x04etcd"
"""A protobuf message with a checksum and data."""
ETCD_SEGMENT = "0000000000000000-0000000000000000.wal"
NUMBERS = "0000000000000002-0000000000000005"
OURS = "0000000000000001.wal"


def files_in(directory: Path) -> dict[str, bytes | None]:
    return {
        str(path.relative_to(directory)): path.read_bytes() if path.is_file() else None
        for path in directory.rglob("*")
    }


def fill(directory: Path, files: dict[str, bytes]) -> None:
    for name, data in files.items():
        path = directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)


ETCD_V3 = {f"member/wal/{ETCD_SEGMENT}": bytes(512), "member/snap/db": BBOLT}
FOREIGN = {
    "etcd": (ETCD_V3, "kvstore import .*member/snap/db"),
    "etcd with its log elsewhere": ({"member/snap/db": BBOLT}, "kvstore import .*member/snap/db"),
    "etcd with its log alone": ({f"member/wal/{ETCD_SEGMENT}": b""}, "migrate"),
    "etcd 2": ({f"member/snap/{NUMBERS}.snap": V2_SNAPSHOT}, "migrate"),
    "etcd 0.4": ({"conf": b"{}", "log": b"", "snapshot/0_1.ss": b""}, "migrate"),
    "the inside of etcd's": (
        {f"wal/{ETCD_SEGMENT}": b"", "snap/db": BBOLT},
        "kvstore import .*/snap/db",
    ),
    "etcd's log directory": (
        {ETCD_SEGMENT: b""},
        "part of its data directory.*kvstore import .*/snap/db",
    ),
    "etcd's snapshot directory": (
        {"db": BBOLT},
        "part of its data directory.*kvstore import .*/snap/db",
    ),
    "kvstore's member directory": ({f"wal/{OURS}": bytes(512)}, "pass the data directory itself"),
    "kvstore's log directory": ({OURS: bytes(512)}, "pass the data directory itself"),
}


@pytest.mark.parametrize("kind", FOREIGN)
async def test_foreign_directory_is_rejected_and_unchanged(
    kind: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    files, hint = FOREIGN[kind]
    fill(tmp_path, files)
    before = files_in(tmp_path)
    stop = asyncio.Event()
    stop.set()
    # Automatic replacement would archive the directory.
    for config in (
        ServerConfig(data_dir=str(tmp_path)),
        ServerConfig(data_dir=str(tmp_path), replace_damaged_member=True),
    ):
        caplog.clear()
        with caplog.at_level(logging.CRITICAL, "kvstore"):
            assert await run(config, stop=stop) == 1
        assert re.search(hint, caplog.text)
        assert ("belongs to etcd" in caplog.text) is ("etcd" in kind)
        assert "damaged" not in caplog.text
        assert files_in(tmp_path) == before
    with pytest.raises(ForeignError, match=hint):
        check_unused(OsDisk(lambda *_: None), str(tmp_path))


def test_file_is_rejected_and_an_etcd_database_is_identified(tmp_path: Path) -> None:
    disk = OsDisk(lambda *_: None)
    fill(tmp_path, {"snapshot.db": BBOLT, "v2.snap": V2_SNAPSHOT, "notes.txt": b"hello"})
    with pytest.raises(
        ForeignError, match=r"is an etcd database; .*kvstore import .*/snapshot.db --data"
    ):
        has_log(disk, str(tmp_path / "snapshot.db"))
    with pytest.raises(ForeignError, match=r"notes\.txt is not a directory; [^.]*$"):
        has_log(disk, str(tmp_path / "notes.txt"))
    fill(tmp_path, {ETCD_SEGMENT: bytes(512), "etcd/member/snap/db": BBOLT})
    for name in ("snapshot.db", "v2.snap", ETCD_SEGMENT, "etcd"):
        with pytest.raises(ForeignError, match=r"etcd.*kvstore import"):
            read_backup(disk, str(tmp_path / name))
    fill(tmp_path, {"backups/notes.txt": b"hello"})
    with pytest.raises(ForeignError, match="is a directory; expected a file"):
        read_backup(disk, str(tmp_path / "backups"))


def test_unreadable_directory_error_has_a_hint() -> None:
    class Closed(MemoryDisk):
        def list(self, path: str) -> list[str]:
            raise PermissionError(13, "Permission denied", path)

    with pytest.raises(DiskError, match="must own the directory"):
        has_log(Closed(), "/data")


@pytest.mark.parametrize(
    "files",
    [
        {},
        {"lost+found/#1": b""},
        {"fixtures/client/cert.pem": b"", ".DS_Store": b"", "member/wal/lock": b"7"},
        {"default.etcd/member/snap/db": BBOLT},
        {"db/data": b"", "backup.db": BBOLT},
    ],
)
def test_directory_without_a_log_is_usable(files: dict[str, bytes], tmp_path: Path) -> None:
    fill(tmp_path, files)
    assert not has_log(OsDisk(lambda *_: None), str(tmp_path))


def test_etcd_files_in_a_member_directory_are_ignored() -> None:
    disk = MemoryDisk()
    disk.create(f"/data/member/wal/{OURS}").close()
    disk.create("/data/member/snap/db").close()
    check_not_foreign(disk, "/data")
    directory = "/data/member/snap"
    etcds = disk.create(f"{directory}/{NUMBERS}.snap")
    etcds.write([V2_SNAPSHOT], 0)
    older, newest = [
        SnapshotWriter(
            disk, directory, SnapshotMeta(Index(index), Term(1), Configuration(()))
        ).finish()
        for index in (7, 9)
    ]
    assert snapshot_names(disk, directory) == [
        file.path.rpartition("/")[2] for file in (older, newest)
    ]
    assert prune(disk, directory, newest, keep=1) == [older.path]
    assert f"{NUMBERS}.snap" in disk.list(directory)
