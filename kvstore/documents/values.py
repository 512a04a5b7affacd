"""Parsers for configuration values: plain text scalars, and JSON or YAML documents.

YAML follows the 1.2 core schema, so ``NO``, ``on``, ``12:30`` and dates are strings. Mapping keys
are always strings, as in JSON. Errors never quote the value, because it may be a secret.
"""

import math
import re
from collections.abc import Callable, Iterator
from typing import Any, Final
lazy import json

import msgspec

from kvstore.util import yaml_reader
from kvstore.util.yaml_reader import (
    TAG,
    Mapping,
    Node,
    Scalar,
    Sequence,
    YamlError,
    only_document,
    read_yaml,
)

DEPTH_MAX: Final = yaml_reader.DEPTH_MAX
"""The maximum nesting of objects and arrays."""
NODES_MAX: Final = 200_000
"""The maximum number of values in a document, counting each use of a YAML alias in full."""
CHARACTERS_MAX: Final = 16 * 1024 * 1024
"""The maximum total length of a document's strings, counting each use of a YAML alias in full."""

_WORDS: Final = {
    spelling: value
    for word, value in (("true", True), ("false", False), ("null", None))
    for spelling in (word, word.title(), word.upper())
}
_INTEGER: Final = re.compile(r"[-+]?[0-9]{1,400}")
_FLOAT: Final = re.compile(
    r"[-+]?(?:\.[0-9]{1,400}|[0-9]{1,400}(?:\.[0-9]{0,400})?)(?:[eE][-+]?[0-9]{1,4})?"
)
_NUMBER_PARTS: Final = re.compile(r"(?:\+|(-))?0*([0-9]*)(\.[0-9]*)?(.*)")
BASED_INTEGER: Final = re.compile(r"0x[0-9a-fA-F]{1,300}|0o[0-7]{1,300}")
_TYPED_IN_YAML_1_1: Final = re.compile(
    r"""(?P<boolean>y|Y|n|N|yes|Yes|YES|no|No|NO|on|On|ON|off|Off|OFF)
    | [0-9]{4}-[0-9]{2}-[0-9]{2} | [0-9]{4}-[0-9]{1,2}-[0-9]{1,2}[Tt\ ]+[0-9]+:[0-9]+:[0-9]+
      (?:\.[0-9]*)?(?:\ *(?:Z|[-+][0-9]{1,2}(?::?[0-9]{2})?))?
    | -?inf | nan | [-+]?\.(?:inf|Inf|INF) | \.(?:nan|NaN|NAN)
    | [-+]?(?:
        0[0-9]+(?:\.[0-9]*)?(?:[eE][-+]?[0-9]+)? | 0b[01_]+ | 0x[0-9a-fA-F_]+
        | (?=.*_)[0-9][0-9_]*(?:\.[0-9_]*(?:[eE][-+][0-9]+)?)?
        | [0-9][0-9_]*(?::[0-5]?[0-9])+(?:\.[0-9_]*)?
    )""",
    re.VERBOSE,
)
NOT_FINITE_IN_YAML: Final = frozendict({"inf": ".inf", "-inf": "-.inf", "nan": ".nan"})
"""The numbers that JSON lacks. They are stored as programs parse them, and YAML adds a dot."""
UNQUOTED_MARK: Final = "\t"
"""Follows each ``Unquoted`` string in the JSON of a stored list. To JSON, it is whitespace."""
_MARKED: Final = re.compile(r'"\t(?=[],}])')
_JSON_STRING: Final = re.compile(r'("(?:[^"\\]++|\\.)*+")(?:(\s*+:)|(\t(?=[],}]))?)')
"""A string, with the colon that makes it a name, or with its mark."""
_LOOKS_LIKE_JSON: Final = re.compile(r'(?:\s*+[\[{]){1,64}\s*+"')
_STRING_TAGS: Final = ("!", TAG + "str")
_CORE_TAGS: Final = frozenset(TAG + name for name in ("int", "float", "bool", "null", "map", "seq"))


class WrittenFloat(float):
    """A number that a float would write differently, such as ``1.20``.

    Attributes:
        text: Its digits as a JSON number.
        spelling: Its text in flat formats, which may be no JSON, as in ``.5``.
    """

    __slots__ = ("spelling", "text")
    text: str
    spelling: str


class WrittenInt(int):
    """An integer that YAML and flat formats write with its own ``spelling``, such as ``+49``."""

    spelling: str


class Unquoted(str):
    """A string such as ``no``, which YAML output leaves unquoted because its file did."""

    __slots__ = ()


BARE: Final = msgspec.Raw(b"null")
"""The null of a name without a value, which YAML writes as ``db:``. Compare it by identity."""


