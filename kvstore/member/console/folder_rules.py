"""The rules of ``kvstore apply`` and ``kvstore export`` for files, applied for the console.

The page reads and packs the files, and sends their names and contents here, mostly in batches.
Names exclude the prefix, and bytes are base64.
"""

import secrets
from collections.abc import Callable
from typing import Any, Final

import msgspec

from kvstore.changes.folders import tree
from kvstore.changes.folders.layout import paths_of
from kvstore.documents.hints import Hint
from kvstore.documents.parsing.key_file import Document, write_document
from kvstore.documents.planning import safeguards
from kvstore.documents.planning.baseline import Stamp
from kvstore.documents.planning.safeguards import SkippedFile
from kvstore.documents.type_markers import markers_for


class _Folder(msgspec.Struct):
    files: dict[str, bytes]
    exact: bool


class _Export(msgspec.Struct):
    prefix: bytes
    revision: int
    cluster_id: str
    names: list[bytes]


def _paths(names: list[bytes]) -> list[str | None]:
    paths = paths_of(names)
    return [paths[name] for name in names]


def _skipped(names: list[str]) -> dict[str, tuple[str, bool]]:
    """Return the reason for each file name that is skipped, and whether it is metadata."""
    return {
        name: (reason, name == ".git" or SkippedFile(name, reason).is_metadata)
        for name in names
        if (reason := safeguards.skip_reason(name))
    }


def _keys(folder: _Folder) -> dict[str, tuple[bytes, bytes]]:
    """Return the key and value of each file."""
    settings = write_document(Document(b"", {}, is_exact=folder.exact))
    values = tree.read_tree(folder.files | {tree.SETTINGS: settings}, ".").values
    return dict(zip(folder.files, values.items(), strict=True))


def _markers(hints: list[tuple[bytes, str]]) -> list[bytes]:
    """Return the type markers for a JSON export, which has no comment lines for hints."""
    return markers_for({name: Hint.decode(hint) for name, hint in hints})


def _stamp(export: _Export) -> str:
    """Return the lines with which an import detects the changes that were made after an export."""
    token, cluster_id = secrets.token_hex(8), int(export.cluster_id, 16)
    stamp = Stamp.new(token, export.prefix, export.revision, cluster_id, export.names)
    return stamp.comment().decode()


RULES: Final[dict[str, tuple[Any, Callable[[Any], object]]]] = {
    "paths": (list[bytes], _paths),
    "suffixes": (list[bytes], lambda values: list(map(tree.suffix_for, values))),
    "skipped": (list[str], _skipped),
    "keys": (_Folder, _keys),
    "markers": (list[tuple[bytes, str]], _markers),
    "stamp": (_Export, _stamp),
}
"""The request type and function of each ``/ui/convert/NAME``."""
