"""A jsonschema validator whose every keyword is bounded in time.

The library's own versions of the keywords below use ``re``, which cannot be interrupted, take
quadratic time, or collect every error.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator
from contextvars import ContextVar
from itertools import islice
from typing import Any, Final, TypeAlias

import jsonschema
from jsonschema import ValidationError

from kvstore.policy.schema import Node, Schema
from kvstore.policy.time_limit import TimeLimit, TimeLimitExceeded

ERRORS_MAX: Final = 100
"""The maximum number of errors collected for a value, or for one alternative of a union."""

UNCHECKED: Final = object()
"""A value that is present and satisfies every rule. It stands for one that is checked elsewhere."""

_Errors: TypeAlias = Iterator[ValidationError]
_Keyword: TypeAlias = Callable[[Any, Any, Any, Node], Iterable[ValidationError] | None]

_limit: Final[ContextVar[TimeLimit]] = ContextVar("limit")


def find_errors(schema: Schema, value: Any, limit: TimeLimit) -> list[ValidationError]:
    """Validate a value, and return its first errors.

    Raises:
        TimeLimitExceeded: The time is up.
    """
    token = _limit.set(limit)
    try:
        return list(islice(_VALIDATOR.descend(value, schema), ERRORS_MAX))
    finally:
        _limit.reset(token)


def matches(pattern: Any, text: str, limit: TimeLimit) -> bool:
    """Search for a compiled pattern without holding the GIL."""
    limit.tick()
    try:
        timeout = max(limit.remaining_seconds, 0.001)
        return pattern.search(text, timeout=timeout, concurrent=True) is not None
    except (TimeoutError, MemoryError):
        raise TimeLimitExceeded from None


def declared_schemas(node: Node, name: str, limit: TimeLimit) -> list[Schema]:
    """Return the subschemas that ``properties`` and ``patternProperties`` give a property."""
    limit.tick()
    patterns = node.get("patternProperties", {})
    schemas = [schema for pattern, schema in patterns.items() if matches(pattern, name, limit)]
    if name in node.get("properties", ()):
        schemas.append(node["properties"][name])
    return schemas


def _descend(validator: Any, value: Any, schema: Schema, part: str | int, rule: str) -> _Errors:
    """Validate a property or an item. The library omits its location if the schema is false."""
    _limit.get().tick()
    if schema is False:
        yield ValidationError("", validator=rule, path=[part], instance=value)
    else:
        yield from validator.descend(value, schema, path=part)


def _pattern(_: Any, pattern: Any, value: Any, __: Node) -> _Errors:
    if isinstance(value, str) and not matches(pattern, value, _limit.get()):
        yield ValidationError("")


def _properties(validator: Any, schemas: dict[str, Schema], value: Any, _: Node) -> _Errors:
    for name, schema in schemas.items() if isinstance(value, dict) else ():
        if name in value:
            yield from _descend(validator, value[name], schema, name, "properties")


def _pattern_properties(validator: Any, schemas: dict[Any, Schema], value: Any, _: Node) -> _Errors:
    for name in value if isinstance(value, dict) else ():
        for pattern, schema in schemas.items():
            if matches(pattern, name, _limit.get()):
                yield from _descend(validator, value[name], schema, name, "patternProperties")


def _additional_properties(validator: Any, schema: Schema, value: Any, node: Node) -> _Errors:
    for name in value if isinstance(value, dict) and schema is not True else ():
        if value[name] is not UNCHECKED and not declared_schemas(node, name, _limit.get()):
            yield from _descend(validator, value[name], schema, name, "additionalProperties")


def _property_names(validator: Any, schema: Schema, value: Any, _: Node) -> _Errors:
    for name in value if isinstance(value, dict) else ():
        if not _is_valid(validator, name, schema):
            yield ValidationError("", path=[name])


def _required(_: Any, names: list[str], value: Any, __: Node) -> _Errors:
    for name in names if isinstance(value, dict) else ():
        if name not in value:
            yield ValidationError("", path=[name])


def _unique_items(_: Any, is_required: bool, value: Any, __: Node) -> _Errors:
    if is_required and isinstance(value, list) and len(set(map(_hashable, value))) < len(value):
        yield ValidationError("")


def _hashable(value: Any) -> Hashable:
    """Return a key that is equal for equal JSON values: 1 equals 1.0, but not true."""
    _limit.get().tick()
    if isinstance(value, dict):
        return frozenset((name, _hashable(item)) for name, item in value.items())
    if isinstance(value, list):
        return tuple(map(_hashable, value))
    if isinstance(value, str):
        return value
    # Numbers are hashed as text, because their own hashes can be made to collide.
    is_whole = isinstance(value, float) and value.is_integer()
    return repr(int(value) if is_whole else value).encode()


def _is_valid(validator: Any, value: Any, schema: Schema) -> bool:
    _limit.get().tick()
    return next(validator.descend(value, schema), None) is None


def _any_of(validator: Any, schemas: list[Schema], value: Any, _: Node) -> _Errors:
    failures = []
    for schema in schemas:
        failures.append(list(islice(validator.descend(value, schema), ERRORS_MAX)))
        if not failures[-1]:
            return
    yield from _closest(failures, value)


def _one_of(validator: Any, schemas: list[Schema], value: Any, _: Node) -> _Errors:
    results = [list(islice(validator.descend(value, each), ERRORS_MAX)) for each in schemas]
    if all(results):
        yield from _closest(results, value)
    elif results.count([]) > 1:
        yield ValidationError("")


def _closest(failures: list[list[ValidationError]], value: Any) -> list[ValidationError]:
    """Return the errors of the alternative that the author most likely meant.

    That is one of the right type whose discriminator matches. If the alternatives differ only in
    their type or their constant, the result is one error that lists them.
    """
    wrong_types = [_first(errors, ("type",), 0) for errors in failures]
    fitting = [errors for errors, wrong in zip(failures, wrong_types, strict=True) if not wrong]
    if not fitting:
        return [_combined("type", wrong_types, value)]
    for depth in (0, 1):
        constants = [_first(errors, ("const", "enum"), depth) for errors in fitting]
        first = constants[0]
        if first and all(error and error.path == first.path for error in constants):
            return [_combined("enum", constants, first.instance)]
    return min(fitting, key=lambda errors: (bool(_first(errors, ("const",), 1)), len(errors)))


def _first(errors: list[ValidationError], rules: tuple[str, ...], depth: int) -> Any:
    return next((e for e in errors if e.validator in rules and len(e.path) == depth), None)


def _combined(rule: str, errors: list[Any], value: Any) -> ValidationError:
    allowed: list[Any] = []
    for error in errors:
        is_list = error.validator != "const" and isinstance(error.validator_value, list)
        allowed += error.validator_value if is_list else [error.validator_value]
    path = errors[0].path
    return ValidationError("", validator=rule, validator_value=allowed, instance=value, path=path)


def _unevaluated(kind: type, rule: str) -> _Keyword:
    def check(validator: Any, schema: Schema, value: Any, node: Node) -> _Errors:
        if isinstance(value, kind):
            others = Node({keyword: item for keyword, item in node.items() if keyword != rule})
            evaluated = set(_evaluated(validator, value, others))
            for part in _parts(value):
                if part not in evaluated:
                    yield from _descend(validator, value[part], schema, part, rule)  # type: ignore[index]

    return check


def _parts(value: Any) -> Iterable[Any]:
    return value if isinstance(value, dict) else range(len(value))


def _evaluated(validator: Any, value: Any, node: Schema) -> Iterator[str | int]:
    """Yield the properties or indexes that a subschema covers (JSON Schema Core §11)."""
    if isinstance(node, bool):
        return
    is_object = isinstance(value, dict)
    rest = (
        ("additionalProperties", "unevaluatedProperties")
        if is_object
        else ("items", "unevaluatedItems")
    )
    if any(keyword in node for keyword in rest):
        yield from _parts(value)
        return
    if is_object:
        yield from (name for name in value if declared_schemas(node, name, _limit.get()))
    else:
        yield from range(len(node.get("prefixItems", ())))
        if "contains" in node:
            yield from (
                i for i in _parts(value) if _is_valid(validator, value[i], node["contains"])
            )
    applied = list(node.get("allOf", ()))
    alternatives = (*node.get("anyOf", ()), *node.get("oneOf", ()))
    applied += [schema for schema in alternatives if _is_valid(validator, value, schema)]
    if "if" in node:
        branch = ("if", "then") if _is_valid(validator, value, node["if"]) else ("else",)
        applied += [node[keyword] for keyword in branch if keyword in node]
    if is_object:
        applied += [
            each for name, each in node.get("dependentSchemas", {}).items() if name in value
        ]
    for schema in applied:
        _limit.get().tick()
        yield from _evaluated(validator, value, schema)


def _type(validator: Any, types: str | list[str], value: Any, _: Node) -> _Errors:
    # The library would format the whole value, once for each alternative of a union.
    names = [types] if isinstance(types, str) else types
    if not any(validator.is_type(value, name) for name in names):
        yield ValidationError("")


def _bounded(keyword: _Keyword) -> _Keyword:
    def check(
        validator: Any, rule: Any, value: Any, node: Node
    ) -> Iterable[ValidationError] | None:
        _limit.get().tick()
        return None if value is UNCHECKED else keyword(validator, rule, value, node)

    return check


_KEYWORDS: Final[dict[str, _Keyword]] = {
    **jsonschema.Draft202012Validator.VALIDATORS,
    "additionalProperties": _additional_properties,
    "anyOf": _any_of,
    "oneOf": _one_of,
    "pattern": _pattern,
    "patternProperties": _pattern_properties,
    "properties": _properties,
    "propertyNames": _property_names,
    "required": _required,
    "type": _type,
    "unevaluatedItems": _unevaluated(list, "unevaluatedItems"),
    "unevaluatedProperties": _unevaluated(dict, "unevaluatedProperties"),
    "uniqueItems": _unique_items,
}
_VALIDATOR: Final = jsonschema.validators.extend(  # type: ignore[no-untyped-call]
    jsonschema.Draft202012Validator, {name: _bounded(each) for name, each in _KEYWORDS.items()}
)(True)
