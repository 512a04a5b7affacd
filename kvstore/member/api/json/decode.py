"""The reference JSON decoder, which accepts exactly what protojson accepts in etcd 3.7.

It accepts both spellings of a field name, integers as numbers, strings or integral floats, every
form of base64, and enums by name or number. It ignores unknown fields, unknown enum names, null
fields and anything after the first value; an empty body is an empty message. It rejects everything
else, including duplicate fields and two members of one oneof.
"""

import json
import re
from contextlib import suppress
from functools import cache
from typing import Any, Final, cast

from msgspec import Struct

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.api.json import base64
from kvstore.types.schema import Field, FieldKind, fields_of, json_name
from kvstore.util.time_slicing import Budget, Sliced

VALUES_MAX: Final = 50_000
"""Maximum JSON values per body. At a few bytes each, unlimited values could stall the event
loop.
"""

DEPTH_MAX: Final = 400
"""Maximum nesting depth. A transaction of 128 nested operations needs 384."""

_SYNTAX_DEPTH_MAX: Final = 10_000
"""Go's nesting limit, which also covers unknown fields. Only the stack limits Python's parser."""

_RANGES: Final = {
    FieldKind.INT64: (-(1 << 63), (1 << 63) - 1),
    FieldKind.UINT64: (0, (1 << 64) - 1),
    FieldKind.UINT32: (0, (1 << 32) - 1),
    FieldKind.ENUM: (-(1 << 31), (1 << 31) - 1),
}

_NUMBER: Final = re.compile(r"(-?)(0|[1-9][0-9]*)(?:\.([0-9]+))?(?:[eE]([+-]?[0-9]{1,4}))?")
_SPACE: Final = re.compile(r"[ \t\n\r]*")
_EXCERPT_MAX: Final = 40
_ABSENT = sentinel("_ABSENT")


class Malformed(KvError):
    """The body is not valid JSON, or does not match the message type."""

    def __init__(self, message: str, kind: str = "") -> None:
        super().__init__(Code.INVALID_ARGUMENT, message, kind=kind)


class _InvalidValue(Exception):
    """An invalid value. Its path is built up as the exception propagates.

    Args:
        reason: The problem, shown before the path.
        value: The invalid value, shown after the path.
    """

    def __init__(self, reason: str, value: str | None = None) -> None:
        super().__init__(reason)
        self.reason = reason
        self.value = value
        self.path = ""

    def __str__(self) -> str:
        if self.value is not None:
            return f"{self.reason} field {self.path}: {self.value}"
        return f"{self.reason} in field {self.path}" if self.path else self.reason


class _Number(str):
    """A JSON number kept as text, so that no precision is lost before its type is known."""

    __slots__ = ()


def _no_constant(name: str) -> Any:
    raise json.JSONDecodeError(f"{name} is not JSON", name, 0)


# Objects become tuples of pairs, which preserves duplicate names. Arrays become lists.
_scan: Final = json.JSONDecoder(
    object_pairs_hook=tuple,
    parse_int=_Number,
    parse_float=_Number,
    parse_constant=_no_constant,
).raw_decode


class _JsonDecodingPlan:
    """The decoding plan for one message type."""

    __slots__ = ("by_name", "message")

    def __init__(self, message: type[Struct]) -> None:
        self.message = message
        self.by_name: dict[str, Field] = {}
        for field in fields_of(message):
            self.by_name[field.name] = field
            self.by_name[json_name(field.name)] = field


_plan: Final = cache(_JsonDecodingPlan)


def decode[R: Struct](message: type[R], body: bytes, values_max: int = VALUES_MAX) -> R:
    """Decode the first JSON value of a body as a message.

    Args:
        message: The message type.
        body: UTF-8 JSON. Anything after the first value is ignored.
        values_max: Maximum number of JSON values.

    Raises:
        Malformed: The body is invalid. The message gives the first error and its location.
    """
    return _decode_tree(message, _parse(body, values_max))


def decode_sliced[R: Struct](
    message: type[R], body: bytes, values_max: int, budget: Budget
) -> Sliced[R]:
    """Like ``decode``, but pause within long lists of messages."""
    tree = _parse(body, values_max)
    # The final pass reports an invalid item, with its path.
    with suppress(_InvalidValue):
        yield from _decode_lists(_plan(message), tree, 0, budget)
    return _decode_tree(message, tree)


def _decode_lists(plan: _JsonDecodingPlan, pairs: Any, depth: int, budget: Budget) -> Sliced[None]:
    """Replace the items of a tree's outermost lists with their messages."""
    for name, value in pairs if type(pairs) is tuple else ():
        field = plan.by_name.get(name)
        if field is None or field.message is None:
            continue
        if field.repeated is None:
            yield from _decode_lists(_plan(field.message), value, depth + 1, budget)
        elif type(value) is list:
            for position, item in enumerate(value):
                value[position] = _message(_plan(field.message), item, depth + 2)
                if budget.spent():
                    yield


def _parse(body: bytes, values_max: int) -> Any:
    if exceeds(body, values_max):
        message = f"kvstore: more than {values_max} JSON values in one request"
        raise Malformed(message, ErrorKind.TOO_MANY_VALUES.label)
    # Invalid UTF-8 becomes a lone surrogate, which valid text never contains. That is an error
    # inside the first value and ignored after it.
    text = body.decode("utf-8", "surrogateescape")
    start = _SPACE.match(text).end()  # type: ignore[union-attr]  # the pattern always matches
    if start == len(text):
        return ()
    try:
        tree, end = _scan(text, start)
    except json.JSONDecodeError as error:
        raise Malformed(f"invalid JSON: {error}") from None
    except RecursionError:
        raise Malformed("exceeded max depth") from None
    if end > 2 * _SYNTAX_DEPTH_MAX and _is_too_deep(tree):
        raise Malformed("exceeded max depth")
    if not text.isascii():
        _check_unicode(text[start:end])
    return tree


