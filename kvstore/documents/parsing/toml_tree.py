"""A TOML parser that keeps the text of dates and the digits of floats."""

from __future__ import annotations

import re
import tomllib
from typing import Any, Final

from kvstore.documents.parsing.nested import (
    DEPTH_MAX,
    NOT_FINITE,
    Entry,
    FormatError,
    Node,
    Scalar,
    Table,
    too_deep,
    unquoted,
)

_STRING_OR_COMMENT: Final = "|".join(
    (
        r'"""(?:[^"\\]|\\[\s\S]|"(?!""))*+"{0,5}',
        r"'''(?:[^']|'(?!''))*+'{0,5}",
        r'"(?:[^"\\\n]|\\.)*+"?',
        r"'[^'\n]*+'?",
        r"#.*",
    )
)
_LEXEME: Final = re.compile(rf"{_STRING_OR_COMMENT}|[][{{}}=,\n]|[\w.+:-]++(?: \d\d:[\w.+:-]++)?")
_DATE: Final = "dates and times read back as strings: quote them"
_DEEP_KEY: Final = re.compile(rf"(?:\.[^.,=\n]*+){{{DEPTH_MAX}}}")


def read_toml(text: str) -> Node:
    """Parse a TOML file.

    Raises:
        FormatError: The file is invalid.
    """
    # tomllib's cost is quadratic in the number of parts of a dotted key.
    if _DEEP_KEY.search(re.sub(_STRING_OR_COMMENT, "", text)):
        raise too_deep()
    try:
        # tomllib discards the spelling of floats and dates, so a quoted copy is parsed as well.
        return _node(tomllib.loads(text), tomllib.loads(_quote_values(text)))
    except ValueError as error:
        problem = str(error).replace("Cannot overwrite a value", "duplicate key")
        if "\u00a0" in re.sub(_STRING_OR_COMMENT, "", text):
            problem += ": replace no-break spaces with regular spaces"
        raise FormatError(f"invalid TOML: {problem}") from None
    except RecursionError:
        raise too_deep() from None


def _quote_values(text: str) -> str:
    """Put quotes around the numbers, dates and booleans of a valid document."""
    brackets: list[str] = []
    is_value = False

    def quote(match: re.Match[str]) -> str:
        nonlocal is_value
        lexeme = match[0]
        if lexeme == "=":
            is_value = True
        elif lexeme in ("[", "{"):
            brackets.append(lexeme)
            is_value = is_value and lexeme == "["
        elif lexeme in ("]", "}"):
            brackets.pop()
        elif lexeme in (",", "\n"):
            is_value = brackets[-1:] == ["["]
        elif is_value and lexeme[0] not in "\"'#":
            return f'"{lexeme}"'
        return lexeme

    return _LEXEME.sub(quote, text)


def _node(value: Any, written: Any) -> Node:
    if isinstance(value, dict):
        return Table([Entry(k.encode(), _node(v, written[k])) for k, v in value.items()])
    if isinstance(value, list):
        return [_node(*pair) for pair in zip(value, written, strict=True)]
    if isinstance(value, bool):
        return unquoted(written)
    if isinstance(value, int):
        return unquoted(str(value))
    if isinstance(value, float):
        number = unquoted(written.replace("_", "").removeprefix("+"))
        return number if number.literal else number._replace(caveat=NOT_FINITE)
    return Scalar(written.encode(), caveat="" if isinstance(value, str) else _DATE)
