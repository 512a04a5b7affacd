"""Collects the keys under one prefix from a snapshot stream, without keeping the others."""

from collections.abc import Iterable

from kvstore.types import OPEN_END, SYSTEM_PREFIX, KeyValue


class Excerpt:
    """The current versions of a prefix's unreserved keys, and their hints.

    Attributes:
        records: The latest version of each key that exists at this point of the stream.
    """

    __slots__ = ("_hints", "_prefix", "records")

    def __init__(self, prefix: bytes) -> None:
        self._prefix = prefix
        self.records: dict[bytes, KeyValue] = {}
        self._hints: dict[bytes, tuple[int, str]] = {}

    def take_hints(self, rows: Iterable[tuple[bytes, int, str]]) -> None:
        """Keep the last hint of each key, with the revision that set it."""
        for key, revision, hint in rows:
            if self._covers(key):
                self._hints[key] = revision, hint

    def take_versions(self, records: Iterable[KeyValue]) -> None:
        """Apply the next versions, which are in write order."""
        for record in records:
            if not record.version:
                self.records.pop(record.key, None)
            elif self._covers(record.key):
                self.records[record.key] = record

    def delete(self, key: bytes, range_end: bytes) -> None:
        """Apply the deletion of a key or a range."""
        is_open = range_end == OPEN_END
        if not range_end:
            self.records.pop(key, None)
        elif (is_open or range_end > self._prefix) and key[: len(self._prefix)] <= self._prefix:
            for each in [it for it in self.records if key <= it and (is_open or it < range_end)]:
                del self.records[each]

    def hint_of(self, record: KeyValue) -> str:
        """Return a current version's hint. As in ``HintTable``, a deletion ends a hint."""
        revision, hint = self._hints.get(record.key, (0, ""))
        return hint if revision >= record.create_revision else ""

    def _covers(self, key: bytes) -> bool:
        return key.startswith(self._prefix) and not key.startswith(SYSTEM_PREFIX)
