"""Restores a whole cluster from one member, the *seed*, which the other members then join.

Only the seed reads the backup, so the members need not agree on a file, a token or a revision. Its
snapshot lists every voter, but it is the only initial member. For n1, n2 and n3:

1. n1 is restored. It cannot elect itself, so it serves nothing while n2 and n3 still form the old
   cluster, or if they were made seeds too.
2. n2 and n3 archive their data, and record n1's URL.
3. At startup, they fetch their IDs from n1. Their empty logs name only n1 as a voter, so they can
   vote for it, but never for each other.
4. n1 becomes the leader, and sends them its snapshot.

The old cluster's last revision may be unknown, and the same backup may be restored twice. The new
revision therefore comes from a clock that runs faster than any cluster can write.
"""

import os
import random
from collections.abc import Sequence
from typing import Final

import msgspec

from kvstore.errors import StateError
from kvstore.member.backup import BUMP_REVISION
from kvstore.member.backup.destinations import summarize_path_or_url
from kvstore.member.backup.file import Backup
from kvstore.member.backup.quorum_recovery import member_directory
from kvstore.member.backup.restore import Restored, restore_state
from kvstore.member.config.server import ServerConfig
from kvstore.member.config.urls import have_common_url
from kvstore.member.node.startup.known_cluster import forbid_founding, save_seed_url
from kvstore.member.node.storage.archive import archive_cluster
from kvstore.member.node.storage.bootstrap import RESTORING, layout_of
from kvstore.types import Member
from wal.encryption import NO_KEYS, Keyring
from wal.errors import WalError
from wal.interfaces import Disk
from wal.snapshot_file import snapshot_names

EPOCH_SECONDS: Final = 1_735_689_600
"""2025-01-01. Changing this or the rate could make revisions go back."""
REVISIONS_PER_SECOND: Final = 100_000
"""Keeps revisions below 10**14, which Lua and JavaScript print exactly, until 2056."""


def clock_revision(unix_seconds: float) -> int:
    """Return a revision that no cluster has reached by this time, unless it was bumped by hand."""
    return int((unix_seconds - EPOCH_SECONDS) * REVISIONS_PER_SECOND)


def next_revision(known_revision: int, unix_seconds: float) -> int:
    """Return a seed's first revision, given the highest that the old cluster is known to have."""
    revision = clock_revision(unix_seconds)
    return revision if revision > known_revision else known_revision + BUMP_REVISION


def snapshot_revision(disk: Disk, data_dir: str, keys: Keyring = NO_KEYS) -> int:
    """Return the revision of the newest readable snapshot, which includes every bump, or 0."""
    directory = layout_of(member_directory(disk, data_dir)).snapshots
    for name in sorted(snapshot_names(disk, directory), reverse=True):
        try:
            return summarize_path_or_url(disk, os.path.join(directory, name), keys=keys).revision
        except WalError, StateError, OSError:
            # Corruption may be the reason for the restore.
            continue
    return 0


def with_former_voters(config: ServerConfig, members: Sequence[Member]) -> ServerConfig:
    """Make the old cluster's voters the initial cluster, if this member belonged to that cluster.

    A member's settings list the members at its first start, which may all have been replaced.
    """
    own_urls = [*each.peerURLs for each in members if each.name == config.name]
    if not have_common_url(own_urls, config.own_peer_urls):
        return config
    voters = {each.name or f"{each.ID:x}": each.peerURLs for each in members if not each.isLearner}
    voters[config.name] = tuple(own_urls)
    return msgspec.structs.replace(config, initial_cluster=voters)


def restore_seed(
    disk: Disk,
    backup: Backup,
    config: ServerConfig,
    rng: random.Random,
    *,
    bump_revision: int,
    keys: Keyring = NO_KEYS,
) -> Restored:
    """Create the seed of a cluster with a random ID. See ``restore`` for arguments and errors."""
    forbid_founding(disk, config.data_dir)
    token = f"{config.initial_cluster_token}-{rng.getrandbits(64):x}"
    config = msgspec.structs.replace(config, initial_cluster_token=token)
    return restore_state(
        disk, backup, config, rng, bump_revision=bump_revision, keys=keys, is_seed=True
    )


def prepare_to_join(disk: Disk, data_dir: str, seed_url: str) -> str:
    """Make a stopped member join a seed at its next start. Return its data's archive, or "".

    Raises:
        LockedError: The member is running.
        OSError: A disk operation failed.
    """
    forbid_founding(disk, data_dir)
    archive = archive_cluster(disk, data_dir)
    if RESTORING in disk.list(data_dir):
        disk.remove_tree(os.path.join(data_dir, RESTORING))
    save_seed_url(disk, data_dir, seed_url)
    return archive
