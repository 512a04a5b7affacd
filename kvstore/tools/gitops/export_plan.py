"""The file writes, moves and removals that bring a folder up to date with a store."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from kvstore.changes.folders.layout import paths_of
from kvstore.changes.folders.normalize import value_of
from kvstore.changes.folders.tree import PROBLEMS_MAX, SETTINGS, files_of, keys_of
from kvstore.documents.file_names import VALUE, key_of, printable
from kvstore.documents.parsing.key_file import Document, read_document
from kvstore.documents.type_markers import is_marker
from kvstore.errors import ConfigError
from kvstore.types import MASK


class ExportPlan(NamedTuple):
    """The planned changes to a folder.

    Attributes:
        removed: Files to remove before any are written.
        written: The content of new and changed files, by path.
        kept: Files that are kept although the store has no such key.
        is_new: Whether this is the first export to the folder.
    """

    removed: Sequence[str]
    written: Mapping[str, bytes]
    kept: Sequence[str]
    is_new: bool


def plan_export(
    existing: Mapping[str, bytes],
    source: str,
    document: Document,
    *,
    prune: bool,
    secrets: Collection[bytes] = (),
) -> ExportPlan:
    """Plan an export.

    Args:
        existing: The folder's current files.
        source: The folder's name in messages.
        document: The keys in the store.
        prune: Remove files whose keys are not in the store.
        secrets: The keys to mask. Their existing files are left as they are.

    Raises:
        ConfigError: The folder holds another prefix, or unrelated files would be overwritten.
    """
    is_new = SETTINGS not in existing
    stale: dict[bytes, bytes] = {}
    previous = Document(document.prefix, {})
    if not is_new:
        previous = read_document(existing[SETTINGS], f"{source}/{SETTINGS}")
        document = replacing(previous, source, document, prune=prune)
        if not prune:
            stale = only_in(previous, document)
            document = document._replace(values={**document.values, **stale})
    others = [path for path in existing if path != SETTINGS]
    keys = keys_of(others)
    secret_files = {path: key for path, key in keys.items() if key in secrets}
    on_disk = {key: _value_in(path, existing[path], document) for path, key in secret_files.items()}
    document = with_masks(document, secrets, {**previous.values, **on_disk})
    kept = {path for path in others if path not in keys}
    if is_new or not prune:
        kept |= {path for path, key in keys.items() if key not in document.values}
    files = files_of(
        document, paths_of({*document.values, *(keys[path] for path in kept & keys.keys())})
    )
    files |= {path: existing[path] for path in secret_files if path in files}
    # A kept file may have the name of a folder that is now needed.
    in_the_way = kept & _folders(files)
    if is_new:
        changed = {path for path in others if files.get(path, existing[path]) != existing[path]}
        _check_no_overwrite(changed | in_the_way, source)
    moved = {path: f"{path}/{VALUE}" for path in in_the_way}
    removed = [path for path in keys if path not in files and path not in kept] + sorted(moved)
    written = {path: content for path, content in files.items() if existing.get(path) != content}
    written |= {new: existing[path] for path, new in moved.items()}
    remaining = [moved.get(path, path) for path in kept]
    remaining += [key.decode("utf-8", "surrogateescape") for key in stale]
    return ExportPlan(removed, written, sorted(remaining), is_new)


def only_in(existing: Document, document: Document) -> dict[bytes, bytes]:
    """Return the values that an earlier export has and a new one lacks, without type markers."""
    return {
        k: v for k, v in existing.values.items() if not (k in document.values or is_marker(k, v))
    }


def folder_values(existing: Mapping[str, bytes], source: str) -> dict[bytes, bytes]:
    """Return the values in a folder's files, by key without the prefix."""
    settings = Document(b"", {})
    if SETTINGS in existing:
        settings = read_document(existing[SETTINGS], f"{source}/{SETTINGS}")
    keys = keys_of(existing.keys() - {SETTINGS})
    values = {key: _value_in(path, existing[path], settings) for path, key in keys.items()}
    return {**settings.values, **values}


def with_masks(
    document: Document, secrets: Collection[bytes], existing: Mapping[bytes, bytes]
) -> Document:
    """Replace each secret with the mask, or with the value that the files already have."""
    replaced = {key: existing.get(key, MASK) for key in secrets}
    has_masks = document.has_masks or MASK in replaced.values()
    return document._replace(values={**document.values, **replaced}, has_masks=has_masks)


def _value_in(path: str, content: bytes, document: Document) -> bytes:
    """Return the value in a file of a folder, or its bytes if it has no valid one."""
    if not document.is_exact and not key_of(path)[1]:
        with suppress(ConfigError):
            return value_of(content)
    return content


def replacing(existing: Document, source: str, document: Document, *, prune: bool) -> Document:
    """Return the document that replaces an existing one, preserving its settings.

    Raises:
        ConfigError: The existing document has another prefix.
    """
    if existing.prefix != document.prefix:
        prefix = existing.prefix.decode(errors="backslashreplace")
        raise ConfigError(f"{source} holds the prefix {prefix!r}: export elsewhere, or remove it")
    kept = {name: hint for name, hint in existing.hints.items() if name not in document.values}
    return document._replace(
        is_exact=document.is_exact or existing.is_exact,
        has_masks=existing.has_masks,
        hints=document.hints if prune else {**kept, **document.hints},
    )


def _check_no_overwrite(files: Iterable[str], source: str) -> None:
    """Raise an error rather than overwrite files that did not come from an export."""
    names = list(map(printable, sorted(files)))
    if names:
        more = ", …" if len(names) > PROBLEMS_MAX else ""
        raise ConfigError(
            f"{source} was not written by 'kvstore export', and files in it would be overwritten "
            f"({', '.join(names[:PROBLEMS_MAX])}{more}): use an empty folder, or remove them"
        )


def _folders(paths: Iterable[str]) -> set[str]:
    """Return all parent folders of the paths."""
    folders = set()
    for path in paths:
        folder = path.rpartition("/")[0]
        while folder and folder not in folders:
            folders.add(folder)
            folder = folder.rpartition("/")[0]
    return folders
