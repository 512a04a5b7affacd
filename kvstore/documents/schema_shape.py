"""The JSON types that a model expects at each key, read from its JSON Schema."""

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Final

DOTTED_PARTS_MAX: Final = 64
"""A key with more parts is taken literally."""

_TYPE_NAMES: Final[Mapping[type, str]] = {
    bool: "boolean",
    int: "number",
    str: "string",
    list: "array",
    dict: "object",
    type(None): "null",
}


def type_name(value: Any) -> str:
    """Return a value's JSON type. Integers are numbers."""
    # The parser's numbers are subclasses, and importing them would load the YAML parser.
    return _TYPE_NAMES.get(type(value)) or (
        "number" if isinstance(value, int | float) else "string"
    )


class Shape:
    """The alternative subschemas for one position in a model, with unions flattened.

    This understands generated schemas and compiled policy schemas, and validates nothing.

    Attributes:
        types: The JSON types that the position accepts, or None if it does not name any.
        names_type: Whether ``types`` comes from a schema, rather than being a default.
    """

    def __init__(
        self, schemas: Iterable[Any], definitions: Mapping[str, Any] | None = None
    ) -> None:
        self._definitions = definitions = definitions or {}
        self._schemas: list[Mapping[str, Any]] = []
        self._roots = list(schemas)
        named = []
        pending, seen = list(self._roots), set()
        while pending:
            schema = pending.pop()
            if not isinstance(schema, dict) or id(schema) in seen:
                continue
            seen.add(id(schema))
            nested = [*schema.get(word, ()) for word in ("anyOf", "oneOf", "allOf")]
            if "$ref" in schema:
                nested.append(definitions.get(schema["$ref"].removeprefix("#/$defs/"), {}))
            pending += nested
            self._schemas.append(schema)
            if not nested:
                named.append(_types(schema))
        self.types = frozenset(*each for each in named) if named and all(named) else None
        self.names_type = self.types is not None

    @property
    def is_described(self) -> bool:
        """Whether any subschema applies to the position."""
        return bool(self._schemas)

    @property
    def is_free_form(self) -> bool:
        """Whether the position lists no properties, like ``Any`` or a ``dict``."""
        return not any("properties" in schema for schema in self._schemas)

    def allows_empty_string(self) -> bool:
        """Check whether the position certainly accepts the empty string."""
        results: dict[int, bool] = {}
        try:
            return all(
                self._allows_empty(each, results) for each in self._roots if each is not False
            )
        except RecursionError:
            return False

    def _allows_empty(self, schema: Any, results: dict[int, bool]) -> bool:
        if not isinstance(schema, dict):
            return schema is not False
        if id(schema) not in results:
            # The result for a schema that refers to itself.
            results[id(schema)] = False
            allows = partial(self._allows_empty, results=results)
            target = self._definitions.get(schema.get("$ref", "").removeprefix("#/$defs/"))
            results[id(schema)] = (
                _admits_empty_string(schema)
                and all(map(allows, (target, *schema.get("allOf", ()))))
                and any(map(allows, schema.get("anyOf", [True])))
                and sum(map(allows, schema.get("oneOf", [True]))) == 1
            )
        return results[id(schema)]

    def conditional(self) -> Shape:
        """Return the shape of the subschemas that apply only under a condition."""
        branches = []
        for schema in self._schemas:
            branches += [schema.get("then"), schema.get("else")]
            branches += schema.get("dependentSchemas", {}).values()
        return Shape(branches, self._definitions)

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

    def path_of(self, names: Sequence[str]) -> list[str]:
        """Return the properties that a key's names lead to. Dots nest where the schema does."""
        dots = sum(name.count(".") for name in names)
        if not dots or dots + len(names) > DOTTED_PARTS_MAX:
            return list(names)
        path, shape = [], self
        for name in names:
            for step in shape.split(name.split(".")) or [name]:
                path.append(step)
                shape = shape.child(step)
        return path

    def split(self, parts: Sequence[str], *, is_nested: bool = False) -> list[str] | None:
        """Group the parts of a dotted name into properties, or return None if they name none.

        The longest declared name wins. Below one, the rest may be the key of a map.
        """
        heads = [".".join(parts[:end]) for end in range(1, len(parts) + 1)]
        for end in range(len(parts), 0, -1):
            if self.declares(head := heads[end - 1]):
                if end == len(parts):
                    return [head]
                rest = self.child(head).split(parts[end:], is_nested=True)
                return rest and [head, *rest]
        if not is_nested or not any(map(_is_map, self._schemas)):
            return None
        entry = self.child(heads[-1])
        for end in range(1, len(parts)):
            if rest := entry.split(parts[end:]):
                return [heads[end - 1], *rest]
        return [heads[-1]]

    def declares(self, name: str) -> bool:
        """Return whether a property is listed by name."""
        return any(name in schema.get("properties", ()) for schema in self._schemas)


def _is_map(schema: Mapping[str, Any]) -> bool:
    """Return whether an object's names are data, like those of a dict, rather than fields."""
    if schema.get("patternProperties") or isinstance(schema.get("additionalProperties"), dict):
        return True
    is_open = "properties" not in schema and schema.get("additionalProperties", True)
    return bool(is_open) and "object" in _types(schema)


def _admits_empty_string(schema: Mapping[str, Any]) -> bool:
    """Check a schema's own keywords. Those that would need a validator count as a rejection."""
    if schema.get("minLength") or not schema.keys().isdisjoint(("format", "not", "if")):
        return False
    if "string" not in (_types(schema) or {"string"}) or schema.get("const", "") != "":
        return False
    if "" not in schema.get("enum", [""]):
        return False
    pattern = schema.get("pattern", "")
    try:
        # A policy's patterns are already compiled, unlike those of a model.
        return bool((re.compile(pattern) if isinstance(pattern, str) else pattern).search(""))
    except re.error:
        return False


def _types(schema: Mapping[str, Any]) -> set[str]:
    declared = schema.get("type", [])
    names = {declared} if isinstance(declared, str) else set(declared)
    constants = [schema["const"]] if "const" in schema else schema.get("enum", ())
    names.update(map(type_name, constants))
    return {"number" if name == "integer" else name for name in names}
