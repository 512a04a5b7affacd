"""Point-in-time recovery from a backup and a member's log."""

from collections.abc import Sequence
from functools import partial
from typing import Any

import msgspec

from kvstore.errors import ConfigError
from kvstore.member.backup.destinations import open_path_or_url, read_path_or_url
from kvstore.member.backup.encryption import decrypting
from kvstore.member.backup.file import Backup, Summary, read_excerpt
from kvstore.member.backup.live_directory import read_with_retries
from kvstore.member.backup.quorum_recovery import member_directory, read_log
from kvstore.member.backup.replay import ReplayBound, check_replay, replay, state_digest
from kvstore.member.node.identity import BootstrapInfo
from kvstore.member.node.storage.bootstrap import layout_of
from kvstore.shared.runtime.json_log import timestamp
from kvstore.store.apply import StateMachine
from kvstore.types import MemberId
from wal.encryption import NO_KEYS, Keyring
from wal.interfaces import Disk
from wal.recovery import Recovered

_USE_EARLIER = "use an earlier backup"


class PointInTimeReader:
    """Reads a backup and replays a member's log on top of it.

    Args:
        log_of: The data directory of a stopped member, or "". It is not modified.
        until: The revision or time to stop at.
        identities: The keys for an encrypted backup.

    Attributes:
        notes: Messages for the operator about where the restored state ends.
    """

    def __init__(self, log_of: str, until: ReplayBound, identities: Sequence[Any] = ()) -> None:
        self._identities = identities
        self._log_of = log_of
        self._until = until
        self.notes: list[str] = []

    def __call__(
        self, disk: Disk, path: str, *, check_hash: bool = True, keys: Keyring = NO_KEYS
    ) -> Backup:
        """Read the backup and replay the log. See ``read_backup``.

        Raises:
            ConfigError: The backup is newer than the target, or the log does not continue it.
            StateError: A log entry has no timestamp.
            CommandError: A newer version wrote an entry.
        """
        backup = read_path_or_url(
            disk, path, check_hash=check_hash, identities=self._identities, keys=keys
        )
        machine = backup.machine
        self._check_not_newer(path, machine.store.revision, machine.store.time)
        reached = machine.store.revision == self._until.revision
        if self._log_of:
            recovered = _read_following_log(disk, self._log_of, machine, path, keys)
            reached = replay(machine, recovered.entries, self._until)
            backup = msgspec.structs.replace(backup, digest=state_digest(machine))
        self._add_notes(machine, path, reached=reached)
        return backup

    def check(self, disk: Disk, path: str, summary: Summary, keys: Keyring = NO_KEYS) -> str:
        """Raise the errors of a read, without loading the keys. The log's member may be running.

        Returns:
            A sentence about how far the log will be replayed, or "" without a log.
        """
        self._check_not_newer(path, summary.revision, summary.time)
        if not self._log_of:
            return ""
        with open_path_or_url(disk, path) as read:
            parse = partial(read_excerpt, path=path, excerpt=None, keys=keys)
            machine = decrypting(read, path, self._identities, parse)
        read_following = partial(_read_following_log, disk, self._log_of, machine, path, keys)
        may_stop = check_replay(machine, read_with_retries(read_following).entries, self._until)
        return f"The log of {self._log_of} will be replayed {self._extent(may_stop=may_stop)}."

    def _extent(self, *, may_stop: bool) -> str:
        until = self._until
        if until.revision:
            return f"up to revision {until.revision} at most"
        if not until.time:
            return "to its end"
        if may_stop:
            return f"up to {timestamp(until.time)}"
        return f"to its end, because it has no writes after {timestamp(until.time)}"

    def _check_not_newer(self, path: str, revision: int, time: int) -> None:
        until = self._until
        if until.revision and revision > until.revision:
            raise ConfigError(
                f"{path} is at revision {revision}, after --revision {until.revision}: "
                f"{_USE_EARLIER}"
            )
        if until.time and not time and revision > 1:
            raise ConfigError(f"{path} has no timestamp; use --revision")
        if until.time and time > until.time:
            raise ConfigError(
                f"{path} has changes from {timestamp(time)}, after --time: {_USE_EARLIER}"
            )

    def _add_notes(self, machine: StateMachine, path: str, *, reached: bool) -> None:
        store = machine.store
        end = f"revision {store.revision}"
        if store.time:
            end += f", written at {timestamp(store.time)}"
        source = f"the log of {self._log_of}" if self._log_of else path
        if reached:
            self.notes.append(f"restored to {end}")
            return
        self.notes.append(f"{source} ends at {end}; later writes are not in the new cluster")
        if not self._log_of:
            self.notes.append("to recover later writes, pass a member's data directory to --log")


def _read_following_log(
    disk: Disk, data_dir: str, machine: StateMachine, path: str, keys: Keyring
) -> Recovered:
    """Read a log, and check that it continues the backup."""
    paths = layout_of(member_directory(disk, data_dir))
    recovered = read_log(disk, data_dir, paths, keep_covered=True, keys=keys)
    if not recovered.complete:
        summary = "" if recovered.damage is None else f": {recovered.damage.summary}"
        raise ConfigError(f"the log is corrupt{summary}; use another member's log")
    index = machine.applied_index
    first = recovered.entries[0].index if recovered.entries else recovered.last_index + 1
    if first > index + 1:
        raise ConfigError(
            f"the log of {data_dir} begins at index {first}, but {path} ends at index {index}: "
            f"use a later backup. The files in {paths.snapshots} are also valid backups"
        )
    _check_same_cluster(recovered, data_dir, machine, path)
    return recovered


def _check_same_cluster(
    recovered: Recovered, data_dir: str, machine: StateMachine, path: str
) -> None:
    """Reject a log from another cluster, or from before or after a restore of this one."""
    metadata, roster = recovered.metadata, machine.roster
    member_id = MemberId(metadata.member_id)
    log_id = BootstrapInfo.read(metadata.bootstrap, member_id).log_id
    is_known = member_id in roster.members or member_id in roster.removed
    is_same = roster.log_ids.get(member_id, log_id) == log_id
    index = machine.applied_index
    for entry in recovered.entries:
        if entry.index == index:
            # Equal index and term imply identical logs up to this entry (Raft §5.3).
            is_known, is_same = True, is_same and entry.term == machine.applied_term
            break
    if not is_known or not is_same:
        raise ConfigError(f"the log of {data_dir} and {path} belong to different clusters")
