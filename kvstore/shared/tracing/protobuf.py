"""OTLP's binary encoding, for the messages that ``otlp`` builds in their JSON form."""

from collections.abc import Callable, Mapping
from typing import Any, Final

type _Field = tuple[int, int, Callable[[Any], bytes]]
"""A field's number, wire type and encoder."""

_VARINT: Final = 0
_FIXED64: Final = 1
_LENGTH: Final = 2
_FIXED32: Final = 5


def _varint(value: int | str) -> bytes:
    number = int(value) % 2**64
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*encoded, number])


def _message(**fields: _Field) -> Callable[[Mapping[str, Any]], bytes]:
    def encode_message(message: Mapping[str, Any]) -> bytes:
        parts = []
        for name, values in message.items():
            number, wire_type, encode_value = fields[name]
            for value in values if isinstance(values, list) else [values]:
                data = encode_value(value)
                length = _varint(len(data)) if wire_type == _LENGTH else b""
                parts += [_varint(number << 3 | wire_type), length, data]
        return b"".join(parts)

    return encode_message


def _fixed64(value: str) -> bytes:
    return int(value).to_bytes(8, "little")


_VALUE: Final = _message(stringValue=(1, _LENGTH, str.encode), intValue=(3, _VARINT, _varint))
_ATTRIBUTE: Final = _message(key=(1, _LENGTH, str.encode), value=(2, _LENGTH, _VALUE))
_LINK: Final = _message(
    traceId=(1, _LENGTH, bytes.fromhex),
    spanId=(2, _LENGTH, bytes.fromhex),
    attributes=(4, _LENGTH, _ATTRIBUTE),
)
_EVENT: Final = _message(
    timeUnixNano=(1, _FIXED64, _fixed64),
    name=(2, _LENGTH, str.encode),
    attributes=(3, _LENGTH, _ATTRIBUTE),
)
_STATUS: Final = _message(code=(3, _VARINT, _varint))
_SPAN: Final = _message(
    traceId=(1, _LENGTH, bytes.fromhex),
    spanId=(2, _LENGTH, bytes.fromhex),
    traceState=(3, _LENGTH, str.encode),
    parentSpanId=(4, _LENGTH, bytes.fromhex),
    name=(5, _LENGTH, str.encode),
    kind=(6, _VARINT, _varint),
    startTimeUnixNano=(7, _FIXED64, _fixed64),
    endTimeUnixNano=(8, _FIXED64, _fixed64),
    attributes=(9, _LENGTH, _ATTRIBUTE),
    events=(11, _LENGTH, _EVENT),
    links=(13, _LENGTH, _LINK),
    status=(15, _LENGTH, _STATUS),
    flags=(16, _FIXED32, lambda flags: flags.to_bytes(4, "little")),
)
_SCOPE: Final = _message(name=(1, _LENGTH, str.encode), version=(2, _LENGTH, str.encode))
_RESOURCE_SPANS: Final = _message(
    resource=(1, _LENGTH, _message(attributes=(1, _LENGTH, _ATTRIBUTE))),
    scopeSpans=(2, _LENGTH, _message(scope=(1, _LENGTH, _SCOPE), spans=(2, _LENGTH, _SPAN))),
)
encode: Final = _message(resourceSpans=(1, _LENGTH, _RESOURCE_SPANS))
"""Encode an ``ExportTraceServiceRequest``."""


def partial_success(response: bytes) -> tuple[int, str]:
    """Return the rejected span count and error message of an ``ExportTraceServiceResponse``.

    Raises:
        ValueError: The response is truncated.
    """
    _, partial, _ = _take(response, 1, _LENGTH)
    rejected, _, rest = _take(partial, 1, _VARINT)
    _, message, _ = _take(rest, 2, _LENGTH)
    return rejected, message.decode(errors="replace")


def _take(data: bytes, number: int, wire_type: int) -> tuple[int, bytes, bytes]:
    """Split off a leading field, if present: its varint, its payload and the remaining data."""
    if data[:1] != bytes([number << 3 | wire_type]):
        return 0, b"", data
    value = 0
    for index, byte in enumerate(data[1:11]):
        value |= (byte & 0x7F) << 7 * index
        if byte < 0x80:
            end = index + 2 + (value if wire_type == _LENGTH else 0)
            return value, data[index + 2 : end], data[end:]
    raise ValueError("truncated varint")
