"""Import from a running etcd while its clients keep working (``kvstore import --from``).

The import copies all keys at one revision, then replays every change in order until no client uses
etcd. ``import_writes`` explains why no write is lost when clients switch over one at a time.
"""

import itertools
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

import msgspec

from kvstore.client import WatchCanceledError
from kvstore.errors import ErrorKind, KvError
from kvstore.tools.common.retry import with_retries
from kvstore.tools.migration.conflict_watch import PROGRESS_KEY
from kvstore.tools.migration.import_writes import ImportConflictError, ImportWriter, KeyImport
from kvstore.tools.migration.replicator import BATCH_BYTES, SourcePrefix, revision_of
from kvstore.types import Event, EventType, KeyValue

CHANGES_MAX: Final = 127
"""Changes per transaction. With the progress record, this is the servers' default limit of 128."""


class ImportProgress(msgspec.Struct, frozen=True, omit_defaults=True):
    """An import's progress record, stored at the destination.

    Attributes:
        source: The source's cluster ID.
        next_revision: All changes before this revision have been imported, subject to ``copied``.
        copied: During the initial copy, the last key copied; None afterward.
        changes: How many changes of ``next_revision`` have been imported as well.
        own_until: The revision up to which the destination's data came from a snapshot.
        step: A counter that makes every record unique.
    """

    source: str
    next_revision: int
    copied: bytes | None = None
    changes: int = 0
    own_until: int = 0
    step: int = 0


