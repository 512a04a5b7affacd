"""Optional support for pydantic, which is imported only for a type that already uses it."""

import contextlib
import dataclasses
import enum
import functools
import sys
import typing
from collections.abc import Callable
from typing import Any, Final

lazy import pydantic
lazy from pydantic.json_schema import GenerateJsonSchema

_PACKAGES: Final = ("pydantic", "pydantic_core", "annotated_types")
_V1_SINGLETON: Final = 1
"""The shape of a field that is not a container."""
_V1_BOOLEANS: Final = ("bool", "StrictBool")
_V1_TYPES: Final = (
    ((int, float), "number"),
    ((dict,), "object"),
    ((list, tuple, set, frozenset), "array"),
)


def uses_pydantic(kind: Any) -> bool:
    """Return whether a type is or contains one that only pydantic can decode."""
    if hasattr(kind, "model_validate_json") or _is_v1_model(kind):
        return True
    return "pydantic" in sys.modules and bool(_cached(_contains_pydantic, kind))


def pydantic_decoder(kind: Any) -> Callable[[bytes], Any]:
    """Return the function that decodes and validates JSON as a type that uses pydantic."""
    method = "parse_raw" if _is_v1_model(kind) else "model_validate_json"
    decode: Callable[[bytes], Any] | None = getattr(kind, method, None)
    return decode or _cached(_adapter, kind).validate_json


def pydantic_schema(kind: Any) -> dict[str, Any]:
    """Return a type's JSON Schema. A field that JSON cannot describe accepts any value."""
    if _is_v1_model(kind):
        return _v1_schema(kind, {})
    adapter = _cached(_adapter, kind)

    class Lenient(GenerateJsonSchema):
        ignored_warning_kinds = {"skipped-choice", "non-serializable-default"}  # noqa: RUF012

        def handle_invalid_for_json_schema(self, *_: Any, **__: Any) -> dict[str, Any]:
            return {}

    schema: dict[str, Any] = adapter.json_schema(schema_generator=Lenient)
    return schema


def _is_v1_model(kind: Any) -> bool:
    """Return whether a type is a model of pydantic 1, or of pydantic 2's ``pydantic.v1``."""
    return hasattr(kind, "parse_raw") and not hasattr(kind, "model_validate_json")


def _v1_schema(model: Any, known: dict[Any, dict[str, Any]]) -> dict[str, Any]:
    """Build a JSON Schema with only the types of a pydantic 1 model.

    ``model.schema()`` would describe ``port: int | None`` as an integer, and omit the null.
    """
    if model not in known:
        # Registered first, because a model may contain itself.
        schema = known[model] = {"type": "object"}
        fields = model.__fields__.values()
        schema["properties"] = {field.alias: _v1_field_schema(field, known) for field in fields}
    return known[model]


def _v1_field_schema(field: Any, known: dict[Any, dict[str, Any]]) -> dict[str, Any]:
    inner = [_v1_field_schema(each, known) for each in field.sub_fields or ()]
    schema: dict[str, Any]
    if field.key_field is not None:
        schema = {"type": "object", "additionalProperties": inner[0]}
    elif field.shape != _V1_SINGLETON:
        schema = {"type": "array"}
    elif inner:
        schema = {"anyOf": inner}
    else:
        schema = _v1_type_schema(field.type_, known)
    # An empty schema already accepts null.
    return {"anyOf": [schema, {"type": "null"}]} if schema and field.allow_none else schema


def _v1_type_schema(kind: Any, known: dict[Any, dict[str, Any]]) -> dict[str, Any]:
    # A pydantic dataclass keeps its model in this attribute.
    kind = getattr(kind, "__pydantic_model__", kind)
    if _is_v1_model(kind):
        return _v1_schema(kind, known)
    origin = typing.get_origin(kind) or kind
    if origin is typing.Literal:
        return {"enum": typing.get_args(kind)}
    if origin is Any or not isinstance(origin, type):
        return {}
    if issubclass(origin, enum.Enum):
        return {"enum": [member.value for member in origin]}
    names = (name for bases, name in _V1_TYPES if issubclass(origin, bases))
    return {"type": "boolean" if origin.__name__ in _V1_BOOLEANS else next(names, "string")}


def _cached(function: functools._lru_cache_wrapper[Any], kind: Any) -> Any:
    try:
        hash(kind)
    except TypeError:  # Annotated metadata need not be hashable.
        return function.__wrapped__(kind)
    return function(kind)


@functools.lru_cache(maxsize=256)
def _adapter(kind: Any) -> Any:
    if not hasattr(pydantic, "TypeAdapter"):
        raise TypeError(f"{kind!r} requires pydantic 2; with pydantic 1, use a BaseModel")
    return pydantic.TypeAdapter(kind)


@functools.lru_cache(maxsize=256)
def _contains_pydantic(kind: Any) -> bool:
    pending, seen = [kind], []
    while pending:
        each = pending.pop()
        if _is_v1_model(each):
            raise TypeError(f"{each!r} is a pydantic 1 model; nest it in one, or use pydantic 2")
        package = str(getattr(each, "__module__", "")).partition(".")[0]
        if package in _PACKAGES or hasattr(each, "__pydantic_validator__"):
            return True
        if isinstance(each, type) and each not in seen:
            seen.append(each)
            if dataclasses.is_dataclass(each) or typing.is_typeddict(each):
                # If a name is undefined, msgspec reports it.
                with contextlib.suppress(NameError):
                    pending += typing.get_type_hints(each, include_extras=True).values()
        pending += typing.get_args(each)
    return False
