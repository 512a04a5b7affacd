"""Finds the types that a file's keys need, and the parts that cannot be read back."""

import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from typing import Final

from kvstore.documents.layers import EXTENSIONS, typed_value
from kvstore.documents.parsing.nested import (
    TOO_LARGE,
    Entry,
    Node,
    Scalar,
    Table,
)
from kvstore.documents.values import parse_scalar, unquoted_kind, without_newline
from kvstore.documents.whole_file import KEEP_UNCHANGED
from kvstore.util.quoting import escape_bytes, some_of

EMPTY_NAME: Final = (
    "a top-level value with an empty name reads back as the whole document: rename it, or store a "
    "JSON or YAML file whole with 'kvstore put PREFIX/ < FILE'"
)
_BINARY: Final = "a document cannot hold binary data: remove !!binary to store the base64 text"
_LIKE_DOCUMENT: Final = re.compile(r"\A\s*\Z|^[ \t]*[-[{?!&]|:(?:\s|\Z)", re.MULTILINE)
"""Text that a schema's arbitrary value could read as null, a list or an object."""


def file_types(
    root: Table, values: Mapping[bytes, bytes], warn: Callable[[str], None], *, is_flat: bool
) -> dict[bytes, str]:
    """Return the kind of each key that would not read back without one.

    Args:
        root: The parsed file.
        values: The result of ``flatten``.
        warn: Called once for each reason why the document would differ from the file.
        is_flat: Whether the format has only text, which takes the type of what it overrides.
    """
    kinds = {}
    problems: defaultdict[str, dict[bytes, None]] = defaultdict(dict)
    pending = [(b"", root)]
    for parent, table in pending:
        for name, node, _, caveat in table.entries:
            key = parent + name
            if caveat:
                problems[caveat][key] = None
            if isinstance(node, Table) and node.entries:
                pending.append((key + b"/", node))
                continue
            if isinstance(node, Scalar) and node.is_unquoted:
                kinds[key] = unquoted_kind(node.text.decode())
                continue
            for caveat in caveats_of(node):
                problems[caveat][key] = None
            try:
                if kind := _kind(key, node, is_flat=is_flat):
                    typed_value(values[key].decode(), kind)
                    kinds[key] = kind
            except UnicodeDecodeError:
                problems[_BINARY][key] = None
            except ValueError:
                problems[TOO_LARGE][key] = None
    if values.get(b""):
        warn(EMPTY_NAME)
    for problem, keys in problems.items():
        warn(f"{some_of(list(map(escape_bytes, keys)))}: {problem}; {KEEP_UNCHANGED}")
    return kinds


def _kind(key: bytes, node: Node, *, is_flat: bool) -> str:
    if not isinstance(node, Scalar):
        return "json"
    if node.literal:
        return {"true": "boolean", "false": "boolean", "null": "null"}.get(node.literal, "number")
    text = node.text.decode()
    is_altered = text != without_newline(text) or key.decode().lower().endswith(EXTENSIONS)
    looks_typed = parse_scalar(text) != text or unquoted_kind(text) or _LIKE_DOCUMENT.search(text)
    return "string" if is_altered or (looks_typed and not is_flat) else ""


def caveats_of(node: Node | Entry) -> Iterator[str]:
    """Yield the reasons why the names and values in a node read back differently."""
    if isinstance(node, Scalar | Entry) and node.caveat:
        yield node.caveat
    children = node.entries if isinstance(node, Table) else node if isinstance(node, list) else ()
    for child in [node.value] if isinstance(node, Entry) else children:
        yield from caveats_of(child)
