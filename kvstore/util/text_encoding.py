"""Turns the bytes of a file, a request body or a stored document into text.

A byte order mark selects UTF-16, and the default is UTF-8. Other encodings must be declared,
because a wrong guess would silently alter the data. webencodings loads the default codecs on
import, so decoding with them needs no file descriptor.
"""

from codecs import BOM_UTF32_BE, BOM_UTF32_LE
from contextlib import suppress

import webencodings

from kvstore.errors import ConfigError


class TextError(ConfigError, ValueError):
    """The data is not text in a supported encoding. The message gives the line."""


def decode_text(data: bytes, source: str, encoding: str = "utf-8") -> str:
    """Decode text, stripping its byte order mark and preserving newlines.

    Args:
        data: The text's bytes.
        source: The name to use in error messages, such as ``--config-file node.yaml``.
        encoding: The encoding without a byte order mark, by its WHATWG label.

    Raises:
        TextError: The encoding is unknown, or the data is not in it, or contains a NUL.
    """
    codec = webencodings.lookup(encoding) if encoding.isascii() else None
    # The standard maps the labels of the encodings that it has withdrawn to "replacement".
    if codec is None or codec.name == "replacement":
        raise TextError(
            f"{source}: unknown encoding {encoding[:40]!r}; use one such as utf-8 or iso-8859-1"
        )
    try:
        text: str = webencodings.decode(data, codec, "strict")[0]
    except UnicodeDecodeError as error:
        # The codecs that use a table all call themselves "charmap".
        name = codec.codec_info.name if error.encoding == "charmap" else error.encoding
        line = error.object[: error.start].decode(name).count("\n") + 1
        problem = f"is not {name.upper()} (byte 0x{error.object[error.start]:02x})"
    else:
        if "\0" not in text:
            return text
        line = text.count("\n", 0, text.index("\0")) + 1
        problem = "contains a NUL byte"
    raise TextError(f"{source}: line {line} {problem}; save the file as UTF-8")


def to_utf8(data: bytes, source: str, encoding: str) -> bytes:
    """Convert text from its declared encoding, if it has one. Raises ``TextError``."""
    if encoding.lower() in ("", "utf-8"):
        return data
    return decode_text(data, source, encoding).encode()


def decode_stored(value: bytes, source: str) -> str:
    """Decode the value of a route, consumer or instance. Raises ``TextError``.

    Gateways up to 0.13.0 also served those in UTF-32, so a store may hold some.
    """
    if value.startswith((BOM_UTF32_LE, BOM_UTF32_BE)):
        with suppress(UnicodeDecodeError):
            value = value.decode("utf-32").encode()
    return decode_text(value, source)
