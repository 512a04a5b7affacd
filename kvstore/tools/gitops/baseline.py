"""Remembers which versions of its keys an export has seen, so that later changes can be detected.

The record is in a ``.kvstore`` folder that ignores itself. It is never committed, because it
describes one copy of the files and one cluster.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from kvstore.client import Client, Store
from kvstore.documents.planning.baseline import Baseline
from kvstore.documents.planning.listing import Listing
from kvstore.errors import ConfigError
from kvstore.tools.gitops.directory import KeyFolder
from kvstore.types import ResponseHeader

FOLDER: Final = ".kvstore"


def baseline_of(store: Store, prefix: bytes, listing: Listing) -> Baseline:
    """Return the baseline of a new export."""
    revisions = {key: item.revision for key, item in listing.items.items()}
    return Baseline(read_header(store, prefix).cluster_id, prefix, revisions)


def is_baseline_of(baseline: Baseline, store: Store, prefix: bytes) -> bool:
    """Check whether the files are applied to the place that they were exported from."""
    if prefix != baseline.prefix:
        return False
    return baseline.cluster_id == read_header(store, prefix).cluster_id


def read_baseline(location: Path) -> Baseline | None:
    """Return the baseline of an exported folder or file, if it has one.

    Raises:
        ConfigError: The record is corrupt.
        OSError: It cannot be read.
    """
    root, name = _place(location)
    try:
        return msgspec.json.decode((root / name).read_bytes(), type=Baseline)
    except (FileNotFoundError, NotADirectoryError):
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
