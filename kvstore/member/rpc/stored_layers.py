"""The stored keys of one prefix, shared by all the snapshots that have read the same versions."""

import asyncio
import hashlib
from typing import Final
from weakref import WeakValueDictionary

from kvstore import types as t
from kvstore.schemas.layer_cache import LayerCache, ResultKind

_RECORD_BYTES: Final = 200


class LayerView:
    """A layer as instances get it.

    Attributes:
        hashed: The last digest of the layers before it, and that hash continued with this layer.
    """

    def __init__(self, layer: t.ConfigLayer) -> None:
        self.layer = layer
        self.hashed: tuple[bytes, hashlib.blake2b] | None = None


class StoredLayer:
    """A prefix's records, and what snapshots have derived from them.

    Attributes:
        revision: A revision at which the prefix has these records.
        lock: Held while a snapshot fills in a field, so that the others wait for its result.
        hints: The hints by key, or None until they are read.
        view: The policy revision of the last view without candidates, and that view.
    """

    def __init__(self, prefix: bytes, records: list[t.KeyValue], revision: int) -> None:
        self.prefix = prefix
        self.records = records
        self.revision = revision
        self.size_bytes = sum(len(record.key) + len(record.value) for record in records)
        self.lock = asyncio.Lock()
        self.hints: dict[bytes, str] | None = None
        self.view: tuple[int, LayerView] | None = None


_STORED: Final = ResultKind[StoredLayer]()


class StoredLayers:
    """The last layer of each prefix, for as long as a snapshot uses it or the cache keeps it."""

    def __init__(self, bytes_max: int) -> None:
        self.cache = LayerCache(bytes_max)
        self._layers: WeakValueDictionary[bytes, StoredLayer] = WeakValueDictionary()

    def at(self, prefix: bytes, revision: int) -> StoredLayer | None:
        """Return the layer that another snapshot has read at a revision, if any."""
        layer = self._layers.get(prefix)
        return layer if layer is not None and layer.revision == revision else None

    def of(self, prefix: bytes, records: list[t.KeyValue], revision: int) -> StoredLayer:
        """Return the layer of some records. Unchanged ones compare quickly, by identity."""
        latest = self._layers.get(prefix)
        layer = self.cache.get(prefix, _STORED, records)
        if layer is None:
            is_same = latest is not None and latest.records == records
            layer = latest if latest and is_same else StoredLayer(prefix, records, revision)
            size_bytes = len(prefix) + layer.size_bytes + _RECORD_BYTES * len(records)
            self.cache.put(prefix, _STORED, layer.records, layer, size_bytes)
        if latest is None or revision >= latest.revision:
            self._layers[prefix], layer.revision = layer, revision
        return layer
