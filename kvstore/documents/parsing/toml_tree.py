"""Reads TOML 1.1 with tomllib, and keeps the digits of floats."""

import re
import tomllib
from typing import Any, Final

import msgspec

from kvstore.documents.parsing.nested import (
    DEPTH_MAX,
    Entry,
    FormatError,
    Node,
    Scalar,
    Table,
    too_deep,
    unquoted,
)
from kvstore.documents.values import NOT_FINITE_IN_YAML

PARTS_MAX: Final = 200_000
"""The names and values in a file, which bound the time that parsing it takes."""

_STRING_OR_COMMENT: Final = "|".join(
    (
        r'"""(?:[^"\\]|\\[\s\S]|"(?!""))*+"{0,5}',
        r"'''(?:[^']|'(?!''))*+'{0,5}",
        r'"(?:[^"\\\n]|\\.)*+"?',
        r"'[^'\n]*+'?",
        r"#.*",
    )
)
_DATE: Final = "dates and times are stored as RFC 3339 strings, to the microsecond: quote them"
_DEEP_KEY: Final = re.compile(rf"(?:\.[^.,=\n]*+){{{DEPTH_MAX}}}")


def read_toml(text: str) -> Node:
    """Parse a TOML file.

    Raises:
        FormatError: The file is invalid.
    """
    syntax = re.sub(_STRING_OR_COMMENT, "", text)
    # tomllib's cost is quadratic in the number of parts of a dotted key.
    if _DEEP_KEY.search(syntax):
        raise too_deep()
    if sum(map(syntax.count, "=,.[")) > PARTS_MAX:
        raise FormatError(f"a .toml file may have about {PARTS_MAX:,} names and values: split it")
    try:
        return _node(tomllib.loads(text, parse_float=_float))
    except ValueError as error:
        problem = str(error).replace("Cannot overwrite a value", "duplicate key")
        if "\u00a0" in syntax:
            problem += ": replace no-break spaces with regular spaces"
        raise FormatError(f"invalid TOML: {problem}") from None
    except RecursionError:
        raise too_deep() from None


def _float(written: str) -> Scalar:
    text = written.replace("_", "").removeprefix("+").replace("-nan", "nan")
    return unquoted(text)._replace(is_unquoted=text in NOT_FINITE_IN_YAML)


def _node(value: Any) -> Node:
    if isinstance(value, Scalar):
        return value
    if isinstance(value, dict):
        return Table([Entry(name.encode(), _node(child)) for name, child in value.items()])
    if isinstance(value, list):
        return list(map(_node, value))
    if isinstance(value, str):
        return Scalar(value.encode())
    if isinstance(value, int):
        return unquoted(str(value).lower())
    return Scalar(msgspec.to_builtins(value).encode(), caveat=_DATE)
