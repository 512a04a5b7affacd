"""The evaluation of JSON Schema keywords, in bounded time and without repeating work.

The jsonschema library's own evaluation uses ``re``, which cannot be interrupted, and visits a value
once for each path through the schema, which takes exponential time for a recursive union.
"""

import operator
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

import jsonschema
from jsonschema import ValidationError

from kvstore.documents.layers import UNCHECKED
from kvstore.schemas.formats import FORMATS
from kvstore.schemas.schema import Node, Schema
from kvstore.schemas.time_limit import TimeLimit, TimeLimitExceeded

ERRORS_MAX: Final = 100
"""The maximum number of errors collected for a value, or for one alternative of a union."""

_UNCACHED_STEPS_MAX: Final = 8
"""A result that took at most this many steps is recomputed, which keeps the cache small."""

_SIZED: Final = (("Items", list), ("Length", str), ("Properties", dict))
_BOUNDS: Final = ("minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum")
_LIBRARY: Final = jsonschema.Draft202012Validator(True)


class _Error(NamedTuple):
    """A violated keyword. It is immutable, so that cached results can be shared."""

    keyword: str | None
    rule: Any
    value: Any
    path: tuple[str | int, ...] = ()
    message: str = ""


type _Errors = Iterator[_Error]
type _Keyword = Callable[["_Pass", Any, Any, Node], _Errors]


class _Pass:
    """One traversal of a value, which evaluates each subschema at most once for each part of it.

    Attributes:
        limit: Limits the time.
        probe: The pass that stops at the first error, to decide whether a subschema matches.
    """

    def __init__(self, limit: TimeLimit, errors_max: int) -> None:
        self.limit = limit
        self.probe: _Pass = self if errors_max == 1 else _Pass(limit, 1)
        self._errors_max = errors_max
        # The schema and the value outlive the pass, so the IDs of their parts are not reused.
        self._cache: dict[tuple[int, int], Sequence[_Error]] = {}
        self._steps = 0

    def errors(self, schema: Schema, value: Any, keyword: str | None = None) -> Sequence[_Error]:
        """Return a value's first distinct errors. A false schema is reported as ``keyword``."""
        self.limit.tick()
        self._steps += 1
        if schema is False:
            return [_Error(keyword, None, value)]
        if schema is True or value is UNCHECKED:
            return ()
        key = id(schema), id(value)
        cached = self._cache.get(key)
        if cached is not None:
            return cached
        began = self._steps
        distinct: dict[Hashable, _Error] = {}
        for name, rule in schema.items():
            if name in KEYWORDS and len(distinct) < self._errors_max:
                for error in KEYWORDS[name](self, rule, value, schema):
                    distinct[error.keyword, id(error.rule), error.path, error.message] = error
                    if len(distinct) == self._errors_max:
                        break
        errors = tuple(distinct.values())
        if self._steps - began > _UNCACHED_STEPS_MAX:
            self._cache[key] = errors
        return errors


def find_errors(schema: Schema, value: Any, limit: TimeLimit) -> list[ValidationError]:
    """Validate a value, and return its first errors.

    Raises:
        TimeLimitExceeded: The time is up.
    """
    return [
        ValidationError(
            error.message,
            validator=error.keyword,  # type: ignore[arg-type]
            validator_value=error.rule,
            instance=error.value,
            path=error.path,
        )
        for error in _Pass(limit, ERRORS_MAX).errors(schema, value)
    ]


def matches(pattern: Any, text: str, limit: TimeLimit) -> bool:
    """Search for a compiled pattern without holding the GIL."""
    limit.tick()
    try:
        timeout = max(limit.remaining_seconds, 0.001)
        return pattern.search(text, timeout=timeout, concurrent=True) is not None
    except TimeoutError, MemoryError:
        raise TimeLimitExceeded from None


