"""The values that stand for a secret in a file: the mask, ``""``, null, ``[]`` and ``{}``."""

from typing import Final

from kvstore.errors import ConfigError
from kvstore.types import MASK
from kvstore.util.text_encoding import decode_text

_BYTES_MAX: Final = 256
_EMPTY_LITERALS: Final = (b'""', b"null", b"[]", b"{}")


def is_mask(value: bytes) -> bool:
    """Check whether a value is the mask, as an editor shows it."""
    return _visible(value) == MASK


def is_placeholder(value: bytes, kind: str = "") -> bool:
    """Check a key's value, given its hint's type. The quoted string ``"null"`` is a real value."""
    text = _visible(value)
    return text in (b"", MASK) or (kind != "string" and text in _EMPTY_LITERALS)


def is_parsed_placeholder(value: object) -> bool:
    """Check a value of a parsed document, or the bytes of a file."""
    if isinstance(value, bytes):
        return is_placeholder(value)
    if isinstance(value, str):
        return value.strip() in ("", MASK.decode())
    return value in (None, [], {})


def _visible(value: bytes) -> bytes | None:
    """Return a short text without its encoding or surrounding whitespace."""
    if len(value) > _BYTES_MAX:
        return None
    try:
        return decode_text(value, "a value").strip().encode()
    except ConfigError:
        return None
