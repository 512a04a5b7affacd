"""Keeps a prune from emptying the layers below its prefix, for which its source has no key.

With ``--prefix config/$UNSET``, one service's file would otherwise delete all the other services.
"""

from bisect import bisect_left
from collections.abc import AsyncIterator, Sequence
from typing import Final

from kvstore import types as t
from kvstore.changes.checks.check import Change, Check
from kvstore.changes.checks.rule import Wording
from kvstore.util.quoting import escape_bytes


def _prunes(change: Change) -> bool:
    return change.draft is not None and change.draft.named is not None


async def _emptied(change: Change) -> AsyncIterator[t.Notice]:
    """Name each layer that a prune empties, although its source does not name it."""
    draft = change.planned
    prefix, changes = draft.plan.prefix, draft.plan.changes
    deleted = sorted(each.key for each in changes if each.value is None and not each.is_marker)
    if not deleted:
        return
    readers = await change.host.readers(prefix)
    layers = {it for each in readers for it in each.prefixes if it.startswith(prefix)} - {prefix}
    named = sorted(prefix + name for name in draft.named or ()) if layers else []
    for layer in sorted(layers):
        if _has_key(deleted, layer) and not _has_key(named, layer):
            text = f"this empties {escape_bytes(layer)}, which is a layer of a service"
            yield t.Notice("warning", t.NoticeKind.EMPTIED_LAYER, text, layer)


def _has_key(sorted_keys: Sequence[bytes], layer: bytes) -> bool:
    position = bisect_left(sorted_keys, layer)
    return position < len(sorted_keys) and sorted_keys[position].startswith(layer)


CHECK: Final = Check(_emptied, _prunes)
WORDING: Final = Wording(
    "the source has no keys for {keys}. Nothing was written; check the prefix '{prefix}'. If it is "
    "right, delete those keys first",
    # A client may have evidence that the layers were removed on purpose.
    shown=slice(None),
    override=", or ",
)
