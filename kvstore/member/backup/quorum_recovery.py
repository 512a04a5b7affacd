"""Recovery from quorum loss, using the data directories of stopped members."""

from collections.abc import Sequence

import msgspec

from kvstore.errors import ConfigError, LostStateError
from kvstore.member.backup.file import (
    Backup,
    new_machine,
    open_backup,
    read_backup,
    read_excerpt,
)
from kvstore.member.backup.replay import (
    ReplayBound,
    replay,
    replay_administration,
    state_digest,
)
from kvstore.member.node.identity import BootstrapInfo
from kvstore.member.node.storage import quarantine
from kvstore.member.node.storage.archive import member_directories
from kvstore.member.node.storage.bootstrap import Layout, layout_of
from kvstore.member.node.storage.data_dir import check_not_foreign
from kvstore.member.node.storage.rebuild import Start, choose_start
from kvstore.store.apply import StateMachine
from kvstore.store.apply.snapshot_excerpt import Excerpt
from kvstore.types import Member, MemberId
from raft.types import Configuration, Index, NodeId, SnapshotMeta, Term
from wal.encryption import NO_KEYS, Keyring
from wal.interfaces import Disk
from wal.recovery import Recovered, recover
from wal.segment import segment_numbers


class Survivor(msgspec.Struct, frozen=True):
    """A stopped member's data directory and log.

    Attributes:
        data_dir: The path as the operator gave it.
        where: The paths inside it.
        bootstrap_info: The member's name and URLs at its first start.
    """

    data_dir: str
    where: Layout
    bootstrap_info: BootstrapInfo
    recovered: Recovered

    @property
    def cluster_id(self) -> int:
        """The ID of the failed cluster."""
        return self.recovered.metadata.cluster_id

    @property
    def last_term(self) -> int:
        """The term of the last entry."""
        recovered = self.recovered
        if recovered.entries:
            return recovered.entries[-1].term
        return recovered.snapshot_mark.term if recovered.snapshot_mark is not None else 0

    @property
    def age(self) -> tuple[bool, int, int]:
        """A sort key, greatest for the newest log: complete logs first, then by Raft §5.4.1."""
        return self.recovered.complete, self.last_term, self.recovered.last_index


def member_directory(disk: Disk, data_dir: str) -> str:
    """Return the active member directory, or else the most recently archived one."""
    paths = member_directories(disk, data_dir)
    return next((path for path in paths if disk.list(layout_of(path).wal)), paths[0])


def log_segments(disk: Disk, data_dir: str, where: Layout) -> list[int]:
    """Return the numbers of a log's segments.

    Raises:
        ConfigError: The directory has no log.
    """
    numbers = segment_numbers(disk, where.wal)
    if not numbers:
        raise ConfigError(f"{data_dir} contains no log; pass the member's --data-dir")
    return numbers


def read_log(
    disk: Disk, data_dir: str, where: Layout, *, keep_covered: bool = False, keys: Keyring = NO_KEYS
) -> Recovered:
    """Read a stopped member's log. See ``recover`` for ``keep_covered``.

    Raises:
        ConfigError: The directory has no log.
        WalError: The end of the log is corrupt.
    """
    numbers = log_segments(disk, data_dir, where)
    return recover(disk, where.wal, numbers, keep_covered=keep_covered, keys=keys).recovered


def examine(disk: Disk, data_dir: str, keys: Keyring = NO_KEYS) -> Survivor:
    """Read a stopped member's directory without modifying it.

    Raises:
        ConfigError: The directory has no log.
        DivergedError: The member's state diverged from the cluster.
        WalError: The end of the log is corrupt, or the directory belongs to etcd.
    """
    check_not_foreign(disk, data_dir)
    where = layout_of(member_directory(disk, data_dir))
    quarantine.check(disk, where.member)
    recovered = read_log(disk, data_dir, where, keys=keys)
    metadata = recovered.metadata
    bootstrap_info = BootstrapInfo.read(metadata.bootstrap, metadata.member_id)
    return Survivor(data_dir, where, bootstrap_info, recovered)


def newest(survivors: Sequence[Survivor]) -> Survivor:
    """Return the survivor with the most up-to-date log.

    Raises:
        ConfigError: The survivors belong to different clusters.
    """
    clusters = {survivor.cluster_id: survivor.data_dir for survivor in survivors}
    if len(clusters) > 1:
        listing = ", ".join(f"{path} of cluster {number:x}" for number, path in clusters.items())
        raise ConfigError(f"the directories belong to different clusters: {listing}")
    return max(survivors, key=lambda survivor: survivor.age)


def recover_state(disk: Disk, survivor: Survivor, keys: Keyring = NO_KEYS) -> Backup:
    """Rebuild a member's state from its newest valid snapshot and all later entries.

    This includes entries that the member did not know were committed, because a client may have
    received an acknowledgment for them.

    Raises:
        WalError: A required part of the log is corrupt.
        StateError: A required snapshot is corrupt.
        CommandError: A newer version wrote an entry.
    """
    start = _start_of(disk, survivor, keys)
    if start.file is None:
        machine = _initial_state(survivor)
    else:
        machine = read_backup(disk, start.file.path, keys=keys).machine
    replay(machine, start.entries, ReplayBound())
    return Backup(machine, 0, 0, state_digest(machine))


def recover_administration(
    disk: Disk, survivor: Survivor, keys: Keyring, excerpt: Excerpt | None = None
) -> StateMachine:
    """Like ``recover_state``, but only for members, credentials, policies and any excerpt."""
    start = _start_of(disk, survivor, keys)
    if start.file is None:
        machine = _initial_state(survivor)
    else:
        with open_backup(disk, start.file.path) as read:
            machine = read_excerpt(read, start.file.path, excerpt, keys)
    replay_administration(machine, start.entries, excerpt)
    return machine


def plan_start(disk: Disk, survivor: Survivor, keys: Keyring) -> Start:
    """Return the state that the member would start from. See ``choose_start`` for the errors."""
    voters = tuple(NodeId(member.ID) for member in survivor.bootstrap_info.founders)
    origin = SnapshotMeta(Index(0), Term(0), Configuration(voters))
    return choose_start(disk, survivor.where.snapshots, origin, survivor.recovered, keys)


def _start_of(disk: Disk, survivor: Survivor, keys: Keyring) -> Start:
    start = plan_start(disk, survivor, keys)
    if start.file is None and start.required_index:
        raise LostStateError(
            f"{survivor.data_dir}: the log is corrupt and there is no valid snapshot; "
            "use another member's directory, or else restore a backup"
        )
    return start


def _initial_state(survivor: Survivor) -> StateMachine:
    return new_machine(survivor.bootstrap_info.founders, survivor.bootstrap_info.root_hash)


def own_member(survivor: Survivor, machine: StateMachine) -> Member:
    """Return the survivor's last known member record."""
    member_id = MemberId(survivor.recovered.metadata.member_id)
    known = machine.roster.members.get(member_id)
    bootstrap_info = survivor.bootstrap_info
    if known is None:
        return Member(member_id, bootstrap_info.name, bootstrap_info.peer_urls)
    return Member(member_id, known.name or bootstrap_info.name, known.peerURLs, known.clientURLs)
