"""Warnings about a prefix that covers other keys than it appears to."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Final

from kvstore import types as t
from kvstore.changes.consequences.changes import KeyChanges
from kvstore.changes.consequences.reader import Reader, checked
from kvstore.client import prefix_end
from kvstore.documents.keys import completed_prefix, neighbor_warnings
from kvstore.util.quoting import escape_bytes

SAMPLE_KEYS: Final = 100
"""How many keys are read on each side of a folder to name its neighbors."""

_QUESTION: Final = "which keys the prefix covers"


async def deletion_warnings(reader: Reader, changes: KeyChanges) -> list[t.Notice]:
    """Return a warning for each deletion of a folder that also deletes its neighbors."""
    notices = []
    for each in changes.deletes:
        warnings = _neighbors(reader, each.key, each.range_end, needs_folder=True)
        notices += await checked(t.NoticeKind.NEIGHBOR, _QUESTION, warnings)
    return notices


async def grant_warnings(reader: Reader, permission: t.Permission) -> list[t.Notice]:
    """Return the warnings about a permission's keys. Its folder need not exist yet."""
    key, end = permission.key, permission.range_end
    if b"*" in key:
        prefix = escape_bytes(suggested_prefix(key))
        text = (
            f"the * in '{escape_bytes(key)}' is not a wildcard, and matches only a literal *; "
            f"to cover all keys under '{prefix}', grant that prefix"
        )
        return [t.Notice.warning(t.NoticeKind.WILDCARD, text)]
    warnings = _neighbors(reader, key, end, needs_folder=False)
    return await checked(t.NoticeKind.NEIGHBOR, _QUESTION, warnings)


def suggested_prefix(key: bytes) -> bytes:
    """Return the prefix that a warning about a grant suggests instead."""
    return completed_prefix(key.partition(b"*")[0])


async def _neighbors(
    reader: Reader, prefix: bytes, end: bytes, *, needs_folder: bool
) -> AsyncIterator[str]:
    folder = completed_prefix(prefix)
    if not end or folder == prefix or end != prefix_end(prefix):
        return
    keys = await _keys(reader, folder, prefix_end(folder), 1)
    if keys or not needs_folder:
        keys += await _keys(reader, prefix, folder, SAMPLE_KEYS)
        keys += await _keys(reader, prefix_end(folder), end, SAMPLE_KEYS)
        for warning in neighbor_warnings(prefix, keys):
            yield warning


async def _keys(reader: Reader, start: bytes, end: bytes, limit: int) -> list[bytes]:
    request = t.RangeRequest(start, end, limit, keys_only=True)
    return [pair.key for pair in (await reader.read(request, t.RangeResponse)).kvs]
