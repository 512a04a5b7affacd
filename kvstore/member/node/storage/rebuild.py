"""Chooses the state that a member starts from, and rebuilds it after disk corruption.

The member's votes and acknowledgments are known: recovery fails unless the latest term, the vote
and the end of the log are intact (``wal/recovery.py``). Other corruption is handled as follows:

- If the newest snapshot is corrupt, the previous one and the log after it are used.
- Corruption in segments or snapshots that are no longer needed is ignored.
- Otherwise, a member with peers starts **mute** (``raft/log_loss.py``): it has no log, and neither
  votes nor acknowledges until it installs a snapshot from the leader that covers everything it may
  have acknowledged.

The mute state is not persisted. The corrupt files remain until the new snapshot's mark is durable,
so a restart reaches the same conclusion.
"""

import logging

import msgspec

from kvstore.errors import LostStateError, StateError
from kvstore.member.node.status import NodeStatus
from raft.types import NO_NODE, Entry, Index, NodeId, SnapshotMeta
from wal.encryption import NO_KEYS, Keyring
from wal.errors import REPLACE_HINT, FormatError, WalError
from wal.interfaces import Disk
from wal.recovery import Recovered
from wal.snapshot_file import SnapshotFile, newest_valid

log = logging.getLogger("kvstore.server")

WARNING_SECONDS = 10.0


class Start(msgspec.Struct, frozen=True):
    """The state that Raft starts from, and the entries after it.

    Attributes:
        snapshot: The state's position, which is later than ``file`` after an early replay.
        file: The snapshot file, or None for the state before the first entry.
        required_index: For a mute start, the index that a new snapshot must cover; otherwise 0.
    """

    snapshot: SnapshotMeta
    file: SnapshotFile | None
    entries: list[Entry]
    required_index: Index


def choose_start(
    disk: Disk, directory: str, origin: SnapshotMeta, recovered: Recovered, keys: Keyring = NO_KEYS
) -> Start:
    """Return the newest valid snapshot and the entries after it, or a mute start.

    Args:
        disk: The disk that holds the snapshots.
        directory: The snapshot directory.
        origin: The state before the first entry.
        recovered: The contents of the log.
        keys: Decrypts the snapshots.

    Raises:
        EncryptionKeyError: The key of the required snapshot is missing or wrong.
        CorruptError: The log is corrupt, and there is no peer to rebuild from.
        FormatError: The required snapshots are in an unsupported format.
        LostStateError: The required snapshots are corrupt, and there is no peer to rebuild from.
    """
    if recovered.complete:
        skipped: list[WalError] = []
        start = _newest_valid_start(disk, directory, origin, recovered, skipped, keys)
        if start is not None:
            if recovered.damage is not None:
                log.warning(
                    "ignoring log corruption that a snapshot covers: %s", recovered.damage.summary
                )
            return start
        for error in skipped:
            if isinstance(error, FormatError):
                # This is not corruption; the version that wrote the file can still use it.
                raise error
        lost: WalError | StateError = LostStateError(
            f"{directory} has no valid copy of the snapshot that the log needs: {REPLACE_HINT}"
        )
        summary = f"{directory}: no valid copy of the snapshot that the log needs"
    else:
        assert recovered.damage is not None, "a gap implies corruption"
        lost = recovered.damage
        summary = recovered.damage.summary
    newest = recovered.snapshot_mark or origin
    voters = {*newest.configuration.voters, *newest.configuration.voters_outgoing}
    if voters <= {NodeId(recovered.metadata.member_id)}:
        raise lost
    return _mute(disk, directory, origin, recovered, summary, keys)


def _newest_valid_start(
    disk: Disk,
    directory: str,
    origin: SnapshotMeta,
    recovered: Recovered,
    skipped: list[WalError],
    keys: Keyring,
) -> Start | None:
    def report(error: WalError) -> None:
        skipped.append(error)
        _report(error)

    def marked_file(mark: SnapshotMeta) -> SnapshotFile | None:
        position = mark.index, mark.term
        return newest_valid(
            disk, directory, lambda meta: (meta.index, meta.term) == position, report, keys
        )

    mark, entries = recovered.snapshot_mark, recovered.entries
    if mark is None:
        return Start(origin, None, entries, Index(0))
    file = marked_file(mark)
    if file is not None:
        return Start(mark, file, entries, Index(0))
    fallback = recovered.fallback
    if fallback is None:
        return None
    entries = fallback.entries + entries
    mark = fallback.snapshot_mark
    if mark is None:
        log.warning("no valid snapshot; replaying the whole log instead")
        return Start(origin, None, entries, Index(0))
    file = marked_file(mark)
    if file is None:
        return None
    log.warning("falling back to the previous snapshot at index %d", mark.index)
    return Start(mark, file, entries, Index(0))


def _mute(
    disk: Disk,
    directory: str,
    origin: SnapshotMeta,
    recovered: Recovered,
    damage: str,
    keys: Keyring,
) -> Start:
    """Start mute from any valid snapshot, which provides the member list."""
    required = Index(recovered.last_index)
    log.error(
        "%s; the term, vote and end of the log are intact. This member will not vote or "
        "acknowledge entries until it has rebuilt its state from a snapshot at index %d or later",
        damage,
        required,
    )
    file = newest_valid(disk, directory, lambda meta: meta.index < required, _report, keys)
    return Start(origin if file is None else file.meta, file, [], required)


def _report(error: WalError) -> None:
    log.error("skipped a snapshot: %s", error)


class Rebuild:
    """Tracks and logs the progress of a member that started mute.

    Attributes:
        active: Whether the member is mute and therefore serves no clients.
    """

    def __init__(self, view: NodeStatus) -> None:
        self._view = view
        self._started = view.now()
        self._next_warning = self._started + WARNING_SECONDS
        self.required_index = view.raft.required_index
        self.active = self.required_index > 0
        self.rebuilt_total = 0
        if self.active:
            view.on_tick(self._tick)

    def installed(self) -> None:
        """End the rebuild. Raft installs only a snapshot that covers the required index."""
        if self.active:
            self.active = False
            self.rebuilt_total += 1
            seconds = self._view.now() - self._started
            log.warning("rebuilt after %.1f s: this member is participating again", seconds)

    def _tick(self, now: float) -> None:
        if self.active and now >= self._next_warning:
            self._next_warning = now + WARNING_SECONDS
            leader = self._view.leader
            log.warning(
                "still rebuilding: no snapshot at index %d or later yet; %s",
                self.required_index,
                "no leader is known"
                if leader == NO_NODE
                else f"the leader is {self._view.named(leader)}",
            )
