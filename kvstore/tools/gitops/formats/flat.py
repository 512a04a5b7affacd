"""Parsers for the formats with one ``name=value`` per line: ``.env`` and ``.properties``."""

from __future__ import annotations

import io
import re
from collections.abc import Callable
from typing import Final

import javaproperties
from dotenv.parser import parse_stream

from kvstore.tools.common.quoting import escape_text, some_of
from kvstore.tools.gitops.formats.nested import Entry, FormatError, Scalar, Table, utf8

SPACES_MAX: Final = 256
CONTINUED_LINES_MAX: Final = 1_000
"""The libraries' cost is quadratic in consecutive spaces and in continued lines."""

_MANY_SPACES: Final = re.compile(rf"(?<![^\S\n])[^\S\n]{{{SPACES_MAX + 1}}}")
_SEPARATOR: Final = re.compile(r"[#!]---[ \t\f]*\n")
_SEVERAL_DOCUMENTS: Final = (
    "multiple documents (Spring's #---) are not supported: put each in its own file and prefix, "
    "or remove this line if it is only a comment"
)
_QUOTED: Final = re.compile(r'"[^"]*"')
_VARIABLE: Final = re.compile(r"\$\{\w")


def read_env(text: str, warn: Callable[[str], None]) -> Table:
    """Parse a ``.env`` file, without expanding variables.

    Raises:
        FormatError: A line is invalid.
    """
    if spaces := _MANY_SPACES.search(text):
        line = text.count("\n", 0, spaces.start()) + 1
        raise FormatError(f"more than {SPACES_MAX} consecutive spaces", line)
    entries = []
    unexpanded = []
    for name, value, (written, first_line), is_invalid in parse_stream(io.StringIO(text)):
        line = first_line + written.removesuffix(written.lstrip()).count("\n")
        if is_invalid or (name is not None and value is None):
            raise FormatError("expected NAME=value, with any quotes closed", line)
        if name is not None and value is not None:
            entries.append(Entry(name.encode(), Scalar(value.encode()), line))
            if _VARIABLE.search(value):
                unexpanded.append(escape_text(name))
    if unexpanded:
        warn(f"${{...}} is stored as written, not expanded, in {some_of(unexpanded)}")
    return Table(entries)


def read_properties(text: str, warn: Callable[[str], None]) -> Table:
    """Parse a Java ``.properties`` file.

    Raises:
        FormatError: An escape sequence is invalid, or the file has several documents.
    """
    continued = 0
    for number, content in enumerate(text.split("\n"), start=1):
        continued = continued + 1 if content.endswith("\\") else 0
        if continued > CONTINUED_LINES_MAX:
            raise FormatError(f"a value continues for over {CONTINUED_LINES_MAX:,} lines", number)
    entries: list[Entry] = []
    quoted = []
    separator = 0
    line = 1
    try:
        for element in javaproperties.parse(text):
            if isinstance(element, javaproperties.KeyValue):
                if separator:
                    raise FormatError(_SEVERAL_DOCUMENTS, separator)
                value = Scalar(utf8(element.value, line))
                entries.append(Entry(utf8(element.key, line), value, line))
                if _QUOTED.fullmatch(element.value):
                    quoted.append(escape_text(element.key))
            elif entries and _SEPARATOR.fullmatch(element.source):
                separator = line
            line += element.source.count("\n")
    except javaproperties.InvalidUEscapeError:
        raise FormatError(r"invalid \u escape sequence: write a backslash as \\", line) from None
    if quoted:
        warn(f"the quotes are part of the value, as in Java, in {some_of(quoted)}")
    return Table(entries)
