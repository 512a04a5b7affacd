"""Helpers that display keys and values on one terminal line, without control sequences."""

import codecs
import os
import re
import sys
from typing import Final, TextIO

from kvstore.util.quoting import escape_bytes, escape_text

__all__ = ["escape_bytes", "escape_text", "escape_truncated", "supports_unicode", "write_lines"]

_NON_ASCII: Final = re.compile(r"[^\0-\x7f]")
_CHARACTER_BYTES_MAX: Final = 4


def escape_truncated(data: bytes, width: int) -> str:
    """Escape bytes for display, and truncate the result with an ellipsis.

    Args:
        data: The bytes to display. Only the part that fits is read.
        width: The maximum number of characters, including the ellipsis.
    """
    text = ""
    fitting = ""
    start = data[: (width + 1) * _CHARACTER_BYTES_MAX]
    for character in start.decode("utf-8", "surrogateescape"):
        text += escape_text(character)
        if len(text) > width:
            return f"{fitting}…"
        if len(text) < width:
            fitting = text
    return text


def supports_unicode(stream: TextIO | None = None) -> bool:
    """Check whether the locale allows UTF-8 on a stream (by default, standard output)."""
    try:
        if codecs.lookup((stream or sys.stdout).encoding or "ascii").name != "utf-8":
            return False
    except LookupError:
        return False
    lc_all, lc_ctype, lang = (os.environ.get(name, "") for name in ("LC_ALL", "LC_CTYPE", "LANG"))
    if not lc_all and lang in ("C", "POSIX"):
        # Python may have set LC_CTYPE itself, in order to decode arguments as UTF-8.
        return False
    locale = (lc_all or lc_ctype or lang or "UTF-8").lower()
    return "utf-8" in locale or "utf8" in locale


def write_lines(*lines: str, stream: TextIO | None = None) -> None:
    """Print lines, escaping non-ASCII characters unless the locale uses UTF-8."""
    text = "\n".join(lines)
    if not text.isascii() and not supports_unicode(stream):
        text = _NON_ASCII.sub(_code, text.replace("…", "..."))
    if lines:
        print(text, file=stream)


def _code(match: re.Match[str]) -> str:
    code = ord(match[0])
    return f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"
