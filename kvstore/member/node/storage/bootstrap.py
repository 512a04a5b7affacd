"""Opens a data directory: creates a new log, or recovers an existing one.

data-dir/member/wal/     the log
data-dir/member/snap/    snapshots
    data-dir/member/diverged   present if the state diverged (``quarantine.py``)
    data-dir/member.restoring  a restore in progress (``backup/restore.py``)
    data-dir/cluster-exists    forbids founding a cluster (``startup/known_cluster.py``)
"""

import gc
import logging
import os
import random
from collections.abc import Callable
from contextlib import closing

import msgspec

from kvstore.errors import ConfigError, StateError
from kvstore.member.config.server import SEGMENT_BYTES_DEFAULT, ServerConfig
from kvstore.member.config.urls import have_common_url
from kvstore.member.node.formatting import AS_ROOT
from kvstore.member.node.identity import BootstrapInfo, MemberIdentity
from kvstore.member.node.storage import quarantine
from kvstore.member.node.storage.early_replay import EarlyReplay, marked_name, newest_name
from kvstore.member.node.storage.rebuild import Start, choose_start
from kvstore.member.node.storage.state_factory import StateFactory
from kvstore.store.apply import SnapshotLoader, StateMachine
from kvstore.types import MemberId
from kvstore.util.quoting import command
from kvstore.util.time_slicing import finish
from raft.types import Configuration, Index, NodeId, SnapshotMeta, Term
from wal.encryption import Keyring
from wal.errors import disk_error
from wal.format import Metadata
from wal.interfaces import SECTOR_BYTES, Disk
from wal.options import WalOptions
from wal.recovery import Recovered
from wal.snapshot_file import SnapshotFile, SnapshotReader
from wal.wal import Wal

log = logging.getLogger("kvstore.server")


RESTORING = "member.restoring"
CLUSTER_EXISTS = "cluster-exists"
SEGMENT_BYTES_MIN = 4 * 1024 * 1024
"""The minimum segment size when none is configured."""
INCARNATION_BITS = 48


class Layout(msgspec.Struct, frozen=True):
    """The paths in a member directory."""

    wal: str
    snapshots: str
    member: str


def layout(data_dir: str) -> Layout:
    """Return the layout of the active member directory in ``data_dir``."""
    return layout_of(os.path.join(data_dir, "member"))


def layout_of(member: str) -> Layout:
    """Return the layout of a member directory."""
    return Layout(os.path.join(member, "wal"), os.path.join(member, "snap"), member)


class Recovery(msgspec.Struct, frozen=True):
    """The recovered state that a member starts from.

    The entries in ``start`` are durable but not yet applied.
    """

    identity: MemberIdentity
    bootstrap_info: BootstrapInfo
    wal: Wal
    recovered: Recovered
    start: Start
    machine: StateMachine


class _StartOverError(Exception):
    """The log must be read again, with the named snapshot or, if None, entirely into memory."""

    def __init__(self, name: str | None) -> None:
        self.name = name


class LogEvents(msgspec.Struct, frozen=True):
    """The failure callback and the clock for ``Wal.open``."""

    on_failed: Callable[[BaseException], None]
    clock: Callable[[], float]


