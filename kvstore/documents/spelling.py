"""One spelling for the keys of flat and nested layers, so that they override each other."""

import json
from collections import defaultdict
from collections.abc import Callable, Sequence
from itertools import accumulate
from typing import Final

from kvstore.documents.hints import Hint
from kvstore.documents.layers import Layer, Tree
from kvstore.documents.properties import dotted_key, item_steps, list_name, with_lists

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
        spellings |= {dotted_key(name): name for name in (*_folders(key, b"/"), key)}
    slashes = {key: hint.slashes for each in layers for key, hint in each.hints.items()}
    result: list[tuple[bytes, dict[bytes, bytes], dict[bytes, Hint]]] = []
    for (prefix, values, given), is_dotted in zip(layers, dotted, strict=True):
        layer, hints, indexed = {}, {}, set()
        own = set(map(dotted_key, values))
        lists: defaultdict[bytes, Tree] = defaultdict(Tree)
        for key, value in values.items():
            tick()
            name = spellings[flat := dotted_key(key)]
            if is_dotted and (steps := item_steps(text := flat.decode(errors="replace"))):
                head = list_name(text)
                if (whole := spellings.get(head.encode())) and whole not in values:
                    lists[whole].add(steps, value.decode(errors="replace"))
                    continue
                indexed.add(head.encode() + b"[")
            if is_dotted and b"/" not in name:
                folders = [
                    f for f in _folders(key, b".") if f in spellings and f[:-1] not in values
                ]
                name = spellings[folders[-1]] + key[len(folders[-1]) :] if folders else key
            if name != key and (
                name in values
                or name in layer
                or any(dotted_key(folder[:-1]) in own for folder in _folders(name, b"/"))
            ):
                # That spelling is taken, or is below one of this layer's values.
                name = key
            layer[name] = value
            if hint := given.get(key):
                hints[name] = hint if name == key else hint._replace(slashes=slashes.get(name, ()))
        for name, tree in lists.items():
            layer[name] = json.dumps(with_lists(tree.holder[""]), ensure_ascii=False).encode()
            hints[name] = Hint("json")
        for _, earlier, _ in result if indexed else ():
            for key in [k for k in earlier if dotted_key(k[: k.find(b"[") + 1]) in indexed]:
                del earlier[key]
        result.append((prefix, layer, hints))
    return [Layer(*each) for each in result]


def _folders(key: bytes, separator: bytes) -> list[bytes]:
    return list(
        accumulate(part + separator for part in key[:_FOLDER_BYTES_MAX].split(separator)[:-1])
    )
