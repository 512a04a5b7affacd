"""Encoders for a configuration document: JSON, YAML, Java properties and variables."""

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import partial
from typing import Any, Final

lazy import javaproperties

from kvstore.documents.dotnet import DOTNET
from kvstore.documents.values import WrittenFloat, WrittenInt, encode_json
from kvstore.documents.variable_names import (
    SEPARATOR,
    is_protected,
    is_variable_name,
    split_separator,
)
lazy from kvstore.documents.properties import ItemPath, Owners, dotted_name, shown, variable_of
lazy from kvstore.documents.yaml_output import yaml_lines

DOCUMENT_BYTES_MAX: Final = 16 * 1024 * 1024
COMMON_FORMATS: Final = ("json", "yaml", "properties")
"""Every file should be readable in these. Many have a name such as ``path``, which breaks the
others, so that is worth a warning only if someone reads them.
"""

_SMALL_OBJECT_NAMES: Final = 1024
_SMALL_OBJECT_CHARACTERS: Final = 64 * 1024
_SCALARS: Final = frozenset({str, int, float, WrittenFloat, bool, type(None)})

type _Tick = Callable[[], None]

_SINGLE_QUOTE_ESCAPE: Final = re.compile(r"'|\\(?:\\|\Z)")
_DOTENV_UNQUOTED: Final = re.compile(r"(?![\s\ufeff'\"`])[^#\n\u2028\u2029]*(?<![\s\ufeff])")
_DOUBLE_QUOTE_SPECIAL: Final = re.compile(r'[\\"$`]')


def encode_document(
    document: Mapping[str, Any],
    name: str,
    tick: _Tick = lambda: None,
    allowed: Collection[str] = (),
) -> bytes:
    """Encode an object in one of ``FORMATS``.

    Args:
        document: JSON-compatible values.
        name: The format. One of variables may be a result of ``with_separator``.
        tick: Called for each step of the work. It may raise to stop the encoder.
        allowed: The protected variables that a format of variables may set.

    Raises:
        ValueError: The format cannot represent the document. The message quotes no value.
    """
    body = bytearray()
    name, separator = split_separator(name)
    encode = FORMATS[name]
    if name in VARIABLE_FORMATS:
        encode = partial(_env, VARIABLE_FORMATS[name], allowed=allowed, separator=separator)
    try:
        for text in encode(document, tick):
            tick()
            body += text.encode()
            _check_size(len(body))
    except UnicodeEncodeError:
        raise ValueError("a JSON or YAML value escapes half of a surrogate pair") from None
    return bytes(body)


