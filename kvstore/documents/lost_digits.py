"""The warning about numbers that lose digits in JSON and YAML, where ``1.20`` becomes ``1.2``."""

import re
from collections.abc import Callable, Iterator
from decimal import Decimal
from functools import reduce
from typing import Any, Final

from kvstore.documents.hints import NO_HINT
from kvstore.documents.layers import Layer, read_value
from kvstore.documents.properties import Path
from kvstore.documents.schema_shape import Shape
from kvstore.documents.values import WrittenFloat, parse_exact_scalar
from kvstore.util.quoting import escape_bytes, escape_text, some_of

_FLOAT_PART: Final = re.compile(rb"\.[0-9]|[0-9](?:[eE][-+]?[0-9]|[0-9]{15}\.)")
_TRAILING_ZERO: Final = re.compile(r"\.[0-9]+0\Z")
_NAME_CHARACTERS_MAX: Final = 200


def may_have_float(value: bytes) -> bool:
    """Check quickly whether a value may have a number that loses digits."""
    return _FLOAT_PART.search(value) is not None


def digit_warnings(
    before: Layer,
    after: Layer,
    shape: Shape,
    tick: Callable[[], None],
    is_secret: Callable[[bytes], bool],
) -> list[str]:
    """Return at most one warning, which names the new numbers that lose digits, but no value.

    Args:
        before: The layer before a change.
        after: The layer after it.
        shape: The schemas. Where one requires a number, trailing zeros mean nothing.
        tick: Called for each step of the work. It may raise to stop it.
        is_secret: Checks a full key. The names inside a secret are part of its value.
    """
    new = list(_losses(after, before, shape, tick))
    old = {loss for _, _, loss in _losses(before, after, shape, tick)} if new else set()
    names: dict[str, None] = {}
    for key, inner, loss in new:
        if loss not in old:
            name = escape_bytes(key)
            if inner and not is_secret(key):
                name = f"{name} ({escape_text('.'.join(inner)[:_NAME_CHARACTERS_MAX])})"
            names[name] = None
    if not names:
        return []
    return [
        f"{some_of(list(names))}: JSON and YAML documents drop a number's trailing zeros, and "
        "round it to about 16 digits; if this is text, such as a version, quote it"
    ]


def _losses(
    layer: Layer, other: Layer, shape: Shape, tick: Callable[[], None]
) -> Iterator[tuple[bytes, Path, tuple[Path, str]]]:
    """Yield the numbers that lose digits, in the keys that differ from another layer's.

    Each has its full key, its path inside that key, and its path in the document with its text.
    """
    for key, data in layer.values.items():
        tick()
        hint = layer.hints.get(key, NO_HINT)
        is_same = (data, hint.kind) == (other.values.get(key), other.hints.get(key, NO_HINT).kind)
        if is_same or not may_have_float(data):
            continue
        path = shape.path_of([name.decode(errors="replace") for name in hint.names(key)])
        own = reduce(lambda at, name: at.child(name), path, shape)
        try:
            value = read_value(data, hint.kind, own, tick, parse_exact_scalar)
        except ValueError:
            # An unreadable value gets a warning of its own.
            continue
        for inner, text in _losses_in(value, (), own, tick):
            yield layer.prefix + key, inner, ((*path, *inner), text)


def _losses_in(
    value: Any, path: Path, shape: Shape, tick: Callable[[], None]
) -> Iterator[tuple[Path, str]]:
    """Yield the path and text of each number that loses digits. Items have their list's path."""
    tick()
    if isinstance(value, dict):
        for name, child in value.items():
            if isinstance(child, dict | list | WrittenFloat):
                yield from _losses_in(child, (*path, name), shape.child(name), tick)
    elif isinstance(value, list):
        item_shape = shape.item()
        for item in value:
            yield from _losses_in(item, path, item_shape, tick)
    elif isinstance(value, WrittenFloat):
        is_rounded = Decimal(value.text) != Decimal(repr(value))
        may_be_text = not shape.names_type or "string" in (shape.types or ())
        if is_rounded or (may_be_text and _TRAILING_ZERO.search(value.text)):
            yield path, value.text
