"""Restores a backup into the data directory of a new cluster's member.

Each member restores offline from the same file with the same flags, and derives the shared data
from them: the member and cluster IDs (``node/identity.py``), the state with its membership replaced
(``store/apply/new_cluster.py``), and each member's log ID. Members therefore know each other's log
IDs from the start (``PeerHandler.check_link``), and reject a peer that was restored from another
file or not at all. Alternatively, only one member restores, and the others join it (``seed.py``).

data-dir/member.restoring    while the restore is in progress
data-dir/member              once it is complete and durable
"""

import hashlib
import os
import random
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final, Protocol

import msgspec

from kvstore.errors import ConfigError
from kvstore.member.backup.file import Backup, read_backup
from kvstore.member.config.server import ServerConfig
from kvstore.member.node.identity import LOCKED_ROOT, MemberIdentity, derive, member_rows
from kvstore.member.node.storage.archive import archive_cluster
from kvstore.member.node.storage.bootstrap import (
    CLUSTER_EXISTS,
    RESTORING,
    initial_configuration,
    layout_of,
    log_options,
    new_incarnation,
    new_log,
)
from kvstore.member.node.storage.data_dir import check_not_foreign
from kvstore.store.apply import StateMachine, convert_to_new_cluster
from kvstore.store.apply.new_cluster import enable_restored_auth
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.store import Store
from kvstore.types import HEALTH_PREFIX, RESTORED_KEY, ROLLOUTS_PREFIX, AlarmMember, MemberId
from kvstore.types.prefixes import GATEWAYS
from raft.types import Index, SnapshotMeta, Term
from wal.encryption import NO_KEYS, Keyring
from wal.format import Metadata
from wal.interfaces import Disk
from wal.lock import LOCK_NAME
from wal.open import create_after_snapshot
from wal.snapshot_file import SnapshotWriter

_LOST_AND_FOUND: Final = "lost+found"
"""Present at the root of an ext file system; a new volume still counts as empty."""

LOG_ID_BYTES: Final = 8
LOG_ID_SHIFT: Final = 2
"""Log IDs have 62 bits."""


class StateFileReader(Protocol):
    """Reads and verifies a file that contains a state."""

    def __call__(self, disk: Disk, path: str, *, check_hash: bool, keys: Keyring) -> Backup:
        """Return the file's contents. Raises the same errors as ``read_backup``."""


class Restored(msgspec.Struct, frozen=True):
    """The result of a restore. ``alarms`` are the old cluster's alarms, which were discarded.

    ``has_new_root`` is set if authentication was enabled with the configured root password.
    ``archive`` is the directory with the member's old data, if it had any.
    """

    identity: MemberIdentity
    revision: int
    key_count: int
    alarms: tuple[AlarmMember, ...]
    has_new_root: bool = False
    archive: str = ""


def restore(
    disk: Disk,
    path: str,
    config: ServerConfig,
    rng: random.Random,
    *,
    bump_revision: int = 0,
    check_hash: bool = True,
    read: StateFileReader = read_backup,
    source_keys: Keyring = NO_KEYS,
    keys: Keyring = NO_KEYS,
) -> Restored:
    """Durably create a member's directory from a backup. Blocks.

    Args:
        disk: The disk that holds the backup and the data directory.
        path: The backup file.
        config: Provides the name, data directory and initial cluster flags.
        rng: The source of values that may differ between members.
        bump_revision: The amount to add to the revision.
        check_hash: Whether to verify a trailing SHA-256.
        read: Reads the backup, which may be in another program's format.
        source_keys: Decrypts files from an encrypted data directory.
        keys: The new member's encryption keys.

    Raises:
        ConfigError: The flags conflict, or the directory is not empty.
        WalError: The backup is corrupt or in an unsupported format, a write failed, or another
            restore into this directory is in progress.
        StateError: The backup is inconsistent, or the revision would overflow.
        OSError: The backup cannot be read, or the directory cannot be created.
    """
    config.check_initial_cluster()
    check_unused(disk, config.data_dir)
    backup = read(disk, path, check_hash=check_hash, keys=source_keys)
    return restore_state(disk, backup, config, rng, bump_revision=bump_revision, keys=keys)


