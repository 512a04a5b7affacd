"""The client's codec between typed messages and the v3 JSON API.

Encoding uses proto field names, omits defaults, and writes integers as numbers (which every server
accepts) and bytes as base64. A string in a bytes field is encoded as UTF-8. Decoding accepts
integers as strings or numbers and enums by name or number, and ignores unknown fields.
"""

import binascii
import enum
import functools
from collections.abc import Callable
from typing import Any

import msgspec

from kvstore.errors import Code, KvError
from kvstore.types.calls import PREFIXES
from kvstore.types.rows import Row
from kvstore.types.schema import Field, FieldKind, fields_of

Data = str | bytes | bytearray | memoryview
"""A key, value or name. Strings are encoded as UTF-8."""


_TYPES = {
    FieldKind.BYTES: bytes,
    FieldKind.STRING: str,
    FieldKind.BOOL: bool,
    FieldKind.MESSAGE: msgspec.Struct,
}
"""The Python type of each field kind. All other kinds are int."""
_SCALARS = frozenset({bytes, str, bool, int})
_BINARY = (bytes, bytearray, memoryview)


def as_bytes(name: str, value: Data) -> bytes:
    """Convert the argument called ``name`` to bytes.

    Raises:
        TypeError: The value is neither a string nor bytes.
        ValueError: The string cannot be encoded as UTF-8.
    """
    if isinstance(value, bytes):
        return value
    if isinstance(value, str):
        try:
            return value.encode()
        except UnicodeEncodeError as error:
            raise ValueError(
                f"{name} contains a lone surrogate at {error.start}, which is invalid in UTF-8; "
                "pass bytes instead (use os.fsencode for file names)"
            ) from error
    if isinstance(value, bytearray | memoryview):
        return bytes(value)
    raise TypeError(f"{name} must be str or bytes, not {type(value).__name__}")


def path_of(row: Row) -> str:
    """Return the JSON path of an RPC."""
    return PREFIXES[0] + row.path


def encode(message: msgspec.Struct) -> bytes:
    """Encode a request as JSON."""
    return msgspec.json.encode(to_object(message))


def to_object(message: msgspec.Struct) -> dict[str, Any]:
    """Convert a message to a dict. Bytes are kept, because msgspec encodes them as base64.

    Raises:
        TypeError, ValueError: A bytes field has another type, or another field holds bytes.
    """
    content: dict[str, Any] = {}
    for name, kind, optional, default in _fields(type(message)):
        value = getattr(message, name)
        if value is default:
            continue
        if type(value) is kind and kind in _SCALARS:
            if value or optional:
                content[name] = value
            continue
        if kind is bytes and not (optional and value is None):
            value = as_bytes(name, value)
        elif isinstance(value, _BINARY):
            # It would be sent as base64 and misread as a string or number.
            raise TypeError(f"{name} must be {kind.__name__}, not {type(value).__name__}")
        if isinstance(value, msgspec.Struct):
            content[name] = to_object(value)
        elif isinstance(value, list | tuple):
            if value:
                content[name] = [
                    to_object(item) if isinstance(item, msgspec.Struct) else item for item in value
                ]
        elif isinstance(value, enum.IntEnum):
            if value:
                content[name] = value.name
        elif value or (optional and value is not None):
            content[name] = value
    return content


def decode[R: msgspec.Struct](message: type[R], body: bytes) -> R:
    """Decode a response.

    Raises:
        KvError: The body is not a valid message of this type (INTERNAL).
    """
    try:
        return from_object(message, msgspec.json.decode(body))
    except (msgspec.DecodeError, ValueError, TypeError, KeyError, AttributeError) as error:
        raise KvError(
            Code.INTERNAL, f"malformed {message.__name__}: {error}; is this a v3 API endpoint?"
        ) from error


def from_object[R: msgspec.Struct](message: type[R], content: Any) -> R:
    """Build a message from decoded JSON.

    Raises:
        ValueError, TypeError, KeyError, AttributeError: The JSON does not match the message.
    """
    values = {}
    for name, convert in _plan(message):
        value = content.get(name)
        if value is not None:
            values[name] = convert(value)
    return message(**values)


@functools.cache
def _fields(message: type[msgspec.Struct]) -> tuple[tuple[str, type, bool, Any], ...]:
    """Return each field's name, Python type, optionality and default.

    The operands of a comparison are optional: they distinguish unset from zero.
    """
    return tuple(
        (field.name, field.repeated or _TYPES.get(field.kind, int), field.optional, default)
        for field, default in zip(fields_of(message), message.__struct_defaults__, strict=True)
    )


@functools.cache
def _plan(message: type[msgspec.Struct]) -> tuple[tuple[str, Callable[[Any], Any]], ...]:
    return tuple((field.name, _converter(field)) for field in fields_of(message))


def _converter(field: Field) -> Callable[[Any], Any]:
    convert: Callable[[Any], Any] = _TYPES.get(field.kind, int)
    if field.kind is FieldKind.BYTES:
        convert = _from_base64
    elif field.message is not None:
        convert = functools.partial(from_object, field.message)
    elif field.enum_type is not None:
        convert = _enum(field.enum_type)
    kind = field.repeated
    return convert if kind is None else lambda values: kind(convert(value) for value in values)


def _enum(names: type[enum.IntEnum]) -> Callable[[Any], int]:
    """Return a converter for an open enum, which keeps unknown numbers."""
    numbers = {member.value: member for member in names}
    return lambda value: names[value] if isinstance(value, str) else numbers.get(value, value)


def _from_base64(text: str) -> bytes:
    return binascii.a2b_base64(text, strict_mode=True)
