"""Parses the document in a request, within limits that bound a member's work."""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from kvstore.documents.hints import Hint
from kvstore.documents.parsing.leaves import Leaf
from kvstore.documents.parsing.nested import FormatError, Table, flatten, leaves
from kvstore.documents.parsing.reader import hints_of, parse_file
from kvstore.documents.planning.source import SourceKeys
from kvstore.documents.ranks import assign_ranks
from kvstore.errors import ErrorKind, KvError
from kvstore.types import DOCUMENT_LEAVES_MAX
from kvstore.util.quoting import escape_bytes

SEPARATORS_MAX: Final = 50_000
"""Bounds the number of values before any parser runs, including those in lists."""
KEYS_BYTES_MAX: Final = 4 * 1024 * 1024
"""The total size of the keys, which repeat the names of their parents."""

_SEPARATORS: Final = (b",", b"[", b"{", b"- ", b"? ")


class Body(NamedTuple):
    """A parsed document, and the parts of it that will not read back."""

    leaves: Sequence[Leaf]
    warnings: Sequence[str]


def parse_body(data: bytes, file_format: str, profile: str = "") -> Body:
    """Parse a document. It is never read as an export, so it cannot select a prefix.

    Raises:
        FormatError: It is invalid.
        KvError: It is too large.
    """
    lines = max(data.count(b"\n"), data.count(b"\r"))
    if lines + sum(map(data.count, _SEPARATORS)) > SEPARATORS_MAX:
        raise too_large(f"{SEPARATORS_MAX:,} lines, commas and brackets")
    warnings: list[str] = []
    root = parse_file(data, file_format, warnings.append, profile=profile)
    if not isinstance(root, Table):
        raise FormatError("the document must be an object of names and values", 1)
    values = flatten(root)
    if len(values) > DOCUMENT_LEAVES_MAX:
        raise too_large(f"{DOCUMENT_LEAVES_MAX:,} leaves")
    if sum(map(len, values)) > KEYS_BYTES_MAX:
        raise too_large(f"{KEYS_BYTES_MAX >> 20} MiB of keys")
    hints = hints_of(root, values, file_format, warnings.append).items()
    parsed = [
        Leaf(path, values[name], Hint.decode(hint), entry.line)
        for (path, entry), (name, hint) in zip(leaves(root), hints, strict=True)
    ]
    return Body(parsed, warnings)


def source_of(prefix: bytes, document: Sequence[Leaf], warnings: Iterable[str]) -> SourceKeys:
    """Return the planner's input for some leaves, in their order.

    Raises:
        FormatError: Two leaves have the same key.
    """
    values, hints = {}, {}
    for leaf, rank in zip(document, assign_ranks([""] * len(document)), strict=True):
        if leaf.name in values:
            name = escape_bytes(leaf.name)
            raise FormatError(f"{name} exists with other nesting; delete it first", leaf.line)
        values[leaf.name] = leaf.value
        hints[leaf.name] = leaf.hint._replace(rank=rank).encode()
    return SourceKeys(prefix, values, warnings=list(warnings), has_types=True, hints=hints)


def too_large(limit: str) -> KvError:
    """Return the error for a document that exceeds a limit."""
    error = ErrorKind.REQUEST_TOO_LARGE.error()
    error.hint = f"a document can have at most {limit}; use longer prefixes, or 'kvstore apply'"
    return error
