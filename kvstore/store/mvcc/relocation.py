"""Moves versions to new memory, so that a few survivors do not hold many nearly empty pages.

Python never moves an object, and a page with one live object serves only objects of a similar size.
A copy, however, goes into the first free space. Replacing every version with a copy therefore fills
some pages and empties the others::

    before    |a . . .|. . b .|. c . .|. . . d|
    after     |. a b c|d . . .|       |       |

Readers compare versions by identity, so a version stays while a reader holds it.
"""

import sys
from typing import Final

from kvstore.store.mvcc.incremental_free import empty_list
from kvstore.store.mvcc.key_index import History, KeyIndex, Versions, new_history
from kvstore.store.mvcc.revision_log import RevisionLog, version_bytes
from kvstore.types import KeyValue
from kvstore.util.time_slicing import Budget, Sliced

HELD_BYTES_MAX: Final = 4 << 20
"""Originals are freed in batches. Otherwise each copy would take the place of the last original."""
_STEP: Final = 32


def relocate(log: RevisionLog, index: KeyIndex, stop: int, budget: Budget) -> Sliced[None]:
    """Replace the versions before the ordinal ``stop``, and their containers, with copies."""
    originals: list[Versions] = []
    held_bytes, ordinal = 0, log.start
    while ordinal < stop:
        ordinal, size_bytes = _relocate_some(log, index, ordinal, stop, originals)
        held_bytes += size_bytes
        if held_bytes >= HELD_BYTES_MAX or ordinal >= stop:
            held_bytes = 0
            yield from empty_list(originals, budget)
        if budget.spent():
            yield
    yield from log.relocate_blocks(budget)
    yield from index.relocate_containers(budget)


def _relocate_some(
    log: RevisionLog, index: KeyIndex, start: int, stop: int, originals: list[Versions]
) -> tuple[int, int]:
    """Move the next few versions, and return the next ordinal and their size."""
    pairs, following = log.walk(start, stop, _STEP)
    # The pair and the argument are two of the references.
    holders = [sys.getrefcount(pair[1]) - 2 for pair in pairs]
    size_bytes = 0
    for (ordinal, record), count in zip(pairs, holders, strict=True):
        versions = index.versions(record.key)
        assert versions is not None, "a retained version must be indexed"
        is_newest = record is (versions.newest if isinstance(versions, History) else versions)
        if count > (2 if is_newest else 1):
            continue
        copy = _copy_of(record, _key_for(log, versions, ordinal))
        log.replace(ordinal, copy)
        originals.append(record)
        size_bytes += version_bytes(record)
        if isinstance(versions, History) and is_newest:
            versions.newest = copy
            originals.append(versions)
            index.replace(new_history(copy, versions.ordinals[versions.first :]))
        elif is_newest:
            index.replace(copy)
        if size_bytes >= HELD_BYTES_MAX:
            return ordinal + 1, size_bytes
    return following, size_bytes


def _key_for(log: RevisionLog, versions: Versions, ordinal: int) -> bytes:
    """Return a new key object for a key's oldest version, and that version's for the later ones."""
    first = versions.ordinals[versions.first] if isinstance(versions, History) else ordinal
    oldest = log.record(first)
    assert oldest is not None, "history refers to a compacted version"
    return bytes(memoryview(oldest.key)) if first == ordinal else oldest.key


def _copy_of(record: KeyValue, key: bytes) -> KeyValue:
    # Integers are objects too, and an addition creates a new one.
    revision = record.mod_revision + 0
    created = revision if record.create_revision == revision else record.create_revision + 0
    value = bytes(memoryview(record.value))
    return KeyValue(key, created, revision, record.version + 0, value, record.lease + 0)
