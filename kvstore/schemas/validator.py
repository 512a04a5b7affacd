"""Validation of single values, and of a whole prefix, against one policy."""

import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import reduce
from itertools import chain
from typing import Any, Final

from jsonschema import ValidationError

from kvstore.documents.hints import NO_HINT, Hint
from kvstore.documents.layers import NOT_AN_OBJECT, UNCHECKED, Tree, typed_value
from kvstore.documents.schema_shape import Shape, type_name
from kvstore.documents.type_markers import is_marker
from kvstore.documents.values import (
    DEPTH_MAX,
    ParseError,
    parse_document,
    parse_scalar,
    without_newline,
)
from kvstore.schemas.keywords import find_errors
from kvstore.schemas.messages import describe, pointer, printable
from kvstore.schemas.review import review_schema
from kvstore.schemas.schema import Schema, compile_schema
from kvstore.schemas.scope import ParsedLayer
from kvstore.schemas.subschemas import Navigator
from kvstore.schemas.time_limit import TimeLimit
from kvstore.types import Policy, Violation, is_secret_value

type FormatCheck = Callable[[bytes, bytes], str]
"""Returns why a key's value is not in a format, or an empty string if it is."""

_SMALL_DOCUMENT_BYTES: Final = 4096
_LINE: Final = re.compile(r", line [0-9]+")


