"""One spelling for the keys of flat and nested layers, so that they override each other."""

import json
import re
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from itertools import accumulate
from typing import Any, Final

from kvstore.util.layered_document import Tree
from kvstore.util.type_markers import DOTTED, TypeMarker, kinds_of, marker_of
from kvstore.util.values import DEPTH_MAX

_INDEX: Final = re.compile(r"(\[[0-9]{1,9}\])\.?")
_FOLDER_BYTES_MAX: Final = 256
"""Only folders with a path this short are matched, which bounds the memory for each key."""


def with_one_spelling(
    layers: Sequence[Mapping[bytes, bytes]],
    *,
    is_flat: bool,
    tick: Callable[[], None] = lambda: None,
) -> Sequence[Mapping[bytes, bytes]]:
    """Spell ``a.b`` as another layer's ``a/b``, if the output is flat or a layer is dotted.

    The other keys of a dotted layer move into the folders that exist. Its items ``a[0]`` replace
    the whole list of an earlier layer, as in Spring.
    """
    if len(layers) < 2:
        return layers
    kinds = [kinds_of(layer.items()) for layer in layers]
    if not (is_flat or any(DOTTED in each.values() for each in kinds)):
        return layers
    spellings: dict[bytes, bytes] = {}
    for key in sorted((key for each in layers for key in each), key=lambda key: key.count(b"/")):
        tick()
        spellings |= {name.replace(b"/", b"."): name for name in (*_folders(key, b"/"), key)}
    result: list[dict[bytes, bytes]] = []
    for values, marked in zip(layers, kinds, strict=True):
        is_dotted, layer, indexed = DOTTED in marked.values(), {}, set()
        lists: defaultdict[bytes, Tree] = defaultdict(Tree)
        for key, value in (item for item in values.items() if not marker_of(*item)):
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
            layer |= {TypeMarker(name, marked[key]).key: b""} if key in marked else {}
        for name, tree in lists.items():
            layer[name] = json.dumps(_with_lists(tree.holder[""]), ensure_ascii=False).encode()
            layer[TypeMarker(name, "json").key] = b""
        for earlier in result if indexed else ():
            for key in [k for k in earlier if k[: k.find(b"[") + 1].replace(b"/", b".") in indexed]:
                del earlier[key]
        result.append(layer)
    return result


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