def unquoted_kind(text: str) -> str:
    """Return the hint for a plain scalar on which YAML versions disagree, or an empty string.

    It is ``boolean`` for ``no``, and ``number`` for ``010`` or a date. The text does not fit that
    type, so JSON has a string. The same holds for infinity and NaN.
    """
    match = _TYPED_IN_YAML_1_1.fullmatch(text)
    return "" if match is None else "boolean" if match["boolean"] else "number"


def encode_written(value: WrittenFloat | WrittenInt | Unquoted) -> object:
    """Encode a value that remembers its spelling. This is an ``enc_hook`` for msgspec."""
    if isinstance(value, WrittenFloat):
        return msgspec.Raw(value.text)
    return int(value) if isinstance(value, WrittenInt) else str(value)


encode_json: Final = msgspec.json.Encoder(enc_hook=encode_written).encode
"""Encodes a parsed value, with the digits of its numbers."""


def encode_stored(value: Any) -> bytes:
    """Encode a parsed value as the JSON that a key holds, with the marks of a list's strings."""
    data = msgspec.json.format(encode_json(value), indent=0)
    if not isinstance(value, list):
        return data
    strings = _strings_of(value)

    def marked(match: re.Match[str]) -> str:
        is_unquoted = not match[2] and isinstance(next(strings), Unquoted)
        return match[0] + UNQUOTED_MARK * is_unquoted

    return _JSON_STRING.sub(marked, data.decode()).encode()


def _strings_of(value: Any) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for child in value.values() if isinstance(value, dict) else value:
            yield from _strings_of(child)


def with_unquoted(value: Any, text: str, tick: Callable[[], None] = lambda: None) -> Any:
    """Make the marked strings of a list ``Unquoted``. ``text`` is the JSON that it comes from."""
    if not (isinstance(value, list) and _MARKED.search(text)):
        return value
    marks = (match[3] for match in _JSON_STRING.finditer(text) if not match[2])
    return _unquote_marked(value, marks, tick)


def _unquote_marked(node: Any, marks: Iterator[str], tick: Callable[[], None]) -> Any:
    tick()
    if isinstance(node, dict):
        return {name: _unquote_marked(child, marks, tick) for name, child in node.items()}
    if isinstance(node, list):
        return [_unquote_marked(child, marks, tick) for child in node]
    is_marked = isinstance(node, str) and next(marks, None)
    return Unquoted(node) if is_marked and unquoted_kind(node) else node


def without_marks(text: str) -> str:
    """Remove the marks from valid JSON, whose strings cannot contain a raw tab."""
    return _MARKED.sub('"', text)


class ParseError(ValueError):
    """A value is not a valid document. The message gives the position and the reason."""


def without_newline(text: str) -> str:
    """Remove the newline that ends a single line, which editors and ``echo`` add to files."""
    line = text.removesuffix("\n")
    return text if "\n" in line or line == text else line.removesuffix("\r")


def parse_scalar(text: str) -> bool | int | float | str | None:
    """Parse a decimal number, ``true``, ``false`` or ``null``. Return any other text unchanged."""
    word = text.strip()
    if word in _WORDS:
        return _WORDS[word]
    if _INTEGER.fullmatch(word):
        return int(word)
    if not (_FLOAT.fullmatch(word) and math.isfinite(number := float(word))):
        return text
    if word.encode() == msgspec.json.encode(number):
        return number
    parts = _NUMBER_PARTS.fullmatch(word)
    assert parts is not None, "every part is optional"
    sign, whole, fraction, exponent = parts.groups("")
    written = WrittenFloat(number)
    written.text = f"{sign}{whole or 0}{'.0' if fraction == '.' else fraction}{exponent}"
    written.spelling = written.text
    return written


def parse_spelled(text: str) -> bool | int | float | str | None:
    """Like ``parse_scalar``, for a file's own value, whose sign and zeros are kept too."""
    value = parse_scalar(text)
    if type(value) is int and str(value) != text.strip():
        value = WrittenInt(value)
    if isinstance(value, WrittenFloat | WrittenInt):
        value.spelling = text.strip()
    return value