class PolicyValidator:
    """A policy with its compiled schema. It is immutable, so threads can share it.

    Args:
        policy: The policy.
        limit: Limits the time to compile the schema.
        check_format: Checks values if the policy has a format.
        check_schema: Whether to validate the schema itself, which is slow.

    Raises:
        SchemaError: The schema is invalid.
        TimeLimitExceeded: The time is up. Every method can raise this too.
    """

    def __init__(
        self,
        policy: Policy,
        limit: TimeLimit,
        check_format: FormatCheck | None = None,
        *,
        check_schema: bool = False,
    ) -> None:
        self.policy = policy
        self._check_format = check_format
        self._schema: Schema = True
        if policy.schema:
            self._schema = compile_schema(
                policy.schema, limit, check=check_schema, formats=policy.check_formats
            )
        self._shape = Shape([self._schema])

    def is_secret(self, key: bytes) -> bool:  # noqa: ARG002 - it has one policy for all keys
        """Return whether the policy masks values."""
        return self.policy.secret

    def review(self) -> list[str]:
        """Return the warnings about the schema."""
        return review_schema(self._schema) if self.policy.schema else []

    def check_value(
        self, key: bytes, data: bytes, limit: TimeLimit, hint: str = ""
    ) -> list[Violation]:
        """Validate a value against the subschema of its key."""
        if is_marker(key, data):
            return []
        violations = self._format_violations(key, data, limit)
        return violations or self._read(key, data, limit, hint, is_strict=True)[1]

    def read_value(self, key: bytes, data: bytes, limit: TimeLimit, hint: str = "") -> Any:
        """Parse a value for ``check_prefix``. An invalid one only counts as present."""
        value, violations = self._read(key, data, limit, hint)
        return UNCHECKED if violations else value

    def check_prefix(
        self,
        values: Mapping[bytes, Any],
        nested: Sequence[bytes],
        limit: TimeLimit,
        hints: Mapping[bytes, str] = frozendict(),
    ) -> list[Violation]:
        """Check the rules that span keys, by validating the prefix as one object.

        Args:
            values: The result of ``read_value`` for each key.
            nested: The keys and prefixes under other policies, which only count as present.
            limit: Limits the time.
            hints: The hints of the keys that have one.
        """
        return self.check_layers([ParsedLayer(values, nested, hints=hints)], limit)

    def check_layers(self, layers: Sequence[ParsedLayer], limit: TimeLimit) -> list[Violation]:
        """Like ``check_prefix``, for the object that results from merging layers in order."""
        document: Any = {}
        keys: dict[tuple[str | int, ...], bytes] = {}
        violations = []
        for values, nested, is_inherited, hints in layers:
            layer = Tree()
            entries = {**values, **{name.removesuffix(b"/"): UNCHECKED for name in nested}}
            paths = {key: self._path(key, hints.get(key, "")) for key in sorted(entries)}
            for key, names in sorted(paths.items(), key=lambda item: item[1]):
                limit.tick()
                if entries[key] is UNCHECKED and is_marker(key):
                    continue
                # Other programs may share that layer, and read keys that this schema forbids.
                if is_inherited and entries[key] is UNCHECKED and not self._allows(names, limit):
                    continue
                if layer.add(names[:DEPTH_MAX], entries[key]):
                    keys[tuple(names)] = key
                elif not is_inherited:
                    violations.append(Violation(key, "", "type", NOT_AN_OBJECT))
            document = _merged(document, layer.holder[""], limit)
        for error in self._errors(self._schema, document, limit):
            path = tuple(error.absolute_path)
            # The innermost key whose value contains the error.
            depth = max((end for end in range(len(path) + 1) if path[:end] in keys), default=None)
            key = self._key(path) if depth is None else keys[path[:depth]]
            violations.append(self._violation(key, [] if depth is None else path[depth:], error))
        return violations

    def shape_at(self, prefix: bytes) -> Shape:
        """Return the shape of the keys under the policy's prefix, or under a longer one."""
        return reduce(Shape.child, self._path(self._level(prefix)), self._shape)

    def check_document(
        self, prefix: bytes, document: Any, nested: Sequence[bytes], limit: TimeLimit
    ) -> list[Violation]:
        """Like ``check_prefix``, for the merged value of the keys under a prefix."""
        key = self._level(prefix)
        violations = self.check_prefix({key: document}, nested, limit)
        return [each for each in violations if each.key == key]

    def _level(self, prefix: bytes) -> bytes:
        return prefix if prefix == self.policy.prefix else prefix.removesuffix(b"/")

    def _path(self, key: bytes, hint: str = "") -> list[str]:
        rest = key[len(self.policy.prefix) :]
        if not self.policy.prefix.endswith(b"/"):
            rest = rest.removeprefix(b"/")
        decoded = Hint.decode(hint) if hint else NO_HINT
        names = [name.decode(errors="surrogateescape") for name in decoded.names(rest)]
        path = self._shape.path_of(names)
        return self._path(key) if decoded.slashes and self._hides_property(path) else path

    def _hides_property(self, path: Sequence[str]) -> bool:
        """Return whether a name such as ``db/port`` would escape the rules for ``db``."""
        shape = self._shape
        for name in path:
            if (
                "/" in name
                and not shape.declares(name)
                and shape.split(name.split("/")[0].split("."))
            ):
                return True
            shape = shape.child(name)
        return False

    def _allows(self, path: Sequence[str], limit: TimeLimit) -> bool:
        return reduce(Navigator(limit).child, path, self._schema) is not False

    def _key(self, path: Sequence[str | int]) -> bytes:
        prefix = self.policy.prefix
        separator = b"/" if path and prefix and not prefix.endswith(b"/") else b""
        return prefix + separator + "/".join(map(str, path)).encode(errors="backslashreplace")

    def _format_violations(self, key: bytes, data: bytes, limit: TimeLimit) -> list[Violation]:
        if self._check_format is None:
            return []
        if len(data) > _SMALL_DOCUMENT_BYTES:
            limit.reserve(0.1)
        problem = self._check_format(key, data)
        if not problem:
            return []
        if self.policy.secret:
            line = _LINE.search(problem)
            problem = f"invalid {self.policy.format} document{line[0] if line else ''}"
        problem = problem.removeprefix(key.decode(errors="replace")).lstrip(",: ")
        return [Violation(key, "", self.policy.format, printable(problem, 500))]

    def _read(
        self, key: bytes, data: bytes, limit: TimeLimit, hint: str, *, is_strict: bool = False
    ) -> tuple[Any, list[Violation]]:
        """Return the first valid reading of a value, or the violations of the likeliest one.

        If ``is_strict``, a file's null, list or mapping is read only as that. Readers are not
        strict, because versions before 0.6.0 accepted those values as strings.
        """
        if is_marker(key, data):
            return UNCHECKED, []
        path = self._path(key, hint)
        navigator, schema = Navigator(limit), self._schema
        if len(path) > DEPTH_MAX and schema is not True:
            return None, [Violation(key, "", "depth", f"the key has more than {DEPTH_MAX} levels")]
        for name in path:
            parent, schema = schema, navigator.child(schema, name)
            if schema is False:
                return None, [_unknown_key(key, name, navigator.types(parent))]
        types = navigator.types(schema)
        try:
            text = data.decode()
        except UnicodeDecodeError:
            if types is None:
                return UNCHECKED, []
            return None, [Violation(key, "", "encoding", "the value is not UTF-8 text")]
        failures: list[list[Violation]] = []
        readings, kind = _readings(text, types, limit), Hint.decode(hint).kind
        if kind == "string" and not text:
            readings = chain([""], readings)
        elif is_strict and kind in ("null", "json"):
            # A put inherits the hint, which its text need not fit.
            with suppress(ValueError):
                readings = iter([typed_value(text, kind, limit.tick)])
        for value in readings:
            if isinstance(value, ParseError):
                failures.append([Violation(key, "", "syntax", str(value))])
                continue
            errors = self._errors(schema, value, limit)
            if not errors:
                return value, []
            failures.append([self._violation(key, e.absolute_path, e) for e in errors])
        return None, failures[0]

    def _errors(self, schema: Schema, value: Any, limit: TimeLimit) -> list[ValidationError]:
        try:
            return find_errors(schema, value, limit)
        except RecursionError:
            return [ValidationError("", validator="depth", instance=value)]
        except OverflowError, ValueError:
            # Only multipleOf calculates, and fails for numbers beyond the range of a float.
            return [ValidationError("", validator="range", instance=value)]

    def _violation(
        self, key: bytes, path: Sequence[str | int], error: ValidationError
    ) -> Violation:
        if self.policy.secret:
            path = [part if self._is_public(part) else "*" for part in path]
        rule = str(error.validator or "false")
        text = error.instance if isinstance(error.instance, str) else ""
        is_secret = is_secret_value(self, key, text.encode(errors="replace"))
        return Violation(key, pointer(path), rule, describe(error, is_secret=is_secret))

    def _is_public(self, part: str | int) -> bool:
        """Return whether a step of a location is an index or a name that the schema contains."""
        spellings = (json.dumps(part), json.dumps(part, ensure_ascii=False))
        return isinstance(part, int) or any(each in self.policy.schema for each in spellings)


