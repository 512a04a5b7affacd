"""Normalizes text files so that editor and Git conventions do not change a value.

Most files are used byte for byte. A byte order mark, CRLF line endings and the trailing newline of
a single-line file are invisible to users, so they are ignored. Text in a legacy encoding is
rejected, because clients would misread it. Values that need any of these use ``escaping.EXACT`` in
the file name.
"""

import re
from typing import Final

from kvstore.errors import ConfigError
from kvstore.util.text_encoding import decode_text

_BINARY: Final = re.compile(r"[\x01-\x08\x0e-\x1a\x1c-\x1f]")
_BARE_NEWLINE: Final = re.compile(r"(?<!\r)\n")
# Text that cannot be decoded is an error, but binary content is not. This tells them apart.
_LIKE_TEXT: Final = re.compile(
    rb"""
    [^\0-\x08\x0e-\x1a\x1c-\x1f\x7f]*                               # Latin-1, Windows-1252
    | (?:[\t\n\r -\xff]\0)+ | (?:\0[\t\n\r -\xff])+                 # UTF-16 without a BOM
    | \xff\xfe\0\0(?:..[\0-\x10]\0)* | \0\0\xfe\xff(?:\0[\0-\x10]..)*  # UTF-32
    """,
    re.VERBOSE | re.DOTALL,
)


def value_of(content: bytes) -> bytes:
    """Return the value that a file's content represents.

    Text is converted to UTF-8 without a BOM. If all lines end in CRLF, they are converted to LF. A
    single line loses its trailing newline. Binary content is unchanged.

    Raises:
        ConfigError: The file is text in another encoding. The message names the line.
    """
    try:
        text = decode_text(content, "it is text in another encoding")
    except ConfigError:
        if _LIKE_TEXT.fullmatch(content):
            raise
        return content
    if _BINARY.search(text):
        return content
    if "\r\n" in text and not _BARE_NEWLINE.search(text):
        text = text.replace("\r\n", "\n")
    if text.find("\n") == len(text) - 1:
        text = text.removesuffix("\n")
    return text.encode()


def needs_exactness(value: bytes) -> bool:
    """Check whether normalization would alter or reject a value."""
    try:
        return value_of(value) != value
    except ConfigError:
        return True
