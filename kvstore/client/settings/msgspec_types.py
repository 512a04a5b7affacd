"""Support for dataclasses and structs, whose fields may also be paths or IP addresses."""

from collections.abc import Callable
from pathlib import PurePath
from typing import Any, Final

import msgspec
from msgspec import inspect as mi

_RECORDS: Final = (mi.StructType, mi.DataclassType, mi.TypedDictType)
_SIMPLE: Final = (
    ((mi.IntType, mi.FloatType), "number"),
    ((mi.BoolType,), "boolean"),
    ((mi.NoneType,), "null"),
    ((mi.CollectionType, mi.TupleType, mi.NamedTupleType), "array"),
)


def msgspec_decoder(kind: Any) -> Callable[[bytes], Any]:
    """Return the function that decodes and validates JSON as a type."""
    # Not strict, because JSON Schema counts 5.0 as an integer.
    return msgspec.json.Decoder(kind, strict=False, dec_hook=lambda cls, text: cls(text)).decode


def msgspec_schema(kind: Any) -> dict[str, Any]:
    """Return the types of a JSON Schema. ``msgspec.json.schema`` fails on a path as a default.

    Raises:
        TypeError: A field cannot be decoded.
    """
    return _schema(mi.type_info(kind), {})


def _schema(info: mi.Type, records: dict[int, dict[str, Any]]) -> dict[str, Any]:
    if isinstance(info, _RECORDS):
        if id(info) not in records:
            # Registered first, because a type may contain itself.
            schema = records[id(info)] = {"type": "object"}
            fields = {field.encode_name: _schema(field.type, records) for field in info.fields}
            if isinstance(info, mi.StructType) and info.tag_field:
                fields[info.tag_field] = {"const": info.tag}
            schema["properties"] = fields
        return records[id(info)]
    if isinstance(info, mi.Metadata):
        return _schema(info.type, records)
    if isinstance(info, mi.UnionType):
        return {"anyOf": [_schema(each, records) for each in info.types]}
    if isinstance(info, mi.DictType):
        return {"type": "object", "additionalProperties": _schema(info.value_type, records)}
    if isinstance(info, mi.LiteralType):
        return {"enum": info.values}
    if isinstance(info, mi.EnumType):
        return {"enum": [member.value for member in info.cls]}
    if isinstance(info, mi.AnyType | mi.RawType):
        return {}
    if isinstance(info, mi.CustomType) and not _is_text(info.cls):
        raise TypeError(f"cannot decode a field of type {info.cls.__name__}; use a pydantic model")
    return {"type": next((name for kinds, name in _SIMPLE if isinstance(info, kinds)), "string")}


def _is_text(kind: type) -> bool:
    return issubclass(kind, PurePath) or kind.__module__ == "ipaddress"
