"""Marks a layer as empty on purpose when a change removes its last property.

A reader treats a layer without keys as lost, and keeps its last good values. The mark, which is the
empty key that equals the layer's prefix, makes the removal take effect instead.
"""

from bisect import bisect_left
from collections.abc import Sequence
from typing import Final

from kvstore import types as t
from kvstore.changes.consequences import KeyChanges
from kvstore.changes.host import Host
from kvstore.client import prefix_end
from kvstore.util.prefixes import common_prefix
from kvstore.util.quoting import escape_bytes
lazy from kvstore.documents.required_layers import has_keys

MARKERS_MAX: Final = 256
"""How many leftover type markers an emptied layer may have."""


async def emptied_layers(host: Host, writes: KeyChanges) -> list[bytes]:
    """Return the layers whose last properties some writes delete by name.

    Deleting a range retires a layer instead. Layers that the caller may not mark are omitted.
    """
    if not writes.deletes or any(each.range_end for each in writes.deletes):
        return []
    deleted = sorted(each.key for each in writes.deletes)
    layers: set[bytes] = set()
    for each in await host.readers(common_prefix(deleted)):
        own = [layer for layer in each.prefixes if layer and _under(deleted, layer)]
        if each.is_layout:
            # The later layers exist only as long as the first one does.
            first = each.prefixes[0]
            own = [layer for layer in own if layer != first]
            if own and await _is_emptied(host, writes, first, deleted):
                continue
        layers.update(own)
    if layers:
        layers -= await host.forbidden(sorted(layers))
    emptied: list[bytes] = []
    # The mark of an inner layer is also a key of those around it.
    for layer in sorted(layers, reverse=True):
        is_marked = any(each.startswith(layer) for each in emptied)
        if not is_marked and await _is_emptied(host, writes, layer, deleted):
            emptied.append(layer)
    return emptied


def mark_notice(layer: bytes) -> t.Notice:
    """Say why a change also writes a layer's mark."""
    text = f"this change leaves {escape_bytes(layer)} without properties, so it marks it as empty"
    return t.Notice("info", t.NoticeKind.PLAN, text, layer)


def marked_layers(response: t.ChangeResponse) -> list[bytes]:
    """Return the layers whose marks the engine adds to a change."""
    return [each.key for each in response.notices if each.kind == t.NoticeKind.PLAN and each.key]


def _under(sorted_keys: Sequence[bytes], layer: bytes) -> Sequence[bytes]:
    return sorted_keys[
        bisect_left(sorted_keys, layer) : bisect_left(sorted_keys, prefix_end(layer))
    ]


async def _is_emptied(
    host: Host, writes: KeyChanges, layer: bytes, deleted: Sequence[bytes]
) -> bool:
    """Return whether some writes remove a property, and leave a layer without keys."""
    own = set(_under(deleted, layer))
    if not own or writes.written(layer):
        return False
    # One more key than those deleted nearly always decides, and values may be large.
    for count in (len(own) + 1, len(own) + MARKERS_MAX):
        page = await host.first_keys(layer, count)
        stored = [(each.key, each.value) for each in page.kvs]
        if has_keys(item for item in stored if item[0] not in own):
            return False
        if not page.more:
            return has_keys(item for item in stored if item != (layer, b""))
    return False
