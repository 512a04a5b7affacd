"""Keeps a prune from emptying the layers below its prefix, for which its source has no key.

With ``--prefix config/$UNSET``, one service's file would otherwise delete all the other services.
"""

from bisect import bisect_left
from collections.abc import AsyncIterator, Sequence

from kvstore import types as t
from kvstore.changes.checks.readers import known_readers
from kvstore.changes.consequences.reader import Reader, checked
from kvstore.changes.draft import Draft
from kvstore.changes.errors import conflict, how_to_force, some_keys
from kvstore.changes.host import Host
from kvstore.errors import ErrorKind
from kvstore.types import NoticeKind
from kvstore.util.quoting import escape_bytes


async def inner_layer_notices(host: Host, draft: Draft) -> list[t.Notice]:
    """Name each known reader's layer that a prune empties, although its source does not name it."""
    question = "whether this empties a reader's layer"
    return await checked(NoticeKind.EMPTIED_LAYER, question, _emptied(host, draft))


async def _emptied(host: Host, draft: Draft) -> AsyncIterator[t.Notice]:
    prefix, changes = draft.plan.prefix, draft.plan.changes
    deleted = sorted(each.key for each in changes if each.value is None and not each.is_marker)
    if draft.named is None or not deleted:
        return
    readers = await known_readers(Reader(host.send), prefix)
    layers = {it for each in readers for it in each.prefixes if it.startswith(prefix)} - {prefix}
    named = sorted(prefix + name for name in draft.named) if layers else []
    for layer in sorted(layers):
        if _has_key(deleted, layer) and not _has_key(named, layer):
            text = f"this empties {escape_bytes(layer)}, which a known reader uses as a layer"
            notice = t.Notice.warning(NoticeKind.EMPTIED_LAYER, text)
            notice.key = layer
            yield notice


def _has_key(sorted_keys: Sequence[bytes], layer: bytes) -> bool:
    position = bisect_left(sorted_keys, layer)
    return position < len(sorted_keys) and sorted_keys[position].startswith(layer)


def check_inner_layers(request: t.ChangeRequest, response: t.ChangeResponse) -> None:
    """Reject a plan that has such notices. They stay, so that a client can look for evidence."""
    if layers := [each.key for each in response.notices if each.kind == NoticeKind.EMPTIED_LAYER]:
        raise conflict(
            ErrorKind.EMPTIES_LAYER,
            f"the source has no keys for {some_keys(layers)}. Nothing was written; check the "
            f"prefix '{escape_bytes(response.prefix)}'. If it is right, delete those keys "
            f"first, or {how_to_force(request)}",
        )
