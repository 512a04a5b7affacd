"""Recognizes the writes of one key that may harm the readers of a layer."""

from collections.abc import Collection

from kvstore import types as t
from kvstore.changes.checks.empty_layers import MARKERS_MAX
from kvstore.documents.type_markers import is_marker
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.checks.known_layers import KnownLayers
from kvstore.member.rpc.checks.same_type import may_lose_type
from kvstore.member.rpc.checks.stored_files import PARTS_MAX
from kvstore.store.mvcc.keyrange import prefix_end


class LayerWrites:
    """The writes that ``ReaderCheck`` applies to, beside those of typed keys."""

    def __init__(self, backend: Backend, layers: KnownLayers) -> None:
        self._applier = backend.applier
        self._layers = layers

    def applies_to_put(self, key: bytes, value: bytes) -> bool:
        """Accept a new override, one that may lose its type, and a key above or below another."""
        read, overriding = self._layers.read, self._layers.overriding
        if not read.lengths:
            return False
        if (record := self._applier.machine.store.get(key)) is not None:
            is_override = bool(overriding.lengths and overriding.around(key))
            return is_override and may_lose_type(record.value, value)
        if not (layers := read.around(key)):
            return False
        return bool(overriding.around(key)) or self._is_nested(key, layers[0])

    def _is_nested(self, key: bytes, layer: bytes) -> bool:
        """Return whether a layer has a key above or below another, as ``a`` is above ``a/b``."""
        store, end = self._applier.machine.store, len(layer)
        for _ in range(PARTS_MAX):
            if (end := key.find(b"/", end + 1)) < 0:
                break
            if store.get(key[:end]) is not None:
                return True
        return store.count_keys(key + b"/", prefix_end(key + b"/")) > 0

    def applies_to_deletion(self, deleted: Collection[bytes]) -> bool:
        """Accept a deletion that may remove the last property of a known layer."""
        store = self._applier.machine.store
        for layer in {each for key in deleted for each in self._layers.read.around(key)}:
            end = prefix_end(layer)
            if layer and 0 < store.count_keys(layer, end) <= len(deleted) + MARKERS_MAX:
                stored = store.range_now(t.RangeRequest(layer, end, keys_only=True))
                if stored is None or all(
                    it.key in deleted or is_marker(it.key) for it in stored.kvs
                ):
                    return True
        return False
