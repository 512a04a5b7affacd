"""Turns the bytes of a file, a request body or a stored document into text.

A byte order mark selects UTF-16, and the default is UTF-8. Other encodings are never guessed,
because a wrong guess would silently alter the data. webencodings loads its codecs on import, so
decoding needs no file descriptor.
"""

from codecs import BOM_UTF32_BE, BOM_UTF32_LE
from contextlib import suppress

import webencodings

from kvstore.errors import ConfigError


class TextError(ConfigError, ValueError):
    """The data is not text in a supported encoding. The message gives the line."""


def decode_text(data: bytes, source: str) -> str:
    """Decode text, stripping its byte order mark and preserving newlines.

    Args:
        data: The text's bytes.
        source: The name to use in error messages, such as ``--config-file node.yaml``.

    Raises:
        TextError: The data is neither UTF-8 nor UTF-16 with a byte order mark, or contains a NUL.
    """
    try:
        text: str = webencodings.decode(data, webencodings.UTF8, "strict")[0]
    except UnicodeDecodeError as error:
        line = error.object[: error.start].decode(error.encoding).count("\n") + 1
        problem = f"is not {error.encoding.upper()} (byte 0x{error.object[error.start]:02x})"
    else:
        if "\0" not in text:
            return text
        line = text.count("\n", 0, text.index("\0")) + 1
        problem = "contains a NUL byte"
    raise TextError(f"{source}: line {line} {problem}; save the file as UTF-8")


def decode_stored(value: bytes, source: str) -> str:
    """Decode the value of a route, consumer or instance. Raises ``TextError``.

    Gateways up to 0.13.0 also served those in UTF-32, so a store may hold some.
    """
    if value.startswith((BOM_UTF32_LE, BOM_UTF32_BE)):
        with suppress(UnicodeDecodeError):
            value = value.decode("utf-32").encode()
    return decode_text(value, source)
