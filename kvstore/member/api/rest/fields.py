"""Field types for the structs that declare REST bodies."""

from typing import Annotated, Any, Final, TypeAlias, TypeVar

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import asdict

from kvstore.member.api.json import base64

INT64_MAX: Final = (1 << 63) - 1


# The aliases are plain values, because OpenAPI and validation inspect the fields' types.
_T = TypeVar("_T")
Maybe: TypeAlias = _T | UnsetType  # noqa: UP040
"""A field that is omitted while it has its default, ``UNSET``."""
Count = Annotated[int, Meta(ge=0, le=INT64_MAX)]
Base64 = Annotated[str, Meta(extra_json_schema={"contentEncoding": "base64"})]
Timestamp = Annotated[str, Meta(extra_json_schema={"format": "date-time"})]
Skipped = list[str] | UnsetType
"""The reasons why a result may be partial. A complete result omits the field."""


class _Base64Bytes(Struct, forbid_unknown_fields=True):
    base64: Base64

    def __post_init__(self) -> None:
        try:
            base64.decode(self.base64)
        except ValueError:
            raise ValueError("invalid base64") from None


Bytes = str | _Base64Bytes
"""A key or value in a request: a string, or ``{"base64": "…"}``."""


def bytes_of(given: Bytes) -> bytes:
    """Return the bytes that a request's field stands for."""
    return given.encode() if isinstance(given, str) else base64.decode(given.base64)


def text_field(name: str, value: bytes) -> dict[str, Any]:
    """Return a field as text, or as base64 under ``<name>_base64`` if it is not UTF-8."""
    try:
        return {name: value.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.encode(value).decode()}


class NamedKey(Struct):
    """A key, as text or in base64."""

    key: Maybe[str] = UNSET
    key_base64: Maybe[Base64] = UNSET


def named_keys(keys: list[bytes]) -> Maybe[list[NamedKey]]:
    """Return a field that lists keys, and is omitted without any."""
    return [NamedKey(**text_field("key", key)) for key in keys] or UNSET


def plain(value: Any) -> Any:
    """Convert an RPC's response to its REST form: no header, and bytes as in ``text_field``."""
    if isinstance(value, list):
        return list(map(plain, value))
    if not isinstance(value, Struct):
        return value
    fields = asdict(value)
    fields.pop("header", None)
    for name, item in list(fields.items()):
        fields |= text_field(name, item) if isinstance(item, bytes) else {name: plain(item)}
    return {name: item for name, item in fields.items() if not isinstance(item, bytes)}
