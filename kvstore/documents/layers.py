"""The assembly of layered keys into one JSON document, as a policy's schema reads them."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from itertools import accumulate
from typing import Any, Final, NamedTuple

from kvstore.documents.hints import NO_HINT, Hint
from kvstore.documents.keys import is_folder_marker
from kvstore.documents.merging import UNCHECKED, merged, overridden_path, respelled_override
from kvstore.documents.schema_shape import Shape, type_name
from kvstore.documents.type_markers import folded
from kvstore.documents.values import (
    DEPTH_MAX,
    ParseError,
    parse_document,
    parse_scalar,
    without_newline,
)

EXTENSIONS: Final = (".json", ".yaml", ".yml")
"""Without a schema or a type, a key with one of these endings holds a document."""
NOT_AN_OBJECT: Final = "a key above this one holds a value that is not an object"

_LEADING_ZERO: Final = re.compile(r"\s*[-+]?0[0-9]")
_DESCRIPTIONS: Final = {
    "boolean": "true or false",
    "json": "a list or an object",
    "null": "null",
    "number": "a number",
}
_INHERITED_KINDS: Final = {
    bool: "boolean",
    int: "number",
    float: "number",
    list: "json",
    dict: "json",
}
_CONTAINERS: Final = frozenset({"object", "array"})


class NestingError(ValueError):
    """A key is below a value that is not an object."""

    def __init__(self, key: bytes) -> None:
        super().__init__(f"{_quoted(key)}: {NOT_AN_OBJECT}")
        self.key = key


class Layer(NamedTuple):
    """The values under one prefix and their hints, by relative key."""

    prefix: bytes
    values: Mapping[bytes, bytes]
    hints: Mapping[bytes, Hint]

    @classmethod
    def of(
        cls,
        prefix: bytes,
        values: Mapping[bytes, bytes],
        hints: Mapping[bytes, str],
        tick: Callable[[], None] = lambda: None,
    ) -> Layer:
        """Return the layer of some stored keys, whose type markers become hints."""
        decoded = {}
        for key, hint in hints.items():
            tick()
            decoded[key] = Hint.decode(hint)
        return cls(prefix, *folded(values, decoded, tick))


class _Entry(NamedTuple):
    path: list[str]
    key: bytes
    data: bytes
    hint: Hint


def merge_layers(
    layers: Iterable[Layer],
    shape: Shape,
    tick: Callable[[], None] = lambda: None,
    *,
    is_flat: bool = False,
    on_layer: Callable[[Any], None] = lambda _: None,
) -> Any:
    """Parse each layer into an object, and merge later objects into earlier ones.

    Args:
        layers: The layers, in order.
        shape: Decides which dots in a key nest, and the type of each value before its hint does.
        tick: Called for each step of the work. It may raise to stop the merge.
        is_flat: Whether the result becomes text, in which a number keeps its digits, as in 1.10.
        on_layer: Receives the object of each layer.

    Raises:
        ValueError: A value cannot be parsed. The message names its key.
    """
    document: Any = {}
    for layer in with_inherited_hints(layers, tick):
        own = _layer_document(layer, document, shape, tick, is_flat=is_flat)
        on_layer(own)
        document = merged(document, respelled_override(document, own, tick), tick)
    return document


def with_inherited_hints(
    layers: Iterable[Layer], tick: Callable[[], None] = lambda: None
) -> Iterator[Layer]:
    """Give each override the type and the names of the key that it replaces, unless it has any."""
    earlier: dict[bytes, Hint] = {}
    for layer in layers:
        hints = dict(layer.hints)
        for key in layer.values.keys() & earlier.keys():
            tick()
            own, base = hints.get(key, NO_HINT), earlier[key]
            kind = own.kind or ("" if base.kind == "null" else base.kind)
            # A key with a rank comes from a file, which decides where its names end.
            slashes = own.slashes if own.rank else own.slashes or base.slashes
            hints[key] = Hint(kind, own.rank, slashes, own.dotted)
        earlier |= hints
        yield layer._replace(hints=hints)


def typed_value(text: str, kind: str, tick: Callable[[], None] = lambda: None) -> Any:
    """Read a value as the type of its hint.

    Raises:
        ValueError: The text is not of that kind.
    """
    if kind == "string":
        return text
    if kind == "json":
        if isinstance(document := parse_document(text, tick), dict | list):
            return document
    elif not _LEADING_ZERO.match(text):
        value = parse_scalar(text) if text else None
        if type_name(value) == kind:
            return value
    raise ValueError(f"the value is not of type {kind}")


def type_warning(kind: str, value: bytes, tick: Callable[[], None] = lambda: None) -> str:
    """Return a warning if a value does not have its key's type. It never quotes the value."""
    try:
        if kind not in ("", "string"):
            typed_value(value.decode(), kind, tick)
    except ValueError:
        return (
            f"the value is not {_DESCRIPTIONS[kind]}, which is the key's type, so documents have "
            "it as a string; correct it, or apply a file with the new type"
        )
    return ""


