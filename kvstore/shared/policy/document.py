"""The merged document of some layers, with the types of their policies' schemas."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from msgspec.structs import replace

from kvstore.documents.layers import EXTENSIONS, Layer, merge_layers
from kvstore.documents.output import encode_document
from kvstore.documents.schema_shape import Shape
from kvstore.documents.spelling import with_one_spelling, without_respelled
from kvstore.shared.policy.time_limit import TimeLimit
from kvstore.types import Policy, Violation

if TYPE_CHECKING:
    from kvstore.shared.policy.validator import PolicyValidator

DOCUMENT_SECONDS: Final = 10.0
"""The CPU time limit for merging, validating and encoding one document."""
TOO_SLOW: Final = f"building it took more than {DOCUMENT_SECONDS:g} s; use longer prefixes"

_FLAT_FORMATS: Final = ("properties", "env", "dotenv")
_UNKNOWN_KEY_RULES: Final = ("additionalProperties", "unevaluatedProperties")
_MISSING: Final = object()


class InvalidDocument(ValueError):
    """A merged document violates a schema."""

    def __init__(self, violations: list[Violation]) -> None:
        super().__init__("the document violates a schema")
        self.violations = violations


class _Mount(NamedTuple):
    """A policy's schema, and the part of the document that it describes.

    Attributes:
        prefix: The prefix of the keys that form that part.
        path: Where the part is.
        nested: The prefixes and paths of the longer policies, which govern their own keys.
    """

    policy: Policy
    prefix: bytes
    path: list[str]
    nested: dict[bytes, list[str]]


def build_document(
    layers: Sequence[Layer],
    policies: Sequence[Policy],
    format_name: str,
    validator_of: Callable[[Policy], PolicyValidator],
    limit: TimeLimit,
    *,
    has_secrets: bool,
) -> bytes:
    """Merge layers, validate the result, and encode it.

    Args:
        layers: The layers, in order.
        policies: At least the policies that apply to their keys.
        format_name: One of ``FORMATS``.
        validator_of: Compiles a policy.
        limit: Limits the time.
        has_secrets: Whether violations must not quote values.

    Raises:
        InvalidDocument: The result violates a schema.
        ValueError: A value cannot be parsed, or the format cannot represent the result.
        TimeLimitExceeded: The time is up.
    """
    for prefix, values, _ in layers:
        for key in values:
            limit.tick()
            if key.decode(errors="ignore").encode() != key:
                name = (prefix + key).decode(errors="backslashreplace")
                raise ValueError(f"{name!r}: the key is not UTF-8 text")
    mounts = [
        mount for each in layers for mount in _mounts(each.prefix, policies, validator_of, limit)
    ]
    shapes = [(each.path, validator_of(each.policy).shape_at(each.prefix)) for each in mounts]
    shape = _DocumentShape([], shapes[::-1])
    shape.types = frozenset({"object"})
    is_flat = format_name in _FLAT_FORMATS
    spelled = with_one_spelling(layers, is_flat=is_flat, tick=limit.tick)
    objects: list[Any] = []
    document = merge_layers(spelled, shape, limit.tick, is_flat=is_flat, on_layer=objects.append)
    if not isinstance(document, dict):
        raise ValueError("the key that equals a prefix must hold a JSON or YAML object")  # noqa: TRY004
    violations = []
    for policy, prefix, path, nested in mounts:
        if (part := _part(document, path)) is not _MISSING:
            validator = validator_of(replace(policy, secret=True) if has_secrets else policy)
            present = [name for name, at in nested.items() if _part(document, at) is not _MISSING]
            violations += validator.check_document(prefix, part, present, limit)
    # Other programs may share a layer. The view reports unknown keys in the policy's own layer.
    if violations := [each for each in violations if each.rule not in _UNKNOWN_KEY_RULES]:
        raise InvalidDocument(violations)
    if format_name == "properties" and len(layers) > 1:
        document = without_respelled(document, objects, limit.tick)
    return encode_document(document, format_name, limit.tick)


def _mounts(
    layer: bytes,
    policies: Sequence[Policy],
    validator_of: Callable[[Policy], PolicyValidator],
    limit: TimeLimit,
) -> Iterator[_Mount]:
    """Yield the schemas for a layer's keys, the outermost first."""
    ordered = sorted(policies, key=lambda each: each.prefix)
    enclosing = [each for each in ordered if layer.startswith(each.prefix)][-1:]
    inner = [each for each in ordered if each.prefix.startswith(layer) and each.prefix != layer]
    # A layer that ends within a name is not a level of the enclosing policy's document.
    enclosing = [
        each for each in enclosing if each.schema and (each.prefix == layer or layer[-1:] == b"/")
    ]
    shape = validator_of(enclosing[0]).shape_at(layer) if enclosing else Shape(())
    paths = {
        each.prefix: shape.path_of(
            each.prefix[len(layer) :].removesuffix(b"/").decode(errors="replace").split("/")
        )
        for each in inner
    }
    for policy in enclosing + [each for each in inner if each.schema]:
        limit.tick()
        prefix = max(policy.prefix, layer, key=len)
        nested = {at: path for at, path in paths.items() if at.startswith(prefix) and at != prefix}
        yield _Mount(policy, prefix, paths.get(prefix, []), nested)


def _part(document: Any, path: Sequence[str]) -> Any:
    for name in path:
        document = document.get(name, _MISSING) if isinstance(document, dict) else _MISSING
    return document


class _DocumentShape(Shape):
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

    def child(self, name: str) -> Shape:
        """Return the shape of a property."""
        mounts = [(path[1:], shape) for path, shape in self._mounts if path[0] == name]
        shapes = [each.child(name) for each in self._shapes]
        return _DocumentShape(shapes, mounts, name, is_free=self._is_free)

    def split(self, parts: Sequence[str], *, is_nested: bool = False) -> list[str] | None:
        """Group the parts of a dotted name as the first schema that knows it does."""
        groupings = (each.split(parts, is_nested=is_nested) for each in self._shapes)
        return next(filter(None, groupings), None)
