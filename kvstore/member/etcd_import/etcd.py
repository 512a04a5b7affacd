"""Converts an etcd database into the state of a new cluster.

The buckets of etcd 3.4 to 3.7. Messages are Protocol Buffers, and numbers are big-endian::

    key        revision u64 | "_" | sub-revision u64 (| "t": a deletion) -> mvccpb.KeyValue
    lease      id u64 -> leasepb.Lease
    auth       authEnabled -> 1 or 0; authRevision -> u64
    authUsers  name -> authpb.User
    authRoles  name -> authpb.Role
    alarm      AlarmMember -> nothing
    meta       finishedCompactRev, scheduledCompactRev -> a key as in ``key``; other entries
               concern etcd's log
    members, members_removed, cluster: describe the old cluster, and are not imported

The rows pass through our own snapshot loader, which validates them like any snapshot.
"""

import hashlib
from collections.abc import Container, Iterator
from contextlib import closing
from typing import Final
lazy import fcntl

import google_crc32c
import msgspec

from kvstore.errors import StateError
from kvstore.member.api.grpc.decode import BadMessage, decode
from kvstore.member.backup.file import DIGEST_BYTES, Backup, digest_of, new_loader
from kvstore.member.etcd_import.bbolt import HINT, Database
from kvstore.shared.runtime.portable import is_posix
from kvstore.store.apply import SnapshotLoader, StateMachine
from kvstore.store.apply.snapshot_format import FORMAT_WITHOUT_TIMES, Tag
from kvstore.store.auth.store import RoleRow, UserRow
from kvstore.store.mvcc.store import FIRST_REVISION, NEVER_COMPACTED
from kvstore.types import AlarmMember, KeyValue, Permission, UserAddOptions
from kvstore.types.base import Int64, Record
from kvstore.util.time_slicing import finish
from wal.encryption import NO_KEYS, Keyring
from wal.errors import CorruptError, ForeignError
from wal.etcd_files import HEAD_BYTES, is_etcd_database
from wal.interfaces import SECTOR_BYTES, Disk, File, OsFile
from wal.snapshot_file import MAGIC

_GROUP_ROWS: Final = 128
_GROUP_BYTES: Final = 1 << 16
"""The size of each group of versions passed to the loader, as in a snapshot."""
_REVISION_BYTES: Final = 17
_TOMBSTONE: Final = b"t"
_COMPACTIONS: Final = (b"finishedCompactRev", b"scheduledCompactRev")

NOT_SAVED: Final = (
    "it has no SHA-256, so it was copied from a data directory. If etcd did not shut down "
    "cleanly, its last writes may be only in its WAL: start and stop it again, or use "
    "'etcdctl snapshot save'"
)


class _Lease(Record):
    """leasepb.Lease."""

    ID: Int64 = 0
    TTL: Int64 = 0
    RemainingTTL: Int64 = 0


class _User(Record):
    """authpb.User."""

    name: bytes = b""
    password: bytes = b""
    roles: list[str] = msgspec.field(default_factory=list)
    options: UserAddOptions | None = None


class _Role(Record):
    """authpb.Role."""

    name: bytes = b""
    permissions: list[Permission] = msgspec.field(default_factory=list)


