"""The JSON Schema compiler, which turns a schema of any draft into a graph in draft 2020-12.

Every ``$ref`` becomes an edge, so validation resolves nothing and cannot fetch anything.
"""

import json
from collections.abc import Iterator
from typing import Any, Final

import jsonschema
import referencing
import referencing.exceptions
import referencing.jsonschema
import regex

from kvstore.schemas.time_limit import TimeLimit

_SINGLE: Final = frozenset(
    (
        *("additionalItems", "additionalProperties", "contains", "else", "if", "items", "not"),
        *("propertyNames", "then", "unevaluatedItems", "unevaluatedProperties"),
    )
)
_LISTS: Final = frozenset(("allOf", "anyOf", "oneOf", "prefixItems", "items"))
_MAPS: Final = frozenset(
    ("$defs", "definitions", "dependencies", "dependentSchemas", "patternProperties", "properties")
)
WITH_SUBSCHEMAS: Final = (_SINGLE | _LISTS | _MAPS) - {"additionalItems"}
"""The keywords that can hold subschemas and have an effect."""
_RESOLVED: Final = frozenset(("$schema", "$id", "id", "$ref", "$defs", "definitions"))
"""Keywords that only the compiler needs."""
_DRAFTS: Final[tuple[Any, ...]] = (
    jsonschema.Draft202012Validator,
    jsonschema.Draft201909Validator,
    jsonschema.Draft7Validator,
    jsonschema.Draft6Validator,
    jsonschema.Draft4Validator,
)


class SchemaError(ValueError):
    """A schema is invalid or unsupported."""


class Node(dict[str, Any]):
    """A compiled subschema. Its patterns are compiled, and it may contain itself."""

    def __repr__(self) -> str:
        # Formatting a graph as a tree would take exponential time.
        return "<schema>"


type Schema = Node | bool


def compile_schema(
    text: str, limit: TimeLimit, *, check: bool = False, formats: bool = False
) -> Schema:
    """Compile a schema. With ``check``, first validate it against its draft's metaschema.

    The ``format`` keywords are dropped unless ``formats`` is set.

    Raises:
        SchemaError: The schema is invalid, or refers to another document.
        TimeLimitExceeded: The time is up.
    """
    try:
        source = json.loads(text, parse_constant=_reject_constant)
        return _Compiler(source, limit, check=check, formats=formats).compile()
    except SchemaError:
        raise
    except ValueError as error:
        raise SchemaError(f"it is not JSON: {error}") from None
    except RecursionError:
        raise SchemaError("it is nested too deeply") from None


def _reject_constant(name: str) -> None:
    raise SchemaError(f"it is not JSON: {name} is not a number")


def _declared_draft(source: Any) -> Any:
    """Return the validator class for the schema's ``$schema``, or None if it has none."""
    uri = source.get("$schema") if isinstance(source, dict) else None
    if uri is None:
        return None
    for draft in _DRAFTS:
        if _bare(str(uri)) == _bare(draft.META_SCHEMA["$schema"]):
            return draft
    raise SchemaError(f"unsupported $schema {uri!r}; use draft 4, 6, 7, 2019-09 or 2020-12")


def _bare(uri: str) -> str:
    return uri.partition("://")[2].rstrip("#")


