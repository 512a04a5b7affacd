"""The parsed layers that a member's documents share, in bounded memory."""

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from kvstore.documents.layers import Layer, LayerStack, TypedLayer
from kvstore.shared.runtime.result_cache import ResultCache

BYTES_MAX: Final = 32 * 1024 * 1024
"""The limit for the layers, and again for the stacks, which mostly hold the same objects."""

_VALUE_BYTES: Final = 1024
_LEVEL_BYTES: Final = 256
_TEXT_COPIES: Final = 4
"""Estimates for the memory of a parsed and merged value, of each level above it, and of text."""


class LayerCache:
    """The results that outlive the build of one document.

    Attributes:
        stacks: The leading layers of documents, until one of their values changes.
        layers: Single layers and their sizes, until they or the types of earlier layers change.
    """

    def __init__(self, bytes_max: int = BYTES_MAX) -> None:
        self.stacks: ResultCache[LayerStack] = ResultCache(bytes_max)
        self.layers: ResultCache[tuple[TypedLayer, int]] = ResultCache(bytes_max)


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
        is_flat: bool,
    ) -> LayerStack:
        """Return the stack of some layers, which all formats share if they parse it alike."""
        name = self.schemas, *(layer.prefix for layer in layers)
        stacks, typed = self.cache.stacks, self.cache.layers
        if known := stacks.get((name, None), layers) or stacks.get((name, is_flat), layers):
            return known
        source = below.outline(self.tick), layers[-1]
        if cached := typed.get((name, None), source) or typed.get((name, is_flat), source):
            top, size_bytes = cached
        else:
            top = parse()
            size_bytes = _layer_bytes(layers[-1], top, self.tick)
            variant = is_flat if top.depends_on_format else None
            typed.put((name, variant), source, (top, size_bytes), size_bytes)
        stack = LayerStack(below, top)
        # A stack keeps the earlier layers alive, even after the cache has dropped them.
        stack.size_bytes = below.size_bytes + size_bytes
        variant = is_flat if any(each.depends_on_format for each in stack.layers) else None
        stacks.put((name, variant), layers, stack, stack.size_bytes)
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
