"""Warnings about files that a program would not get as they are, for the CLI and the console.

``file_layers`` are the prefixes whose keys a service reads as files.
"""

import os
import stat
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from kvstore.changes.errors import HOW_TO_FORCE, conflict
from kvstore.changes.folders.tree import SETTINGS, is_key_file
from kvstore.changes.policies import Policies
from kvstore.changes.unmasked import unmasked_warnings
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.planning.source import SourceKeys
from kvstore.errors import ErrorKind, KvError
from kvstore.types import is_secret_value
from kvstore.util.quoting import command, escape_bytes


def folder_warnings(
    source: SourceKeys, changes: Sequence[PlannedChange], policies: Policies
) -> Iterator[str]:
    """Name the files of a folder that lose their privacy."""
    private = _private_files(source, changes, policies)
    yield from unmasked_warnings(private, "has a file more private than its neighbors", policies)


def _private_files(
    source: SourceKeys, changes: Sequence[PlannedChange], policies: Policies
) -> Iterator[bytes]:
    """Yield the unmasked keys whose files fewer users can read than another of the folder."""
    widest = max(map(_audience, source.modes.values()), default=0)
    for change in changes:
        mode = source.modes.get(change.key.removeprefix(source.prefix))
        if mode is None or not change.value or not change.changes_value:
            continue
        if _audience(mode) < widest and not is_secret_value(policies, change.key, change.value):
            yield change.key


def _audience(mode: int) -> int:
    """Rank who can read a file: only its owner, also its group, or all users."""
    if mode & stat.S_IROTH:
        return 2
    return 1 if mode & stat.S_IRGRP else 0


def missed_file_key(
    source: SourceKeys, stored: Collection[bytes], file_layers: tuple[bytes, ...]
) -> bytes | None:
    """Return the key that holds a file whole, if the source splits that file into values instead.

    For example, ``app.yml`` with ``port: 80`` becomes ``config/port``, and so misses the key
    ``config/app.yml``. A document that updates keys which are already split misses nothing.
    """
    if not source.split_file:
        return None
    path = Path(source.split_file)
    name = os.fsencode(path.name)
    key = source.prefix + name
    if name in source.values:
        return None
    if not key.startswith(file_layers):
        return key if key in stored else None
    # Several subfolders may have a file of this name, so the longest matching path wins.
    for start in range(len(path.parts)):
        nested = source.prefix + os.fsencode("/".join(path.parts[start:]))
        if nested in stored:
            return nested
    if any(source.prefix + each in stored for each in source.values):
        return None
    namesakes = [each for each in stored if each.endswith(b"/" + name)]
    return namesakes[0] if len(namesakes) == 1 else key


def missed_file_warning(key: bytes, advice: str) -> str:
    """Describe the result of ``missed_file_key``."""
    return (
        f"this splits the file into one key per value, so it does not update {escape_bytes(key)}, "
        f"which 'kvstore run --dir' delivers; to store the file whole, {advice}"
    )


def split_file_objection(
    key: bytes, stored: Collection[bytes], file_layers: tuple[bytes, ...]
) -> KvError | None:
    """Object to missing a key if a program gets files of its kind from the prefix.

    Without such files, the program may read one file per value.
    """
    suffix = os.fsencode(Path(os.fsdecode(key)).suffix)
    if not (suffix and key.startswith(file_layers) and any(it.endswith(suffix) for it in stored)):
        return None
    return conflict(
        ErrorKind.SPLITS_FILE,
        f"it reads {escape_bytes(key)} whole. Nothing was written; write the file to that key, or "
        f"its folder to the prefix",
    ).advise(f"; to split it anyway, {HOW_TO_FORCE}")


def whole_file_command(
    source: SourceKeys, key: bytes, stored: Collection[bytes], *, is_rollout: bool
) -> str:
    """Return the command that writes a local file to its key, with its folder if that is stored."""
    path, name = Path(source.split_file), Path(os.fsdecode(key.removeprefix(source.prefix)))
    depth = len(name.parts)
    if path.parts[-depth:] == name.parts:
        folder = path.parents[depth - 1]
        if _is_stored_folder(folder, source.prefix, [*stored, key]):
            verb = "rollout" if is_rollout else "apply"
            location = os.fsencode(folder) + b"/"
            return command("kvstore", verb, location, "--prefix", source.prefix)
    put = ["kvstore", "put", "--rollout"] if is_rollout else ["kvstore", "put"]
    return f"{command(*put, key)} < {command(os.fsencode(path))}"


def _is_stored_folder(folder: Path, prefix: bytes, keys: Collection[bytes]) -> bool:
    """Check that a folder has nothing unrelated to a prefix, as a home directory would."""
    known = {os.fsdecode(key.removeprefix(prefix).partition(b"/")[0]) for key in keys}
    try:
        return set(filter(is_key_file, os.listdir(folder))) <= {*known, SETTINGS}
    except OSError:
        return False
