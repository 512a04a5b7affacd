"""The ``.gitignore`` that keeps a cluster's keys and passwords out of Git."""

from collections.abc import Iterable
from pathlib import Path
from typing import Final

_FILE: Final = ".gitignore"
_COMMENT: Final = "# The cluster's keys and passwords. Commit them only if Git encrypts them."


def create(directory: Path, names: Iterable[str]) -> None:
    """Ignore a new cluster's directory, or only these names if it also has the user's files."""
    path, own = directory / _FILE, sorted(names)
    if all(each.name in own for each in directory.iterdir()):
        _append(path, [_COMMENT, "*"])
    else:
        _append(path, [_COMMENT, *(f"/{name}" for name in own)])


def create_if_missing(directory: Path, names: Iterable[str]) -> Path | None:
    """Ignore an existing cluster's files unless ``create`` has, and return the file if written."""
    path = directory / _FILE
    if path.exists() and _COMMENT.encode() in path.read_bytes().splitlines():
        return None
    create(directory, names)
    return path


def add(directory: Path, name: str) -> None:
    """Ignore one more name, if ``create`` listed the others and the user has kept that list."""
    path = directory / _FILE
    lines = path.read_bytes().splitlines() if path.exists() else []
    if _COMMENT.encode() in lines and not {b"*", f"/{name}".encode()} & set(lines):
        _append(path, [f"/{name}"])


def _append(path: Path, lines: Iterable[str]) -> None:
    path.touch(0o600)
    is_line_open = path.read_bytes()[-1:] not in (b"", b"\n")
    with path.open("a", encoding="utf-8") as file:
        if is_line_open:
            file.write("\n")
        file.writelines(f"{line}\n" for line in lines)
