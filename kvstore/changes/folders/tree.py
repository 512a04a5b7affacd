"""Converts between keys and a folder's files, without any I/O."""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final

from kvstore.changes.folders.layout import paths_of
from kvstore.changes.folders.normalize import needs_exactness, value_of
from kvstore.documents.file_names import EXACT, is_skipped_name, key_of, printable
from kvstore.documents.parsing.key_file import Document, read_document, write_document
from kvstore.documents.parsing.placeholders import placeholder_problem
from kvstore.documents.parsing.reader import MissingPrefixError
from kvstore.errors import ConfigError

SETTINGS: Final = ".kvstore.yaml"
"""A folder's settings file: the prefix, the hints, and keys too long for a file name."""
PROBLEMS_MAX: Final = 20
"""The maximum number of invalid files listed in an error."""


def files_of(
    document: Document, paths: Mapping[bytes, str | None] | None = None
) -> dict[str, bytes]:
    """Return the content of each file, by path.

    Args:
        document: The keys.
        paths: The result of ``layout.paths_of``, if other files must be taken into account.
    """
    paths = paths_of(document.values) if paths is None else paths
    files = {}
    rest = {}
    for key, value in document.values.items():
        path = paths[key]
        if path is None:
            rest[key] = value
        else:
            files[path + suffix_for(value, is_exact=document.is_exact)] = value
    files[SETTINGS] = write_document(document._replace(values=rest))
    return files


def suffix_for(value: bytes, *, is_exact: bool = False) -> str:
    """Return ``EXACT`` if an ordinary file would not be read back as this value, or else ""."""
    is_altered = placeholder_problem(value) or (not is_exact and needs_exactness(value))
    return EXACT if is_altered else ""


def read_tree(files: Mapping[str, bytes], source: str, prefix: bytes | None = None) -> Document:
    """Return the keys that the files represent.

    Args:
        files: The content of each file by path, excluding skipped files.
        source: The folder's name in messages.
        prefix: Replaces the prefix in the settings file, which is then optional.

    Raises:
        ConfigError: Some files are invalid. The message names them and the fix.
    """
    if SETTINGS in files:
        settings = read_document(files[SETTINGS], f"{source}/{SETTINGS}")
    elif prefix is None:
        raise MissingPrefixError(
            f"{source} has no {SETTINGS} to name the key prefix: "
            "create it with 'kvstore export PREFIX DIR', or pass --prefix"
        )
    else:
        settings = Document(prefix, {})
    values = dict(settings.values)
    origins = dict.fromkeys(values, SETTINGS)
    problems = []
    for path, content in files.items():
        if path == SETTINGS:
            continue
        try:
            key, is_exact = key_of(path)
        except ValueError as error:
            problems.append(f"{source}/{printable(path)}: {error}")
            continue
        if key in origins:
            others = f"{printable(path)} and {printable(origins[key])}"
            problems.append(f"{source}: {others} are the same key: remove one of them")
            continue
        origins[key] = path
        try:
            values[key] = content if is_exact else _value(content, is_exact=settings.is_exact)
        except ConfigError as error:
            name = printable(path)
            problems.append(
                f"{source}/{name}: {error}, or name it {name}{EXACT} if these bytes are the value"
            )
    if problems:
        more = len(problems) - PROBLEMS_MAX
        also = [f"and {more} more"] if more > 0 else []
        raise ConfigError("\n".join(problems[:PROBLEMS_MAX] + also))
    return settings._replace(prefix=settings.prefix if prefix is None else prefix, values=values)


def _value(content: bytes, *, is_exact: bool) -> bytes:
    if problem := placeholder_problem(content):
        raise ConfigError(problem)
    return content if is_exact else value_of(content)


def is_key_file(path: str) -> bool:
    """Check whether a file holds a key, rather than belonging to Git, an editor or the system."""
    return path == SETTINGS or not any(map(is_skipped_name, path.split("/")))


def keys_of(paths: Iterable[str]) -> dict[str, bytes]:
    """Return the key for each path, omitting invalid names."""
    keys = {}
    for path in paths:
        with suppress(ValueError):
            keys[path] = key_of(path)[0]
    return keys
