"""Assigns file paths to keys so that no two collide on any file system."""

import unicodedata
from collections import defaultdict
from collections.abc import Iterable
from typing import Final

from kvstore.documents.file_names import VALUE, escape_case, parts_of
from kvstore.documents.type_markers import is_marker

NAME_BYTES_MAX: Final = 200
"""Most file systems allow 255 bytes, some 143 characters. Temporary names need some slack."""
PATH_BYTES_MAX: Final = 1_000
"""macOS allows 1,024 bytes, including the parent folders."""

type _Entries = list[tuple[list[str], bytes]]


def paths_of(keys: Iterable[bytes]) -> dict[bytes, str | None]:
    """Return the path for each key (given without its prefix), or None if it would be too long.

    Type markers have no files either.
    """
    keys = list(keys)
    paths: dict[bytes, str | None] = dict.fromkeys(filter(is_marker, keys))
    keys = [key for key in keys if key not in paths]
    pending: list[tuple[str, int, _Entries]] = [("", 0, [(parts_of(key), key) for key in keys])]
    while pending:
        folder, depth, entries = pending.pop()
        by_name: defaultdict[str, _Entries] = defaultdict(list)
        for entry in entries:
            by_name[entry[0][depth]].append(entry)
        names = _disambiguate(by_name)
        for written, group in by_name.items():
            path = folder + names[written]
            if not _fits(names[written], path):
                paths |= {key: None for _, key in group}
                continue
            below = [entry for entry in group if len(entry[0]) > depth + 1]
            for parts, key in group:
                if len(parts) == depth + 1:
                    paths[key] = f"{path}/{VALUE}" if below else path or VALUE
            if below:
                pending.append((f"{path}/", depth + 1, below))
    return paths


def _fits(name: str, path: str) -> bool:
    return len(name.encode()) <= NAME_BYTES_MAX and len(path.encode()) <= PATH_BYTES_MAX


def _disambiguate(names: Iterable[str]) -> dict[str, str]:
    """Rename the entries of one folder that would collide on a case-insensitive file system."""
    groups: defaultdict[str, list[str]] = defaultdict(list)
    for name in names:
        groups[unicodedata.normalize("NFD", name.casefold())].append(name)
    renamed: dict[str, str] = {}
    for group in groups.values():
        # A name that has no alternative spelling goes first, and is kept.
        first, *others = sorted(group, key=lambda name: (escape_case(name) != name, name))
        renamed |= {first: first} | {name: escape_case(name) for name in others}
    return renamed
