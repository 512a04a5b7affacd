"""One spelling for the keys of flat and nested layers, so that they override each other."""

import json
import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate
from typing import Any, Final

from kvstore.documents.hints import Hint
from kvstore.documents.layers import Layer, Tree
from kvstore.documents.values import DEPTH_MAX

_INDEX: Final = re.compile(r"(\[[0-9]{1,9}\])\.?")
_BRACKETS: Final = re.compile(r"(\[[^][]*\])")
_FOLDER_BYTES_MAX: Final = 256
"""Only folders with a path this short are matched, which bounds the memory for each key."""


def with_one_spelling(
    layers: Sequence[Layer],
    *,
    is_flat: bool,
    tick: Callable[[], None] = lambda: None,
) -> Sequence[Layer]:
    """Spell ``a.b`` as another layer's ``a/b``, if the output is flat or a layer is dotted.

    The other keys of a dotted layer move into the folders that exist. Its items ``a[0]`` replace
    the whole list of an earlier layer, as in Spring.
    """
    if len(layers) < 2:
        return layers
    dotted = [any(hint.dotted for hint in layer.hints.values()) for layer in layers]
    if not (is_flat or any(dotted)):
        return layers
    spellings: dict[bytes, bytes] = {}
    for key in sorted(
        (key for each in layers for key in each.values), key=lambda key: key.count(b"/")
    ):
        tick()
        spellings |= {name.replace(b"/", b"."): name for name in (*_folders(key, b"/"), key)}
    slashes = {key: hint.slashes for each in layers for key, hint in each.hints.items()}
    result: list[tuple[bytes, dict[bytes, bytes], dict[bytes, Hint]]] = []
    for (prefix, values, given), is_dotted in zip(layers, dotted, strict=True):
        layer, hints, indexed = {}, {}, set()
        lists: defaultdict[bytes, Tree] = defaultdict(Tree)
        for key, value in values.items():
            tick()
            name = spellings[flat := key.replace(b"/", b".")]
            if is_dotted and _INDEX.search(text := flat.decode(errors="replace")):
                head, *path = _INDEX.split(text, maxsplit=DEPTH_MAX // 2)
                if (whole := spellings.get(head.encode())) and whole not in values:
                    lists[whole].add(list(filter(None, path)), value.decode(errors="replace"))
                    continue
                indexed.add(head.encode() + b"[")
            if is_dotted and b"/" not in name:
                folders = [
                    f for f in _folders(key, b".") if f in spellings and f[:-1] not in values
                ]
                name = spellings[folders[-1]] + key[len(folders[-1]) :] if folders else key
            name = key if name in values or name in layer else name
            layer[name] = value
            if hint := given.get(key):
                hints[name] = hint if name == key else hint._replace(slashes=slashes.get(name, ()))
        for name, tree in lists.items():
            layer[name] = json.dumps(_with_lists(tree.holder[""]), ensure_ascii=False).encode()
            hints[name] = Hint("json")
        for _, earlier, _ in result if indexed else ():
            for key in [k for k in earlier if k[: k.find(b"[") + 1].replace(b"/", b".") in indexed]:
                del earlier[key]
        result.append((prefix, layer, hints))
    return [Layer(*each) for each in result]


def without_respelled(
    document: dict[str, Any], layers: Sequence[Any], tick: Callable[[], None]
) -> Any:
    """Drop the values that a later layer spells differently, as in ``max-size`` and ``maxSize``.

    Spring treats those as one property, and within one source it may prefer the earlier value.

    Args:
        document: The result of merging the layers.
        layers: The object of each layer.
        tick: Called for each step of the work.
    """
    # The names of each property in the last layer that has it.
    latest: dict[str, set[str]] = {}
    properties: dict[str, str] = {}
    for layer in layers:
        own = defaultdict(set)
        for name in _dotted_names(layer, "", tick):
            properties[name] = _relaxed(name)
            own[properties[name]].add(name)
        latest |= own
    dropped = {name for name, relaxed in properties.items() if name not in latest[relaxed]}

    def kept(mapping: dict[str, Any], parent: str) -> dict[str, Any]:
        tick()
        return {
            name: kept(value, f"{parent}.{name}") if isinstance(value, dict) else value
            for name, value in mapping.items()
            if isinstance(value, dict) or _without_index(f"{parent}.{name}") not in dropped
        }

    return kept(document, "") if dropped else document


def _dotted_names(value: Any, name: str, tick: Callable[[], None]) -> Iterator[str]:
    tick()
    if isinstance(value, dict):
        for step, child in value.items():
            yield from _dotted_names(child, f"{name}.{step}", tick)
    else:
        yield _without_index(name)


def _without_index(name: str) -> str:
    """Return the name of the list that an item is in, because a list is replaced as a whole."""
    return _INDEX.split(name, maxsplit=1)[0] if "[" in name else name


def _relaxed(name: str) -> str:
    """Remove a name's case, hyphens and underscores, except in brackets, as Spring does."""
    if "[" not in name:
        return name.lower().replace("-", "").replace("_", "")
    parts = _BRACKETS.split(name)
    return "".join(part if "[" in part else _relaxed(part) for part in parts)


def _folders(key: bytes, separator: bytes) -> list[bytes]:
    return list(
        accumulate(part + separator for part in key[:_FOLDER_BYTES_MAX].split(separator)[:-1])
    )


def _with_lists(value: Any) -> Any:
    """Convert each object whose names are all indexes to a list."""
    if not isinstance(value, dict):
        return value
    if all(map(_INDEX.fullmatch, value)):
        return [
            _with_lists(value[name]) for name in sorted(value, key=lambda name: int(name[1:-1]))
        ]
    return {name: _with_lists(each) for name, each in value.items()}
