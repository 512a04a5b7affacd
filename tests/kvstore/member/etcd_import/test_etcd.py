"""An etcd database imports as the same keys, leases, users and roles."""

import hashlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.errors import ErrorKind, KvError, StateError
from kvstore.member.api.grpc.encode import encode
from kvstore.member.backup.file import Backup
from kvstore.member.etcd_import.bbolt import HINT
from kvstore.member.etcd_import.etcd import EtcdReader, _Lease, _Role, _User
from kvstore.types import (
    AlarmMember,
    AlarmType,
    KeyValue,
    LeaseId,
    Permission,
    PermissionType,
    UserAddOptions,
)
from tests.support.bbolt_file import Pairs, bbolt_file
from tests.support.memory_disk import MemoryDisk
from wal.errors import CorruptError, ForeignError, WalError

PATH = "/etcd.db"
LEASE, ENDED = 7, 8


def revision(main: int, sub: int = 0, mark: bytes = b"") -> bytes:
    return main.to_bytes(8, "big") + b"_" + sub.to_bytes(8, "big") + mark


def put(key: bytes, created: int, main: int, version: int, lease: int = 0, sub: int = 0):
    value = KeyValue(key, created, main, version, b"v%d" % main, lease)
    return revision(main, sub), encode(value)


def deletion(key: bytes, main: int, sub: int = 0):
    return revision(main, sub, b"t"), encode(KeyValue(key))


KEYS = [
    put(b"a", 2, 2, 1),
    put(b"b", 3, 3, 1, lease=ENDED),
    put(b"a", 2, 4, 2),
    put(b"b", 3, 4, 2, sub=1),
    deletion(b"b", 5),
    put(b"c", 6, 6, 1, lease=LEASE),
    put(b"b", 7, 7, 1),
]
BUCKETS: dict[bytes, Pairs] = {
    b"alarm": [(encode(AlarmMember(9, AlarmType.CORRUPT)), b"")],
    b"auth": [(b"authEnabled", b"\1"), (b"authRevision", (5).to_bytes(8, "big"))],
    b"authRoles": [
        (b"r", encode(_Role(b"r", [Permission(PermissionType.WRITE, b"a", b"b")]))),
        (b"root", encode(_Role(b"root"))),
    ],
    b"authUsers": [
        (b"ann", encode(_User(b"ann", b"", ["r"], UserAddOptions(no_password=True)))),
        (b"root", encode(_User(b"root", b"$2a$10$hash", ["root"]))),
    ],
    b"cluster": [(b"clusterVersion", b"3.6.0")],
    b"key": KEYS,
    b"lease": [(LEASE.to_bytes(8, "big"), encode(_Lease(LEASE, 60, 20)))],
    b"members": [(b"1", b"{}")],
    b"meta": [(b"consistent_index", bytes(8)), (b"storageVersion", b"3.6.0")],
}


def saved(buckets: dict[bytes, Pairs]) -> bytes:
    """Build a snapshot as etcdctl saves it."""
    content = bbolt_file(buckets)
    return content + hashlib.sha256(content).digest()


def read(content: bytes, *, check_hash: bool = True) -> tuple[Backup, list[str]]:
    disk = MemoryDisk()
    disk.create(PATH).write([content], 0)
    reader = EtcdReader()
    backup = reader(disk, PATH, check_hash=check_hash)
    assert disk.content(PATH) == content
    return backup, reader.notes


def test_everything_is_imported_with_its_history() -> None:
    backup, notes = read(saved(BUCKETS))
    machine = backup.machine
    store = machine.store
    assert notes == []
    assert (store.revision, store.key_count, store.compacted_revision) == (7, 3, -1)
    assert [(r.key, r.mod_revision, r.version) for r in store.log_slice(0, 99)[0]] == [
        (b"a", 2, 1), (b"b", 3, 1), (b"a", 4, 2), (b"b", 4, 2), (b"b", 5, 0), (b"c", 6, 1),
        (b"b", 7, 1),
    ]  # fmt: skip
    assert store.get(b"b", 3) == KeyValue(b"b", 3, 3, 1, b"v3", ENDED)
    assert store.get(b"b", 5) is None
    lease = machine.lessor.get(LeaseId(LEASE))
    assert lease is not None
    assert (lease.ttl_seconds, lease.remaining_seconds) == (60, 20)
    assert machine.lessor.keys(LeaseId(LEASE)) == [b"c"]
    auth = machine.auth
    assert (auth.enabled, auth.revision) == (True, 5)
    ann, role = auth.user("ann"), auth.role("r")
    assert ann is not None
    assert (ann.no_password, ann.roles) == (True, ("r",))
    assert role is not None
    assert role.permissions == (Permission(PermissionType.WRITE, b"a", b"b"),)
    assert machine.alarms == (AlarmMember(9, AlarmType.CORRUPT),)


