"""Descriptions of schema errors, in JSON's terms and without secrets."""

import json
from collections.abc import Iterable
from typing import Any, Final

from jsonschema import ValidationError

TEXT_CHARACTERS_MAX: Final = 60
CHOICES_MAX: Final = 20

_NOT_ALLOWED: Final = "the schema does not allow this property"
_TEMPLATES: Final = {
    "additionalProperties": _NOT_ALLOWED,
    "const": "{value} is not {rule}",
    "contains": "{value} has no item that matches the schema in contains",
    "dependentRequired": "{detail}",
    "depth": "{value} is nested too deeply for this schema",
    "enum": "{value} is not one of {rule}",
    "exclusiveMaximum": "{value} is not less than {rule}",
    "exclusiveMinimum": "{value} is not greater than {rule}",
    "format": "{value} does not have the format {rule}",
    "items": "{value} has too many items",
    "maxContains": "{value} has more than {rule} items that match the schema in contains",
    "maxItems": "{value} has more than {rule} items",
    "maxLength": "{value} is longer than {rule} characters",
    "maxProperties": "{value} has more than {rule} properties",
    "maximum": "{value} is greater than the maximum of {rule}",
    "minContains": "{value} has fewer than {rule} items that match the schema in contains",
    "minItems": "{value} has fewer than {rule} items",
    "minLength": "{value} is shorter than {rule} characters",
    "minProperties": "{value} has fewer than {rule} properties",
    "minimum": "{value} is less than the minimum of {rule}",
    "multipleOf": "{value} is not a multiple of {rule}",
    "not": "{value} matches a schema that it must not match",
    "oneOf": "{value} matches more than one alternative",
    "pattern": "{value} does not match the pattern {rule}",
    "patternProperties": _NOT_ALLOWED,
    "properties": _NOT_ALLOWED,
    "propertyNames": "the schema does not allow this property name",
    "range": "a number is out of range",
    "required": "this required property is missing",
    "type": "{value} is not {rule}",
    "unevaluatedItems": "the schema does not allow this item",
    "unevaluatedProperties": _NOT_ALLOWED,
    "uniqueItems": "{value} has duplicate items",
}
_YAML_1_1_BOOLEANS: Final = frozenset(("yes", "no", "on", "off", "y", "n"))


def printable(text: str, characters_max: int = TEXT_CHARACTERS_MAX) -> str:
    """Truncate text, and escape control characters and lone surrogates."""
    shown = text if len(text) <= characters_max else text[:characters_max] + "…"
    return "".join(each if each.isprintable() else ascii(each)[1:-1] for each in shown)


def pointer(path: Iterable[str | int]) -> str:
    """Format a path as a JSON Pointer (RFC 6901)."""
    parts = (printable(str(part)).replace("~", "~0").replace("/", "~1") for part in path)
    return "".join(f"/{part}" for part in parts)


def describe(error: ValidationError, *, is_secret: bool) -> str:
    """Describe the rule that a value violates. Only a scalar that is not secret is quoted."""
    keyword, value = str(error.validator), error.instance
    template = _TEMPLATES.get(keyword, "{value} is not allowed here")
    rule: Any = error.validator_value
    advice = ""
    if keyword == "type":
        types = list(dict.fromkeys([rule] if isinstance(rule, str) else rule))
        rule = " or ".join(map(_with_article, types))
        advice = "" if is_secret else _type_advice(value, types)
    elif keyword == "enum":
        rule = ", ".join(map(_quoted, rule[:CHOICES_MAX])) + (
            ", …" if len(rule) > CHOICES_MAX else ""
        )
    elif keyword == "pattern":
        rule = printable(rule.pattern, 200)
    elif "{rule}" in template:
        rule = _quoted(rule)
    # This message of the library's names only properties that the schema lists.
    detail = printable(error.message.replace("'", '"'), 200) if "{detail}" in template else ""
    shown = "the value" if is_secret else _quoted(value)
    return template.format(value=shown, rule=rule, detail=detail) + advice


def _type_advice(value: Any, types: list[str]) -> str:
    if "boolean" in types and isinstance(value, str) and value.lower() in _YAML_1_1_BOOLEANS:
        return "; write true or false"
    if "string" in types and isinstance(value, int | float):
        return "; put it in quotes"
    return ""


def _with_article(name: str) -> str:
    return name if name == "null" else f"an {name}" if name[0] in "aio" else f"a {name}"


def _quoted(value: Any) -> str:
    if isinstance(value, dict | list):
        return "the object" if isinstance(value, dict) else "the array"
    if isinstance(value, str):
        shown = value[:TEXT_CHARACTERS_MAX] + ("…" if len(value) > TEXT_CHARACTERS_MAX else "")
        return printable(json.dumps(shown, ensure_ascii=False), 6 * TEXT_CHARACTERS_MAX + 3)
    return printable(json.dumps(value))
