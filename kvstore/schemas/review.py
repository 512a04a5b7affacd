"""Warnings about a schema that is valid, but probably not what its author meant."""

from collections.abc import Iterator
from typing import Any, Final

from kvstore.schemas.formats import FORMATS
from kvstore.schemas.keywords import KEYWORDS
from kvstore.schemas.messages import printable
from kvstore.schemas.schema import WITH_SUBSCHEMAS, Node, Schema

_NAMES_MAX: Final = 5
_NO_RULES: Final[tuple[tuple[str, object], ...]] = (("type", "object"), ("required", []))
_PARENTS: Final = WITH_SUBSCHEMAS - {"contains", "not", "oneOf"}
"""The keywords that reject a value only if one of their subschemas does."""


def review_schema(schema: Schema) -> list[str]:
    """Return the warnings about a compiled schema."""
    nodes = list(_subschemas(schema))
    warnings = []
    if not any(map(_asserts, nodes)):
        warnings.append(
            'The schema checks nothing. Describe the keys under "properties", and check the '
            "spelling of its keywords."
        )
    names = {str(node["format"]) for node in nodes if isinstance(node, Node) and "format" in node}
    if unknown := sorted(names - FORMATS.keys()):
        shown = ", ".join(map(printable, unknown[:_NAMES_MAX])) + (
            ", …" if len(unknown) > _NAMES_MAX else ""
        )
        warnings.append(f"These formats are not supported, and are not checked: {shown}.")
    return warnings


def _asserts(node: Schema) -> bool:
    """Return whether a subschema has a rule of its own. A prefix is an object in any case."""
    if isinstance(node, bool):
        return not node
    return any(
        name in KEYWORDS and name not in _PARENTS and (name, rule) not in _NO_RULES
        for name, rule in node.items()
    )


def _subschemas(schema: Schema) -> Iterator[Schema]:
    pending, seen = [schema], set()
    while pending:
        node = pending.pop()
        if id(node) in seen:
            continue
        seen.add(id(node))
        yield node
        for name, rule in node.items() if isinstance(node, Node) else ():
            if name in WITH_SUBSCHEMAS:
                children: Any = [rule] if isinstance(rule, Node | bool) else rule
                pending += children.values() if isinstance(children, dict) else children
