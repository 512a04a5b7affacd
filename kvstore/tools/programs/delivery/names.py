"""The file names that a key may have under ``--dir``, and those of the hidden files."""

import hashlib
import os
import re
from collections.abc import Collection
from pathlib import Path, PurePosixPath
from typing import Final
from urllib.parse import quote

from kvstore.changes.folders.layout import NAME_BYTES_MAX, PATH_BYTES_MAX
from kvstore.client.models import quote_key
from kvstore.shared.runtime.portable import is_posix
from kvstore.tools.programs.feed import Rejected
from kvstore.tools.programs.files import hidden_sibling

_OWN_FILE: Final = re.compile(r"\.(.*\.)?kvstore-.*|\..*\.lock", re.IGNORECASE | re.DOTALL)
"""The hidden files of ``run`` and ``render``."""
_NOT_ON_WINDOWS: Final = re.compile(r"[\\:]|[ .](/|\Z)|\.(exe|com|bat|cmd)\Z", re.IGNORECASE)
"""Other spellings of a path, and names that make a file executable."""


def file_name(key: bytes, root: Path, reserved: Collection[str]) -> str:
    """Return the path of a key's file relative to the folder, after following links.

    Args:
        key: The key, without its prefix.
        root: The folder's real path.
        reserved: The real paths of the files that no key may replace.

    Raises:
        Rejected: The key is not a file name, or its file must not be written.
    """
    if not key:
        raise Rejected(
            "the key that equals a prefix has no file name; store its value below the prefix, "
            "as in 'kvstore put PREFIX/app.yaml < app.yaml', and delete that key"
        )
    if problem := _spelling_problem(key):
        raise _unusable(key, f"is not a file name: {problem}")
    target = Path(os.path.realpath(root / key.decode()))
    if root not in target.parents:
        return key.decode()  # The link is an obstacle, which ``obstacles.py`` judges.
    relative = target.relative_to(root)
    is_reserved = any(_overlaps(str(target), each) for each in reserved)
    if is_reserved or any(_OWN_FILE.fullmatch(part) for part in relative.parts):
        raise _unusable(key, "would replace the cache, a credential or a hidden file of kvstore")
    return relative.as_posix()


def folders_of(name: str) -> list[str]:
    """Return the folders of a relative path, the outermost first: ``a``, ``a/b`` for ``a/b/c``."""
    return [str(each) for each in reversed(PurePosixPath(name).parents[:-1])]


def is_relative_name(name: str) -> bool:
    """Return whether a path stays within its folder, as long as no link is followed."""
    if "\0" in name or (not is_posix() and re.search(r"[\\:]", name)):
        return False
    return not {"", ".", ".."}.intersection(name.split("/"))


def manifest_name(only: str) -> str:
    """Return the name of the manifest of a folder, or of its ``only`` file."""
    return hidden_sibling(Path(only), "files").name if only else ".kvstore-files"


def original_name(name: str) -> str:
    """Return the path of the copy of a user's file that a key overrides."""
    if folders_of(name):
        return _top_level_copy(name, "original")
    return hidden_sibling(Path(name), "original").as_posix()


def edited_name(name: str) -> str:
    """Return the path of the copy of a user's last edit."""
    if folders_of(name):
        return _top_level_copy(name, "edited")
    return hidden_sibling(Path(name), "edited").as_posix()


def adopted_name(name: str) -> str:
    """Return the path of the copy of an adopted file's first content."""
    return _top_level_copy(name, "adopted")


def deleted_name(name: str) -> str:
    """Return the path of the copy of an adopted file's last content."""
    return _top_level_copy(name, "deleted")


def _top_level_copy(name: str, purpose: str) -> str:
    """Avoid the file's own folder, because Apache's ``Include conf.d/`` reads hidden files too."""
    flat = quote(os.fsencode(name), safe="")
    if len(flat) > NAME_BYTES_MAX:
        flat = f"{hashlib.sha256(flat.encode()).hexdigest()[:16]}-{flat[-NAME_BYTES_MAX:]}"
    return f".kvstore-of-{flat}.{purpose}"


def check_nesting(names: Collection[str]) -> None:
    """Raise ``Rejected`` if one file would have to be the folder of another."""
    for name in names:
        for folder in folders_of(name):
            if folder in names:
                raise Rejected(
                    f"{folder} cannot be both a file and the folder of {name}; "
                    "rename or delete one of the keys"
                )


def _spelling_problem(key: bytes) -> str:
    parts = key.split(b"/")
    if any(part in (b"", b".", b"..") for part in parts):
        return "a part between slashes is empty, '.' or '..'"
    if len(key) > PATH_BYTES_MAX or any(len(part) > NAME_BYTES_MAX for part in parts):
        return f"it exceeds {NAME_BYTES_MAX} bytes per part or {PATH_BYTES_MAX:,} in total"
    text = key.decode(errors="replace")
    if "\0" in text or text.encode() != key:
        return "it has a NUL byte, or is not UTF-8"
    if not is_posix() and _NOT_ON_WINDOWS.search(text):
        return "Windows reads it as another path or as an executable"
    return ""


def _overlaps(first: str, second: str) -> bool:
    """Return whether one path is or contains the other, also on a disk that ignores case."""
    first, second = first.casefold() + os.sep, second.casefold() + os.sep
    return first.startswith(second) or second.startswith(first)


def _unusable(key: bytes, problem: str) -> Rejected:
    return Rejected(f"key {quote_key(key)} {problem}; rename or delete the key")