class LiveImport:
    """Copies the keys of a running etcd and follows its changes.

    Args:
        source: The cluster to read and watch.
        writer: Writes to the destination.
        report: Called with status messages.
        changes_max: The maximum number of changes per transaction.

    Attributes:
        progress: The current progress record.
    """

    def __init__(
        self,
        source: SourcePrefix,
        writer: ImportWriter,
        report: Callable[[str], None],
        changes_max: int = CHANGES_MAX,
    ) -> None:
        self._source = source
        self._writer = writer
        self._report = report
        self._changes_max = changes_max
        # Whether the destination was empty, so that its whole content is known.
        self._is_new = False
        self._has_started = False
        self._copied_count = self._key_count = 0
        self.progress = ImportProgress("", 0)

    def begin(self, source_id: str, revision: int = 0) -> None:
        """Determine where to start or resume.

        Args:
            source_id: The source's cluster ID.
            revision: The first revision missing from a destination restored from a snapshot; 0 to
                copy everything.

        Raises:
            ImportConflictError: The destination has keys that are not from this import.
            RevisionGapError: The destination's revision is too far behind.
        """
        record, present_revision = self._writer.progress()
        if record is not None:
            self.progress = msgspec.json.decode(record, type=ImportProgress)
            if self.progress.source != source_id:
                raise ImportConflictError(
                    f"the destination is importing from cluster {self.progress.source}, not "
                    f"{source_id}. If that import is finished: kvstore del {PROGRESS_KEY.decode()}"
                )
        elif revision:
            self.progress = ImportProgress(source_id, revision, own_until=present_revision)
        elif self._writer.has_keys():
            raise ImportConflictError(
                "the destination already has keys: use an empty cluster. If it was restored from "
                "a snapshot of this etcd, pass the first missing revision as --rev"
            )
        else:
            self._writer.started_empty = self._is_new = True
            self.progress = ImportProgress(source_id, self._source.revision() + 1, b"")
        self._writer.own_until = self.progress.own_until
        self._writer.revision.check_gap(self.progress.next_revision)

    def run(self) -> None:
        """Copy the missing keys, then replay changes until an error occurs.

        Raises:
            KvError: Either side rejected a request. An outage is retried instead.
            ImportConflictError: Another import writes to the destination.
        """
        if not self._has_started:
            self._start()
        while True:
            try:
                if self.progress.copied is None:
                    self._restore_leased()
                else:
                    self._copy(self.progress.copied)
                start = self.progress.next_revision
                for events, next_revision in self._source.changes(start, prev_kv=True):
                    self._replay(events, next_revision)
                return
            except KvError as error:
                if not _is_compacted(error):
                    raise
            self._report("etcd compacted changes before they were imported: comparing all keys")
            self._is_new = False
            revision = with_retries(self._source.revision, self._report)
            self.progress = msgspec.structs.replace(
                self.progress, next_revision=revision + 1, copied=b"", changes=0
            )

    def _start(self) -> None:
        if self._is_new:
            self._writer.revision.start_at(self.progress.next_revision)
        self._writer.watch_clients()
        # After --rev, an idle source sends no change that would raise the revision.
        self._writer.revision.advance(self.progress.next_revision - 1)
        self._has_started = True

    def has_reached(self, revision: int) -> bool:
        """Check whether the destination has imported and reached a source revision."""
        return self.progress.next_revision > revision and self._writer.revision.known >= revision

    def state(self) -> str:
        """Describe the progress for display."""
        revision = self._writer.revision
        if revision.target and self.progress.copied is not None:
            return f"raising the revision to match etcd: {revision.known} of {revision.target}"
        client_keys = len(self._writer.client_keys)
        if self.progress.copied is not None:
            count = f": {self._copied_count} of {self._key_count}" if self._key_count else ""
            return f"copying all keys{count}"
        summary = f"imported all changes before revision {self.progress.next_revision}"
        return (
            f"{summary}; skipping {client_keys} keys that clients wrote here"
            if client_keys
            else summary
        )

    def _copy(self, copied: bytes) -> None:
        """Make the destination match the source at one revision, except for clients' keys."""
        revision = self.progress.next_revision - 1
        self._copied_count = 0
        self._key_count = with_retries(lambda: self._source.count(revision, copied), self._report)
        for page in self._source.pages(revision, copied):
            if page:
                self._sync_range(page, copied, page[-1].key)
                copied = page[-1].key
                self._copied_count += len(page)
        self._sync_range([], copied, b"")
        self._write([], copied=None)

    def _sync_range(self, pairs: list[KeyValue], after: bytes, last: bytes) -> None:
        """Make the range (after, last] hold exactly these keys. An empty ``last`` means no
        bound.
        """
        existing = {} if self._is_new else self._writer.present(after, last)
        changes = []
        for pair in pairs:
            current = existing.pop(pair.key, None)
            if current is None or (current.value, current.lease) != (pair.value, pair.lease):
                changes.append(KeyImport(pair.key, pair.value, pair.lease))
        changes += [KeyImport(key, None, lease_before=pair.lease) for key, pair in existing.items()]
        for batch in self._batches(changes):
            self._write(batch, copied=after)

    def _restore_leased(self) -> None:
        """Restore keys whose leases expired only at the destination while no import was running."""
        for page in self._source.pages(self.progress.next_revision - 1):
            leased = [KeyImport(pair.key, pair.value, pair.lease) for pair in page if pair.lease]
            for batch in self._batches(leased):
                missing = self._writer.missing(batch)
                if missing:
                    self._write(missing)

    def _replay(self, events: Sequence[Event], next_revision: int) -> None:
        """Import complete revisions in batches, to keep up with a busy source."""
        batch: list[KeyImport] = []
        for revision, group in itertools.groupby(events, revision_of):
            done = self.progress.changes if revision == self.progress.next_revision else 0
            changes = list(map(_change, group))[done:]
            if batch and not self._fits(batch + changes):
                self._write(batch, next_revision=revision, changes=0)
                batch = []
            if self._fits(changes):
                batch += changes
                continue
            for part in self._batches(changes):
                done += len(part)
                self._write(part, next_revision=revision, changes=done)
        if events:
            self._write(batch, next_revision=next_revision, changes=0)
        else:
            # There are no changes, so the progress record need not be written.
            self._writer.revision.advance(next_revision - 1)
            self.progress = msgspec.structs.replace(self.progress, next_revision=next_revision)

    def _write(self, batch: list[KeyImport], **progress: Any) -> None:
        """Write a batch, and update the given fields of the progress record."""
        updated = msgspec.structs.replace(self.progress, step=self.progress.step + 1, **progress)
        # No change may get a lower revision than it had at the source: a watch that resumes here
        # would miss it. The write itself adds one revision.
        newest = updated.next_revision if updated.changes else updated.next_revision - 1
        self._writer.revision.advance(newest - 1)
        self._writer.write(batch, msgspec.json.encode(updated))
        self.progress = updated

    def _fits(self, changes: list[KeyImport]) -> bool:
        """Check whether changes fit in one transaction, which cannot change a key twice."""
        return (
            len(changes) <= self._changes_max
            and len({change.key for change in changes}) == len(changes)
            and sum(map(_size, changes)) <= BATCH_BYTES
        )

    def _batches(self, changes: list[KeyImport]) -> Iterator[list[KeyImport]]:
        """Split changes into transactions. An oversized change gets its own."""
        batch: list[KeyImport] = []
        keys: set[bytes] = set()
        size = 0
        for change in changes:
            size += _size(change)
            is_full = len(batch) == self._changes_max or size > BATCH_BYTES
            if batch and (is_full or change.key in keys):
                yield batch
                batch, keys, size = [], set(), _size(change)
            batch.append(change)
            keys.add(change.key)
        if batch:
            yield batch


def _change(event: Event) -> KeyImport:
    pair = event.kv
    assert pair is not None, "an event has a key"
    value = pair.value if event.type is EventType.PUT else None
    before = event.prev_kv
    if before is None:
        return KeyImport(pair.key, value, pair.lease)
    return KeyImport(pair.key, value, pair.lease, before.value, before.lease)


def _is_compacted(error: KvError) -> bool:
    """Check whether an error means that the source compacted the requested revision."""
    if isinstance(error, WatchCanceledError):
        return error.compact_revision > 0
    return error == ErrorKind.COMPACTED.error()


def _size(change: KeyImport) -> int:
    return len(change.key) + len(change.value or b"")
