"""A JSON parser that keeps the text of numbers, duplicate names and their lines."""

import json
import re
from collections.abc import Iterator
from typing import Any, Final, NoReturn

from kvstore.documents.parsing.nested import (
    Entry,
    FormatError,
    Node,
    Scalar,
    Table,
    too_deep,
    unquoted,
    utf8,
)

_STRING: Final = r'"(?:[^"\\\n]++|\\.)*+"?'
_COMMENT: Final = re.compile(rf"{_STRING}|((?<!\w:)//.*|/\*[\s\S]*?\*/)|/\*[\s\S]*")
"""It spares the unquoted URLs of a key file in YAML's flow style."""
_TRAILING_COMMA: Final = re.compile(rf"{_STRING}|[\[{{,:]\s*+,|(,)(?=\s*+[]}}])")
_NAME: Final = re.compile(rf"{_STRING}(\s*+:)?")


def standard_json(text: str) -> str:
    """Replace comments and trailing commas with spaces, so that errors keep their position."""
    return _TRAILING_COMMA.sub(_blanked, _COMMENT.sub(_blanked, text))


def _blanked(match: re.Match[str]) -> str:
    return re.sub(r".", " ", match[1]) if match[1] else match[0]


def read_json(text: str) -> Node:
    """Parse standard JSON.

    Raises:
        FormatError: The file is invalid.
    """
    try:
        return _node(
            json.loads(
                text,
                object_pairs_hook=tuple,
                parse_int=unquoted,
                parse_float=unquoted,
                parse_constant=_reject_constant,
            ),
            _name_lines(text),
        )
    except json.JSONDecodeError as error:
        problem = f"invalid JSON at column {error.colno}: {_cause(error)}"
        raise FormatError(problem, error.lineno) from None
    except RecursionError:
        raise too_deep() from None


def _reject_constant(name: str) -> NoReturn:
    raise FormatError(f"invalid JSON: {name} is not allowed; quote it to store it as text")


def _name_lines(text: str) -> Iterator[int]:
    """Yield the line of each name in a valid document."""
    line, position = 1, 0
    for match in _NAME.finditer(text):
        if match[1]:
            line += text.count("\n", position, match.start())
            position = match.start()
            yield line


def _node(value: Any, lines: Iterator[int]) -> Node:
    if isinstance(value, Scalar):
        return value
    if isinstance(value, tuple):
        members = zip(value, lines, strict=False)
        return Table(
            [Entry(utf8(name, line), _node(child, lines), line) for (name, child), line in members]
        )
    if isinstance(value, list):
        return [_node(item, lines) for item in value]
    return Scalar(utf8(value)) if isinstance(value, str) else unquoted(json.dumps(value))


def _cause(error: json.JSONDecodeError) -> str:
    rest = error.doc[error.pos :]
    if not error.doc.strip():
        return "the file is empty"
    if rest.startswith("#"):
        return "start a comment with //, not #"
    if rest.startswith("/*"):
        return "close the comment with */"
    if rest.startswith(("'", "\u201c", "\u201d")):
        return 'strings need straight double quotes (")'
    if rest.startswith("\u00a0"):
        return "replace the no-break space with a regular space"
    if error.msg == "Extra data":
        return "more text follows the first document"
    return error.msg[0].lower() + error.msg[1:].removesuffix(" at").removesuffix(" starting")
