"""Optional support for pydantic, which is imported only for a type that already uses it."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import sys
import typing
from collections.abc import Callable
from typing import Any, Final

_PACKAGES: Final = ("pydantic", "pydantic_core", "annotated_types")


def uses_pydantic(kind: Any) -> bool:
    """Return whether a type is or contains one that only pydantic can decode."""
    if hasattr(kind, "model_validate_json"):
        return True
    return "pydantic" in sys.modules and bool(_cached(_contains_pydantic, kind))


def pydantic_decoder(kind: Any) -> Callable[[bytes], Any]:
    """Return the function that decodes and validates JSON as a type that uses pydantic."""
    decode: Callable[[bytes], Any] | None = getattr(kind, "model_validate_json", None)
    return decode or _cached(_adapter, kind).validate_json


def pydantic_schema(kind: Any) -> dict[str, Any]:
    """Return a type's JSON Schema, in which a field that has none accepts any value."""
    from pydantic.json_schema import GenerateJsonSchema

    class Lenient(GenerateJsonSchema):
        ignored_warning_kinds = {"skipped-choice", "non-serializable-default"}  # noqa: RUF012

        def handle_invalid_for_json_schema(self, *_: Any, **__: Any) -> dict[str, Any]:
            return {}

    schema: dict[str, Any] = _cached(_adapter, kind).json_schema(schema_generator=Lenient)
    return schema


def _cached(function: functools._lru_cache_wrapper[Any], kind: Any) -> Any:
    try:
        hash(kind)
    except TypeError:  # Annotated metadata need not be hashable.
        return function.__wrapped__(kind)
    return function(kind)


@functools.lru_cache(maxsize=256)
def _adapter(kind: Any) -> Any:
    import pydantic

    return pydantic.TypeAdapter(kind)


@functools.lru_cache(maxsize=256)
def _contains_pydantic(kind: Any) -> bool:
    pending, seen = [kind], []
    while pending:
        each = pending.pop()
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
