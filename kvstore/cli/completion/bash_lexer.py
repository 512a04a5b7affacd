"""A lexer for unfinished bash command lines, and quoting for their completions.

Readline replaces only part of the last word: the text after an open quote, or else after the last
``:`` or ``=`` (``COMP_WORDBREAKS``). Completions must therefore omit the preceding text.

Sources: QUOTING in bash(1); readline's ``_rl_find_completion_word``.
"""

import os
import re
from typing import Final, NamedTuple

_TOKEN: Final = re.compile(
    r"""(?P<space>[ \t\n]+)
    |(?P<operator>[0-9]*[<>]+[&|]?|[|&;()]+)
    |\$'(?P<ansi>(?:[^'\\]|\\.)*)(?P<ansi_end>'|\\?\Z)
    |'(?P<single>[^']*)(?P<single_end>'|\Z)
    |"(?P<double>(?:[^"\\]|\\.)*)(?P<double_end>"|\\?\Z)
    |\\(?P<escaped>.?)
    |\$(?P<variable>[A-Za-z_]\w*|\{[A-Za-z_]\w*\})
    |(?P<plain>.)""",
    re.DOTALL | re.VERBOSE,
)
_IN_DOUBLE: Final = re.compile(
    r"""\\(?P<escaped>[$`"\\\n])|\$(?P<variable>[A-Za-z_]\w*|\{[A-Za-z_]\w*\})"""
)
_IN_ANSI: Final = re.compile(r"\\(?:x([0-9a-fA-F]{1,2})|([0-7]{1,3})|(.))", re.DOTALL)
_LETTERS: Final = dict(zip("abeEfnrtv", "\a\b\x1b\x1b\f\n\r\t\v", strict=True))
_SAFE: Final = re.compile(r"[\w@%+=:,./-]|[^\0-\x7f]")


class Typed(NamedTuple):
    """The command line up to the cursor.

    Attributes:
        words: The words before the last one, unquoted.
        word: The last word; empty after a space.
        fixed_prefix: The start of the last word, which readline does not replace.
        quote: The open quote: ``'``, ``"``, ``$'`` or empty.
        is_file: Whether the last word follows ``<`` or ``>``.
    """

    words: list[str]
    word: str
    fixed_prefix: str
    quote: str
    is_file: bool


def read(line: str, breaks: str) -> Typed:
    """Split a command line into words.

    Args:
        line: The text up to the cursor.
        breaks: The characters at which readline starts a new word.
    """
    words: list[str] = []
    word: str | None = None
    fixed_prefix = quote = ""
    is_file = False
    for match in _TOKEN.finditer(line):
        if match["space"] or match["operator"]:
            if word is not None and not is_file:
                words.append(word)
            is_file = is_file and word is None
            if match["operator"]:
                is_file = match[0].strip("0123456789&|")[:1] in ("<", ">")
            word, fixed_prefix = None, ""
            continue
        word = word or ""
        quote = _open_quote(match)
        if quote:
            fixed_prefix = word
        word += _text(match)
        if match["plain"] and match["plain"] in breaks:
            fixed_prefix = word
    return Typed(words, word or "", fixed_prefix, quote, is_file)


def _open_quote(match: re.Match[str]) -> str:
    """Return the quote that this token opens without closing it."""
    for name, quote in (("single", "'"), ("double", '"'), ("ansi", "$'")):
        if match[name] is not None and match[f"{name}_end"] not in ("'", '"'):
            return quote
    return ""


def _text(match: re.Match[str]) -> str:
    """Return a token's unquoted text."""
    if match["double"] is not None:
        return _IN_DOUBLE.sub(_simple, match["double"])
    if match["ansi"] is not None:
        return _IN_ANSI.sub(_unescaped, match["ansi"])
    if match["single"] is not None:
        return match["single"]
    return match["plain"] if match["plain"] is not None else _simple(match)


def _simple(match: re.Match[str]) -> str:
    """Expand a backslash escape or an exported variable."""
    if match["variable"]:
        return os.environ.get(match["variable"].strip("{}"), match[0])
    return match["escaped"].replace("\n", "")


def _unescaped(match: re.Match[str]) -> str:
    if match[3]:
        return _LETTERS.get(match[3], match[3])
    return os.fsdecode(bytes([int(match[1], 16) if match[1] else int(match[2], 8) & 0xFF]))


def written(text: str, quote: str) -> str:
    """Escape text that continues a word, given the quote that is open (see ``Typed``)."""
    return "".join(_character(character, quote) for character in text)


def _character(character: str, quote: str) -> str:
    if not character.isprintable():
        escaped = "".join(f"\\x{byte:02x}" for byte in character.encode("utf-8", "surrogateescape"))
        return escaped if quote == "$'" else f"{quote}$'{escaped}'{quote}"
    if quote == "$'":
        return f"\\{character}" if character in "'\\" else character
    if quote == "'":
        return r"'\''" if character == "'" else character
    if quote == '"':
        # In double quotes, "!" triggers history expansion even after a backslash.
        if character == "!":
            return "\"'!'\""
        return f"\\{character}" if character in '$`"\\' else character
    return character if _SAFE.match(character) else f"\\{character}"
