"""Marks a layer as empty on purpose when a change removes its last property.

A reader treats a layer without keys as lost, and keeps its last good values. The mark, which is the
empty key that equals the layer's prefix, makes the removal take effect instead.
"""

from collections.abc import Sequence
from typing import Final

from kvstore import types as t
from kvstore.changes.consequences import KeyChanges
from kvstore.changes.host import Host
from kvstore.changes.layout import BASE_LAYER, is_own_layer
from kvstore.client import prefix_end
from kvstore.util.prefixes import common_prefix, keys_under
from kvstore.util.quoting import escape_bytes
lazy from kvstore.documents.required_layers import has_keys

MARKERS_MAX: Final = 256
"""How many leftover type markers an emptied layer may have."""


async def emptied_layers(host: Host, writes: KeyChanges, *, retires: bool = False) -> list[bytes]:
    """Return the layers that need a mark, because some writes delete their last properties.

    Deleting a range retires a layer instead, unless a service that remains requires it. With
    ``retires``, so do other writes. Layers that the caller may not mark are omitted.
    """
    if not writes.deletes:
        return []
    if retires or any(each.range_end for each in writes.deletes):
        return await _still_required(host, writes)
    deleted = sorted(each.key for each in writes.deletes)
    written = sorted(each.key for each in writes.puts)
    layers: set[bytes] = set()
    for each in await host.readers(common_prefix(deleted)):
        own = [layer for layer in each.prefixes if layer and keys_under(deleted, [layer])]
        if each.is_layout:
            # The later layers exist only as long as the first one does.
            first = each.prefixes[0]
            own = [layer for layer in own if layer != first]
            if own and await _is_emptied(host, written, first, deleted):
                continue
        layers.update(own)
    if layers:
        layers -= await host.forbidden(sorted(layers))
    emptied: list[bytes] = []
    # The mark of an inner layer is also a key of those around it.
    for layer in sorted(layers, reverse=True):
        is_marked = any(each.startswith(layer) for each in emptied)
        if not is_marked and await _is_emptied(host, written, layer, deleted):
            emptied.append(layer)
    return emptied


def mark_notice(layer: bytes) -> t.Notice:
    """Say why a change also writes a layer's mark."""
    text = f"this change leaves {escape_bytes(layer)} without properties, so it marks it as empty"
    return t.Notice("info", t.NoticeKind.PLAN, text, layer)


def marked_layers(response: t.ChangeResponse) -> list[bytes]:
    """Return the layers whose marks the engine adds to a change."""
    return [each.key for each in response.notices if each.kind == t.NoticeKind.PLAN and each.key]


async def _still_required(host: Host, writes: KeyChanges) -> list[bytes]:
    """Return the cleared layers that a service requires after a main layer that keeps keys."""
    mains: dict[bytes, set[bytes]] = {}
    for reader in await host.readers(t.CheckRequest(deletes=writes.deletes).common_prefix):
        if reader.service:
            main, *later = _own_layers(reader)
            for layer in later:
                if layer not in reader.optional and any(writes.deleted_under(layer)):
                    mains.setdefault(layer, set()).add(main)
    forbidden = await host.forbidden(sorted(mains)) if mains else set()
    cleared: list[bytes] = []
    for layer in sorted(mains.keys() - forbidden, reverse=True):
        if any(each.startswith(layer) for each in cleared) or await _keeps_keys(
            host, writes, layer
        ):
            continue
        if not (await host.first_keys(layer, 1)).kvs:
            continue
        for main in sorted(mains[layer]):
            if await _keeps_keys(host, writes, main):
                cleared.append(layer)
                break
    return cleared


def _own_layers(reader: t.ConfigReader) -> list[bytes]:
    """Return a service's layers from its main one on: that of its name, or the first but base."""
    layers, name = reader.prefixes, reader.service.encode()
    for position, layer in enumerate(layers):
        if name in layer.split(b"/") and not is_own_layer(layer):
            return layers[position:]
    return [each for each in layers if each != BASE_LAYER.encode()] or layers


async def _keeps_keys(host: Host, writes: KeyChanges, layer: bytes) -> bool:
    """Return whether a layer has keys after some writes, reading only between their deletions."""
    if writes.written(layer):
        return True
    start, end = layer, prefix_end(layer)
    for low, high in (*sorted(writes.deleted_under(layer)), (end, end)):
        if start < low:
            page = await host.first_keys(layer, MARKERS_MAX, (start, low))
            if page.more or has_keys((each.key, each.value) for each in page.kvs):
                return True
        start = max(start, high)
    return False


async def _is_emptied(
    host: Host, written: Sequence[bytes], layer: bytes, deleted: Sequence[bytes]
) -> bool:
    """Return whether some writes remove a property, and leave a layer without keys."""
    own = set(keys_under(deleted, [layer]))
    if not own or keys_under(written, [layer]):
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
