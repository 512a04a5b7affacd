"""The protobuf decoder, driven by plans built from each record's fields.

```
message := field*
field   := tag value          tag: varint, field number << 3 | wire type
value   := varint             wire type 0: integers, booleans, enums
         | 8 bytes            1: none of ours
         | length bytes       2: bytes, strings, messages, packed enums; length: a varint
         | field* end-group   3: groups (skipped); 4 ends a group
         | 4 bytes            5: none of ours
varint  := up to ten bytes of seven bits, the lowest first, all but the last with the high bit set
```

It follows the specification: the last occurrence of a field wins, except that messages merge and
lists grow. Unknown fields and fields with the wrong wire type are skipped. Unknown enum numbers are
kept.

We avoid protobuf's own classes because they would have to be converted to records field by field,
and because work and depth must be bounded as they are for JSON (docs/internals/decisions, 4). The
tests compare every message with protobuf.

``_codec.c``, if built, handles the common cases. Everything else is decoded here, and only this
module reports errors.
"""

from functools import cache
from typing import Any, Final, NoReturn

from msgspec import Struct

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.api.grpc.c_codec import codec
from kvstore.member.api.limits import ApiLimits
from kvstore.types.schema import Field, FieldKind, fields_of, with_nested

FIELDS_MAX: Final = ApiLimits().fields_max
"""Maximum fields per message. At two bytes each, unlimited fields could stall the event loop."""
FLAT_FIELDS_MAX: Final = 512
"""The limit for a message without lists, which leaves ample room for unknown fields."""

DEPTH_MAX: Final = 400
"""Maximum message nesting, as for JSON. It is far above the limit for transactions."""

_BAD_BYTES: Final = "proto: cannot parse invalid wire-format data"
_BAD_TEXT: Final = "string field contains invalid UTF-8"

_MASK_64: Final = (1 << 64) - 1
_SIGN_64: Final = 1 << 63
_MASK_32: Final = (1 << 32) - 1
_SIGN_32: Final = 1 << 31
_LENGTH_MAX: Final = (1 << 31) - 1

_VARINT, _FIXED_64, _LENGTH, _GROUP, _END_GROUP, _FIXED_32 = range(6)

# Field actions: varints first, then length-delimited types.
_INT64, _BOOL, _INT32, _UINT64, _UINT32, _BYTES, _STRING, _MESSAGE, _PACKED = range(9)

_ACTIONS: Final = {
    FieldKind.BYTES: _BYTES,
    FieldKind.INT64: _INT64,
    FieldKind.BOOL: _BOOL,
    FieldKind.MESSAGE: _MESSAGE,
    FieldKind.STRING: _STRING,
    FieldKind.ENUM: _INT32,
    FieldKind.UINT64: _UINT64,
    FieldKind.UINT32: _UINT32,
}
_LENGTH_DELIMITED: Final = (FieldKind.BYTES, FieldKind.MESSAGE, FieldKind.STRING)
_TOO_DEEP: Final = f"{_BAD_BYTES} (nested too deep: server limit exceeded)"


class BadMessage(KvError):
    """A malformed or oversized message. The code is INTERNAL, as in other gRPC servers."""

    def __init__(self, reason: str = _BAD_BYTES, kind: str = "") -> None:
        super().__init__(Code.INTERNAL, f"grpc: error unmarshalling request: {reason}", kind=kind)
        self.reason = reason

    def on_stream(self) -> KvError:
        """Return the error that gRPC servers report for such a message on a stream."""
        message = f"grpc: failed to unmarshal the received message: {self.reason}"
        return KvError(Code.INTERNAL, message, kind=self.kind)


class _Slot:
    """The field that a tag refers to, and how to decode it."""

    __slots__ = ("action", "index", "is_plain", "item_action", "message", "others", "repeated")

    def __init__(self, index: int, field: Field, others: tuple[int, ...]) -> None:
        self.index = index
        self.action = self.item_action = _ACTIONS[field.kind]
        self.repeated = field.repeated is not None
        self.message = field.message
        self.others = others
        """The other members of the field's oneof, which are cleared when it is set."""
        self.is_plain = not self.repeated and not others


