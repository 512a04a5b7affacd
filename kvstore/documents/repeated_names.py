"""The names that a document has in two spellings, which it accepts only with equal values.

For example, ``db.pin`` beside ``db: {pin}`` fails in ``properties`` unless both have one value.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from kvstore.documents.dotnet import DOTNET
from kvstore.documents.layers import Layer, ParsedLayers
from kvstore.documents.merging import Setting
from kvstore.documents.properties import ItemPath, dotnet_name, dotted_name


def keys_with_repeated_names(
    layers: Sequence[Layer], parsed: ParsedLayers, format_name: str, tick: Callable[[], None]
) -> list[tuple[bytes, ...]]:
    """Return the keys behind each such name of a flat format or .NET. It compares no values."""
    layer_of = {each.prefix + key: at for at, each in enumerate(layers) for key in each.values}
    owners: defaultdict[tuple[int, str], list[Setting]] = defaultdict(list)
    for setting in parsed.merge(format_name).leaves():
        for path in _paths(setting.path, setting.value):
            tick()
            if format_name == DOTNET:
                # Across layers, .NET's spellings override each other.
                name = layer_of[setting.keys[0]], dotnet_name(list(map(str, path)))
            else:
                name = 0, dotted_name(path)
            owners[name].append(setting)
    repeated = (settings for settings in owners.values() if len(settings) > 1)
    return list(dict.fromkeys(tuple(*each.keys for each in settings) for settings in repeated))


def _paths(path: ItemPath, value: Any) -> Iterator[ItemPath]:
    """Yield the path of a value, and of everything in it."""
    yield path
    if isinstance(value, dict | list):
        for step, child in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _paths((*path, step), child)
