"""Parsers for the formats with one ``name=value`` per line: ``.env`` and ``.properties``."""

import io
import re
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Final

import javaproperties
from dotenv.parser import parse_stream

from kvstore.documents.output import encode_document
from kvstore.documents.parsing.nested import Entry, FormatError, Scalar, Table, utf8
from kvstore.documents.parsing.profiles import FileDocument
from kvstore.documents.variable_advice import EXPAND, KEEP_CASE
from kvstore.documents.variable_names import is_protected, is_variable_name, variable_name
from kvstore.documents.whole_file import KEEP_UNCHANGED
from kvstore.util.quoting import escape_text, some_of

SPACES_MAX: Final = 256
CONTINUED_LINES_MAX: Final = 1_000
"""The libraries' cost is quadratic in consecutive spaces and in continued lines."""

_MANY_SPACES: Final = re.compile(rf"(?<![^\S\n])[^\S\n]{{{SPACES_MAX + 1}}}")
_SEPARATOR: Final = re.compile(r"[#!]---[ \t\f]*\n")
_QUOTED: Final = re.compile(r'"[^"]*"')
_VARIABLE: Final = re.compile(r"\$\{\w")
_BARE_VARIABLE: Final = re.compile(r"\$[A-Za-z_]")
_ESCAPE: Final = re.compile(r"\\([$`])|(\\.)", re.DOTALL)
_SHELL_ESCAPE: Final = re.compile(r'\\[\\"$`]')


def read_env(text: str, warn: Callable[[str], None], *, is_shell: bool) -> Table:
    """Parse a ``.env`` file, without expanding variables. The last of equal names wins.

    With ``is_shell``, a backslash in double quotes also escapes ``$`` and a backtick.

    Raises:
        FormatError: A line is invalid.
    """
    if spaces := _MANY_SPACES.search(text):
        line = text.count("\n", 0, spaces.start()) + 1
        raise FormatError(f"more than {SPACES_MAX} consecutive spaces", line)
    entries: dict[str, Entry] = {}
    warnings: defaultdict[str, list[str]] = defaultdict(list)
    for name, value, (written, first_line), is_invalid in parse_stream(io.StringIO(text)):
        line = first_line + written.removesuffix(written.lstrip()).count("\n")
        if is_invalid or (name is not None and value is None):
            raise FormatError("expected NAME=value, with any quotes closed", line)
        if name is None or value is None:
            continue
        source, literal = written.partition("=")[2].lstrip(), value
        if is_shell and source.startswith('"'):
            value = next(parse_stream(io.StringIO(_ESCAPE.sub(r"\1\2", f"A={source}")))).value or ""
            # Every shell reads these escapes alike, so they need no warning.
            source = _SHELL_ESCAPE.sub("", source)
            literal = next(parse_stream(io.StringIO(f"A={source}"))).value or ""
        entries[name] = Entry(name.encode(), Scalar(value.encode()), line)
        for warning in _env_warnings(name, literal, source):
            warnings[warning].append(escape_text(name))
    for warning, names in warnings.items():
        warn(f"{warning.format(some_of(names))}; {KEEP_UNCHANGED}")
    return Table(list(entries.values()))


def _env_warnings(name: str, value: str, written: str) -> Iterator[str]:
    """Yield why a variable will not read back as written, with ``{}`` in place of its name."""
    quote = written[0] if written.startswith(("'", '"')) else ""
    if _VARIABLE.search(value):
        yield EXPAND + "{}"
    if quote != "'" and _BARE_VARIABLE.search(value):
        yield (
            "$NAME is stored as written, not expanded, in {}; "
            "'kvstore run --expand' fills in only ${{NAME}}"
        )
    if not written.startswith(quote + value + quote):
        yield "backslashes in quotes are read as escapes in {}: to keep them, double each one"
    variable = variable_name(name.encode()).decode()
    if is_protected(variable):
        yield (
            "the formats env and dotenv reject protected variables: rename {}, "
            "or use 'kvstore run --allow'"
        )
    elif not is_variable_name(variable):
        yield "a variable's name must be ASCII and cannot start with a digit: rename {}"
    elif variable != name and is_variable_name(name):
        yield KEEP_CASE + "{}"
    elif variable != name:
        yield "variables read back in upper case, with _ for punctuation: rename {}"
    try:
        encode_document({"NAME": value}, "dotenv")
    except ValueError:
        yield "the format dotenv cannot quote the value of {}: use the format json"


def read_properties(text: str, warn: Callable[[str], None]) -> list[FileDocument]:
    """Parse a Java ``.properties`` file, whose documents are separated by Spring's ``#---``.

    In each, the last of equal names wins.

    Raises:
        FormatError: An escape sequence is invalid.
    """
    continued = 0
    for number, content in enumerate(text.split("\n"), start=1):
        continued = continued + 1 if content.endswith("\\") else 0
        if continued > CONTINUED_LINES_MAX:
            raise FormatError(f"a value continues for over {CONTINUED_LINES_MAX:,} lines", number)
    documents: list[tuple[dict[str, Entry], int]] = [({}, 1)]
    quoted = []
    separator, comment = 0, ""
    line = 1
    try:
        for element in javaproperties.parse(text):
            previous, comment = comment, ""
            if isinstance(element, javaproperties.KeyValue):
                if separator:
                    documents.append(({}, separator))
                    separator = 0
                # A line of equal signs has an empty name, which no program binds.
                if element.key:
                    value = Scalar(utf8(element.value, line))
                    documents[-1][0][element.key] = Entry(utf8(element.key, line), value, line)
                if _QUOTED.fullmatch(element.value):
                    quoted.append(escape_text(element.key))
            elif isinstance(element, javaproperties.Comment):
                # As in Spring's OriginTrackedPropertiesLoader, a comment beside it cancels it.
                mark = element.source.lstrip()[0]
                if mark != previous and _SEPARATOR.fullmatch(element.source):
                    separator = line if documents[-1][0] else 0
                else:
                    separator, comment = 0, mark
            line += element.source.count("\n")
    except javaproperties.InvalidUEscapeError:
        raise FormatError(r"invalid \u escape sequence: write a backslash as \\", line) from None
    if quoted:
        warn(f"the quotes are part of the value, as in Java, in {some_of(quoted)}")
    return [FileDocument(Table(list(each.values())), start) for each, start in documents]