def declared_schemas(node: Node, name: str, limit: TimeLimit) -> list[Schema]:
    """Return the subschemas that ``properties`` and ``patternProperties`` give a property."""
    limit.tick()
    patterns = node.get("patternProperties", {})
    schemas = [schema for pattern, schema in patterns.items() if matches(pattern, name, limit)]
    if name in node.get("properties", ()):
        schemas.append(node["properties"][name])
    return schemas


def _under(part: str | int, errors: Sequence[_Error]) -> Sequence[_Error]:
    """Return the errors of a property or an item, with paths that start at its parent."""
    return errors and [error._replace(path=(part, *error.path)) for error in errors]


# --- Any value ------------------------------------------------------------------------------------


def _type(_: _Pass, types: str | list[str], value: Any, __: Node) -> _Errors:
    names = [types] if isinstance(types, str) else types
    if not any(_LIBRARY.is_type(value, name) for name in names):
        yield _Error("type", types, value)


def _const(run: _Pass, constant: Any, value: Any, _: Node) -> _Errors:
    if not _is_among(value, [constant], run.limit):
        yield _Error("const", constant, value)


def _enum(run: _Pass, choices: list[Any], value: Any, _: Node) -> _Errors:
    if not _is_among(value, choices, run.limit):
        yield _Error("enum", choices, value)


def _is_among(value: Any, choices: list[Any], limit: TimeLimit) -> bool:
    return any(
        each == value and _hashable(each, limit) == _hashable(value, limit) for each in choices
    )


def _hashable(value: Any, limit: TimeLimit) -> Hashable:
    """Return a key that is equal for equal JSON values: 1 equals 1.0, but not true."""
    limit.tick()
    if isinstance(value, dict):
        return frozenset((name, _hashable(item, limit)) for name, item in value.items())
    if isinstance(value, list):
        return tuple([_hashable(item, limit) for item in value])
    if isinstance(value, str):
        return value
    # Numbers are hashed as text, because their own hashes can be made to collide.
    is_whole = isinstance(value, float) and value.is_integer()
    return repr(int(value) if is_whole else value).encode()


def _pattern(run: _Pass, pattern: Any, value: Any, _: Node) -> _Errors:
    if isinstance(value, str) and not matches(pattern, value, run.limit):
        yield _Error("pattern", pattern, value)


def _format(_: _Pass, name: Any, value: Any, __: Node) -> _Errors:
    is_valid = FORMATS.get(str(name))
    if is_valid is not None and isinstance(value, str) and not is_valid(value):
        yield _Error("format", name, value)


def _size(keyword: str, kind: type[Any]) -> _Keyword:
    violates = operator.lt if keyword.startswith("min") else operator.gt

    def check(_: _Pass, bound: int, value: Any, __: Node) -> _Errors:
        if isinstance(value, kind) and violates(len(value), bound):
            yield _Error(keyword, bound, value)

    return check


def _from_library(keyword: str) -> _Keyword:
    """Wrap a keyword that has no subschema, and whose message quotes no object or array."""
    function: Any = _LIBRARY.VALIDATORS[keyword]

    def check(_: _Pass, rule: Any, value: Any, node: Node) -> _Errors:
        for error in function(_LIBRARY, rule, value, node):
            yield _Error(keyword, rule, value, (), error.message)

    return check


# --- Objects --------------------------------------------------------------------------------------


def _properties(run: _Pass, schemas: dict[str, Schema], value: Any, _: Node) -> _Errors:
    for name, schema in schemas.items() if isinstance(value, dict) else ():
        if name in value:
            yield from _under(name, run.errors(schema, value[name], "properties"))


def _pattern_properties(run: _Pass, schemas: dict[Any, Schema], value: Any, _: Node) -> _Errors:
    for name in value if isinstance(value, dict) else ():
        for pattern, schema in schemas.items():
            if matches(pattern, name, run.limit):
                yield from _under(name, run.errors(schema, value[name], "patternProperties"))


