"""The tree that every format is parsed into, and its conversion to keys."""

import json
import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from kvstore.documents.values import UNQUOTED_MARK, parse_scalar
from kvstore.util.quoting import escape_bytes

DEPTH_MAX: Final = 64
KEY_BYTES_MAX: Final = 64 * 1024 * 1024
"""The maximum total size of a file's keys, each of which repeats the names of its parents."""

TOO_LARGE: Final = "too large to read back with its type: quote the number, or split the list"

_JSON_LITERAL: Final = re.compile(r"true|false|null|-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][+-]?[0-9]+)?")


class Scalar(NamedTuple):
    """A single value.

    Attributes:
        text: The value to store, without quotes or escapes.
        literal: Its JSON form inside a list; empty if it is a string.
        caveat: Why it reads back differently from the file, and the fix.
        is_unquoted: Whether it is a plain YAML scalar on which versions disagree, such as ``no``.
    """

    text: bytes
    literal: str = ""
    caveat: str = ""
    is_unquoted: bool = False


class Entry(NamedTuple):
    """A name and its value. ``line`` is 0 if unknown, and ``caveat`` concerns the name."""

    name: bytes
    value: Node
    line: int = 0
    caveat: str = ""


class Table(NamedTuple):
    """A mapping in file order, which may have duplicate names."""

    entries: Sequence[Entry]

    def get(self, name: bytes) -> Node | None:
        """Return the first value with this name."""
        return next((entry.value for entry in self.entries if entry.name == name), None)


type Node = "Scalar | Table | list[Node]"
type NamePath = tuple[bytes, ...]


class FormatError(Exception):
    """A problem in a file, at a line if it is known. The message never quotes a value."""

    def __init__(self, problem: str, line: int = 0) -> None:
        super().__init__(problem)
        self.line = line


def is_letter(node: Node) -> bool:
    """Check for ``y`` or ``n``, which as a name is hardly ever meant as a Boolean."""
    return isinstance(node, Scalar) and node.text in (b"y", b"Y", b"n", b"N")


def too_deep(line: int = 0) -> FormatError:
    """Return the error for excessive nesting."""
    return FormatError(f"nested more than {DEPTH_MAX} levels deep", line)


def unquoted(text: str) -> Scalar:
    """Return a scalar that is a number, boolean or null if JSON spells it the same way."""
    if not _JSON_LITERAL.fullmatch(text):
        return Scalar(utf8(text))
    return literal_scalar(text, text)


def literal_scalar(text: str, literal: str, caveat: str = "") -> Scalar:
    """Return a scalar with its JSON form, or a string if readers would reject that, as 1e400."""
    if isinstance(parse_scalar(literal), str):
        return Scalar(text.encode(), caveat=TOO_LARGE)
    return Scalar(text.encode(), literal, caveat)


def utf8(text: str, line: int = 0) -> bytes:
    """Encode text, combining the surrogate pairs that escape sequences produce."""
    try:
        return text.encode("utf-16", "surrogatepass").decode("utf-16").encode()
    except UnicodeDecodeError:
        raise FormatError("unpaired surrogate in an escape sequence", line) from None


def flatten(root: Table) -> dict[bytes, bytes]:
    """Return one key per scalar, list or empty mapping. Nested names are joined with slashes.

    Raises:
        FormatError: Two entries have the same key, or the file exceeds a limit.
    """
    values: dict[bytes, bytes] = {}
    lines: dict[bytes, int] = {}
    size = 0
    pending = [(b"", root, 1)]
    while pending:
        parent, table, depth = pending.pop()
        for name, value, line, _ in _unique(table, parent):
            key = parent + name
            size += len(key)
            if size > KEY_BYTES_MAX:
                raise FormatError(f"the keys exceed {KEY_BYTES_MAX >> 20} MiB in total", line)
            if depth > DEPTH_MAX:
                raise too_deep(line)
            if isinstance(value, Table) and value.entries:
                pending.append((key + b"/", value, depth + 1))
            elif key in values:
                raise _duplicate(key, lines[key], line, " (a slash in a name also nests)")
            else:
                lines[key] = line
                values[key] = (
                    value.text if isinstance(value, Scalar) else _json(value, key, depth).encode()
                )
    return values


def leaves(table: Table, parent: NamePath = ()) -> Iterator[tuple[NamePath, Entry]]:
    """Yield the path and entry of each key that ``flatten`` has returned, in the file's order."""
    for entry in table.entries:
        if isinstance(entry.value, Table) and entry.value.entries:
            yield from leaves(entry.value, (*parent, entry.name))
        else:
            yield (*parent, entry.name), entry


def _unique(table: Table, parent: bytes) -> Iterator[Entry]:
    lines: dict[bytes, int] = {}
    for entry in table.entries:
        if entry.name in lines:
            raise _duplicate(parent + entry.name, lines[entry.name], entry.line)
        lines[entry.name] = entry.line
        yield entry


def _duplicate(key: bytes, line: int, other_line: int, note: str = "") -> FormatError:
    first, last = sorted((line, other_line))
    where = f", first defined on line {first}" if first else ""
    return FormatError(f"duplicate key {escape_bytes(key)}{where}{note}: remove one", last)


def _json(node: Node, key: bytes, depth: int) -> str:
    if isinstance(node, Scalar):
        return node.literal or _json_string(node.text, key) + UNQUOTED_MARK * node.is_unquoted
    if depth > DEPTH_MAX:
        raise too_deep()
    if isinstance(node, list):
        return f"[{', '.join(_json(item, key, depth + 1) for item in node)}]"
    members = (
        f"{_json_string(name, key)}: {_json(value, key, depth + 1)}"
        for name, value, *_ in _unique(node, key + b"/")
    )
    return f"{{{', '.join(members)}}}"


def _json_string(text: bytes, key: bytes) -> str:
    try:
        return json.dumps(text.decode(), ensure_ascii=False)
    except UnicodeDecodeError:
        raise FormatError(
            f"the list {escape_bytes(key)} is stored as JSON, so it cannot contain binary data"
        ) from None