def variable_values(document: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the relative key and the text of each variable that the format ``env`` has."""
    for path, value in _leaves(document, (), lambda: None, in_lists=False):
        yield "/".join(map(str, path)), _text(value)


def _check_size(size: int) -> None:
    if size > DOCUMENT_BYTES_MAX:
        raise ValueError(f"it is larger than {DOCUMENT_BYTES_MAX >> 20} MiB; use longer prefixes")


def _literal(value: object) -> str:
    return encode_json(value).decode()


def _is_small(value: dict[str, Any]) -> bool:
    """Return whether an object can be encoded in one step."""
    if len(value) > _SMALL_OBJECT_NAMES or not _SCALARS.issuperset(map(type, value.values())):
        return False
    strings = [each for each in value.values() if isinstance(each, str)]
    return sum(map(len, [*value, *strings])) <= _SMALL_OBJECT_CHARACTERS


def _json_parts(value: Any) -> Iterator[str]:
    """Encode in small steps, because YAML aliases can expand far beyond the size limit."""
    if isinstance(value, dict) and not _is_small(value):
        for position, (name, child) in enumerate(value.items()):
            yield f"{',' if position else '{'}{_literal(name)}:"
            yield from _json_parts(child)
        yield "}"
    elif isinstance(value, list) and value:
        for position, child in enumerate(value):
            yield "," if position else "["
            yield from _json_parts(child)
        yield "]"
    else:
        yield _literal(value)


def _json(document: Any, _: _Tick) -> Iterator[str]:
    yield from _json_parts(document)
    yield "\n"


def _yaml(document: Any, _: _Tick) -> Iterator[str]:
    return yaml_lines(document)


def _leaves(
    value: Any, path: ItemPath, tick: _Tick, *, in_lists: bool
) -> Iterator[tuple[ItemPath, Any]]:
    tick()
    if isinstance(value, dict) or (in_lists and value and isinstance(value, list)):
        for step, child in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _leaves(child, (*path, step), tick, in_lists=in_lists)
    else:
        yield path, value


def _text(value: object) -> str:
    if isinstance(value, WrittenFloat | WrittenInt):
        return value.spelling
    return value if isinstance(value, str) else "" if value is None else _literal(value)


def _claim(owners: Owners, name: str, path: ItemPath) -> None:
    if collision := owners.claim(name, path):
        raise ValueError(f"{collision}; rename or delete one")


def _properties(document: Any, tick: _Tick) -> Iterator[str]:
    owners = Owners()
    written: dict[str, str] = {}
    for path, value in _leaves(document, (), tick, in_lists=True):
        name = dotted_name(path)
        text = "" if value == [] else _text(value)
        # Spring accepts a file that has both a.b and a nested b. Equal values are not ambiguous.
        if written.get(name) != text:
            _claim(owners, name, path)
            written[name] = text
            yield javaproperties.join_key_value(name, text) + "\n"


def _env(
    quote: Callable[[str], str | None],
    document: Any,
    tick: _Tick,
    allowed: Collection[str] = (),
    separator: str = SEPARATOR,
) -> Iterator[str]:
    owners = Owners()
    for path, value in _leaves(document, (), tick, in_lists=False):
        name = variable_of(path, separator)
        if not is_variable_name(name):
            raise ValueError(
                f"{shown(path)} is not a valid variable name, which must be ASCII and cannot "
                "start with a digit; rename the key"
            )
        if is_protected(name) and name not in allowed:
            raise ValueError(
                f"{shown(path)} would set the protected variable {name[:200]}; rename the key, "
                "or use 'kvstore run --allow'"
            )
        _claim(owners, name, path)
        is_list = isinstance(value, list)
        text = encode_document(value, "json", tick).decode()[:-1] if is_list else _text(value)
        if "\0" in text:
            raise ValueError(
                f"{shown(path)} contains a NUL byte, which a variable cannot hold; "
                "encode the value, or use another format"
            )
        if (word := quote(text)) is None:
            raise ValueError(
                f"{shown(path)} has a carriage return, or a mix of quotes and backslashes, that "
                "dotenv parsers read differently; use the format json, or 'kvstore run'"
            )
        yield f"{name}={word}\n"


def _shell_quoted(text: str) -> str:
    """Quote as one word for a POSIX shell."""
    if not _SINGLE_QUOTE_ESCAPE.search(text):
        return f"'{text}'"
    return '"' + _DOUBLE_QUOTE_SPECIAL.sub(lambda match: "\\" + match[0], text) + '"'


def _dotenv_quoted(text: str) -> str | None:
    """Quote without escapes, which Node.js keeps and python-dotenv decodes, if that is possible."""
    if "\r" in text:
        return None
    if not _SINGLE_QUOTE_ESCAPE.search(text):
        return f"'{text}'"
    if '"' not in text and "\\" not in text:
        return f'"{text}"'
    return text if _DOTENV_UNQUOTED.fullmatch(text) else None


VARIABLE_FORMATS: Final[Mapping[str, Callable[[str], str | None]]] = {
    "env": _shell_quoted,
    "dotenv": _dotenv_quoted,
}
"""The formats that set variables, each with its quoting."""
FORMATS: Final[Mapping[str, Callable[[Any, _Tick], Iterator[str]]]] = {
    "json": _json,
    "yaml": _yaml,
    "properties": _properties,
    **{name: partial(_env, quote) for name, quote in VARIABLE_FORMATS.items()},
    DOTNET: _json,
}