def parse_document(text: str, tick: Callable[[], None] = lambda: None) -> Any:
    """Parse JSON or YAML. Text that opens with a bracket and a double quote must be JSON.

    Otherwise YAML would accept broken JSON, such as a trailing comma, that applications reject.

    Args:
        text: The document.
        tick: Called for each step of the work. It may raise to stop the parser.

    Raises:
        ParseError: The document is malformed, has duplicate keys, or exceeds a limit.
    """
    # The text is a stored value, which keeps every character, since it may also be a string.
    text = text.removeprefix("\ufeff")
    try:
        return with_unquoted(parse_json(text, tick), text, tick)
    except json.JSONDecodeError as error:
        if _LOOKS_LIKE_JSON.match(text):
            reason = error.msg.removesuffix(" at").removesuffix(" starting")
            position = f"line {error.lineno}, column {error.colno}"
            raise ParseError(
                f"invalid JSON at {position}: {reason[0].lower()}{reason[1:]}"
            ) from None
    document = _parse_yaml(text, tick)
    _check_size(document, tick)
    return document


def bare_paths(text: str, tick: Callable[[], None]) -> set[tuple[str, ...]]:
    """Return the paths of the names without a value, in a valid document."""
    text = text.removeprefix("\ufeff")
    if _LOOKS_LIKE_JSON.match(text):
        return set()
    paths = set()
    pending: list[tuple[tuple[str, ...], Node | None]] = [((), _read_root(text, tick))]
    while pending:
        tick()
        path, node = pending.pop()
        if isinstance(node, Mapping):
            pending += [((*path, key.text), value) for key, value in node.entries]
        elif isinstance(node, Scalar) and node.is_null and not node.text:
            paths.add(path)
    return paths


def _too_deep() -> ParseError:
    return ParseError(f"the value is nested more than {DEPTH_MAX} levels deep")


def parse_json(text: str, tick: Callable[[], None]) -> Any:
    """Parse JSON with the limits of ``parse_document``. Raises ``ValueError`` if it is invalid."""

    def mapping(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        tick()
        result = dict(pairs)
        if len(result) < len(pairs):
            raise ParseError("invalid JSON: an object has a duplicate key")
        return result

    def number(digits: str) -> Any:
        tick()
        value = parse_scalar(digits)
        if isinstance(value, str):
            raise ParseError("invalid JSON: a number is too large or not finite")
        return value

    try:
        document = json.loads(
            text,
            object_pairs_hook=mapping,
            parse_int=number,
            parse_float=number,
            parse_constant=number,
        )
    except RecursionError:
        raise _too_deep() from None
    _check_size(document, tick)
    return document


def _check_size(document: Any, tick: Callable[[], None]) -> None:
    """Check the limits level by level, stopping early because aliases expand exponentially."""
    level, nodes, characters = [document], 1, 0
    for _ in range(DEPTH_MAX + 1):
        children: list[Any] = []
        for node in level:
            tick()
            if isinstance(node, str):
                characters += len(node)
            elif isinstance(node, dict):
                characters += sum(map(len, node))
                children += node.values()
            elif isinstance(node, list):
                children += node
            if nodes + len(children) > NODES_MAX or characters > CHARACTERS_MAX:
                raise ParseError(
                    f"the value expands to more than {NODES_MAX} items or "
                    f"{CHARACTERS_MAX >> 20} MiB; split it into several keys"
                )
        if not children:
            return
        level, nodes = children, nodes + len(children)
    raise _too_deep()


def _read_root(text: str, tick: Callable[[], None]) -> Node | None:
    # The bound on aliases admits every document that ``_check_size`` does.
    documents = read_yaml(text, alias_bytes_max=2 * CHARACTERS_MAX, is_secret=True, tick=tick)
    return only_document(documents)


def _parse_yaml(text: str, tick: Callable[[], None]) -> Any:
    try:
        root = _read_root(text, tick)
        return None if root is None else _value(root, tick)
    except YamlError as error:
        position = f"line {error.line}, column {error.column}"
        raise ParseError(f"invalid YAML at {position}: {error}") from None


def _value(node: Node, tick: Callable[[], None]) -> Any:
    tick()
    is_string = node.tag in _STRING_TAGS
    if node.tag and not is_string and node.tag not in _CORE_TAGS:
        raise node.error("unsupported tag; a string that starts with ! needs quotes")
    if isinstance(node, Scalar):
        is_typed = not is_string and (node.is_plain or node.tag)
        return _plain_scalar(node.text) if is_typed else node.text
    if isinstance(node, Sequence):
        return [_value(item, tick) for item in node.items]
    assert isinstance(node, Mapping), "there are three kinds of node"
    values: dict[str, Any] = {}
    for key, value in node.entries:
        if key.text in values:
            raise key.error("duplicate key")
        values[key.text] = _value(value, tick)
    return values


def _plain_scalar(text: str) -> Any:
    if text in ("", "~"):
        return None
    if BASED_INTEGER.fullmatch(text):
        return int(text, 0)
    if text in NOT_FINITE_IN_YAML:
        return text
    value = parse_spelled(text)
    return Unquoted(text) if isinstance(value, str) and unquoted_kind(text) else value
