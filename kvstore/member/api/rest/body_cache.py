"""A cache that encodes a list once for all the clients that read it."""

from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterator
from typing import Any, Final

from kvstore.member.api.json.encode import SLICE_BYTES, SLICE_RECORDS
from kvstore.member.api.response import HttpResponse
from kvstore.member.api.rest.errors import JSON_HEAD
from kvstore.member.api.rest.serialize import as_of, json_as_of
from kvstore.store.mvcc.key_index import size_of
from kvstore.types import KeyValue

ENTRIES_MAX: Final = 1024
BYTES_MAX: Final = 8 * 1024 * 1024
"""The limit on one cache's bodies, together with the records that they keep alive."""
SOURCE_BYTES_MAX: Final = 1024 * 1024
"""A larger list is encoded for each request."""
RECORD_BYTES: Final = 200
"""The memory of a record, apart from its key and value."""
RECORDS_MAX: Final = SOURCE_BYTES_MAX // RECORD_BYTES
"""A longer list is never cached, so measuring it can stop here."""


class _Entry:
    """A source and its encoding: one ``body``, or ``slices`` that the fastest reader extends."""

    __slots__ = ("body", "pending", "result", "size_bytes", "slices", "source")

    def __init__(self, source: list[Any], pending: Iterator[bytes]) -> None:
        self.source = source
        self.pending: Iterator[bytes] | None = pending
        """The slices that are not yet encoded, or None if encoding failed."""
        self.body: bytes | None = None
        self.slices: list[bytes] = []
        self.result: Any = None
        """An encoding that was made elsewhere."""
        self.size_bytes = 0


class BodyCache[T]:
    """The most recently used encodings of lists.

    Every request still reads and is authorized, and passes the list that it got. A body is reused
    only if it was encoded from an equal list, so nothing has to invalidate it and writes do no work
    for it. The comparison is fast, because unchanged records are the same objects.

    Args:
        measure: Returns the number of records in a list, and the size of their keys and values.
        bytes_max: The limit on the memory in use.
        entries_max: The limit on the number of entries.

    Attributes:
        size_bytes: The memory in use.
    """

    def __init__(
        self,
        measure: Callable[[list[T]], tuple[int, int]],
        bytes_max: int = BYTES_MAX,
        entries_max: int = ENTRIES_MAX,
    ) -> None:
        self._entries_max = entries_max
        self._bytes_max = bytes_max
        self._measure = measure
        self._entries: OrderedDict[Hashable, _Entry] = OrderedDict()
        self.size_bytes = 0

    def __len__(self) -> int:
        return len(self._entries)

    def response(
        self,
        name: tuple[bytes, ...],
        revision: int,
        opening: bytes,
        source: list[T],
        encode: Callable[[list[T]], Iterator[bytes]],
    ) -> HttpResponse:
        """Build a JSON response.

        Args:
            name: Identifies the list among those that change independently.
            revision: The revision of the response.
            opening: The start of the body, which is not cached.
            source: The list, which nobody may modify afterward.
            encode: Yields the rest of the body in bounded slices, and depends only on its argument.
                It is part of the cache key, so pass the same function each time.
        """
        key = (encode, name)
        entry = self._entries.get(key)
        if entry is not None and (entry.source is source or entry.source == source):
            entry.source = source
            self._entries.move_to_end(key)
        else:
            self._remove(key)
            count, size = self._measure(source)
            source_bytes = size + count * RECORD_BYTES + sum(map(len, name))
            if source_bytes > SOURCE_BYTES_MAX:
                return json_as_of(revision, _after(opening, encode(source)))
            slices = encode(source)
            entry = _Entry(source, slices)
            if count <= SLICE_RECORDS and size <= SLICE_BYTES:
                entry.body = b"".join(slices)
            self._entries[key] = entry
            self._grow(entry, source_bytes + len(entry.body or b""))
        if entry.body is None:
            return json_as_of(revision, _after(opening, self._shared_slices(key, entry)))
        return HttpResponse(opening + entry.body, None, 200, JSON_HEAD + as_of(revision))

    def get(self, name: Hashable, source: list[T]) -> Any:
        """Return what ``put`` stored for an equal list, or None."""
        entry = self._entries.get(name)
        if entry is None or entry.source != source:
            return None
        self._entries.move_to_end(name)
        return entry.result

    def put(self, name: Hashable, source: list[T], result: object, size_bytes: int) -> None:
        """Store an encoding that is too slow to make on the event loop."""
        self._remove(name)
        entry = self._entries[name] = _Entry(source, iter(()))
        entry.result = result
        self._grow(entry, size_bytes)

    def _shared_slices(self, key: Hashable, entry: _Entry) -> Iterator[bytes]:
        position = 0
        while position < len(entry.slices) or self._encode_slice(key, entry):
            yield entry.slices[position]
            position += 1

    def _encode_slice(self, key: Hashable, entry: _Entry) -> bool:
        """Encode one more slice, and return False at the end of the body."""
        # A generator that has raised looks finished, which would truncate the other responses.
        assert entry.pending is not None, "another request failed to encode this body"
        is_cached = self._entries.get(key) is entry
        try:
            encoded = next(entry.pending, None)
        except Exception:
            entry.pending = None
            if is_cached:
                self._remove(key)
            raise
        if encoded is None:
            return False
        entry.slices.append(encoded)
        if is_cached:
            self._grow(entry, len(encoded))
        return True

    def _grow(self, entry: _Entry, size_bytes: int) -> None:
        entry.size_bytes += size_bytes
        self.size_bytes += size_bytes
        while self.size_bytes > self._bytes_max or len(self._entries) > self._entries_max:
            self._remove(next(iter(self._entries)))

    def _remove(self, key: Hashable) -> None:
        entry = self._entries.pop(key, None)
        if entry is not None:
            self.size_bytes -= entry.size_bytes


def measure_records(records: list[KeyValue]) -> tuple[int, int]:
    """Return the number of records, and the size of their keys and values."""
    return len(records), size_of(records[: RECORDS_MAX + 1])


def _after(opening: bytes, slices: Iterator[bytes]) -> Iterator[bytes]:
    if opening:
        yield opening
    yield from slices
