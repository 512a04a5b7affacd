"""Queries that span the revision log and the retained history."""

from kvstore.errors import ErrorKind
from kvstore.store.mvcc.retained import PastVersion
from kvstore.store.mvcc.store import Store
from kvstore.types import SYSTEM_PREFIX, KeyValue
from kvstore.util.time_slicing import Budget, Sliced


def versions_of(store: Store, key: bytes, first: int, count: int) -> list[PastVersion]:
    """Return up to ``count`` versions of a key from revision ``first`` onward, oldest first."""
    compacted = store.compacted_revision
    records: list[KeyValue] = []
    if first <= compacted:
        # Compaction keeps the version that was current at the compacted revision.
        kept = store.get(key, compacted) if compacted > 0 else None
        if kept is not None and kept.mod_revision >= first:
            records.append(kept)
    records += store.history(key, max(first, compacted + 1), count)
    # While a compaction is being applied, a version can be in both places.
    retained = [
        version
        for version in store.retained.since(key, first, count)
        if not records or version.record.mod_revision < records[0].mod_revision
    ]
    return retained + [_with_details(store, record) for record in records[: count - len(retained)]]


def version_at(store: Store, key: bytes, revision: int) -> PastVersion | None:
    """Return the version that a key had at a revision, which may be a retained tombstone.

    Before the oldest readable revision, None can also mean that the version is gone.
    """
    oldest = store.oldest_revision
    record = store.get(key, max(revision, oldest))
    if record is not None and record.mod_revision <= revision:
        return _with_details(store, record)
    return store.retained.before(key, revision + 1) if revision < oldest else None


def written_at(store: Store, revision: int, count: int) -> list[PastVersion]:
    """Return up to ``count`` of the remaining versions that a revision wrote, one for each key."""
    start, stop = store.log_position(revision), store.log_position(revision + 1)
    records, _ = store.log_slice(start, count, stop)
    by_key = {version.record.key: version for version in store.retained.written_at(revision, count)}
    records = store.survivors(records, store.compacted_revision)
    if records:
        details = store.time_of(revision), store.attribution_of(revision)
        by_key.update({record.key: PastVersion(record, *details) for record in records})
    return [by_key[key] for key in sorted(by_key)[:count]]


def changes_at(
    store: Store, revision: int, count: int, budget: Budget
) -> Sliced[tuple[list[tuple[PastVersion, PastVersion | None]], bool]]:
    """Return up to ``count`` versions that a revision wrote, each with the one that it replaced.

    Returns:
        The pairs, and whether the revision wrote more.

    Raises:
        KvError: FUTURE_REVISION, or COMPACTED if any of the versions is gone.
    """
    if revision > store.revision:
        raise ErrorKind.FUTURE_REVISION.error()
    written = written_at(store, revision, count)
    changes: list[tuple[PastVersion, PastVersion | None]] = []
    if revision > store.compacted_revision:
        for version in written:
            record = store.get(version.record.key, revision - 1)
            changes.append((version, None if record is None else _with_details(store, record)))
            if budget.spent():
                yield
                if revision <= store.compacted_revision:
                    # A policy may have retained the versions.
                    return (yield from changes_at(store, revision, count, budget))
        return changes, store.log_position(revision + 1) - store.log_position(revision) > count
    # Reserved keys are never retained, so the attribution does not count them.
    written = [each for each in written if not each.record.key.startswith(SYSTEM_PREFIX)]
    attribution = written[0].attribution if written else None
    if attribution is None or len(written) < min(attribution.versions, count):
        raise ErrorKind.COMPACTED.error()
    for version in written:
        is_new = version.record.version == 1
        previous = None if is_new else store.retained.before(version.record.key, revision)
        if previous is None and not is_new:
            raise ErrorKind.COMPACTED.error()
        changes.append((version, previous))
        if budget.spent():
            yield
    return changes, attribution.versions > count


def _with_details(store: Store, record: KeyValue) -> PastVersion:
    revision = record.mod_revision
    return PastVersion(record, store.time_of(revision), store.attribution_of(revision))