def restore_state(
    disk: Disk,
    backup: Backup,
    config: ServerConfig,
    rng: random.Random,
    *,
    bump_revision: int = 0,
    keys: Keyring = NO_KEYS,
    is_seed: bool = False,
) -> Restored:
    """Create a member's directory from a loaded state, archiving any existing one.

    See ``restore`` for the arguments and errors. With ``is_seed``, the other members are yet to
    join, so they have no log IDs and are not initial members.
    """
    machine = backup.machine
    # Members with different hashes would start from different states, so their IDs must differ.
    root_hash = "" if machine.auth.enabled else config.initial_root_password_hash
    identity = derive(config.name, config.initial_cluster, config.initial_cluster_token + root_hash)
    if root_hash:
        enable_restored_auth(machine, root_hash)
    if machine.auth.enabled:
        identity = msgspec.structs.replace(identity, root_hash=LOCKED_ROOT)
    alarms = machine.alarms
    is_marked = _mark_restore(machine.store)
    log_ids = _log_ids(backup, identity, bump_revision + is_marked)
    former_ids = {*machine.roster.members, *machine.roster.removed}
    convert_to_new_cluster(machine, identity.members, log_ids, bump_revision=bump_revision)
    voters = initial_configuration(identity)
    meta = SnapshotMeta(Index(machine.applied_index), Term(machine.applied_term), voters)
    if is_seed:
        own_id, roster = MemberId(identity.member_id), machine.roster
        roster.log_ids = {own_id: log_ids[own_id]}
        roster.version = machine.applied_index
        # By these, a later restore recognizes the old cluster's backups (``outline.py``).
        roster.removed = dict.fromkeys(sorted(former_ids - roster.members.keys()), ())
        identity = msgspec.structs.replace(identity, members=(roster.members[own_id],))
    metadata = new_log(
        config,
        identity,
        log_id=log_ids[MemberId(identity.member_id)],
        first_incarnation=new_incarnation(rng),
        restored=(machine.applied_index, machine.applied_term),
    )
    with _temporary_directory(disk, config.data_dir) as directory:
        _write(disk, directory, config, machine, meta, metadata, keys)
        archive = archive_cluster(disk, config.data_dir)
        disk.rename(directory, os.path.join(config.data_dir, "member"))
        disk.sync_directory(config.data_dir)
    return Restored(
        identity, machine.store.revision, machine.store.key_count, alarms, bool(root_hash), archive
    )


def _mark_restore(store: Store) -> bool:
    """Void any rollouts and health check results with one new revision, and return whether it did.

    Since the backup, rollouts may have been rolled back, and instances may have stopped.
    """
    prefixes = ROLLOUTS_PREFIX, HEALTH_PREFIX, GATEWAYS
    if not any(store.count_keys(each, prefix_end(each)) for each in prefixes):
        return False
    store.put(RESTORED_KEY, b"", 0)
    store.publish()
    return True


def check_unused(disk: Disk, data_dir: str) -> None:
    """Raise ``ConfigError`` unless the directory is empty or missing."""
    check_not_foreign(disk, data_dir)
    ignored = (CLUSTER_EXISTS, RESTORING, _LOST_AND_FOUND)
    names = [name for name in disk.list(data_dir) if name not in ignored]
    if names:
        raise ConfigError(
            f"--data-dir {data_dir} is not empty (it contains {names[0]}); restore into an empty "
            "or new directory"
        )


def _log_ids(backup: Backup, identity: MemberIdentity, bump_revision: int) -> dict[MemberId, int]:
    """Derive each member's log ID from the state, the cluster and the revision bump."""
    fields = (backup.digest, bump_revision, identity.cluster_id, member_rows(identity.members))
    seed = hashlib.sha256(msgspec.msgpack.encode(fields)).digest()
    log_ids = {}
    for member in identity.members:
        own = hashlib.sha256(seed + member.ID.to_bytes(8, "big")).digest()[:LOG_ID_BYTES]
        # 0 means unknown.
        log_ids[MemberId(member.ID)] = int.from_bytes(own, "big") >> LOG_ID_SHIFT or 1
    return log_ids


@contextmanager
def _temporary_directory(disk: Disk, data_dir: str) -> Iterator[str]:
    """Lock the temporary directory, and remove anything left by an interrupted restore."""
    directory = os.path.join(data_dir, RESTORING)
    wal = layout_of(directory).wal
    disk.make_directory(wal)
    lock = disk.lock(wal)
    try:
        _empty(disk, directory)
        yield directory
    except Exception:
        # Otherwise, the next start would report an interrupted restore.
        with suppress(OSError):
            disk.remove_tree(directory)
        raise
    finally:
        lock.release()


def _empty(disk: Disk, directory: str) -> None:
    paths = layout_of(directory)
    for inside in (paths.wal, paths.snapshots):
        for name in disk.list(inside):
            if os.path.join(inside, name) != os.path.join(paths.wal, LOCK_NAME):
                disk.remove(f"{inside}/{name}")


def _write(
    disk: Disk,
    directory: str,
    config: ServerConfig,
    machine: StateMachine,
    meta: SnapshotMeta,
    metadata: Metadata,
    keys: Keyring,
) -> None:
    paths = layout_of(directory)
    capture = machine.capture()
    writer = SnapshotWriter(disk, paths.snapshots, meta, keys)
    try:
        for chunk in filter(None, capture.chunks()):
            writer.append(chunk)
        writer.finish()
    except BaseException:
        writer.abort()
        raise
    finally:
        capture.close()
    segment_bytes = log_options(config).segment_bytes_for(disk.free_bytes(paths.wal))
    create_after_snapshot(disk, paths.wal, segment_bytes, metadata, meta, keys)
