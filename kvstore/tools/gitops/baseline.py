"""Remembers which versions of its keys an export has seen, so that later changes can be detected.

The record is in a ``.kvstore`` folder that ignores itself. It is never committed, because it
describes one copy of the files and one cluster.
"""

import secrets
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Final

import msgspec

from kvstore.client import Client, Store
from kvstore.documents.planning.baseline import Baseline, Stamp, digest
from kvstore.documents.planning.listing import Listing
from kvstore.errors import ConfigError
from kvstore.tools.gitops.directory import KeyFolder
from kvstore.types import ResponseHeader

FOLDER: Final = ".kvstore"


def baseline_of(
    cluster_id: int,
    prefix: bytes,
    listing: Listing,
    written: Mapping[bytes, bytes],
    left: Collection[bytes],
    previous: Baseline | None,
) -> Baseline:
    """Return the baseline of a new export.

    Args:
        cluster_id: The cluster that it is from.
        prefix: The exported prefix.
        listing: The stored keys.
        written: The values in the files, by key without the prefix.
        left: The keys, without the prefix, whose files it left with other values than the stored
            ones. Those files have not seen the stored versions, and keep their previous records.
        previous: The baseline that it replaces.
    """
    if previous is None or (previous.cluster_id, previous.prefix) != (cluster_id, prefix):
        previous = Baseline(cluster_id, prefix, {})
    behind = {prefix + name for name in left}

    def merged[T](new: Mapping[bytes, T], old: Mapping[bytes, T]) -> dict[bytes, T]:
        kept = {key: each for key, each in old.items() if key in behind}
        return {key: each for key, each in new.items() if key not in behind} | kept

    revisions = {key: item.revision for key, item in listing.items.items()}
    digests = {prefix + name: digest(value) for name, value in written.items()}
    return Baseline(
        cluster_id,
        prefix,
        merged(revisions, previous.revisions),
        merged({}, previous.sent),
        merged(digests, previous.unedited or {}),
    )


def new_stamp(store: Store, prefix: bytes, revision: int, names: Iterable[bytes]) -> Stamp:
    """Return the stamp of a new export to standard output. Names are without the prefix."""
    cluster_id = read_header(store, prefix).cluster_id
    return Stamp.new(secrets.token_hex(8), prefix, revision, cluster_id, names)


def read_baseline(location: Path) -> Baseline | None:
    """Return the baseline of an exported folder or file, if it has one.

    Raises:
        ConfigError: The record is corrupt.
        OSError: It cannot be read.
    """
    root, name = _place(location)
    try:
        return msgspec.json.decode((root / name).read_bytes(), type=Baseline)
    except FileNotFoundError, NotADirectoryError:
        return None
    except msgspec.DecodeError as error:
        raise ConfigError(f"{root / name} is corrupt ({error}): delete it") from error


def write_baseline(location: Path, baseline: Baseline | None) -> None:
    """Replace the baseline of an exported folder or file, or remove it."""
    root, name = _place(location)
    folder = KeyFolder(root)
    if baseline is not None:
        folder.write(f"{FOLDER}/.gitignore", b"*\n")
        folder.write(name, msgspec.json.encode(baseline))
    elif folder.has(name):
        folder.remove(name)


def _place(location: Path) -> tuple[Path, str]:
    if location.is_dir():
        return location, f"{FOLDER}/baseline.json"
    return location.parent, f"{FOLDER}/{location.name}.baseline.json"


def read_header(store: Store, prefix: bytes) -> ResponseHeader:
    """Return the header of a linearizable read, for a user who may read only this prefix."""
    header = Client.of(store.transport).get(prefix or b"\0", count_only=True).header
    assert header is not None, "response has no header"
    return header