def _layer_document(
    layer: Layer, earlier: Any, shape: Shape, tick: Callable[[], None], *, is_flat: bool
) -> Any:
    tree = Tree()
    folder: list[str] = []
    above = [shape]
    for path, key, data, hint in _ordered_entries(layer, shape, tick):
        tick()
        try:
            if len(path) > DEPTH_MAX:
                raise ValueError(f"the key has more than {DEPTH_MAX} levels")  # noqa: TRY301
            if path[:-1] != folder:
                folder = path[:-1]
                above = list(accumulate(folder, lambda at, name: at.child(name), initial=shape))
            kind = hint.kind or _kind_at(path, tree.holder[""], earlier)
            own = above[-1].child(path[-1]) if path else shape
            value = read_value(data, "" if is_flat and kind == "number" else kind, own, tick)
        except ValueError as error:
            raise ValueError(f"{_quoted(layer.prefix + key)}: {error}") from None
        if not tree.add(path, value, above):
            raise NestingError(layer.prefix + key)
    return tree.holder[""]


def _quoted(key: bytes) -> str:
    return repr(key.decode(errors="backslashreplace"))


def _ordered_entries(layer: Layer, shape: Shape, tick: Callable[[], None]) -> list[_Entry]:
    """Return a layer's values in the order of their ranks, but each before those below it."""
    entries = []
    for key, data in layer.values.items():
        tick()
        hint = layer.hints.get(key, NO_HINT)
        # A file's name may be empty, or end with a slash.
        if not is_folder_marker(key, data) or (key and (hint.rank or hint.kind)):
            names = [name.decode(errors="replace") for name in hint.names(key)]
            entries.append(_Entry(shape.path_of(names), key, data, hint))
    entries.sort()
    if not layer.hints:
        return entries
    positions: dict[bytes, str] = {}
    parents: list[_Entry] = []
    for entry in entries:
        tick()
        while parents and entry.path[: len(parents[-1].path)] != parents[-1].path:
            parents.pop()
        positions[entry.key] = entry.hint.position
        for parent in parents:
            positions[parent.key] = min(positions[parent.key], entry.hint.position)
        parents.append(entry)
    return sorted(entries, key=lambda entry: positions[entry.key])


def _kind_at(path: Sequence[str], *documents: Any) -> str:
    """Return the type to inherit from the first document that has a value for a property."""
    for document in documents if path else ():
        value = document
        for name in overridden_path(document, tuple(path)) or path:
            if not isinstance(value, dict) or name not in value:
                break
            value = value[name]
        else:
            return _INHERITED_KINDS.get(type(value), "")
    return ""


class Tree:
    """The object that one layer's keys form.

    Attributes:
        holder: Holds the object under the empty name, so that a key can replace it.
    """

    def __init__(self) -> None:
        self.holder: dict[str, Any] = {"": {}}
        self._own: dict[int, dict[str, Any]] = {}

    def add(self, path: Sequence[str], value: Any, shapes: Sequence[Shape] = ()) -> bool:
        """Add a key after those above it, and return False if one of them is not an object.

        Such a value is replaced instead if its level's entry in ``shapes`` names no type.
        """
        parent, name = self.holder, ""
        for depth, following in enumerate(path):
            child = parent.get(name, {})
            if not isinstance(child, dict) and (not shapes or shapes[depth].types is not None):
                return child is UNCHECKED
            if id(child) not in self._own:
                # Parsed values share objects through YAML aliases.
                child = parent[name] = dict(child) if isinstance(child, dict) else {}
                self._own[id(child)] = child
            parent, name = child, following
        parent[name] = value
        return True


def read_value(data: bytes, kind: str, shape: Shape, tick: Callable[[], None]) -> Any:
    """Read a value as the type of its schema, or else of its hint. Raises ``ValueError``."""
    # The value may have been replaced by one of another type.
    with suppress(ValueError):
        if kind and not shape.names_type:
            return typed_value(data.decode(), kind, tick)
        # Where a schema allows both, "007" stays a string.
        is_text = kind == "string" and kind in (shape.types or ())
        if is_text and isinstance(parse_scalar(text := data.decode()), int | float):
            return text
        if is_text and not data and shape.allows_empty_string():
            return ""
    return _parse(data, shape.types, tick)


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
