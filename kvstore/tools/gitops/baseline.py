"""Remembers which versions of its keys an export has seen, so that later changes can be detected.

The record is in a ``.kvstore`` folder that ignores itself. It is never committed, because it
describes one copy of the files and one cluster.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

from kvstore.client import Client, Store
from kvstore.errors import ConfigError
from kvstore.tools.gitops.apply_plan import PlannedChange
from kvstore.tools.gitops.directory import KeyFolder
from kvstore.tools.gitops.past import Listing
from kvstore.types import ResponseHeader

FOLDER: Final = ".kvstore"


class Baseline(msgspec.Struct):
    """The state of the store that exported files are based on.

    Attributes:
        cluster_id: The cluster that they were exported from.
        prefix: The exported prefix.
        revisions: The mod revision of each key when it was exported, or last overwritten.
        sent: A digest of the last value that was sent for each key. A rollout may commit it after
            its command has ended, so its revision is unknown.
    """

    cluster_id: int
    prefix: bytes
    revisions: dict[bytes, int]
    sent: dict[bytes, str] = {}

    @classmethod
    def of(cls, store: Store, prefix: bytes, listing: Listing) -> Baseline:
        """Return the baseline of a new export."""
        revisions = {key: item.revision for key, item in listing.items.items()}
        return cls(read_header(store, prefix).cluster_id, prefix, revisions)

    def describes(self, store: Store, prefix: bytes) -> bool:
        """Check whether the files are applied to the place that they were exported from."""
        return prefix == self.prefix and self.cluster_id == read_header(store, prefix).cluster_id

    def has_seen(self, change: PlannedChange) -> bool:
        """Check whether the version that a change replaces was exported, or came from the files."""
        before = change.before
        if self.revisions.get(change.key, 0) == (before.revision if before else 0):
            return True
        return self.sent.get(change.key) == _digest(before.value if before else None)

    def after(self, changes: Iterable[PlannedChange]) -> Baseline:
        """Return the baseline once some changes have been sent, whatever their outcome."""
        revisions, sent = dict(self.revisions), dict(self.sent)
        for change in changes:
            revisions[change.key] = change.before.revision if change.before else 0
            sent[change.key] = _digest(change.value)
        return Baseline(self.cluster_id, self.prefix, revisions, sent)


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


def _digest(value: bytes | None) -> str:
    return "" if value is None else hashlib.sha256(value).hexdigest()


def read_header(store: Store, prefix: bytes) -> ResponseHeader:
    """Return the header of a linearizable read, for a user who may read only this prefix."""
    header = Client.of(store.transport).get(prefix or b"\0", count_only=True).header
    assert header is not None, "response has no header"
    return header