class EtcdReader:
    """A reader for etcd databases, with the same interface as ``read_backup``.

    Attributes:
        notes: Warnings for the operator about the last file read.
    """

    def __init__(self) -> None:
        self.notes: list[str] = []

    def __call__(
        self,
        disk: Disk,
        path: str,
        *,
        check_hash: bool,
        keys: Keyring = NO_KEYS,  # noqa: ARG002
    ) -> Backup:
        """Read a database without modifying it.

        Args:
            disk: The disk that holds the file.
            path: The output of ``etcdctl snapshot save``, or a data directory's ``member/snap/db``.
            check_hash: Whether to verify a snapshot's SHA-256.
            keys: Unused, because etcd does not encrypt its files.

        Raises:
            CorruptError: The file is corrupt or truncated. The message gives the offset.
            ForeignError: The file is not an etcd database, or etcd is using it.
            StateError: The file is intact, but its content is inconsistent.
            OSError: The file is missing or unreadable.
        """
        self.notes.clear()
        with closing(disk.open_to_read(path)) as file:
            _check_format(file, path)
            _check_not_in_use(file, path)
            database = Database(file, path)
            self._check_digest(file, path, check_hash=check_hash)
            try:
                machine = self._machine(database)
            except (BadMessage, UnicodeDecodeError) as error:
                raise database.corrupt(f"cannot decode a record: {error}") from error
            except StateError as error:
                raise StateError(f"{path}: {error}") from error
            return _backup(machine, file.size())

    def _check_digest(self, file: File, path: str, *, check_hash: bool) -> None:
        size = file.size()
        # Pages are whole sectors, so only a snapshot with a trailing digest has this length.
        if size % SECTOR_BYTES != DIGEST_BYTES:
            self.notes.append(NOT_SAVED)
            return
        if not check_hash:
            return
        end = size - DIGEST_BYTES
        if digest_of(file, end) != file.read(DIGEST_BYTES, end):
            raise CorruptError(path, end, "SHA-256 mismatch", HINT)

    def _machine(self, database: Database) -> StateMachine:
        meta = dict(database.items(b"meta"))
        compacted = max(
            (_revision(database, meta[name])[0] for name in _COMPACTIONS if name in meta),
            default=NEVER_COMPACTED,
        )
        last = database.last_key(b"key")
        # As in etcd: a compaction may have removed the last write.
        revision = max(FIRST_REVISION, compacted, _revision(database, last)[0] if last else 0)
        loader, orphans = _load(database, revision, frozenset())
        if orphans:
            self.notes.append(f"{len(orphans)} keys refer to a missing lease, and now have none")
            loader, _ = _load(database, revision, orphans)
        machine = finish(loader.finish(), loader.budget)
        store = machine.store
        if compacted > NEVER_COMPACTED:
            # This also completes a compaction that etcd had only scheduled.
            store.compact(compacted)
            finish(store.sweep(loader.budget), loader.budget)
        return machine


def _check_format(file: File, path: str) -> None:
    try:
        head = file.read(HEAD_BYTES, 0)
    except IsADirectoryError:
        raise ForeignError(
            f"{path} is a directory: pass the database in it, {path.rstrip('/')}/member/snap/db, "
            "while etcd is stopped"
        ) from None
    if head.startswith(MAGIC):
        raise ForeignError(f"{path} is a kvstore backup: use 'kvstore snapshot restore'")
    if head and not is_etcd_database(head):
        raise ForeignError(
            f"{path} is not an etcd database: pass a file written by 'etcdctl snapshot save'. "
            "To store a configuration file, use 'kvstore apply FILE --prefix PREFIX'"
        )