class _Compiler:
    def __init__(self, source: Any, limit: TimeLimit, *, check: bool, formats: bool) -> None:
        self._dropped = _RESOLVED if formats else _RESOLVED | {"format"}
        self._source = source
        self._limit = limit
        self._is_checked = check
        self._draft = _declared_draft(source)
        dialect = (self._draft or _DRAFTS[0]).META_SCHEMA["$schema"]
        self._specification = referencing.jsonschema.specification_with(dialect)
        self._nodes: dict[int, Node] = {}
        self._references: list[tuple[Node, str, Any]] = []

    def compile(self) -> Schema:
        self._check(self._source)
        # An empty registry has no way to retrieve a document.
        registry: Any = referencing.Registry()
        resolver = registry.resolver_with_root(self._specification.create_resource(self._source))
        root = self._node(self._source, resolver)
        while self._references:
            node, reference, resolver = self._references.pop()
            node["allOf"] = [*node.get("allOf", ()), self._target(reference, resolver)]
        finished: set[int] = set()
        for node in self._nodes.values():
            _check_progress(node, set(), finished)
        return root

    def _check(self, source: Any) -> None:
        if not self._is_checked:
            return
        self._limit.reserve(0.1)
        # Without $schema, draft 7 is also accepted, which pydantic 1 generates.
        drafts = [self._draft] if self._draft else [_DRAFTS[0], jsonschema.Draft7Validator]
        errors = []
        for draft in drafts:
            try:
                # The regex format is checked when patterns are compiled, with another library.
                draft.check_schema(source, format_checker=jsonschema.FormatChecker(()))
            except jsonschema.SchemaError as error:
                errors.append(error)
            else:
                return
        location = "".join(f"/{part}" for part in errors[0].absolute_path)
        raise SchemaError(f"{location or '/'}: {errors[0].message[:200]}")

    def _target(self, reference: str, resolver: Any) -> Schema:
        try:
            resolved = resolver.lookup(reference)
        except referencing.exceptions.Unresolvable, ValueError, TypeError, AttributeError:
            if reference.startswith("#"):
                raise SchemaError(f"$ref {reference!r} does not exist") from None
            raise SchemaError(
                f"$ref {reference!r} refers to another document, which is never fetched; "
                "copy that schema into $defs"
            ) from None
        if id(resolved.contents) not in self._nodes:
            # It is under an unknown keyword, so the metaschema has not covered it.
            self._check(resolved.contents)
        return self._node(resolved.contents, resolved.resolver, is_entered=True)

    def _node(self, source: Any, resolver: Any, *, is_entered: bool = False) -> Schema:
        self._limit.tick()
        if isinstance(source, bool):
            return source
        if not isinstance(source, dict):
            raise SchemaError(f"a subschema must be an object, not {json.dumps(source)[:50]}")
        if id(source) in self._nodes:
            return self._nodes[id(source)]
        node = self._nodes[id(source)] = Node()
        if not is_entered:
            resolver = resolver.in_subresource(self._specification.create_resource(source))
        for keyword, value in source.items():
            compiled = self._keyword(keyword, value, resolver)
            if keyword not in self._dropped:
                node[keyword] = compiled
        _modernize(node)
        if "$ref" in source:
            if self._draft in _DRAFTS[2:]:
                # Up to draft 7, $ref overrides its siblings.
                node.clear()
            self._references.append((node, str(source["$ref"]), resolver))
        return node

    def _keyword(self, keyword: str, value: Any, resolver: Any) -> Any:
        if keyword in ("$dynamicRef", "$recursiveRef"):
            raise SchemaError(f"{keyword} is not supported; use $ref")
        if keyword == "pattern":
            return _pattern(value)
        if keyword in _LISTS and isinstance(value, list):
            return [self._node(item, resolver) for item in value]
        if keyword in _SINGLE:
            return self._node(value, resolver)
        if keyword in _MAPS and isinstance(value, dict):
            return {
                _pattern(name) if keyword == "patternProperties" else name: (
                    item
                    if keyword == "dependencies" and isinstance(item, list)
                    else self._node(item, resolver)
                )
                for name, item in value.items()
            }
        return value


def _pattern(text: str) -> regex.Pattern[str]:
    try:
        return regex.compile(text)
    except (regex.error, OverflowError) as error:
        raise SchemaError(f"invalid pattern {text[:100]!r}: {error}") from None


def _modernize(node: Node) -> None:
    """Replace the keywords of earlier drafts with their equivalents."""
    if isinstance(node.get("items"), list):
        node["prefixItems"] = node.pop("items")
        if "additionalItems" in node:
            node["items"] = node.pop("additionalItems")
    for name, dependency in node.pop("dependencies", {}).items():
        keyword = "dependentRequired" if isinstance(dependency, list) else "dependentSchemas"
        node[keyword] = {**node.get(keyword, {}), name: dependency}
    for flag, bound in (("exclusiveMinimum", "minimum"), ("exclusiveMaximum", "maximum")):
        if isinstance(node.get(flag), bool) and node.pop(flag) and bound in node:
            node[flag] = node.pop(bound)


def in_place(node: Node) -> Iterator[Schema]:
    """Yield the subschemas that apply to the same value as the node."""
    for keyword in ("allOf", "anyOf", "oneOf"):
        yield from node.get(keyword, ())
    yield from (node[keyword] for keyword in ("not", "if", "then", "else") if keyword in node)
    yield from node.get("dependentSchemas", {}).values()


def _check_progress(schema: Schema, entered: set[int], finished: set[int]) -> None:
    """Reject a cycle that never descends into the value, since validation would not end."""
    if isinstance(schema, bool) or id(schema) in finished:
        return
    if id(schema) in entered:
        raise SchemaError("a $ref refers to itself without a property or an item in between")
    entered.add(id(schema))
    for child in in_place(schema):
        _check_progress(child, entered, finished)
    finished.add(id(schema))