def test_sub_revision_may_be_any_number() -> None:
    keys = [put(b"%03d" % place, 2, 2, 1, sub=place) for place in range(300)]
    store = read(saved({b"key": keys}))[0].machine.store
    assert (store.revision, store.key_count) == (2, 300)


@pytest.mark.parametrize("name", [b"finishedCompactRev", b"scheduledCompactRev"])
def test_finished_and_scheduled_compactions_both_apply(name: bytes) -> None:
    meta = [(name, revision(5))]
    store = read(saved(BUCKETS | {b"meta": meta}))[0].machine.store
    assert [record.mod_revision for record in store.log_slice(0, 99)[0]] == [4, 5, 6, 7]
    with pytest.raises(KvError) as raised:
        store.get(b"a", 4)
    assert raised.value == ErrorKind.COMPACTED.error()
    beyond = read(saved(BUCKETS | {b"meta": [(name, revision(12))]}))[0].machine.store
    assert (beyond.revision, beyond.key_count) == (12, 3)


def test_snapshots_of_different_members_give_the_same_state() -> None:
    other = BUCKETS | {b"meta": [(b"consistent_index", b"\0\0\0\0\0\0\1\1")]}
    assert read(saved(BUCKETS))[0].digest == read(saved(other))[0].digest
    assert read(saved(BUCKETS))[0].digest != read(saved(BUCKETS | {b"lease": []}))[0].digest


def test_key_with_a_missing_lease_is_kept_and_counted() -> None:
    backup, notes = read(saved(BUCKETS | {b"lease": []}))
    found = backup.machine.store.get(b"c")
    assert found is not None
    assert found.lease == 0
    assert notes == ["1 keys refer to a missing lease, and now have none"]


def test_an_empty_etcd_is_an_empty_store() -> None:
    backup, notes = read(bbolt_file({b"key": [], b"meta": []}))
    assert (backup.machine.store.revision, backup.machine.store.key_count) == (1, 0)
    assert len(notes) == 1
    assert "no SHA-256" in notes[0]


def test_wrong_sha_256_is_rejected_unless_the_check_is_skipped() -> None:
    content = bytearray(saved(BUCKETS))
    content[-1] ^= 1
    with pytest.raises(CorruptError, match="SHA-256 mismatch"):
        read(bytes(content))
    assert read(bytes(content), check_hash=False)[0].machine.store.revision == 7


@given(st.integers(0, len(saved(BUCKETS)) // 8 - 1), st.integers(1, 255))
def test_corrupt_database_is_rejected_by_name_or_loads(word: int, mask: int) -> None:
    content = bytearray(saved(BUCKETS))
    content[word * 8 + word % 8] ^= mask
    with pytest.raises(WalError, match=f"^{PATH}"):
        read(bytes(content))
    try:
        read(bytes(content), check_hash=False)
    except (WalError, StateError) as error:
        assert str(error).startswith(PATH)  # noqa: PT017


@pytest.mark.parametrize(
    ("buckets", "message"),
    [
        ({b"key": [(b"short", b"")]}, "invalid revision key"),
        (
            {b"key": [(revision(3), encode(KeyValue(b"a", 2, 2, 1)))]},
            "revision 3 has mod revision 2",
        ),
        ({b"lease": [(b"1", b"\xff")]}, "cannot decode a record"),
        ({b"authUsers": [(b"x", encode(_User(b"\xff")))]}, "cannot decode a record"),
    ],
)
def test_impossible_content_is_rejected(buckets: dict[bytes, Pairs], message: str) -> None:
    with pytest.raises(CorruptError, match=message) as raised:
        read(saved(BUCKETS | buckets))
    assert raised.value.advice == HINT


def test_other_file_types_are_identified_with_advice() -> None:
    with pytest.raises(ForeignError, match=r"not an etcd database.*kvstore apply FILE"):
        read(b"hello" * 100)
    with pytest.raises(ForeignError, match="kvstore snapshot restore"):
        read(b"KSNP" * 100)


def test_revision_bumped_by_etcdutl_is_kept() -> None:
    bumped = {
        b"key": [*KEYS, (revision(1007), b"")],
        b"meta": [(b"scheduledCompactRev", revision(1007))],
    }
    store = read(saved(BUCKETS | bumped))[0].machine.store
    assert (store.revision, store.compacted_revision, store.key_count) == (1007, 1007, 3)