def _check_not_in_use(file: File, path: str) -> None:
    """Take etcd's lock on the database, and hold it while the file is open."""
    if not isinstance(file, OsFile) or not is_posix():
        return
    try:
        fcntl.flock(file.descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        raise ForeignError(
            f"etcd is running on {path}: stop it, take a snapshot with 'etcdctl snapshot save', "
            "or import from it live with 'kvstore import --from=URL'"
        ) from None
    except OSError:
        # The file system does not support locks, so etcd cannot hold one.
        return


def _revision(database: Database, key: bytes) -> tuple[int, bool]:
    """Return the revision of a row, and whether the row is a tombstone."""
    mark = key[_REVISION_BYTES:]
    if len(key) < _REVISION_BYTES or mark not in (b"", _TOMBSTONE) or key[8] != ord("_"):
        raise database.corrupt(f"invalid revision key {key.hex()}")
    return int.from_bytes(key[:8], "big"), bool(mark)


def _load(
    database: Database, revision: int, orphans: Container[bytes]
) -> tuple[SnapshotLoader, frozenset[bytes]]:
    """Feed the database's content to a snapshot loader.

    Args:
        database: The etcd database.
        revision: The store's revision.
        orphans: Rows to detach from their lease.

    Returns:
        The loader, and the rows that are a key's latest version and refer to a missing lease.
    """
    loader = new_loader()

    def feed(tag: Tag, *fields: object) -> None:
        loader.feed(msgspec.msgpack.encode((int(tag), *fields)))

    auth = dict(database.items(b"auth"))
    auth_revision = max(1, int.from_bytes(auth.get(b"authRevision", b""), "big"))
    is_enabled = auth.get(b"authEnabled") == b"\1"
    # Use the index and term of a new log, so that equal keys yield an equal state.
    first = (FORMAT_WITHOUT_TIMES, 1, 1, revision, NEVER_COMPACTED, 0, "", False, "", 0)
    feed(Tag.HEAD, *first, is_enabled, auth_revision)
    for key, _ in database.items(b"alarm"):
        feed(Tag.ALARM, decode(AlarmMember, key))
    users = [_user_row(decode(_User, value)) for _, value in database.items(b"authUsers")]
    feed(Tag.USERS, users)
    roles = [_role_row(decode(_Role, row, len(row))) for _, row in database.items(b"authRoles")]
    feed(Tag.ROLES, roles)
    leases = {}
    for _, value in database.items(b"lease"):
        lease = decode(_Lease, value)
        leases[lease.ID] = (lease.ID, lease.TTL, min(lease.RemainingTTL, lease.TTL), 0)
    feed(Tag.LEASES, list(leases.values()))
    count = 0
    missing_lease: dict[bytes, bytes] = {}
    for group in _groups(database, leases, orphans, missing_lease):
        count += len(group)
        feed(Tag.VERSIONS, group)
    feed(Tag.END, len(users), len(roles), len(leases), count)
    return loader, frozenset(missing_lease.values())


def _groups(
    database: Database,
    leases: Container[int],
    orphans: Container[bytes],
    missing_lease: dict[bytes, bytes],
) -> Iterator[list[KeyValue]]:
    """Yield all versions in small groups, and record orphaned rows by key in ``missing_lease``."""
    group: list[KeyValue] = []
    size = 0
    for row_key, value in database.items(b"key"):
        revision, is_deletion = _revision(database, row_key)
        if not value and not is_deletion:
            # 'etcdutl snapshot restore --bump-revision' records the new revision as an empty row.
            continue
        version = decode(KeyValue, value)
        if is_deletion:
            version = KeyValue(version.key, mod_revision=revision)
        elif version.mod_revision != revision or version.version < 1:
            raise database.corrupt(f"revision {revision} has mod revision {version.mod_revision}")
        elif row_key in orphans:
            version = msgspec.structs.replace(version, lease=0)
        if version.lease and version.lease not in leases:
            missing_lease[version.key] = row_key
        elif missing_lease:
            missing_lease.pop(version.key, None)
        group.append(version)
        size += len(version.key) + len(version.value)
        if len(group) == _GROUP_ROWS or size >= _GROUP_BYTES:
            yield group
            group, size = [], 0
    if group:
        yield group


def _user_row(user: _User) -> UserRow:
    no_password = user.options is not None and user.options.no_password
    return user.name.decode(), user.password.decode(), no_password, tuple(sorted(user.roles))


def _role_row(role: _Role) -> RoleRow:
    permissions = sorted(role.permissions, key=lambda permission: permission.key)
    return role.name.decode(), tuple(
        Permission(int(p.permType), p.key, p.range_end) for p in permissions
    )


def _backup(machine: StateMachine, size_bytes: int) -> Backup:
    crc = 0
    sha = hashlib.sha256()
    for chunk in machine.capture().chunks():
        crc = google_crc32c.extend(crc, chunk)
        sha.update(chunk)
    return Backup(machine, size_bytes, crc, sha.digest())
