"""A document's leaf, and its conversion to and from a typed value that keeps its digits."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final, NamedTuple

import msgspec

from kvstore.documents.hints import Hint, slashes_of
from kvstore.documents.layers import is_unquoted, typed_value
from kvstore.documents.parsing.nested import FormatError, NamePath, Node, Table, unquoted
from kvstore.documents.parsing.reader import parse_file
from kvstore.documents.properties import dotted_name
from kvstore.documents.values import BARE, Unquoted, encode_stored, unquoted_kind, with_unquoted
from kvstore.util.text_encoding import decode_text

_KINDS: Final = {b"[": "json", b"{": "json", b"t": "boolean", b"f": "boolean", b"n": "null"}
"""The kind of a JSON value, by its first character."""


class Leaf(NamedTuple):
    """One key of a document. ``line`` is its line in a request's body, or 0."""

    path: NamePath
    value: bytes
    hint: Hint
    line: int = 0

    @classmethod
    def of_key(cls, name: bytes, value: bytes, hint: Hint) -> Leaf:
        """Return the leaf of a key without its prefix."""
        return cls(tuple(hint.names(name)) or (b"",), value, hint)

    @classmethod
    def of_value(cls, path: NamePath, value: Any) -> Leaf:
        """Return the leaf of a value in the form that ``with_digits`` returns."""
        if isinstance(value, str):
            kind = unquoted_kind(value) if isinstance(value, Unquoted) else "string"
            return cls(path, value.encode(), Hint(kind, slashes=slashes_of(path)))
        if value is BARE:
            return cls(path, b"", Hint("null", slashes=slashes_of(path)))
        text = encode_stored(value)
        kind = _KINDS.get(text[:1], "number")
        return cls(path, text, Hint(kind, slashes=slashes_of(path)))

    @property
    def name(self) -> bytes:
        """The key, without the prefix."""
        return b"/".join(self.path)

    @property
    def dotted_name(self) -> str:
        """The name in a properties file."""
        return dotted_name([name.decode(errors="surrogateescape") for name in self.path])

    @property
    def is_bare(self) -> bool:
        """Whether this is a name without a value, such as ``db:``, and not a written null."""
        return self.hint.kind == "null" and not self.value

    @property
    def is_empty_object(self) -> bool:
        """Whether this is ``{}``, which a patch merges like any other object."""
        return (self.hint.kind, self.value) == ("json", b"{}")


def typed(text: str, kind: str) -> Any:
    """Read text as its type, keeping the digits of numbers. Text that does not fit is a string."""
    if kind == "null" and not text:
        return BARE
    try:
        value = typed_value(text, kind or "string")
    except ValueError:
        return Unquoted(text) if is_unquoted(kind, text.encode()) else text
    if kind == "json":
        with suppress(FormatError):
            parsed = with_digits(parse_file(text.encode(), "json", lambda _: None))
            return with_unquoted(parsed, text)
    return msgspec.Raw(text) if kind == "number" and unquoted(text).literal else value


def with_digits(node: Node) -> Any:
    """Convert a parsed file for ``encode_document``, keeping the digits of its numbers."""
    if isinstance(node, Table):
        return {entry.name.decode(): with_digits(entry.value) for entry in node.entries}
    if isinstance(node, list):
        return list(map(with_digits, node))
    if node.is_unquoted:
        return Unquoted(node.text.decode())
    if node.literal == "null" and not node.text:
        return BARE
    return msgspec.Raw(node.literal) if node.literal else node.text.decode()


def members_of(mapping: dict[str, Any], parent: NamePath) -> Iterator[Leaf]:
    """Yield the leaves of an object that ``with_digits`` returned, with paths below a parent."""
    for name, value in mapping.items():
        if value and isinstance(value, dict):
            yield from members_of(value, (*parent, name.encode()))
        else:
            yield Leaf.of_value((*parent, name.encode()), value)


def format_of_value(value: bytes) -> str:
    """Return whether a stored object is ``json`` or ``yaml``."""
    with suppress(ValueError):
        msgspec.json.decode(decode_text(value, "the value"), type=msgspec.Raw)
        return "json"
    return "yaml"