def _additional_properties(run: _Pass, schema: Schema, value: Any, node: Node) -> _Errors:
    for name in value if isinstance(value, dict) and schema is not True else ():
        if value[name] is not UNCHECKED and not declared_schemas(node, name, run.limit):
            yield from _under(name, run.errors(schema, value[name], "additionalProperties"))


def _property_names(run: _Pass, schema: Schema, value: Any, _: Node) -> _Errors:
    for name in value if isinstance(value, dict) else ():
        if run.probe.errors(schema, name):
            yield _Error("propertyNames", schema, value, (name,))


def _required(_: _Pass, names: list[str], value: Any, __: Node) -> _Errors:
    for name in names if isinstance(value, dict) else ():
        if name not in value:
            yield _Error("required", None, value, (name,))


def _dependent_schemas(run: _Pass, schemas: dict[str, Schema], value: Any, _: Node) -> _Errors:
    for name, schema in schemas.items() if isinstance(value, dict) else ():
        if name in value:
            yield from run.errors(schema, value)


# --- Arrays ---------------------------------------------------------------------------------------


def _prefix_items(run: _Pass, schemas: list[Schema], value: Any, _: Node) -> _Errors:
    for index, schema in enumerate(schemas[: len(value)]) if isinstance(value, list) else ():
        yield from _under(index, run.errors(schema, value[index]))


def _items(run: _Pass, schema: Schema, value: Any, node: Node) -> _Errors:
    rest = range(len(node.get("prefixItems", ())), len(value) if isinstance(value, list) else 0)
    if schema is False and rest:
        yield _Error("items", schema, value)
        return
    for index in rest:
        yield from _under(index, run.errors(schema, value[index]))


def _contains(run: _Pass, schema: Schema, value: Any, node: Node) -> _Errors:
    if not isinstance(value, list):
        return
    count = sum(not run.probe.errors(schema, item) for item in value)
    if count > node.get("maxContains", count):
        yield _Error("maxContains", node["maxContains"], value)
    elif count < (minimum := node.get("minContains", 1)):
        yield _Error("minContains" if count else "contains", minimum, value)


def _unique_items(run: _Pass, is_required: bool, value: Any, _: Node) -> _Errors:
    if is_required and isinstance(value, list):
        distinct = {_hashable(item, run.limit) for item in value}
        if len(distinct) < len(value):
            yield _Error("uniqueItems", is_required, value)


# --- Combinations ---------------------------------------------------------------------------------


def _all_of(run: _Pass, schemas: list[Schema], value: Any, _: Node) -> _Errors:
    for schema in schemas:
        yield from run.errors(schema, value)


def _not(run: _Pass, schema: Schema, value: Any, _: Node) -> _Errors:
    if not run.probe.errors(schema, value):
        yield _Error("not", schema, value)


def _if(run: _Pass, condition: Schema, value: Any, node: Node) -> _Errors:
    branch = "else" if run.probe.errors(condition, value) else "then"
    yield from run.errors(node.get(branch, True), value)


def _union(keyword: str) -> _Keyword:
    def check(run: _Pass, schemas: list[Schema], value: Any, _: Node) -> _Errors:
        matched = 0
        for schema in schemas:
            matched += not run.probe.errors(schema, value)
            if matched and keyword == "anyOf":
                return
        if not matched and run is not run.probe:
            yield from _closest([run.errors(each, value) for each in schemas], value, run.limit)
        elif matched != 1:
            yield _Error(keyword, schemas, value)

    return check


