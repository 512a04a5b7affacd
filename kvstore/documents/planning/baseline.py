"""The versions that an export has seen, from which later changes by others are detected."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

import msgspec

from kvstore.documents.planning.changes import PlannedChange


class Baseline(msgspec.Struct):
    """The state of the store that exported files are based on.

    Attributes:
        cluster_id: The cluster that they were exported from.
        prefix: The exported prefix.
        revisions: The mod revision of each key when it was exported, or last overwritten.
        sent: A digest of the last value that was sent for each key. A rollout may commit it after
            its command has ended, so its revision is unknown.
    """

    cluster_id: int
    prefix: bytes
    revisions: dict[bytes, int]
    sent: dict[bytes, str] = {}

    def has_seen(self, change: PlannedChange) -> bool:
        """Check whether the version that a change replaces was exported, or came from the files."""
        before = change.before
        if self.revisions.get(change.key, 0) == (before.revision if before else 0):
            return True
        return self.sent.get(change.key) == _digest(before.value if before else None)

    def after(self, changes: Iterable[PlannedChange]) -> Baseline:
        """Return the baseline once some changes have been sent, whatever their outcome."""
        revisions, sent = dict(self.revisions), dict(self.sent)
        for change in changes:
            revisions[change.key] = change.before.revision if change.before else 0
            sent[change.key] = _digest(change.value)
        return Baseline(self.cluster_id, self.prefix, revisions, sent)


def _digest(value: bytes | None) -> str:
    return "" if value is None else hashlib.sha256(value).hexdigest()
