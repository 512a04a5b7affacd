"""The keys that an action writes and deletes."""

from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING

import msgspec

from kvstore import types as t
from kvstore.changes.consequences.reader import Reader
lazy from kvstore.client import prefix_end

if TYPE_CHECKING:
    from kvstore.documents.planning.changes import PlannedChange


class KeyChanges(msgspec.Struct, frozen=True):
    """Writes and deletions that take effect together. A rename is one of each.

    Attributes:
        hints: The hints that the puts set.
    """

    puts: list[t.PutRequest] = []
    deletes: list[t.DeleteRangeRequest] = []
    hints: list[t.KeyHint] = []

    @classmethod
    def of(cls, values: Iterable[tuple[bytes, bytes | None]]) -> KeyChanges:
        """Return the changes that give keys these values. None deletes a key."""
        changes = cls()
        for key, value in values:
            if value is None:
                changes.deletes.append(t.DeleteRangeRequest(key))
            else:
                changes.puts.append(t.PutRequest(key, value))
        return changes

    @classmethod
    def of_operations(
        cls, operations: Sequence[t.RequestOp], hints: Sequence[t.KeyHint] = ()
    ) -> KeyChanges:
        """Return the changes that some operations make to values."""
        puts = filter(None, (each.request_put for each in operations))
        deletes = filter(None, (each.request_delete_range for each in operations))
        return cls(
            [t.PutRequest(each.key, each.value) for each in puts if not each.ignore_value],
            [t.DeleteRangeRequest(each.key, each.range_end) for each in deletes],
            hints=list(hints),
        )

    @classmethod
    def of_plan(cls, changes: Sequence[PlannedChange]) -> KeyChanges:
        """Return the changes that the planner has computed."""
        values = cls.of((change.key, change.value) for change in changes)
        hints = [t.KeyHint(each.key, each.hint) for each in changes if each.hint is not None]
        return cls(values.puts, values.deletes, hints)

    def deleted_under(self, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the start and exclusive end of each deletion's part under a non-empty prefix."""
        limit = prefix_end(prefix)
        for delete in self.deletes:
            end = limit if delete.range_end == t.OPEN_END else delete.range_end
            low, high = max(delete.key, prefix), min(end or delete.key + b"\0", limit)
            if low < high:
                yield low, high

    def clears(self, prefix: bytes) -> bool:
        """Return whether one deletion covers all keys under a non-empty prefix."""
        return (prefix, prefix_end(prefix)) in self.deleted_under(prefix)

    def touches(self, prefix: bytes) -> bool:
        """Return whether a key under a prefix may change."""
        is_written = any(put.key.startswith(prefix) for put in self.puts)
        return is_written or any(self.deleted_under(prefix))

    def written(self, prefix: bytes) -> dict[bytes, bytes]:
        """Return the values that are written under a prefix."""
        return {put.key: put.value for put in self.puts if put.key.startswith(prefix)}

    async def under(
        self, reader: Reader, prefix: bytes
    ) -> dict[bytes, tuple[bytes | None, bytes | None]]:
        """Return the old and new value of each key that changes under a prefix; None if absent."""
        written = self.written(prefix)
        ranges = sorted(self.deleted_under(prefix))
        bounds = [*ranges, *((key, key + b"\0") for key in written)]
        if not bounds:
            return {}
        stored = await reader.values(min(low for low, _ in bounds), max(high for _, high in bounds))
        changed: dict[bytes, tuple[bytes | None, bytes | None]] = {}
        position = 0
        for key, value in stored.items():
            while position < len(ranges) and ranges[position][1] <= key:
                position += 1
            if position < len(ranges) and ranges[position][0] <= key:
                changed[key] = value, None
        changed.update((key, (stored.get(key), value)) for key, value in written.items())
        return {key: (old, new) for key, (old, new) in sorted(changed.items()) if old != new}
