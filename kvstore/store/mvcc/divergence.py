"""Finds evidence that a later store does not continue the history of an earlier one.

A snapshot has no log entries to compare, but its versions show what the entries wrote. Compaction
removes a key's versions oldest first, so two stores with one history agree on a key's version at a
revision whenever both still know it. There is no evidence if compaction has removed all of it.
"""

from typing import Final

from kvstore.store.mvcc.store import Store
from kvstore.types import KeyValue
from kvstore.util.time_slicing import Budget, Sliced

COMPARED_VERSIONS_MAX: Final = 100_000
"""Two histories never meet again, so their newest versions are the ones that differ."""
_STEP: Final = 64


def diverging_revision(earlier: Store, later: Store, budget: Budget) -> Sliced[int | None]:
    """Return a revision of ``earlier`` that ``later`` contradicts, or None if none is found."""
    newest = earlier.revision
    if later.revision < newest:
        return newest
    for store, other in ((earlier, later), (later, earlier)):
        stop = store.log_position(newest + 1)
        ordinal = max(0, stop - COMPARED_VERSIONS_MAX)
        while ordinal < stop:
            records, ordinal = store.log_slice(ordinal, _STEP, stop)
            for record in records:
                if _differ_at(record, store, other):
                    return record.mod_revision
            if budget.spent():
                yield
    return None


def _differ_at(record: KeyValue, store: Store, other: Store) -> bool:
    key, revision = record.key, record.mod_revision
    others = other.version_at(key, revision)
    if others is None:
        return revision > other.compacted_revision
    # A revision can write a key twice, so this need not be the record itself.
    return others != store.version_at(key, revision)