class _DecodingPlan:
    """The decoding plan for one message type."""

    __slots__ = ("defaults", "has_lists", "lists", "record", "slots")

    def __init__(self, record: type[Struct]) -> None:
        fields = fields_of(record)
        empty = record()
        self.record = record
        self.slots: dict[int, _Slot] = {}
        self.defaults: list[Any] = [getattr(empty, field.name) for field in fields]
        self.lists: list[tuple[int, type[list[Any]] | type[tuple[Any, ...]]]] = []
        for index, field in enumerate(fields):
            others: tuple[int, ...] = ()
            if field.oneof is not None:
                others = tuple(
                    other
                    for other, sibling in enumerate(fields)
                    if sibling.oneof == field.oneof and sibling is not field
                )
            wire = _LENGTH if field.kind in _LENGTH_DELIMITED else _VARINT
            number = field.number << 3
            self.slots[number | wire] = _Slot(index, field, others)
            if field.repeated is not None:
                self.defaults[index] = None
                self.lists.append((index, field.repeated))
                if wire == _VARINT:
                    packed = self.slots[number | _LENGTH] = _Slot(index, field, others)
                    packed.action = _PACKED
        self.has_lists = any(
            field.repeated for message in with_nested([record]) for field in fields_of(message)
        )
        """Whether this message or a nested one has a repeated field."""


_plan: Final = cache(_DecodingPlan)


class _Work:
    """The remaining field budget."""

    __slots__ = ("fields_left",)

    def __init__(self, fields_max: int) -> None:
        self.fields_left = fields_max


def decode[R: Struct](record: type[R], data: bytes, fields_max: int = FIELDS_MAX) -> R:
    """Decode a message.

    Args:
        record: The message type.
        data: The encoded message.
        fields_max: Maximum number of fields, counting nested fields and list items. A message
            without lists is also limited to ``FLAT_FIELDS_MAX``.

    Raises:
        BadMessage: The message is malformed, has too many fields or is nested too deeply.
    """
    plan = _plan(record)
    if not plan.has_lists:
        fields_max = min(fields_max, FLAT_FIELDS_MAX)
    if codec:
        decoded: R | None = codec.decode(record, data, fields_max)
        if decoded is not None:
            return decoded
    values = plan.defaults.copy()
    work = _Work(fields_max)
    try:
        _read(plan, values, data, 0, len(data), work, 0)
    except IndexError:
        raise BadMessage from None
    except UnicodeDecodeError:
        raise BadMessage(_BAD_TEXT) from None
    message: R = _record(plan, values)
    return message


def _record(plan: _DecodingPlan, values: list[Any]) -> Any:
    for index, kind in plan.lists:
        items = values[index]
        if items is None:
            values[index] = kind()
        elif kind is tuple:
            values[index] = tuple(items)
    return plan.record(*values)


def _read(
    plan: _DecodingPlan, values: list[Any], data: bytes, at: int, end: int, work: _Work, depth: int
) -> None:
    """Read the fields of a message, from ``at`` to ``end``, into ``values``.

    This is a single loop because a function call per field would double the cost.
    """
    slots = plan.slots
    left = work.fields_left
    while at < end:
        tag = data[at]
        at += 1
        if tag > 127:
            tag, at = _read_varint(data, at - 1, 5)
        if not left:
            _raise_limit_error("too many fields")
        left -= 1
        slot = slots.get(tag)
        if slot is None:
            work.fields_left = left
            at = _skip(data, at, tag, work, depth)
            left = work.fields_left
            continue
        action = slot.action
        number = data[at]
        at += 1
        if number > 127:
            number, at = _read_varint(data, at - 1, 5 if action >= _BYTES else 10)
        value: Any
        if action >= _BYTES:
            start = at
            at += number
            if at > end:
                raise BadMessage
            if action == _BYTES:
                value = data[start:at]
            elif action == _STRING:
                value = data[start:at].decode()
            elif action == _MESSAGE:
                work.fields_left = left
                value = _nested(slot, values, data, start, at, work, depth + 1)
                left = work.fields_left
            else:
                work.fields_left = left
                _unpack(slot, values, data, start, at, work)
                left = work.fields_left
                continue
        elif action == _INT64:
            value = number if number < _SIGN_64 else number - _MASK_64 - 1
        else:
            value = _number(action, number)
        if slot.is_plain:
            values[slot.index] = value
        else:
            _put(slot, values, value)
    if at != end:
        raise BadMessage
    work.fields_left = left


def _number(action: int, number: int) -> int:
    """Convert a varint to a field's type."""
    if action == _INT64:
        return number if number < _SIGN_64 else number - _MASK_64 - 1
    if action == _BOOL:
        return number != 0
    if action == _INT32:
        return _int32(number)
    return number if action == _UINT64 else number & _MASK_32