def log_options(config: ServerConfig) -> WalOptions:
    """Return the log's segment sizes.

    A configured size is fixed. The default shrinks when disk space is low, but always holds more
    than one request.
    """
    size = config.wal_segment_bytes // SECTOR_BYTES * SECTOR_BYTES
    if size != SEGMENT_BYTES_DEFAULT:
        # A batch that exceeds a segment makes it grow, which fails on a full disk.
        batch_bytes_max = min(WalOptions().batch_bytes_max, size // 2)
        return WalOptions(segment_bytes=size, batch_bytes_max=batch_bytes_max)
    smallest = max(SEGMENT_BYTES_MIN, 2 * config.max_request_bytes // SECTOR_BYTES * SECTOR_BYTES)
    return WalOptions(segment_bytes=size, segment_bytes_min=min(size, smallest))


def initial_configuration(identity: MemberIdentity) -> Configuration:
    """Return the configuration before the first entry, in which the initial members vote."""
    return Configuration(tuple(NodeId(member.ID) for member in identity.members))


def recover(
    config: ServerConfig,
    disk: Disk,
    events: LogEvents,
    *,
    fresh: Metadata | None,
    states: StateFactory,
    keys: Keyring,
) -> Recovery:
    """Open the data directory. Blocks.

    Args:
        config: The member's settings.
        disk: The disk that holds the directory.
        events: The log's failure callback and clock.
        fresh: The metadata for a new log (see ``new_log``), or None if a log exists.
        states: Creates the state machine.
        keys: The member's encryption keys.

    Raises:
        ConfigError: The directory belongs to a different member than the flags describe.
        WalError: The log or snapshots are locked, in an unsupported format, encrypted with a
            missing key, or too corrupt for a rebuild.
        DivergedError: The member's state diverged from the majority.
        StateError: A required snapshot is corrupt and no peer can replace it, or a snapshot with
            valid checksums is inconsistent.
    """
    quarantine.check(disk, layout(config.data_dir).member)
    directory = layout(config.data_dir).snapshots
    try:
        name: str | None = newest_name(disk, directory)
    except OSError as error:
        raise disk_error(error) from error
    while True:
        try:
            return _recover(config, disk, events, fresh, states, keys, name)
        except _StartOverError as error:
            name = error.name
        # Free the state of the failed attempt before building another.
        gc.collect()


def _recover(
    config: ServerConfig,
    disk: Disk,
    events: LogEvents,
    fresh: Metadata | None,
    states: StateFactory,
    keys: Keyring,
    name: str | None,
) -> Recovery:
    """Make one attempt, which replays the log onto the named snapshot unless that is None."""
    directory = layout(config.data_dir).snapshots
    early = None if name is None else EarlyReplay(disk, directory, name, states, keys)
    starts: list[tuple[Start, StateMachine | None]] = []

    def judge(recovered: Recovered) -> None:
        if early is not None:
            if (start := early.start(recovered)) is not None:
                starts.append((start, early.machine))
                return
            if early.has_consumed:
                marked = marked_name(recovered)
                raise _StartOverError(None if marked == name or recovered.damage else marked)
        _, identity = _read_identity(recovered)
        origin = SnapshotMeta(Index(0), Term(0), initial_configuration(identity))
        starts.append((choose_start(disk, directory, origin, recovered, keys), None))

    wal, recovered = Wal.open(
        disk,
        layout(config.data_dir).wal,
        log_options(config),
        fresh,
        on_failed=events.on_failed,
        clock=events.clock,
        judge=judge,
        consumer=early,
        keys=keys,
    )
    [(start, machine)] = starts
    try:
        bootstrap_info, identity = _read_identity(recovered)
        if machine is None:
            if start.file is None:
                machine = states.empty(identity.members, identity.root_hash)
            else:
                machine = _load(disk, start.file, states.loader(), keys)
        recovery = Recovery(identity, bootstrap_info, wal, recovered, start, machine)
        check_owner(config, recovered, machine)
    except ConfigError, StateError:
        wal.close(lambda _: None)
        raise
    return recovery


def _read_identity(recovered: Recovered) -> tuple[BootstrapInfo, MemberIdentity]:
    metadata = recovered.metadata
    bootstrap_info = BootstrapInfo.read(metadata.bootstrap, metadata.member_id)
    return bootstrap_info, MemberIdentity(
        metadata.cluster_id,
        metadata.member_id,
        bootstrap_info.founders,
        bootstrap_info.contacts,
        bootstrap_info.root_hash,
    )


def check_no_partial_restore(disk: Disk, data_dir: str) -> None:
    """Raise ``ConfigError`` if a restore into this directory was interrupted."""
    if RESTORING in disk.list(data_dir):
        raise ConfigError(
            f"{data_dir} contains an incomplete restore; run 'kvstore snapshot restore' or "
            "'kvstore recover' again, "
            f"or remove {os.path.join(data_dir, RESTORING)} to start with no keys"
        )


def new_incarnation(rng: random.Random) -> int:
    """Return a random first incarnation, so that a wiped member does not reuse command IDs."""
    return 1 + rng.getrandbits(INCARNATION_BITS)


def new_log(
    config: ServerConfig,
    identity: MemberIdentity,
    *,
    log_id: int,
    first_incarnation: int,
    restored: tuple[int, int] = (0, 0),
) -> Metadata:
    """Return the metadata for a new log.

    Args:
        config: The member's settings.
        identity: The member's IDs and the cluster's initial members.
        log_id: Identifies the log. A member whose log ID changes has lost its data.
        first_incarnation: The starting value of the counter that increases at every open.
        restored: The index and term of the snapshot that the log starts after.
    """
    urls = tuple(sorted(config.initial_advertise_peer_urls))
    bootstrap_info = BootstrapInfo(
        log_id, config.name, urls, identity.members, identity.contacts, restored, identity.root_hash
    )
    return Metadata(
        identity.cluster_id, identity.member_id, first_incarnation, bootstrap_info.encode()
    )


def _is_unnamed_restore(bootstrap_info: BootstrapInfo, machine: StateMachine) -> bool:
    """Return whether this is the only member of a backup that was restored without ``--name``.

    This holds until its first snapshot records its actual name.
    """
    names = [member.name for member in machine.roster.listed()]
    return bootstrap_info.is_restored and names == [bootstrap_info.name] == [ServerConfig().name]


def _adopt_restore(
    config: ServerConfig, recovered: Recovered, bootstrap_info: BootstrapInfo
) -> None:
    """Accept any name and peer URL, as etcd does: Kubernetes' restore procedure relies on it.

    Raises:
        ConfigError: The flags list several members, each of which would form its own cluster.
    """
    if recovered.last_index > bootstrap_info.restored[0]:
        return
    if len(config.initial_cluster) > 1:
        raise ConfigError(
            f"{config.data_dir} was restored as a single-member cluster, but --initial-cluster "
            f"lists {len(config.initial_cluster)} members. Restore the backup on each of them with "
            "--name, --initial-cluster and --initial-advertise-peer-urls; or list only this "
            "member, and add the others afterward"
        )
    if not have_common_url(bootstrap_info.peer_urls, config.own_peer_urls):
        log.warning(
            "the backup was restored with the peer URL %s. Before adding members, run "
            "'kvstore member update %x --peer-urls=%s' %s",
            ",".join(bootstrap_info.peer_urls),
            recovered.metadata.member_id,
            command(",".join(config.initial_advertise_peer_urls)),
            AS_ROOT,
        )


def check_owner(config: ServerConfig, recovered: Recovered, machine: StateMachine) -> None:
    """Reject another member's directory.

    The other initial cluster flags are ignored, because the membership may have changed.
    """
    bootstrap_info, identity = _read_identity(recovered)
    if _is_unnamed_restore(bootstrap_info, machine):
        _adopt_restore(config, recovered, bootstrap_info)
        return
    member = machine.roster.members.get(MemberId(identity.member_id))
    names = {bootstrap_info.name, member.name if member else ""}
    urls = {*bootstrap_info.peer_urls, *(member.peerURLs if member else ())}
    if config.name in names or have_common_url(urls, config.own_peer_urls):
        return
    raise ConfigError(
        f"{config.data_dir} holds member {identity.member_id:x} ({bootstrap_info.name}, "
        f"{','.join(sorted(urls))}) of cluster {identity.cluster_id:x}, but --name is "
        f"{config.name} and --initial-advertise-peer-urls is "
        f"{','.join(config.initial_advertise_peer_urls)}; use the original name or URLs, or a "
        "different --data-dir"
    )


def _load(disk: Disk, file: SnapshotFile, loader: SnapshotLoader, keys: Keyring) -> StateMachine:
    with closing(SnapshotReader(disk, file, keys)) as reader:
        for chunk in reader.chunks():
            loader.feed(chunk)
    return finish(loader.finish(), loader.budget)
