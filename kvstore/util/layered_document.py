"""The assembly of layered keys into one JSON document, as a policy's schema reads them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from decimal import Decimal
from typing import Any, Final

from kvstore.util.schema_shape import Shape, is_folder_marker, type_name
from kvstore.util.values import DEPTH_MAX, ParseError, parse_document, parse_scalar, without_newline

_CONTAINERS: Final = frozenset({"object", "array"})


def merge_layers(
    layers: Iterable[tuple[bytes, Mapping[bytes, bytes]]],
    shape: Shape,
    tick: Callable[[], None] = lambda: None,
) -> Any:
    """Parse each layer into an object, and merge later objects into earlier ones.

    Args:
        layers: Each layer's prefix, and its values by relative key.
        shape: Decides the type of each value, and which dots in a key nest.
        tick: Called for each step of the work. It may raise to stop the merge.

    Raises:
        ValueError: A value cannot be parsed. The message names its key.
    """
    document: Any = {}
    for prefix, layer in layers:
        document = _merged(document, _layer_document(prefix, layer, shape, tick), tick)
    return document


def _layer_document(
    prefix: bytes, layer: Mapping[bytes, bytes], shape: Shape, tick: Callable[[], None]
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
            tree.add(path, data)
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

    def add(self, path: Sequence[str], data: bytes) -> None:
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
        parent[name] = _parse(data, shape.types, self._tick)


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