def _unknown_key(key: bytes, name: str, parent_types: frozenset[str] | None) -> Violation:
    if parent_types and "object" not in parent_types:
        message = f'the level above "{printable(name)}" is not an object; store it as one value'
        return Violation(key, "", "type", message)
    message = f'the schema does not allow the property "{printable(name)}"'
    return Violation(key, "", "additionalProperties", message)


def _readings(text: str, types: frozenset[str] | None, limit: TimeLimit) -> Iterator[Any]:
    """Yield at least one way to read a value, the likeliest first, or a ``ParseError``."""
    plain, scalar = without_newline(text), parse_scalar(text)
    if types is None or types & {"object", "array"}:
        is_container_only = types is not None and types <= {"object", "array", "null"}
        try:
            document = parse_document(text, limit.tick)
        except ParseError as error:
            if is_container_only or (types is not None and text.lstrip().startswith(("{", "["))):
                yield error
        else:
            if is_container_only or isinstance(document, dict | list):
                yield document
        if is_container_only:
            return
    if not isinstance(scalar, str) and (types is None or type_name(scalar) in types):
        yield scalar
        if types is None or "string" not in types:
            return
    if not plain and types is not None and "null" in types:
        yield None
    yield plain


def _merged(base: Any, override: Any, limit: TimeLimit) -> Any:
    """Merge objects whose names the schema has already spelled, and replace any other value."""
    limit.tick()
    if not isinstance(base, dict) or not isinstance(override, dict):
        # An unchecked value may be an object that has the remaining properties.
        return base if base is UNCHECKED and isinstance(override, dict) else override
    return base | {name: _merged(base.get(name), value, limit) for name, value in override.items()}
