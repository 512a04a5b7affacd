"""Builds the object that a reader gets from some layers, with the types of their schemas."""

from collections.abc import Callable, Iterable, Sequence
from itertools import filterfalse
from typing import Any

from kvstore.documents.layers import EXTENSIONS, Layer, ParsedLayers, SharedStacks
from kvstore.documents.schema_shape import Shape


def assemble(
    layers: Sequence[Layer],
    shape: Shape,
    format_name: str,
    tick: Callable[[], None],
    validate: Callable[[dict[str, Any]], None] | None = None,
    shared: SharedStacks | None = None,
) -> dict[str, Any]:
    """Return the object to encode in a format.

    Args:
        layers: The layers, in order.
        shape: A ``DocumentShape`` with the schemas of the layers.
        format_name: One of ``FORMATS``.
        tick: Called for each step of the work. It may raise to stop it.
        validate: Receives the object that schemas describe, and may raise.
        shared: The work of other documents with the same ``shape`` and ``validate``.

    Raises:
        ValueError: The keys do not form an object. The message quotes no value.
    """
    parsed = parse_layers(layers, shape, tick, shared)
    document: dict[str, Any] = parsed.document(format_name)
    if validate is not None and not parsed.stack.is_valid:
        validate(document if format_name in ("json", "yaml") else parsed.document())
        parsed.stack.mark_valid()
    return document


def parse_layers(
    layers: Sequence[Layer],
    shape: Shape,
    tick: Callable[[], None],
    shared: SharedStacks | None = None,
) -> ParsedLayers:
    """Parse layers. Raises ``ValueError`` as ``assemble`` does."""
    for prefix, values, _ in layers:
        for key in filterfalse(bytes.isascii, values):
            tick()
            if key.decode(errors="ignore").encode() != key:
                name = (prefix + key).decode(errors="backslashreplace")
                raise ValueError(f"{name!r}: the key is not UTF-8 text")
    parsed = ParsedLayers(layers, shape, tick, shared)
    if not parsed.is_object:
        raise ValueError("the key that equals a prefix must hold a JSON or YAML object")
    return parsed


class DocumentShape(Shape):
    """A position under any number of schemas, of which the first that names a type decides.

    A value that no schema describes is a string, unless its name has a document's extension.

    Args:
        shapes: The shapes of this position in the schemas that begin above it.
        mounts: The schemas that begin here or below, with their relative paths.
        name: The last name in the position's path.
        is_free: Whether a schema declares that a position above holds arbitrary values.
    """

    def __init__(
        self,
        shapes: list[Shape],
        mounts: list[tuple[list[str], Shape]],
        name: str = "",
        *,
        is_free: bool = False,
    ) -> None:
        super().__init__(())
        self._plain: DocumentShape | None = None
        shapes = [each for each in shapes if each.is_described]
        self._is_free = all(each.is_free_form for each in shapes) if shapes else is_free
        self._shapes = [shape for path, shape in mounts if not path] + shapes
        self._mounts = [(path, shape) for path, shape in mounts if path]
        self.types = next((each.types for each in self._shapes if each.types), None)
        self.names_type = self.types is not None
        if self.types is None and name.lower().endswith(EXTENSIONS):
            self.types = frozenset({"object", "array"})
        elif self.types is None and not is_free and not shapes:
            self.types = frozenset({"string"})
        self._shapes += [each.conditional() for each in self._shapes]

    @classmethod
    def of(cls, mounts: Iterable[tuple[list[str], Shape]] = ()) -> DocumentShape:
        """Return the shape of a whole document. Of two schemas, the later one decides."""
        shape = cls([], list(mounts)[::-1])
        shape.types = frozenset({"object"})
        return shape

    def allows_empty_string(self) -> bool:
        """Check whether every schema certainly accepts the empty string."""
        return all(each.allows_empty_string() for each in self._shapes)

    def child(self, name: str) -> Shape:
        """Return the shape of a property."""
        is_named = (self._shapes or self._mounts) and self._mentions(name)
        if is_named or name.lower().endswith(EXTENSIONS):
            return self._child(name)
        # All other properties have the same shape.
        self._plain = self._plain or self._child(name)
        return self._plain

    def _mentions(self, name: str) -> bool:
        if any(each.declares(name) for each in self._shapes):
            return True
        return any(path[0] == name for path, _ in self._mounts)

    def _child(self, name: str) -> DocumentShape:
        mounts = [(path[1:], shape) for path, shape in self._mounts if path[0] == name]
        shapes = [each.child(name) for each in self._shapes]
        return DocumentShape(shapes, mounts, name, is_free=self._is_free)

    def path_of(self, names: Sequence[str]) -> list[str]:
        """Return the properties that a key's names lead to. Only a schema makes dots nest."""
        return super().path_of(names) if self._shapes or self._mounts else list(names)

    def split(self, parts: Sequence[str], *, is_nested: bool = False) -> list[str] | None:
        """Group the parts of a dotted name as the first schema that knows it does."""
        groupings = (each.split(parts, is_nested=is_nested) for each in self._shapes)
        return next(filter(None, groupings), None)