def _put(slot: _Slot, values: list[Any], value: Any) -> None:
    """Append to a list, or set a oneof member and clear the others."""
    if not slot.repeated:
        for other in slot.others:
            values[other] = None
        values[slot.index] = value
        return
    items = values[slot.index]
    if items is None:
        values[slot.index] = [value]
    else:
        items.append(value)


def _nested(
    slot: _Slot, values: list[Any], data: bytes, at: int, end: int, work: _Work, depth: int
) -> Any:
    """Decode a nested message and merge it with any earlier occurrence."""
    if depth > DEPTH_MAX:
        raise BadMessage(_TOO_DEEP)
    assert slot.message is not None
    plan = _plan(slot.message)
    before = None if slot.repeated else values[slot.index]
    if before is None:
        inner = plan.defaults.copy()
    else:
        inner = [getattr(before, name) for name in plan.record.__struct_fields__]
        for index, _ in plan.lists:
            # Each merge copies the list, so charge its length to the field budget.
            inner[index] = list(inner[index])
            work.fields_left -= len(inner[index])
        if work.fields_left < 0:
            _raise_limit_error("too many fields")
    _read(plan, inner, data, at, end, work, depth)
    return _record(plan, inner)


def _unpack(slot: _Slot, values: list[Any], data: bytes, at: int, end: int, work: _Work) -> None:
    """Decode a packed list of numbers."""
    items = values[slot.index]
    if items is None:
        items = values[slot.index] = []
    if end - at > work.fields_left:
        _raise_limit_error("too many values")
    work.fields_left -= end - at
    while at < end:
        number = data[at]
        at += 1
        if number > 127:
            number, at = _read_varint(data, at - 1, 10)
        items.append(_number(slot.item_action, number))
    if at != end:
        raise BadMessage


def _int32(number: int) -> int:
    number &= _MASK_32
    return number if number < _SIGN_32 else number - _MASK_32 - 1


def _read_varint(data: bytes, at: int, bytes_max: int) -> tuple[int, int]:
    """Return a multibyte varint and its end offset.

    Raises:
        BadMessage: The varint is too long or too large.
        IndexError: The varint is truncated.
    """
    number = shift = 0
    for at in range(at, at + bytes_max):  # noqa: B020
        byte = data[at]
        number |= (byte & 127) << shift
        if byte < 128:
            if bytes_max == 10:
                # Like protobuf, drop the bits beyond 64.
                return number & _MASK_64, at + 1
            if number > _MASK_32:
                raise BadMessage
            return number, at + 1
        shift += 7
    raise BadMessage


def _skip(data: bytes, at: int, tag: int, work: _Work, depth: int) -> int:
    """Return the end offset of an unknown field.

    Raises:
        BadMessage: The field is malformed.
        IndexError: The field is truncated (not always detected here).
    """
    wire = tag & 7
    if tag < 8:
        raise BadMessage
    if wire == _VARINT:
        return _read_varint(data, at, 10)[1]
    if wire == _FIXED_64:
        return at + 8
    if wire == _FIXED_32:
        return at + 4
    if wire == _LENGTH:
        length, at = _read_varint(data, at, 5)
        if length > _LENGTH_MAX:
            raise BadMessage
        return at + length
    if wire == _GROUP:
        return _skip_group(data, at, tag, work, depth)
    raise BadMessage


def _skip_group(data: bytes, at: int, tag: int, work: _Work, depth: int) -> int:
    """Return the end offset of an unknown group, charging its contents to the field budget."""
    open_groups = [tag]
    while open_groups:
        if depth + len(open_groups) > DEPTH_MAX:
            raise BadMessage(_TOO_DEEP)
        if not work.fields_left:
            _raise_limit_error("too many fields")
        work.fields_left -= 1
        tag, at = _read_varint(data, at, 5)
        if tag & 7 == _GROUP and tag >= 8:
            open_groups.append(tag)
        elif tag & 7 == _END_GROUP:
            if tag != open_groups.pop() + 1:
                raise BadMessage
        else:
            at = _skip(data, at, tag, work, depth)
    return at


def _raise_limit_error(reason: str) -> NoReturn:
    raise BadMessage(
        f"{_BAD_BYTES} ({reason}: server limit exceeded)", ErrorKind.TOO_MANY_VALUES.label
    )
