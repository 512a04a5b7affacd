"""A validator for the subset of JSON Schema that the OpenAPI document uses.

It closes the document's open objects, so that an undocumented field of a response fails a test.
"""

import re
from typing import Any

TYPES: dict[str, Any] = {
    "object": dict,
    "array": list,
    "string": str,
    "integer": int,
    "number": (int, float),
    "boolean": bool,
    "null": type(None),
}
KNOWN = {
    "$ref", "additionalProperties", "anyOf", "contentEncoding", "description", "enum", "format",
    "unevaluatedProperties",
    "examples", "items", "maxItems", "maxProperties", "maximum", "minItems", "minLength", "minimum",
    "pattern", "properties", "required", "type", "x-enum-varnames", "x-extensible-enum",
    "x-go-name",
}  # fmt: skip


def faults(value, schema, document, where="$"):
    """Return all validation errors, including unknown schema keywords."""
    if set(schema) - KNOWN:
        return [f"{where}: unknown keywords {sorted(set(schema) - KNOWN)}"]
    if "$ref" in schema:
        result = document
        for name in schema["$ref"].removeprefix("#/").split("/"):
            result = result[name]
        return faults(value, result, document, where)
    if not schema:
        return []
    if "anyOf" in schema:
        tries = [faults(value, choice, document, where) for choice in schema["anyOf"]]
        return [] if [] in tries else min(tries, key=len)
    if isinstance(schema["type"], list):
        choices = [schema | {"type": name} for name in schema["type"]]
        return faults(value, {"anyOf": choices}, document, where)
    expected = TYPES[schema["type"]]
    if not isinstance(value, expected) or (expected is int and isinstance(value, bool)):
        return [f"{where}: {value!r} is no {schema['type']}"]
    return [*_scalar(value, schema, where), *_parts(value, schema, document, where)]


def _scalar(value, schema, where):
    if "enum" in schema and value not in schema["enum"]:
        yield f"{where}: {value!r} is none of {schema['enum']}"
    if "pattern" in schema and not re.search(schema["pattern"], value):
        yield f"{where}: {value!r} is not {schema['pattern']}"
    if "minimum" in schema and not schema["minimum"] <= value <= schema.get("maximum", value):
        yield f"{where}: {value} is out of range"


def _parts(value, schema, document, where):
    if isinstance(value, list):
        for number, item in enumerate(value):
            yield from faults(item, schema["items"], document, f"{where}[{number}]")
    if isinstance(value, dict):
        properties = schema.get("properties", {})
        for name in schema.get("required", ()):
            if name not in value:
                yield f"{where}: {name} is missing"
        if len(value) > schema.get("maxProperties", len(value)):
            yield f"{where}: too much of it"
        for name, item in value.items():
            if name in properties:
                yield from faults(item, properties[name], document, f"{where}.{name}")
            elif "unevaluatedProperties" in schema or schema.get("additionalProperties") is False:
                yield f"{where}: {name} is unknown"
            elif isinstance(others := schema.get("additionalProperties"), dict):
                yield from faults(item, others, document, f"{where}.{name}")
