"""The versions written since a time, from the revision log and the retained history."""

from collections.abc import Iterator
from heapq import merge
from itertools import islice
from operator import itemgetter
from typing import Final

from kvstore.store.mvcc.history import version_at
from kvstore.store.mvcc.retained import PastVersion
from kvstore.store.mvcc.store import Store
from kvstore.types import KeyValue

SAMPLES_MAX: Final = 1000
"""How many unwanted versions of each kind are read, so that the reader can say what it omits."""

type Step = tuple[int, KeyValue | None]
"""A revision and one of its versions, or None, which only lets the reader pause."""


class RecentVersions:
    """An iterator over versions, newest revision first. The caller must hold a pin.

    Args:
        store: The store.
        since: The earliest time, in Unix milliseconds. Versions without a time are older.
        revision: The newest revision.
        prefix: Versions outside this prefix may be omitted.
        all_keys: Whether to include all leased and reserved keys, instead of a sample.
    """

    def __init__(
        self, store: Store, since: int, revision: int, prefix: bytes, *, all_keys: bool
    ) -> None:
        self._store = store
        self._index = store.changes
        self._prefix = prefix
        self._all_keys = all_keys
        self.unread: set[str] = set()
        """The kinds that had more versions than their sample: ``leased`` or ``reserved``."""
        self._since = max(since, 1)
        self._revision = revision
        self._compacted = store.compacted_revision
        """The pin protects the log from later compactions."""
        self._last_earlier = store.last_revision_by(self._since - 1)
        self.is_complete = store.has_all_after(self._last_earlier) or since > store.time
        """Whether no compaction can have removed a version that was written since the time."""

    def __iter__(self) -> Iterator[Step]:
        return iter(merge(self._logged(), self._retained(), key=itemgetter(0), reverse=True))

    def details(self, record: KeyValue) -> PastVersion:
        """Return the version that was just yielded, with its time and attribution."""
        store, revision = self._store, record.mod_revision
        for retained in store.retained.written_at(revision, 1):
            return PastVersion(record, retained.time, retained.attribution)
        return PastVersion(record, store.time_of(revision), store.attribution_of(revision))

    def replaced(self, record: KeyValue) -> KeyValue | None:
        """Return the version that another one replaced, if there was one and it is still known."""
        if record.mod_revision > self._compacted:
            previous = self._store.version_at(record.key, record.mod_revision - 1)
        else:
            past = version_at(self._store, record.key, record.mod_revision - 1)
            previous = None if past is None else past.record
        return previous if previous is not None and previous.version else None

    def is_overwritten(self, record: KeyValue) -> bool:
        """Return whether the same transaction wrote the key again."""
        last = self._store.version_at(record.key, record.mod_revision)
        return last is not None and last.mod_revision == record.mod_revision and last != record

    def _logged(self) -> Iterator[Step]:
        store, index, revision = self._store, self._index, self._revision
        span = range(store.log_position(self._last_earlier + 1), store.log_position(revision + 1))
        for _ in index.extend(span.stop):
            yield revision, None
        leased = self._wanted("leased", index.leased(span, self._prefix))
        reserved = self._wanted("reserved", index.reserved(span, self._prefix))
        for ordinal in merge(index.ordinary(span), leased, reserved, reverse=True):
            record = index.record(ordinal)
            if record is not None and store.survivors([record], self._compacted):
                revision = record.mod_revision
                yield revision, record
            else:
                yield revision, None

    def _wanted(self, kind: str, ordinals: Iterator[int]) -> Iterator[int]:
        yield from islice(ordinals, None if self._all_keys else SAMPLES_MAX)
        if next(ordinals, None) is not None:
            self.unread.add(kind)

    def _retained(self) -> Iterator[Step]:
        retained = self._store.retained
        for batch in retained.newest_first(min(self._revision, self._compacted)):
            for revision, key in batch:
                # The version may have expired while the reader paused.
                past = retained.before(key, revision + 1)
                if past is not None and past.time < self._since:
                    return
                yield revision, None if past is None or self._is_logged(past) else past.record

    def _is_logged(self, past: PastVersion) -> bool:
        """Return whether ``_logged`` yields a retained version too."""
        logged = self._store.version_at(past.record.key, past.record.mod_revision)
        if logged is None or logged != past.record:
            return False
        return bool(self._store.survivors([logged], self._compacted))