def _decode_tree[R: Struct](message: type[R], tree: Any) -> R:
    try:
        return cast(R, _message(_plan(message), tree, 0))
    except _InvalidValue as error:
        raise Malformed(f"proto: {error}") from None


def exceeds(body: bytes, values_max: int) -> bool:
    """Return whether a body has too many values. Base64 contains none of the counted bytes."""
    if len(body) <= values_max:
        return False
    return body.count(b",") + body.count(b"{") + body.count(b"[") > values_max


def _is_too_deep(tree: Any) -> bool:
    level = [tree] if type(tree) in (list, tuple) else []
    for _ in range(_SYNTAX_DEPTH_MAX):
        level = [
            child
            for node in level
            for child in (node if type(node) is list else (value for _, value in node))
            if type(child) in (list, tuple)
        ]
        if not level:
            return False
    return True


def _check_unicode(text: str) -> None:
    try:
        text.encode()
    except UnicodeEncodeError:
        raise Malformed("proto: invalid UTF-8 in string") from None


def _message(plan: _JsonDecodingPlan, pairs: Any, depth: int) -> Struct:
    if type(pairs) is not tuple:
        if isinstance(pairs, Struct):
            return pairs
        raise _InvalidValue(f"unexpected token {_excerpt(pairs)}")
    if depth > DEPTH_MAX:
        raise _InvalidValue("exceeded max depth")
    values: dict[str, Any] = {}
    seen: set[str] = set()
    oneof: str | None = None
    for name, value in pairs:
        field = plan.by_name.get(name)
        if field is None:
            continue
        if field.name in seen:
            raise _InvalidValue(f'duplicate field "{name}"')
        seen.add(field.name)
        if value is None:
            continue
        if field.oneof is not None:
            if oneof is not None:
                raise _InvalidValue(f'error parsing "{name}", oneof {field.oneof} is already set')
            oneof = name
        try:
            decoded = _field(field, value, depth)
        except _InvalidValue as error:
            separator = "." if error.path and not error.path.startswith("[") else ""
            error.path = name + separator + error.path
            raise
        if decoded is not _ABSENT:
            values[field.name] = decoded
    return plan.message(**values)


def _field(field: Field, value: Any, depth: int) -> Any:
    if field.repeated is None:
        if field.message is not None:
            return _message(_plan(field.message), value, depth + 1)
        return _scalar(field, value)
    if type(value) is not list:
        raise _InvalidValue(f"unexpected token {_excerpt(value)}")
    items: list[Any] = []
    for position, item in enumerate(value):
        try:
            if field.message is not None:
                items.append(_message(_plan(field.message), item, depth + 2))
                continue
            decoded = _scalar(field, item)
        except _InvalidValue as error:
            error.path = f"[{position}].{error.path}" if error.path else f"[{position}]"
            raise
        if decoded is not _ABSENT:
            items.append(decoded)
    return field.repeated(items)


def _scalar(field: Field, value: Any) -> Any:
    kind = field.kind
    if kind is FieldKind.BYTES:
        if type(value) is str:
            try:
                return base64.decode(value)
            except ValueError:
                pass
    elif kind is FieldKind.STRING:
        if type(value) is str:
            _check_unicode(value)
            return value
    elif kind is FieldKind.BOOL:
        if type(value) is bool:
            return value
    elif kind is FieldKind.ENUM:
        return _enum(field, value)
    elif (number := _integer(value, kind)) is not None:
        return number
    raise _InvalidValue(f"invalid value for {kind.value}", _excerpt(value))


def _enum(field: Field, value: Any) -> Any:
    assert field.enum_type is not None
    if type(value) is str:
        known = field.enum_type.__members__.get(value)
        return _ABSENT if known is None else known
    number = _integer(value, FieldKind.ENUM) if type(value) is _Number else None
    if number is None:
        raise _InvalidValue("invalid value for enum", _excerpt(value))
    try:
        return field.enum_type(number)
    except ValueError:
        # proto3 enums are open: keep an unknown number, and validate it where it is used.
        return number


def _integer(value: Any, kind: FieldKind) -> int | None:
    """Parse an in-range integer from a number or a numeric string, or return None."""
    if not isinstance(value, str):
        return None
    match = _NUMBER.fullmatch(value)
    if match is None:
        return None
    sign, whole, fraction, exponent = match.groups()
    # "1e3", "1.0" and "1200e-2" are all integers, so apply the exponent first. Anything too long
    # for 64 bits is rejected before doing arithmetic.
    digits, shift = whole + (fraction or "").rstrip("0"), int(exponent or 0)
    shift -= len(digits) - len(whole)
    digits = digits.lstrip("0") or "0"
    if digits == "0":
        return 0
    if shift < 0:
        if len(digits) <= -shift or digits[shift:].strip("0"):
            return None
        digits, shift = digits[:shift], 0
    if len(digits) + shift > 20:
        return None
    number = int(sign + digits) * 10**shift
    low, high = _RANGES[kind]
    return number if low <= number <= high else None


def _excerpt(value: Any) -> str:
    if type(value) is tuple:
        return "{"
    if type(value) is list:
        return "["
    if value is None or type(value) is bool:
        return json.dumps(value)
    text = str(value) if type(value) is _Number else json.dumps(value)
    return text if len(text) <= _EXCERPT_MAX else text[:_EXCERPT_MAX] + "…"
