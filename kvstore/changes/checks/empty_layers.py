"""Marks a layer as empty on purpose when a change removes its last property.

A reader treats a layer without keys as lost, and keeps its last good values. The mark, which is the
empty key that equals the layer's prefix, makes the removal take effect instead.
"""

from typing import Final

from kvstore import types as t
from kvstore.changes.checks.readers import known_readers
from kvstore.changes.consequences import KeyChanges, Reader
from kvstore.changes.host import Host
from kvstore.client import UnreachableError, prefix_end
from kvstore.errors import KvError
from kvstore.util.prefixes import common_prefix
from kvstore.util.quoting import escape_bytes
lazy from kvstore.documents.required_layers import has_keys

MARKERS_MAX: Final = 256
"""How many leftover type markers an emptied layer may have."""


async def emptied_layers(host: Host, writes: KeyChanges) -> list[bytes]:
    """Return the layers of known readers whose last properties some writes delete by name.

    Deleting a range retires a layer instead. Layers that the caller may not mark are omitted.
    """
    if not writes.deletes or any(each.range_end for each in writes.deletes):
        return []
    try:
        return await _find_emptied(host, writes)
    except UnreachableError:
        raise
    except KvError:
        # Without a mark, readers keep their last good values. The check of readers reports it.
        return []


async def _find_emptied(host: Host, writes: KeyChanges) -> list[bytes]:
    reader, deleted = Reader(host.send), [each.key for each in writes.deletes]
    layers = {
        layer
        for each in await known_readers(reader, common_prefix(deleted))
        for layer in each.prefixes
    }
    emptied: list[bytes] = []
    # The mark of an inner layer is also a key of those around it.
    for layer in sorted(filter(None, layers), reverse=True):
        own = {key for key in deleted if key.startswith(layer)}
        is_written = writes.written(layer) or any(each.startswith(layer) for each in emptied)
        if own and not is_written and await _is_emptied(reader, layer, own):
            emptied += {layer} - await host.forbidden([layer])
    return emptied


def mark_notice(layer: bytes) -> t.Notice:
    """Say why a change also writes a layer's mark."""
    text = f"this change leaves {escape_bytes(layer)} without properties, so it marks it as empty"
    return t.Notice("info", t.NoticeKind.PLAN, text, layer)


def marked_layers(response: t.ChangeResponse) -> list[bytes]:
    """Return the layers whose marks the engine adds to a change."""
    return [each.key for each in response.notices if each.kind == t.NoticeKind.PLAN and each.key]


async def _is_emptied(reader: Reader, layer: bytes, deleted: set[bytes]) -> bool:
    """Return whether deleting some keys removes a property, and leaves a layer without keys."""
    request = t.RangeRequest(layer, prefix_end(layer), count_only=True)
    if (await reader.read(request, t.RangeResponse)).count > len(deleted) + MARKERS_MAX:
        return False
    stored = await reader.under(layer)
    properties = (item for item in stored.items() if item != (layer, b""))
    remaining = (item for item in stored.items() if item[0] not in deleted)
    return has_keys(properties) and not has_keys(remaining)
