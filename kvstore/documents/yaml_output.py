"""The YAML writer. Its output looks handwritten, and reads the same in YAML 1.1 and 1.2.

Strings are quoted only where a parser needs it, and never if they are ``Unquoted``.
Stored keys and values are given as bytes, and
quoted unless they are ASCII words, so that an export shows invisible characters.
"""

import base64
import re
from collections.abc import Iterator
from typing import Any, Final

import msgspec

from kvstore.documents.values import BARE, NOT_FINITE_IN_YAML, Unquoted, WrittenFloat, WrittenInt

_KEY_BYTES_MAX: Final = 1000
"""A key without ``?`` must end within 1,024 characters (YAML 1.2.2 §7.4.2)."""
_ESCAPED_LINE_MAX: Final = 80
"""A longer text that needs escapes continues on a new line after each of its line breaks."""

_UNPRINTABLE: Final = re.compile("[\0-\x08\x0b-\x1f\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]")
"""Characters that parsers reject or read as line breaks, unless they are escaped."""
_KEYWORD: Final = "(?i:y|n|yes|no|on|off|true|false|null)"
_SPECIAL_START: Final = re.compile(
    _KEYWORD
    + r"""\Z
    | [\s,\[\]{}\#&*!|>'"%@`] | [-?](?:\ |\Z)     # indicators (YAML 1.2.2 §7.3.3)
    | :                                         # a symbol in Ruby
    | <{7}\                                     # a merge conflict, which imports reject
    | (?: [-+]?\.(?i:inf|nan) | ~ | << | = | )\Z
    | [-+]?(?:
        0[xX][0-9a-fA-F_,]+ | 0[oO][0-7_]+ | 0[bB][01_,]+
        | [0-9_,]*+(?:\.[0-9_]*+)?(?:[eE][-+]?[0-9]+)?       # Ruby ignores commas: 80,443
        | [0-9][0-9_,]*+(?::[0-5]?[0-9])++(?:\.[0-9_]*+)?  # base 60
    )\Z
    | -?[0-9]{4}-[0-9]{1,2}-[0-9]{1,2}(?:\Z|[Tt\ ]+[0-9]{1,2}:[0-9]{1,2}:[0-9])
    """,
    re.VERBOSE,
)
"""The start of text that some parser of either version would not read as this string."""
_WORD: Final = re.compile(rf"(?!{_KEYWORD}\Z|[eE][-0-9])[A-Za-z][A-Za-z0-9_./-]*+")
"""The usual name or value, which needs no further checks."""
_PLAIN_DATA: Final = re.compile(r"[A-Za-z_/](?:[\w./@,;=+(){}-]|[ :](?=[\w./@(]))*", re.ASCII)
_COLLECTIONS: Final = (dict, list)
_DOCUMENT_MARKERS: Final = ("--- ", "... ")
_AFTER_LINE_BREAK: Final = re.compile(r"(?<=\n)(?!\Z)")


def yaml_lines(document: dict[str, Any]) -> Iterator[str]:
    """Encode an object in small steps. A ``msgspec.Raw`` value is written as it is."""
    return _collection(document, "", "") if document else iter(["{}\n"])


def yaml_text(document: dict[str, Any]) -> str:
    """Encode an object as one string."""
    return "".join(yaml_lines(document))


def _collection(value: dict[Any, Any] | list[Any], indent: str, start: str) -> Iterator[str]:
    """Encode a mapping or a sequence. ``start`` replaces the indentation of its first line."""
    inner = f"{indent}  "
    for name, child in value.items() if isinstance(value, dict) else enumerate(value):
        head = start + ("-" if isinstance(name, int) else _key(name, indent))
        start = indent
        if isinstance(child, str):
            is_word = type(child) is str and _WORD.fullmatch(child)
            yield f"{head} {child if is_word else _string(child, inner)}\n"
        elif isinstance(child, bytes):
            yield f"{head} {_data(child, inner)}\n"
        elif child is BARE and not isinstance(name, int):
            yield f"{head}\n"
        elif not (child and isinstance(child, _COLLECTIONS)):
            yield f"{head} {_literal(child)}\n"
        elif isinstance(name, int):
            yield from _collection(child, inner, f"{head} ")
        else:
            yield f"{head}\n"
            yield from _collection(child, inner, inner)


