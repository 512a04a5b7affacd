"""A rolling hash of applied effects, used to detect divergence between members.

Members that applied the same entries must have the same hash.

It is a CRC32C, extended with each effect::

    version   revision i64, create_revision i64, version i64, lease i64, key length u32, key, value
    error     revision i64, -1 i64, code i64, message
    command   revision i64, -2 i64, kind i64, body   (if it changes more than versions)
    details   0 i64, -3 i64, versions i64, user, message and commit, each ending in a zero byte
    retained  0 i64, -4 i64, count i64   (after a command, while any history is retained)
    hint      revision i64, -5 i64, key length i64, key, hint   (if it changes)
    author    0 i64, -6 i64, 0 i64, user   (instead of details, for revisions that have no others)
"""

import struct
from collections.abc import Callable
from typing import Final

import google_crc32c

from kvstore.errors import KvError, RenamedError
from kvstore.store.mvcc.revision_log import Attribution
from kvstore.store.mvcc.store import Store
from kvstore.types import KeyValue
from kvstore.util.time_slicing import Budget, Sliced

_version_head = struct.Struct("<qqqqI").pack
_other_head = struct.Struct("<qqq").pack
_extend: Final[Callable[[int, bytes], int]] = google_crc32c.extend
extend_by_effect: Final = _extend
"""Extends the hash with an effect that is already encoded."""
_STEP: Final = 64
"""Versions hashed between budget checks."""
_ERROR: Final = -1
_COMMAND: Final = -2
_ATTRIBUTION: Final = -3
_RETAINED: Final = -4
_HINT: Final = -5
_AUTHOR: Final = -6
_JOINED_BYTES_MAX: Final = 4096
"""Values up to this size are concatenated with the key, which is cheaper than a second call."""


def extend_by_version(crc: int, record: KeyValue) -> int:
    """Extend the hash with a written version."""
    key = record.key
    head = _version_head(
        record.mod_revision, record.create_revision, record.version, record.lease, len(key)
    )
    value = record.value
    if len(value) <= _JOINED_BYTES_MAX:
        return _extend(crc, head + key + value)
    return _extend(_extend(crc, head + key), value)


def extend_by_versions(crc: int, records: list[KeyValue]) -> int:
    """Extend the hash with several small versions, as repeated ``extend_by_version`` would."""
    if len(records) == 1:
        return extend_by_version(crc, records[0])
    parts: list[bytes] = []
    for record in records:
        key = record.key
        parts += (
            _version_head(
                record.mod_revision, record.create_revision, record.version, record.lease, len(key)
            ),
            key,
            record.value,
        )
    return _extend(crc, b"".join(parts))


def extend_by_unpublished(
    crc: int, store: Store, budget: Budget, records_max: int
) -> Sliced[tuple[int, list[KeyValue] | None]]:
    """Extend the hash with all of the store's unpublished versions.

    Returns:
        The hash and the versions, which are None if there are more than ``records_max``.
    """
    collected: list[KeyValue] | None = []
    records, ordinal = store.log_unpublished(store.log_end, _STEP)
    while records:
        for record in records:
            crc = extend_by_version(crc, record)
        if collected is not None:
            if len(collected) + len(records) > records_max:
                collected = None
            else:
                collected += records
        if len(records) < _STEP:
            break
        if budget.spent():
            yield
        records, ordinal = store.log_unpublished(ordinal, _STEP)
    return crc, collected


def extend_by_error(crc: int, revision: int, error: KvError) -> int:
    """Extend the hash with the error that rejected a command."""
    hashed = error.former if isinstance(error, RenamedError) else error
    return _extend(crc, _other_head(revision, _ERROR, hashed.code) + hashed.message.encode())


def extend_by_attribution(crc: int, attribution: Attribution) -> int:
    """Extend the hash with the attribution of a revision."""
    text = f"{attribution.user}\0{attribution.message}\0{attribution.commit}\0"
    return _extend(crc, _other_head(0, _ATTRIBUTION, attribution.versions) + text.encode())


def author_effect(author: str) -> bytes:
    """Encode the author of the preceding revisions, which have one version each."""
    return _other_head(0, _AUTHOR, 0) + author.encode()


def extend_by_retained(crc: int, count: int) -> int:
    """Extend the hash with the number of retained versions."""
    return _extend(crc, _other_head(0, _RETAINED, count))


def extend_by_hint(crc: int, record: KeyValue, hint: str) -> int:
    """Extend the hash with the new hint of a version."""
    head = _other_head(record.mod_revision, _HINT, len(record.key))
    return _extend(crc, head + record.key + hint.encode())


def extend_by_command(crc: int, revision: int, kind: int, body: bytes) -> int:
    """Extend the hash with an entire command."""
    return _extend(crc, _other_head(revision, _COMMAND, kind) + body)
