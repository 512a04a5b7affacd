"""Quoting and escaping of keys and values for display."""

import re
from collections.abc import Sequence
from typing import Final
lazy import shlex

_UNUSUAL: Final = re.compile(r"[^ !#-\[\]-~]")
_UNUSUAL_UNQUOTED: Final = re.compile(r"[^ -\[\]-~]")
_UNUSUAL_IN_LINES: Final = re.compile(r"(?!\r\n)[^\t\n -~]")
_UNUSUAL_IN_LINE: Final = re.compile(r"[^ -~]")
_CONTROLS: Final = "\a\b\f\r\v"
"""Shown as hex codes, as in the console, because few people know their letter escapes."""
NAMES_MAX: Final = 10
"""The maximum number of names listed in a message."""
_PREFIX_BYTES_MAX: Final = 200
_LETTERS: Final = {
    "\a": r"\a", "\b": r"\b", "\f": r"\f", "\n": r"\n", "\r": r"\r", "\t": r"\t", "\v": r"\v",
    "\\": r"\\", '"': r"\"",
}  # fmt: skip


def quoted(data: bytes) -> str:
    r"""Quote bytes like Go's ``%q``, escaping anything unprintable."""
    text = data.decode("utf-8", "surrogateescape")
    return f'"{_UNUSUAL.sub(_escape, text)}"'


def escape_bytes(data: bytes) -> str:
    r"""Escape bytes for display on one line: ``\n``, ``\x1b``, and ``\xff`` for invalid UTF-8.

    Printable characters are unchanged, except that a backslash is doubled, so that different keys
    never look the same.
    """
    return escape_text(data.decode("utf-8", "surrogateescape"))


def escape_text(text: str) -> str:
    """Escape a string for display on one line."""
    return _UNUSUAL_UNQUOTED.sub(_escape_unquoted, text)


def escape_controls(text: str) -> str:
    """Escape what a terminal would not print, but keep line breaks, tabs and backslashes."""
    return _UNUSUAL_IN_LINES.sub(_escape_unquoted, text)


def escape_line(text: str) -> str:
    """Escape a message for one line, but keep its backslashes, which a ``command`` may need."""
    return _UNUSUAL_IN_LINE.sub(_escape_unquoted, text)


def command(*words: str | bytes) -> str:
    r"""Format a command for a message, so that a shell passes exactly these words to it.

    Ordinary words are unchanged. A word with unprintable characters or invalid UTF-8 is written as
    ``$'a\nb\xff'``, which bash and zsh understand. No shell can pass a NUL byte.
    """
    return " ".join(map(_shell_word, words))


def prefix_argument(prefix: bytes) -> str:
    """Quote a prefix for a ``command``, or return a placeholder if it is too long for a message."""
    return command(prefix) if len(prefix) <= _PREFIX_BYTES_MAX else "PREFIX"


def some_of(names: Sequence[str]) -> str:
    """List the first few names for a message: ``a, b and 7 more``."""
    more = len(names) - NAMES_MAX
    return ", ".join(names[:NAMES_MAX]) + (f" and {more} more" if more > 0 else "")


def noun_with_names(noun: str, names: Sequence[str]) -> str:
    """List names after their noun: ``route a``, ``routes a, b``."""
    return f"{noun}{'s' if len(names) > 1 else ''} {some_of(names)}"


def counted(number: int, noun: str) -> str:
    """Format a count with its noun: ``1 key``, ``1,300 keys``."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def _shell_word(word: str | bytes) -> str:
    text = word.decode("utf-8", "surrogateescape") if isinstance(word, bytes) else word
    if text.isprintable():
        return shlex.quote(text)
    return f"$'{''.join(map(_shell_character, text))}'"


def _shell_character(character: str) -> str:
    """Escape a character for ``$'...'``, by its bytes, which do not depend on the locale."""
    if character in "\\\n\t":
        return _LETTERS[character]
    if character.isprintable() and character not in "'!":
        return character
    errors = "surrogateescape" if "\udc80" <= character <= "\udcff" else "surrogatepass"
    return "".join(f"\\x{byte:02x}" for byte in character.encode("utf-8", errors))


def _escape_unquoted(match: re.Match[str]) -> str:
    return f"\\x{ord(match[0]):02x}" if match[0] in _CONTROLS else _escape(match)


def _escape(match: re.Match[str]) -> str:
    """Return Go's escape for the matched character, or the character if it is printable."""
    character = match[0]
    code = ord(character)
    if character in _LETTERS:
        return _LETTERS[character]
    if 0xDC80 <= code <= 0xDCFF:
        return f"\\x{code - 0xDC00:02x}"  # An invalid UTF-8 byte.
    if character.isprintable():
        return character
    if code < 0x80:
        return f"\\x{code:02x}"
    return f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"
