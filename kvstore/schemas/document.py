"""The merged document of some layers, with the types of their policies' schemas."""

import hashlib
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from kvstore.documents.building import DocumentShape, assemble, parse_layers
from kvstore.documents.explanation import Explanation, explain
from kvstore.documents.layers import Layer
from kvstore.documents.output import encode_document
from kvstore.documents.repeated_names import keys_with_repeated_names
from kvstore.documents.schema_shape import Shape
from kvstore.schemas.layer_cache import CachedStacks, LayerCache
from kvstore.schemas.time_limit import TimeLimit
from kvstore.types import Policy, Violation, schema_rules

if TYPE_CHECKING:
    from kvstore.schemas.validator import PolicyValidator

DOCUMENT_SECONDS: Final = 10.0
"""The CPU time limit for merging, validating and encoding one document."""
TOO_SLOW: Final = f"building it took more than {DOCUMENT_SECONDS:g} s; use longer prefixes"

_UNKNOWN_KEY_RULES: Final = ("additionalProperties", "unevaluatedProperties")
_MISSING = sentinel("_MISSING")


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
        nested: The prefixes and paths of the longer schemas, which govern their own keys.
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
    cache: LayerCache | None = None,
    *,
    has_secrets: bool,
    allowed: Collection[str] = (),
) -> bytes:
    """Merge layers, validate the result, and encode it.

    Args:
        layers: The layers, in order.
        policies: At least the policies that apply to their keys.
        format_name: One of ``FORMATS``.
        validator_of: Compiles a policy.
        limit: Limits the time.
        cache: Shares the parsed layers with other documents.
        has_secrets: Whether violations must not quote values.
        allowed: The protected variables that the document may set.

    Raises:
        InvalidDocument: The result violates a schema.
        ValueError: A value cannot be parsed, or the format cannot represent the result.
        TimeLimitExceeded: The time is up.
    """
    mounts = [*_mounts(each.prefix, policies, validator_of, limit) for each in layers]

    def validate(document: dict[str, Any]) -> None:
        violations = []
        for policy, prefix, path, nested in mounts:
            if (part := _part(document, path)) is not _MISSING:
                validator = validator_of(replace(policy, secret=True) if has_secrets else policy)
                present = [key for key, at in nested.items() if _part(document, at) is not _MISSING]
                violations += validator.check_document(prefix, part, present, limit)
        # Other programs may share a layer. The view reports unknown keys in the policy's own layer.
        if violations := [each for each in violations if each.rule not in _UNKNOWN_KEY_RULES]:
            raise InvalidDocument(violations)

    shape, shared = _shape(mounts, validator_of), _shared(cache, mounts, limit)
    document = assemble(
        layers, shape, format_name, limit.tick, validate if mounts else None, shared
    )
    return encode_document(document, format_name, limit.tick, allowed)


def explain_document(
    layers: Sequence[Layer],
    policies: Sequence[Policy],
    format_name: str,
    validator_of: Callable[[Policy], PolicyValidator],
    limit: TimeLimit,
    cache: LayerCache | None = None,
    *,
    compares_formats: bool = True,
) -> Explanation:
    """Like ``build_document``, but return the settings, even if they violate a schema."""
    mounts = [*_mounts(each.prefix, policies, validator_of, limit) for each in layers]
    shape, shared = _shape(mounts, validator_of), _shared(cache, mounts, limit)
    return explain(
        layers, shape, format_name, limit.tick, shared, compares_formats=compares_formats
    )


def find_repeated_names(
    layers: Sequence[Layer],
    policies: Sequence[Policy],
    format_name: str,
    validator_of: Callable[[Policy], PolicyValidator],
    limit: TimeLimit,
    cache: LayerCache | None = None,
) -> list[tuple[bytes, ...]]:
    """Like ``explain_document``, but return the keys of each name that has two spellings."""
    mounts = [*_mounts(each.prefix, policies, validator_of, limit) for each in layers]
    shape, shared = _shape(mounts, validator_of), _shared(cache, mounts, limit)
    try:
        parsed = parse_layers(layers, shape, limit.tick, shared)
        return keys_with_repeated_names(layers, parsed, format_name, limit.tick)
    except ValueError:
        # The document fails before any values are compared.
        return []


def document_shape(
    prefix: bytes,
    policies: Sequence[Policy],
    validator_of: Callable[[Policy], PolicyValidator],
    limit: TimeLimit,
) -> Shape:
    """Return the types that some policies' schemas give the document of one prefix."""
    return _shape(_mounts(prefix, policies, validator_of, limit), validator_of)


def _shared(
    cache: LayerCache | None, mounts: list[_Mount], limit: TimeLimit
) -> CachedStacks | None:
    if cache is None:
        return None
    return CachedStacks(cache, hashlib.blake2b(msgspec.msgpack.encode(mounts)).digest(), limit.tick)


def _shape(mounts: Iterable[_Mount], validator_of: Callable[[Policy], PolicyValidator]) -> Shape:
    return DocumentShape.of(
        (each.path, validator_of(each.policy).shape_at(each.prefix)) for each in mounts
    )


def _mounts(
    layer: bytes,
    policies: Sequence[Policy],
    validator_of: Callable[[Policy], PolicyValidator],
    limit: TimeLimit,
) -> Iterator[_Mount]:
    """Yield the schemas for a layer's keys, the outermost first."""
    ordered = schema_rules(policies)
    enclosing = [each for each in ordered if layer.startswith(each.prefix)][-1:]
    inner = [each for each in ordered if each.prefix.startswith(layer) and each.prefix != layer]
    # A layer that ends within a name is not a level of the enclosing policy's document.
    enclosing = [each for each in enclosing if each.prefix == layer or layer[-1:] == b"/"]
    shape = validator_of(enclosing[0]).shape_at(layer) if enclosing else Shape(())
    paths = {
        each.prefix: shape.path_of(
            each.prefix[len(layer) :].removesuffix(b"/").decode(errors="replace").split("/")
        )
        for each in inner
    }
    for policy in enclosing + inner:
        limit.tick()
        prefix = max(policy.prefix, layer, key=len)
        nested = {at: path for at, path in paths.items() if at.startswith(prefix) and at != prefix}
        yield _Mount(policy, prefix, paths.get(prefix, []), nested)


def _part(document: Any, path: Sequence[str]) -> Any:
    for name in path:
        document = document.get(name, _MISSING) if isinstance(document, dict) else _MISSING
    return document
