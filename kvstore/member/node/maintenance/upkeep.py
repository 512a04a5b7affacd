"""When the cluster was last backed up and compacted. Members copy these times from each other."""

import msgspec

from kvstore.member.node.peer_notes import Topic
from kvstore.member.node.snapshots.snapshot_export import SnapshotExports
from kvstore.member.node.status import NodeStatus


class UpkeepAges(msgspec.Struct, frozen=True):
    """The note of this topic. Each age is in seconds, or None if it is unknown.

    Attributes:
        backup: The age of the last complete download of a backup from any member.
        backups_known: How long the members have kept track of backups.
        compaction: The age of the compaction at ``compacted_revision``.
    """

    backup: float | None = None
    backups_known: float | None = None
    compaction: float | None = None
    compacted_revision: int = 0


class Upkeep:
    """Notes backups and compactions. Times are monotonic."""

    def __init__(self, view: NodeStatus, exports: SnapshotExports) -> None:
        self._view = view
        self._exports = exports
        self._known_since = view.now()
        self._backups_total = 0
        self._backup_at: float | None = None
        self._compacted_revision: int = view.machine.store.compacted_revision
        self._compaction_at: float | None = None
        view.on_tick(self._observe)

    def ages(self) -> UpkeepAges:
        """Return the current ages."""
        now = self._view.now()
        self._observe(now)
        return UpkeepAges(
            None if self._backup_at is None else now - self._backup_at,
            now - self._known_since,
            None if self._compaction_at is None else now - self._compaction_at,
            self._compacted_revision,
        )

    def topic(self) -> Topic[UpkeepAges]:
        """Return the topic."""
        decode = msgspec.msgpack.Decoder(UpkeepAges).decode
        return Topic(decode, lambda _: [self.ages()], self._merge)

    def _observe(self, now: float) -> None:
        if self._exports.exported_total != self._backups_total:
            self._backups_total, self._backup_at = self._exports.exported_total, now
        compacted = self._view.machine.store.compacted_revision
        if compacted > self._compacted_revision:
            self._compacted_revision, self._compaction_at = compacted, now

    def _merge(self, ages: UpkeepAges, as_of: float) -> bool:
        """Keep the latest backup, and the earliest of the other times.

        Those count from now. From ``as_of``, they would move further back at each exchange.
        """
        now = self._view.now()
        self._observe(now)
        if ages.backup is not None:
            backup_at = as_of - ages.backup
            if self._backup_at is None or backup_at > self._backup_at:
                self._backup_at = backup_at
        if ages.backups_known is not None:
            self._known_since = min(self._known_since, now - ages.backups_known)
        if ages.compaction is not None and ages.compacted_revision >= self._compacted_revision:
            compaction_at = now - ages.compaction
            # A restart applies the last compaction again, so the earliest time is the true one.
            is_same = ages.compacted_revision == self._compacted_revision
            if is_same and self._compaction_at is not None:
                compaction_at = min(compaction_at, self._compaction_at)
            self._compacted_revision, self._compaction_at = ages.compacted_revision, compaction_at
        return True
