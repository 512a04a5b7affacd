"""The stored keys of one prefix, shared by all the snapshots that have read the same versions."""

import asyncio
import hashlib
from typing import NamedTuple
from weakref import WeakValueDictionary

from kvstore import types as t


class LayerView(NamedTuple):
    """A layer as instances get it, and the hash of their view up to its end."""

    layer: t.ConfigLayer
    digest: hashlib.blake2b


class StoredLayer:
    """A prefix's records, and what snapshots have derived from them.

    Attributes:
        revision: A revision at which the prefix has these records.
        lock: Held while a snapshot fills in a field, so that the others wait for its result.
        hints: The hints by key, or None until they are read.
        views: The last view without candidates and its inputs, by whether it has type markers.
    """

    def __init__(self, prefix: bytes, records: list[t.KeyValue], revision: int) -> None:
        self.prefix = prefix
        self.records = records
        self.revision = revision
        self.size_bytes = sum(len(record.key) + len(record.value) for record in records)
        self.lock = asyncio.Lock()
        self.hints: dict[bytes, str] | None = None
        self.views: dict[bool, tuple[object, LayerView]] = {}


class StoredLayers:
    """The last layer of each prefix, for as long as a snapshot uses it."""

    def __init__(self) -> None:
        self._layers: WeakValueDictionary[bytes, StoredLayer] = WeakValueDictionary()

    def at(self, prefix: bytes, revision: int) -> StoredLayer | None:
        """Return the layer that another snapshot has read at a revision, if any."""
        layer = self._layers.get(prefix)
        return layer if layer is not None and layer.revision == revision else None

    def of(self, prefix: bytes, records: list[t.KeyValue], revision: int) -> StoredLayer:
        """Return the layer of some records. Unchanged ones compare quickly, by identity."""
        layer = self._layers.get(prefix)
        if layer is None or layer.records != records:
            layer = self._layers[prefix] = StoredLayer(prefix, records, revision)
        layer.revision = revision
        return layer