def _key(name: str | bytes, indent: str) -> str:
    if isinstance(name, bytes):
        key = _data(name)
    elif len(name) <= _KEY_BYTES_MAX and _WORD.fullmatch(name):
        return f"{name}:"
    else:
        is_plain = _is_plain(name) and not name.startswith(_DOCUMENT_MARKERS)
        key = name if is_plain else _quoted(name)
    return f"? {key}\n{indent}:" if len(key.encode()) > _KEY_BYTES_MAX else f"{key}:"


def _is_plain(text: str) -> bool:
    if ": " in text or " #" in text or text.endswith(":") or text[-1:].isspace():
        return False
    if not text.isprintable() and ("\t" in text or "\n" in text or _UNPRINTABLE.search(text)):
        return False
    return not _SPECIAL_START.match(text)


def _literal(value: object) -> str:
    if isinstance(value, WrittenInt):
        return value.spelling
    if isinstance(value, float):
        text = value.text if isinstance(value, WrittenFloat) else repr(value)
        # YAML 1.1 requires a dot, and a sign in the exponent.
        digits, _, exponent = text.lower().partition("e")
        if not exponent:
            return text
        sign = "" if exponent[0] in "+-" else "+"
        return f"{digits}{'' if '.' in digits else '.0'}e{sign}{exponent}"
    return msgspec.json.encode(value).decode()


def _string(text: str, indent: str) -> str:
    if isinstance(text, Unquoted):
        return NOT_FINITE_IN_YAML.get(text, text)
    if _is_plain(text):
        return text
    if "\n" not in text:
        return _quoted(text)
    if _fits_block(text):
        return _block(text, indent)
    if len(text) <= _ESCAPED_LINE_MAX:
        return _quoted(text)
    lines = (_escaped(line) for line in _AFTER_LINE_BREAK.split(text))
    # A continuation line loses its leading spaces, unless the first is escaped.
    kept = (f"\\{line}" if line.startswith(" ") else line for line in lines)
    return '"' + f"\\\n{indent}".join(kept) + '"'


def _data(data: bytes, indent: str = "") -> str:
    """Write bytes. Without an indentation, they stay on one line, as a key must."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return f'!!binary "{base64.b64encode(data).decode()}"'
    if _PLAIN_DATA.fullmatch(text) and not _SPECIAL_START.match(text):
        return text
    if not text.replace("\n", "").replace("\t", "").isprintable():
        return f'"{"".join(map(_visible, _escaped(text)))}"'
    if indent and "\n" in text and not text[0].isspace() and _fits_block(text):
        return _block(text, indent)
    return f'"{_escaped(text)}"'


def _visible(character: str) -> str:
    if character.isprintable():
        return character
    return f"\\u{code:04x}" if (code := ord(character)) < 0x10000 else f"\\U{code:08x}"


def _fits_block(text: str) -> bool:
    """Check for text that needs no escapes. Parsers disagree on blank first and last lines."""
    content = text.strip("\n")
    first, last = content.partition("\n")[0], content.rpartition("\n")[2]
    return bool(first.strip() and last.strip()) and not _UNPRINTABLE.search(text)


def _block(text: str, indent: str) -> str:
    """Write a literal block scalar (YAML 1.2.2 §8.1), without its last line break."""
    indentation = "2" if text.lstrip("\n")[0] in " \t" else ""
    chomping = "+" if text.endswith("\n\n") else "" if text.endswith("\n") else "-"
    lines = [line and indent + line for line in text.removesuffix("\n").split("\n")]
    return "\n".join([f"|{indentation}{chomping}", *lines])


def _quoted(text: str) -> str:
    """Quote on one line, in single quotes if that avoids escapes."""
    if ('"' in text or "\\" in text) and "'" not in text and text.isprintable():
        return f"'{text}'"
    return f'"{_escaped(text)}"'


def _escaped(text: str) -> str:
    escaped = msgspec.json.encode(text).decode()[1:-1]
    if text.isprintable():
        return escaped
    return _UNPRINTABLE.sub(lambda match: f"\\u{ord(match[0]):04x}", escaped)
