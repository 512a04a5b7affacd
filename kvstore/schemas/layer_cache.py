"""The parsed layers that a member's documents share, in bounded memory."""

import random
import threading
from collections.abc import Callable, Container, Hashable
from typing import Any, Final, NamedTuple, cast

from kvstore.documents.layers import Layer, LayerStack, TypedLayer
from kvstore.shared.runtime.result_cache import ResultCache

BYTES_MAX: Final = 512 * 1024 * 1024
"""The limit on the estimates of all results, unless a member's memory limit requires less."""
LAYER_BYTES_MAX: Final = 96 * 1024 * 1024

_EVICTED_FRACTION: Final = 1 / 64
_VALUE_BYTES: Final = 1024
_LEVEL_BYTES: Final = 256
_TEXT_COPIES: Final = 4
"""Estimates for the memory of a parsed and merged value, of each level above it, and of text."""


class ResultKind[T]:
    """One kind of result that is derived from a layer: a part of its key, with its type."""


class _SizedLayer(NamedTuple):
    typed: TypedLayer
    size_bytes: int


_TYPED: Final = ResultKind[_SizedLayer]()
_STACK: Final = ResultKind[LayerStack]()


class LayerCache:
    """Everything that is derived from each layer, for as long as the layer has readers.

    Beyond the limit, random layers are dropped. A shared change visits all layers in turn, so the
    least recently used one would always be the next one needed. Threads may share the cache.

    Attributes:
        size_bytes: The memory in use, which is at most ``bytes_max``.
    """

    def __init__(self, bytes_max: int = BYTES_MAX) -> None:
        self._bytes_max = bytes_max
        self._lock = threading.Lock()
        self._layers: dict[bytes, ResultCache[object]] = {}
        self._used: set[bytes] = set()
        """The cached layers that were used since the last sweep."""
        self._random = random.Random(0)
        self.size_bytes = 0

    def get[T](
        self, prefix: bytes, kind: ResultKind[T], source: object, name: Hashable = None
    ) -> T | None:
        """Return a layer's result that was computed from an equal source, or None."""
        if (results := self._layers.get(prefix)) is None:
            return None
        self._used.add(prefix)
        return cast("T | None", results.get((kind, name), source))

    def put[T](
        self,
        prefix: bytes,
        kind: ResultKind[T],
        source: object,
        result: T,
        size_bytes: int,
        name: Hashable = None,
    ) -> None:
        """Store a layer's result, unless it is too large. ``name`` separates those of one kind."""
        with self._lock:
            if prefix not in self._layers:
                self._layers[prefix] = ResultCache(min(self._bytes_max, LAYER_BYTES_MAX))
            results = self._layers[prefix]
            self._used.add(prefix)
            self.size_bytes -= results.size_bytes
            results.put((kind, name), source, result, size_bytes)
            self.size_bytes += results.size_bytes
            while self.size_bytes > self._bytes_max:
                count = 1 + int(len(self._layers) * _EVICTED_FRACTION)
                self._drop(self._random.sample(list(self._layers), count))

    def sweep(self, followed: Container[bytes]) -> None:
        """Drop the layers that nobody follows, or has used since the last sweep."""
        with self._lock:
            used, self._used = self._used, set()
            self._drop([each for each in self._layers if not (each in used or each in followed)])

    def _drop(self, prefixes: list[bytes]) -> None:
        for prefix in prefixes:
            self.size_bytes -= self._layers.pop(prefix).size_bytes
            self._used.discard(prefix)


class CachedStacks(NamedTuple):
    """One document's access to the cache.

    Attributes:
        schemas: Identifies the document's schemas, which decide the types in all of its layers.
    """

    cache: LayerCache
    schemas: bytes
    tick: Callable[[], None]

    def stack_of(
        self,
        layers: tuple[Layer, ...],
        below: LayerStack,
        parse: Callable[[], TypedLayer],
        *,
        is_last: bool,
    ) -> LayerStack:
        """Return the stack of some layers, which all formats share."""
        prefix = layers[-1].prefix
        name = self.schemas, *(layer.prefix for layer in layers)
        stack = self.cache.get(prefix, _STACK, layers, name)
        if stack is not None:
            return stack
        source = below.outline(self.tick), layers[-1]
        if cached := self.cache.get(prefix, _TYPED, source, name):
            top, size_bytes = cached
        else:
            top = parse()
            size_bytes = _layer_bytes(layers[-1], top, self.tick)
            self.cache.put(prefix, _TYPED, source, _SizedLayer(top, size_bytes), size_bytes, name)
        stack = LayerStack(below, top)
        # A stack keeps the earlier layers alive, even after the cache has dropped them.
        stack.size_bytes = below.size_bytes + size_bytes
        if not is_last:
            self.cache.put(prefix, _STACK, layers, stack, stack.size_bytes, name)
        return stack


def _layer_bytes(layer: Layer, typed: TypedLayer, tick: Callable[[], None]) -> int:
    """Estimate the memory of a layer, whose files may expand to many values with long names."""
    text_bytes = sum(map(len, layer.values)) + sum(map(len, layer.values.values()))
    size = _TEXT_COPIES * text_bytes + (_LEVEL_BYTES + len(layer.prefix)) * len(layer.values)
    for path, sources in typed.sources.items():
        for entry, value in sources:
            size += _value_bytes(value, _LEVEL_BYTES * len(path) + len(entry.key), tick)
    return size


def _value_bytes(value: Any, name_bytes: int, tick: Callable[[], None]) -> int:
    tick()
    size = _VALUE_BYTES + name_bytes
    if isinstance(value, dict):
        for name, child in value.items():
            size += _value_bytes(child, name_bytes + _TEXT_COPIES * len(name), tick)
    elif isinstance(value, list):
        size += sum(_value_bytes(child, 0, tick) for child in value)
    return size
