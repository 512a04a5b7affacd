"""A backup is renamed only after verification, and older ones are deleted only after that."""

import sys
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta

import pytest
from fsspec.implementations.memory import MemoryFileSystem

from kvstore.errors import ConfigError, KvError
from kvstore.member.backup.create import BackupSource, Retention, newest, take
from kvstore.member.backup.destinations import BackupDestination, open_destination
from kvstore.member.backup.file import summarize
from kvstore.member.backup.streams import Fetch
from kvstore.types import PutRequest
from tests.kvstore.store.apply.support import captured
from tests.support.backups import PLAIN, SENT, rig, snapshot_file
from tests.support.memory_disk import MemoryDisk
from wal.errors import CorruptError

NOW = datetime(2026, 12, 21, 23, 0, 0, tzinfo=UTC)
CLUSTER = 0xAB
FIRST = "kvstore-20261221T230000Z-00000000000000ab-r3.backup"


@pytest.fixture(params=["/backups", "memory://bucket/backups"])
def destination(request: pytest.FixtureRequest) -> Iterator[BackupDestination]:
    yield open_destination(MemoryDisk(), request.param)
    MemoryFileSystem.store.clear()


def chunks_of(content: bytes) -> Fetch:
    def fetch(write: Callable[[bytes], object]) -> None:
        for start in range(0, len(content), 100):
            write(content[start : start + 100])

    return fetch


def source(content: bytes = SENT, cluster_id: int = CLUSTER, revision: int = 3) -> BackupSource:
    return BackupSource(cluster_id, revision, chunks_of(content))


def hours(count: int) -> datetime:
    return NOW + timedelta(hours=count)


def test_backup_is_named_by_time_cluster_and_revision(destination: BackupDestination) -> None:
    taken = take(destination, source(), NOW, keep=Retention(0))
    assert (taken.name, taken.time, taken.revision) == (FIRST, NOW, 3)
    assert destination.names() == [FIRST]
    assert destination.size_bytes(FIRST) == len(SENT)
    with destination.open(FIRST) as read:
        assert summarize(read, FIRST).key_count == 2


def test_retention_deletes_only_this_clusters_oldest_backups(
    destination: BackupDestination,
) -> None:
    other = take(destination, source(cluster_id=1), NOW, keep=Retention(1)).name
    destination.write("notes", chunks_of(b"mine"))
    names = [
        take(destination, source(), hours(count), keep=Retention(3)).name for count in range(5)
    ]
    assert destination.names() == sorted([other, "notes", *names[2:]])
    latest = newest(destination, CLUSTER)
    assert latest is not None
    assert latest.name == names[-1]
    assert newest(destination, 2) is None


@pytest.mark.parametrize(
    ("keep", "expected"),
    [
        (Retention(2, 3), [24, 48, 51, 54]),
        (Retention(6, 2), [39, 42, 45, 48, 51, 54]),
        (Retention(0, 14), [0, 24, 48, 54]),
        (Retention(0, 1), [54]),
    ],
)
def test_last_backup_of_each_day_is_kept_too(
    destination: BackupDestination, keep: Retention, expected: list[int]
) -> None:
    """Hours 0, 24 and 48 are at 23:00."""
    names = {hour: take(destination, source(), hours(hour), keep).name for hour in range(-6, 55, 3)}
    assert destination.names() == [names[hour] for hour in expected]


def test_days_without_a_backup_do_not_count(destination: BackupDestination) -> None:
    names = [
        take(destination, source(), hours(24 * day), Retention(1, 3)).name for day in (0, 1, 2, 90)
    ]
    assert destination.names() == names[1:]


def test_backup_taken_after_the_clock_moved_back_is_kept(destination: BackupDestination) -> None:
    later = take(destination, source(), hours(9), keep=Retention(1)).name
    earlier = take(destination, source(), NOW, keep=Retention(1)).name
    assert destination.names() == [earlier, later]


def test_corrupt_backup_deletes_nothing(destination: BackupDestination) -> None:
    take(destination, source(), NOW, keep=Retention(1))
    broken = bytearray(SENT)
    broken[len(PLAIN) // 2] ^= 1
    with pytest.raises(CorruptError, match="damaged at byte"):
        take(destination, source(bytes(broken)), hours(1), keep=Retention(1))
    assert destination.names() == [FIRST]


def test_backup_from_a_lagging_member_is_rejected(
    destination: BackupDestination,
) -> None:
    with pytest.raises(KvError, match="at revision 3, but the cluster is at 4") as raised:
        take(destination, source(revision=4), NOW, keep=Retention(1))
    assert raised.value.retryable
    assert destination.names() == []


def test_leftovers_of_a_killed_process_are_deleted_first(destination: BackupDestination) -> None:
    mine, other = (f"kvstore-20261221T220000Z-{each:016x}.part" for each in (CLUSTER, 1))
    for name in (mine, other):
        destination.write(name, chunks_of(b"half"))
    take(destination, source(), NOW, keep=Retention(1))
    assert destination.names() == [other, FIRST]


def test_full_disk_leaves_only_the_older_backups() -> None:
    disk = MemoryDisk()
    destination = open_destination(disk, "/backups")
    take(destination, source(), NOW, keep=Retention(1))
    disk.capacity_bytes = disk.used_bytes() + len(SENT) // 2
    with pytest.raises(OSError, match="space"):
        take(destination, source(), hours(1), keep=Retention(1))
    assert destination.names() == [FIRST]
    disk.capacity_bytes = None
    made = rig()
    made.run(PutRequest(b"m", b"v"))
    later = take(
        destination, source(snapshot_file(captured(made.machine))), hours(1), keep=Retention(1)
    )
    assert destination.names() == [later.name]
    assert later.revision == 4


@pytest.mark.parametrize("url", ["nothing://a/b", "s3://bucket/path"])
def test_url_without_its_library_names_the_extra(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "s3fs", None)
    with pytest.raises(ConfigError, match=r"Protocol not known|with the 'backup' extra"):
        open_destination(MemoryDisk(), url)