def _closest(failures: list[Sequence[_Error]], value: Any, limit: TimeLimit) -> Sequence[_Error]:
    """Return the errors of the alternative that the author most likely meant.

    That is one of the right type whose discriminator matches. If the alternatives differ only in
    their type or their constant, the result is one error that lists them.
    """
    wrong_types = [_first(errors, ("type",), 0) for errors in failures]
    fitting = [errors for errors, wrong in zip(failures, wrong_types, strict=True) if not wrong]
    if not fitting:
        return [_combined("type", wrong_types, value, limit)]
    for depth in (0, 1):
        constants = [_first(errors, ("const", "enum"), depth) for errors in fitting]
        first = constants[0]
        if first and all(error and error.path == first.path for error in constants):
            return [_combined("enum", constants, first.value, limit)]
    return min(fitting, key=lambda errors: (bool(_first(errors, ("const",), 1)), len(errors)))


def _first(errors: Sequence[_Error], keywords: tuple[str, ...], depth: int) -> Any:
    return next((e for e in errors if e.keyword in keywords and len(e.path) == depth), None)


def _combined(keyword: str, errors: list[_Error], value: Any, limit: TimeLimit) -> _Error:
    allowed: dict[Hashable, Any] = {}
    for error in errors:
        is_list = error.keyword != "const" and isinstance(error.rule, list)
        for each in error.rule if is_list else [error.rule]:
            allowed.setdefault(_hashable(each, limit), each)
    return _Error(keyword, list(allowed.values()), value, errors[0].path)


def _unevaluated(keyword: str, kind: type[Any]) -> _Keyword:
    def check(run: _Pass, schema: Schema, value: Any, node: Node) -> _Errors:
        if isinstance(value, kind):
            others = Node({name: rule for name, rule in node.items() if name != keyword})
            evaluated = set(_evaluated(run.probe, value, others, set()))
            for part in _parts(value):
                if part not in evaluated:
                    yield from _under(part, run.errors(schema, value[part], keyword))

    return check


def _parts(value: Any) -> Iterable[Any]:
    return value if isinstance(value, dict) else range(len(value))


def _evaluated(probe: _Pass, value: Any, node: Schema, seen: set[int]) -> Iterator[str | int]:
    """Yield the properties or indexes that a subschema covers (JSON Schema Core §11)."""
    probe.limit.tick()
    if isinstance(node, bool) or id(node) in seen:
        return
    seen.add(id(node))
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
        yield from (name for name in value if declared_schemas(node, name, probe.limit))
    else:
        yield from range(len(node.get("prefixItems", ())))
        if "contains" in node:
            yield from (i for i in _parts(value) if not probe.errors(node["contains"], value[i]))
    applied = list(node.get("allOf", ()))
    alternatives = (*node.get("anyOf", ()), *node.get("oneOf", ()))
    applied += [schema for schema in alternatives if not probe.errors(schema, value)]
    if "if" in node:
        branch = ("else",) if probe.errors(node["if"], value) else ("if", "then")
        applied += [node[keyword] for keyword in branch if keyword in node]
    if is_object:
        applied += [
            each for name, each in node.get("dependentSchemas", {}).items() if name in value
        ]
    for schema in applied:
        yield from _evaluated(probe, value, schema, seen)


KEYWORDS: Final[dict[str, _Keyword]] = {
    "additionalProperties": _additional_properties,
    "allOf": _all_of,
    "anyOf": _union("anyOf"),
    "const": _const,
    "contains": _contains,
    "dependentSchemas": _dependent_schemas,
    "enum": _enum,
    "format": _format,
    "if": _if,
    "items": _items,
    "not": _not,
    "oneOf": _union("oneOf"),
    "pattern": _pattern,
    "patternProperties": _pattern_properties,
    "prefixItems": _prefix_items,
    "properties": _properties,
    "propertyNames": _property_names,
    "required": _required,
    "type": _type,
    "unevaluatedItems": _unevaluated("unevaluatedItems", list),
    "unevaluatedProperties": _unevaluated("unevaluatedProperties", dict),
    "uniqueItems": _unique_items,
    **{name: _size(name, kind) for part, kind in _SIZED for name in (f"min{part}", f"max{part}")},
    **{name: _from_library(name) for name in (*_BOUNDS, "multipleOf", "dependentRequired")},
}
