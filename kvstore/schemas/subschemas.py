"""Schema navigation: the subschema for a key's path, and the types that a subschema expects."""

from collections.abc import Iterable
from typing import Final

from kvstore.documents.schema_shape import type_name
from kvstore.schemas.keywords import declared_schemas, find_errors
from kvstore.schemas.schema import Node, Schema, in_place
from kvstore.schemas.time_limit import TimeLimit

_IMPLIED_TYPES: Final = {
    "object": ("properties", "patternProperties", "additionalProperties", "required"),
    "array": ("items", "prefixItems", "contains", "minItems", "maxItems", "uniqueItems"),
    "number": ("minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"),
    "string": ("format", "pattern", "minLength", "maxLength"),
}
"""The keywords that suggest a type when the schema declares none."""


class Navigator:
    """Lookups in a compiled schema. Each lookup visits a subschema at most once."""

    def __init__(self, limit: TimeLimit) -> None:
        self._limit = limit

    def child(self, schema: Schema, name: str) -> Schema:
        """Return the schema that a property must satisfy, whatever the other properties are.

        It is false if no valid object has the property. A ``oneOf`` becomes an ``anyOf``, since
        other properties may tell the alternatives apart.
        """
        return self._child(schema, name, {})

    def _child(self, node: Schema, name: str, known: dict[int, Schema]) -> Schema:
        if isinstance(node, bool):
            return node
        if id(node) not in known:
            parts = self._own(node, name)
            parts += [self._child(each, name, known) for each in node.get("allOf", ())]
            parts += [
                _combined("anyOf", [self._child(each, name, known) for each in node[keyword]])
                for keyword in ("anyOf", "oneOf")
                if keyword in node
            ]
            known[id(node)] = _combined("allOf", parts)
        return known[id(node)]

    def _own(self, node: Node, name: str) -> list[Schema]:
        types = _declared_types(node)
        if types is not None and "object" not in types:
            return [False]
        if "propertyNames" in node and find_errors(node["propertyNames"], name, self._limit):
            return [False]
        schemas = declared_schemas(node, name, self._limit)
        if schemas or "additionalProperties" in node:
            return schemas or [node["additionalProperties"]]
        if "unevaluatedProperties" in node and not self._may_evaluate(node, name, set()):
            return [node["unevaluatedProperties"]]
        return []

    def _may_evaluate(self, node: Node, name: str, seen: set[int]) -> bool:
        """Return whether any subschema that can apply in place covers a property."""
        for each in in_place(node):
            if isinstance(each, Node) and id(each) not in seen:
                seen.add(id(each))
                if (
                    "additionalProperties" in each
                    or "unevaluatedProperties" in each
                    or declared_schemas(each, name, self._limit)
                    or self._may_evaluate(each, name, seen)
                ):
                    return True
        return False

    def types(self, schema: Schema) -> frozenset[str] | None:
        """Return the types that a schema declares or implies, or None if it has no preference."""
        declared = self._types(schema, {})
        if declared is not None or isinstance(schema, bool):
            return declared
        implied: set[str] = set()
        pending, seen = [schema], {id(schema)}
        while pending:
            self._limit.tick()
            node = pending.pop()
            implied.update(kind for kind, words in _IMPLIED_TYPES.items() if node.keys() & words)
            for each in node.get("allOf", ()):
                if isinstance(each, Node) and id(each) not in seen:
                    seen.add(id(each))
                    pending.append(each)
        return frozenset(implied) or None

    def _types(
        self, node: Schema, known: dict[int, frozenset[str] | None]
    ) -> frozenset[str] | None:
        if isinstance(node, bool):
            return None if node else frozenset()
        self._limit.tick()
        if id(node) not in known:
            limits = [_declared_types(node)]
            limits += [self._types(each, known) for each in node.get("allOf", ())]
            for keyword in ("anyOf", "oneOf"):
                options = [self._types(each, known) for each in node.get(keyword, ())]
                if options and None not in options:
                    limits.append(frozenset(*types for types in options if types))
            sets = [types for types in limits if types is not None]
            known[id(node)] = frozenset.intersection(*sets) if sets else None
        return known[id(node)]


def _declared_types(node: Node) -> frozenset[str] | None:
    if "const" in node or "enum" in node:
        return frozenset(map(type_name, [node["const"]] if "const" in node else node["enum"]))
    if "type" not in node:
        return None
    names = [node["type"]] if isinstance(node["type"], str) else node["type"]
    return frozenset("number" if name == "integer" else name for name in names)


def _combined(keyword: str, schemas: Iterable[Schema]) -> Schema:
    """Return the simplest schema that equals an ``allOf`` or an ``anyOf``."""
    neutral = keyword == "allOf"
    rest = list({id(schema): schema for schema in schemas if schema is not neutral}.values())
    if any(isinstance(schema, bool) for schema in rest):
        return not neutral
    return Node({keyword: rest}) if len(rest) > 1 else rest[0] if rest else neutral
