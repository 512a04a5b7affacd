"""The assembly of layered keys into one JSON document, as a policy's schema reads them."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from typing import Any, Final

from kvstore.util.schema_shape import Shape, is_folder_marker, type_name
from kvstore.util.type_markers import kinds_of
from kvstore.util.values import (
    DEPTH_MAX,
    ParseError,
    parse_document,
    parse_json,
    parse_scalar,
    without_newline,
)

EXTENSIONS: Final = (".json", ".yaml", ".yml")
"""Without a schema or a type marker, a key with one of these endings holds a document."""

_LEADING_ZERO: Final = re.compile(r"\s*[-+]?0[0-9]")
_CONTAINERS: Final = frozenset({"object", "array"})


def merge_layers(
    layers: Iterable[tuple[bytes, Mapping[bytes, bytes]]],
    shape: Shape,
    tick: Callable[[], None] = lambda: None,
) -> Any:
    """Parse each layer into an object, and merge later objects into earlier ones.

    Args:
        layers: Each layer's prefix, and its values by relative key.
        shape: Decides which dots in a key nest, and the type of each value before its marker does.
        tick: Called for each step of the work. It may raise to stop the merge.

    Raises:
        ValueError: A value cannot be parsed. The message names its key.
    """
    document: Any = {}
    kinds: dict[bytes, str] = {}
    for prefix, layer in layers:
        # An override has the type of the value that it replaces, unless it has its own.
        kinds = {key: kind for key, kind in kinds.items() if kind != "null"}
        kinds |= kinds_of(layer.items())
        document = _merged(document, _layer_document(prefix, layer, kinds, shape, tick), tick)
    return document


def typed_value(text: str, kind: str, tick: Callable[[], None] = lambda: None) -> Any:
    """Read a value as its type marker says.

    Raises:
        ValueError: The text is not of that kind.
    """
    if kind == "string":
        return text
    if kind == "json":
        if text.lstrip().startswith(("[", "{")):
            return parse_json(text, tick)
    elif not _LEADING_ZERO.match(text):
        value = parse_scalar(text) if text else None
        if type_name(value) == kind:
            return value
    raise ValueError(f"the value is not of type {kind}")


def _layer_document(
    prefix: bytes,
    layer: Mapping[bytes, bytes],
    kinds: Mapping[bytes, str],
    shape: Shape,
    tick: Callable[[], None],
) -> Any:
    tree = _Tree(shape, tick)
    entries = []
    for key, data in layer.items():
        tick()
        if not is_folder_marker(key, data):
            names = key.decode(errors="replace").split("/") if key else []
            entries.append((shape.path_of(names), key, data))
    for path, key, data in sorted(entries):
        tick()
        try:
            tree.add(path, data, kinds.get(key))
        except ValueError as error:
            name = (prefix + key).decode(errors="backslashreplace")
            raise ValueError(f"{name!r}: {error}") from None
    return tree.holder[""]


class _Tree:
    """The object that one layer's keys form.

    Attributes:
        holder: Holds the object under the empty name, so that a key can replace it.
    """

    def __init__(self, shape: Shape, tick: Callable[[], None]) -> None:
        self._shape = shape
        self._tick = tick
        self.holder: dict[str, Any] = {"": {}}
        self._own: dict[int, dict[str, Any]] = {}

    def add(self, path: Sequence[str], data: bytes, kind: str | None) -> None:
        """Parse and add a value, after the keys above it."""
        if len(path) > DEPTH_MAX:
            raise ValueError(f"the key has more than {DEPTH_MAX} levels")
        parent, name, shape = self.holder, "", self._shape
        for following in path:
            child = parent.get(name, {})
            if not isinstance(child, dict) and shape.types is not None:
                raise ValueError("a key above this one holds a value that is not an object")
            if id(child) not in self._own:
                # Parsed values share objects through YAML aliases.
                child = parent[name] = dict(child) if isinstance(child, dict) else {}
                self._own[id(child)] = child
            parent, name, shape = child, following, shape.child(following)
        # Where a schema allows both, "007" stays a string.
        is_text = kind == "string" and kind in (shape.types or ()) and _is_scalar(data)
        if kind and (is_text or not shape.names_type):
            # The value may have been replaced by one of another type.
            with suppress(ValueError):
                parent[name] = typed_value(data.decode(), kind, self._tick)
                return
        parent[name] = _parse(data, shape.types, self._tick)


def _is_scalar(data: bytes) -> bool:
    return isinstance(parse_scalar(data.decode(errors="replace")), int | float)


def _parse(data: bytes, types: frozenset[str] | None, tick: Callable[[], None]) -> Any:
    """Read a value as a document, a scalar or a string: the first that the types allow."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        if types is None:
            # Probably a binary key that the model does not use.
            return None
        raise ValueError("the value is not UTF-8 text") from None
    if types is not None and types & _CONTAINERS and types <= _CONTAINERS | {"null"}:
        return parse_document(text, tick)
    if types is None or types & _CONTAINERS:
        try:
            if isinstance(document := parse_document(text, tick), dict | list):
                return document
        except ParseError:
            if types is not None and "string" not in types and text.lstrip()[:1] in ("{", "["):
                raise
    scalar, plain = parse_scalar(text), without_newline(text)
    if types is None:
        return plain if isinstance(scalar, str) else scalar
    if isinstance(scalar, float) and "string" in types and Decimal(text) != Decimal(repr(scalar)):
        # A Decimal field accepts both, and only the string keeps every digit.
        return plain
    if not isinstance(scalar, str) and type_name(scalar) in types:
        return scalar
    return None if not plain and "null" in types else plain


def _merged(base: Any, override: Any, tick: Callable[[], None]) -> Any:
    tick()
    if not isinstance(base, dict) or not isinstance(override, dict):
        return override
    return base | {name: _merged(base.get(name), value, tick) for name, value in override.items()}
