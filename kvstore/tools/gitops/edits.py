"""Finds the edits in exported files that have not been applied, which an export must keep."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cached_property
from pathlib import Path

from kvstore.documents.planning.baseline import Baseline, digest
from kvstore.documents.planning.listing import Listing
from kvstore.errors import ConfigError
from kvstore.tools.gitops.sources import HEAD, ReadOptions, read_keys
from kvstore.types import MASK, KeyVersion


class EditFinder:
    """Compares files with their baseline, or else with their last commit.

    Args:
        location: The folder or file.
        prefix: The exported prefix.
        listing: The keys to export.
        baseline: The baseline of the previous export, if any.
        versions_of: Returns the known versions of a key after a revision.
    """

    def __init__(
        self,
        location: Path,
        prefix: bytes,
        listing: Listing,
        baseline: Baseline | None,
        versions_of: Callable[[bytes, int], list[KeyVersion]],
    ) -> None:
        self._location = location
        self._prefix = prefix
        self._items = listing.items
        self._baseline = baseline if baseline and baseline.prefix == prefix else None
        self._versions_of = versions_of

    def __call__(self, values: Mapping[bytes, bytes | None]) -> list[bytes]:
        """Return the names of the values that are unapplied edits. None stands for a removal."""
        return sorted(name for name, value in values.items() if self._is_edit(name, value))

    def _is_edit(self, name: bytes, value: bytes | None) -> bool:
        key = self._prefix + name
        item = self._items.get(key)
        if value in (item.value if item else None, MASK) or not self._has_changed(name, value):
            return False
        # Another copy of the files may have applied it, as a pipeline does.
        after = self._baseline.revisions.get(key, 0) if self._baseline else 0
        stored = (None if each.deleted else each.value for each in self._versions_of(key, after))
        return value not in stored

    def _has_changed(self, name: bytes, value: bytes | None) -> bool:
        """Check whether there is proof that a value has changed since the last export."""
        key, baseline = self._prefix + name, self._baseline
        if baseline is not None:
            if baseline.unedited is not None:
                return baseline.unedited.get(key, "") != digest(value)
            if key in self._items and self._items[key].revision == baseline.revisions.get(key):
                return True
        return self._committed is not None and self._committed.get(name) != value

    @cached_property
    def _committed(self) -> Mapping[bytes, bytes] | None:
        with suppress(ConfigError):
            return read_keys(self._location, HEAD, ReadOptions(self._prefix)).values
        return None
