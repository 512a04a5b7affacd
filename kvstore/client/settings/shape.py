"""The JSON types that a model expects at each key, read from its JSON Schema."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

_TYPE_NAMES: Final[Mapping[type, str]] = {
    bool: "boolean",
    int: "number",
    float: "number",
    str: "string",
    list: "array",
    dict: "object",
    type(None): "null",
}


def type_name(value: Any) -> str:
    """Return a value's JSON type. Integers are numbers."""
    return _TYPE_NAMES.get(type(value), "string")


class Shape:
    """The alternative subschemas for one position in a model, with unions flattened.

    This understands only the schemas that pydantic and msgspec generate. The model validates.

    Attributes:
        types: The JSON types that the position accepts, or None if it does not name any.
    """

    def __init__(self, schemas: Iterable[Any], definitions: Mapping[str, Any]) -> None:
        self._definitions = definitions
        self._schemas: list[Mapping[str, Any]] = []
        pending, seen = list(schemas), set()
        while pending:
            schema = pending.pop()
            if not isinstance(schema, dict) or id(schema) in seen:
                continue
            seen.add(id(schema))
            nested = [each for word in ("anyOf", "oneOf", "allOf") for each in schema.get(word, ())]
            if "$ref" in schema:
                nested.append(definitions.get(schema["$ref"].removeprefix("#/$defs/"), {}))
            pending += nested
            if not nested:
                self._schemas.append(schema)
        named = [_types(schema) for schema in self._schemas]
        self.types = frozenset[str]().union(*named) if named and all(named) else None

    def child(self, name: str) -> Shape:
        """Return the shape of a property."""
        children = []
        for schema in self._schemas:
            if name in schema.get("properties", ()):
                children.append(schema["properties"][name])
            else:
                children += schema.get("patternProperties", {}).values()
                children.append(schema.get("additionalProperties"))
        return Shape(children, self._definitions)


def _types(schema: Mapping[str, Any]) -> set[str]:
    declared = schema.get("type", [])
    names = {declared} if isinstance(declared, str) else set(declared)
    constants = [schema["const"]] if "const" in schema else schema.get("enum", ())
    names.update(map(type_name, constants))
    return {"number" if name == "integer" else name for name in names}
