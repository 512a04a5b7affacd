"""An INI parser that keeps values as written, and warns where the dialects disagree.

``configparser`` reports no line numbers, and rejects names before the first section.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Final

from kvstore.documents.parsing.nested import Entry, FormatError, Scalar, Table
from kvstore.util.quoting import escape_text, some_of

_SECTION: Final = re.compile(r"\[([^]]++)\]\s*+(?:[;#].*)?")
_DELIMITER: Final = re.compile(r"=|:(?:\s|\Z)")
"""Preferred to any other colon, which may be part of a name, as in ``Logging:Level=Debug``."""
_FLAG: Final = re.compile(r"[\w.-]+")
_COMMENT: Final = re.compile(r"""(?<!\w)(?:"[^"]*+"|'[^']*+')|(\s;\s)""")
"""A semicolon between spaces, unless it is in quotes."""
_CONNECTION_STRING: Final = re.compile(r"[^=;]*+=[\w ]++=[^;]*+(?:;\s*+(?:\w[\w ]*+=[^;]*+)?)++")
"""An assignment such as ``db = Server=a ; Pwd=b``, whose semicolons separate its own settings."""
_DIALECT_WARNINGS: Final = {
    re.compile(r"""\A(["']).*\1\Z"""): "the quotes are part of the value",
    re.compile(r"(?:\A|\s)[;#]"): "the text after ; or # is part of the value, not a comment,",
    re.compile(r"%\(\w|\$\{\w"): "references are stored as written, not expanded,",
    re.compile(r"\A.+\n.*="): "an indented line continues the previous value",
}


def read_ini(text: str, warn: Callable[[str], None]) -> Table:
    """Parse an INI file. Each section becomes a mapping, and each repeated name a list.

    Raises:
        FormatError: A line is invalid.
    """
    root: list[Entry] = []
    sections: dict[str, list[Entry]] = {}
    warnings: defaultdict[str, list[str]] = defaultdict(list)
    entries, parent = root, ""
    for line, (first, *continued) in _statements(text):
        if header := _SECTION.fullmatch(first):
            section = header[1].strip()
            if section not in sections:
                sections[section] = []
                root.append(Entry(section.encode(), Table(sections[section]), line))
            entries, parent = sections[section], f"{section}/"
            continue
        name, start = _assignment(first, line)
        value = "\n".join([start or "", *continued])
        entries.append(Entry(name.encode(), Scalar(value.encode()), line))
        problems = [each for pattern, each in _DIALECT_WARNINGS.items() if pattern.search(value)]
        if start is None:
            problems.append("a name without a value is stored as an empty string")
        for problem in problems:
            # Truncated, because every key repeats the name of its section.
            warnings[problem].append(escape_text(parent[:200] + name))
    for problem, keys in warnings.items():
        warn(f"{problem} in {some_of(keys)}")
    if sections.get("DEFAULT") and len(sections) > 1:
        warn("[DEFAULT] is stored as an ordinary section; the others do not inherit its values")
    repeated: list[str] = []
    table = _with_lists(Table(root), "", repeated)
    if repeated:
        warn(f"the values of a repeated name are stored as one list in {some_of(repeated)}")
    return table


def _with_lists(table: Table, parent: str, repeated: list[str]) -> Table:
    """Collect the values of each repeated name, as uWSGI and PHP's ``extension`` do."""
    groups: defaultdict[tuple[bytes, bool], list[Entry]] = defaultdict(list)
    for entry in table.entries:
        groups[entry.name, isinstance(entry.value, Table)].append(entry)
    entries = []
    for first, *others in groups.values():
        name, value = parent[:200] + first.name.decode(), first.value
        if isinstance(value, Table):
            value = _with_lists(value, f"{name}/", repeated)
        elif others:
            value = [each.value for each in (first, *others)]
            repeated.append(escape_text(name))
        entries.append(first._replace(value=value))
    return Table(entries)


def _statements(text: str) -> Iterator[tuple[int, list[str]]]:
    """Yield each header or assignment with its line number. Deeper lines continue a value."""
    lines: list[str] = []
    start = start_indent = empty_lines = 0
    for number, line in enumerate(text.split("\n"), start=1):
        content = _without_comment(line.strip())
        if not content:
            empty_lines += 1
        elif not content.startswith((";", "#")):
            indent = len(line) - len(line.lstrip())
            if lines and indent > start_indent and not lines[0].startswith("["):
                lines += [""] * empty_lines + [content]
            else:
                if lines:
                    yield start, lines
                lines, start, start_indent = [content], number, indent
            empty_lines = 0
    if lines:
        yield start, lines


def _without_comment(content: str) -> str:
    if ";" not in content or _CONNECTION_STRING.fullmatch(content):
        return content
    matches = _COMMENT.finditer(content)
    return next((content[: each.start()].rstrip() for each in matches if each[1]), content)


def _assignment(content: str, line: int) -> tuple[str, str | None]:
    """Split a line into its name and its value, which is None for a flag."""
    if _FLAG.fullmatch(content):
        return content, None
    delimiter = _DELIMITER.search(content) or re.search(r":", content)
    if delimiter is None or content.startswith(("[", "=", ":")):
        raise FormatError("expected [section], name = value, or a comment after ; or #", line)
    return content[: delimiter.start()].rstrip(), content[delimiter.end() :].lstrip()
