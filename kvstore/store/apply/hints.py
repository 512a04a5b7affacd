"""The state machine's part in hints: attaching them to new versions, and pruning them."""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

from kvstore.store.apply.rolling_hash import extend_by_hint
from kvstore.store.mvcc.history import versions_of
from kvstore.store.mvcc.store import Store
from kvstore.types import KeyValue
from kvstore.util.time_slicing import Budget, Sliced

if TYPE_CHECKING:
    from kvstore.store.apply.state import ReplicatedState


def attach_hints(
    state: ReplicatedState, hints: Mapping[bytes, str], records: Sequence[KeyValue]
) -> None:
    """Give a command's hints to the versions that it has put."""
    table = state.store.hints
    for record in records:
        hint = hints.get(record.key)
        if hint is not None and record.version and hint != table.of(record):
            table.add(record.key, record.mod_revision, hint)
            state.effects_hash = extend_by_hint(state.effects_hash, record, hint)


def prune_hints(store: Store, budget: Budget) -> Sliced[None]:
    """Drop the hints of the versions that are neither readable nor retained.

    This is part of the compaction command, because the timing of the sweep differs between members.
    """
    return store.hints.prune(partial(_is_in_use, store), budget)


def _is_in_use(store: Store, key: bytes, revision: int, end: int) -> bool:
    """Return whether the key that existed at a revision has a version from then until ``end``."""

    def is_covered(record: KeyValue) -> bool:
        return 0 < record.create_revision <= revision <= record.mod_revision < end

    # Most entries belong to the current version, which is much cheaper to look up.
    if (current := store.get(key)) is not None and is_covered(current):
        return True
    return any(is_covered(each.record) for each in versions_of(store, key, revision, 1))
