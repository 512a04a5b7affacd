"""Conversion of log records to watch events."""

from typing import TYPE_CHECKING, Final

from kvstore.errors import ErrorKind, KvError
from kvstore.types import Event, EventType, KeyValue

if TYPE_CHECKING:
    from kvstore.store.watch.reader import LogReader

EVENT_OVERHEAD_BYTES: Final = 64
"""The approximate encoded size of an event, excluding its key and value."""

_PUT: Final = EventType.PUT
_DELETE: Final = EventType.DELETE


def make_event(record: KeyValue, reader: LogReader | None = None) -> Event:
    """Build the event for a record, including ``prev_kv`` if a reader is given.

    ``prev_kv`` is None if the key is new or its previous version has been compacted.
    """
    previous = None
    if reader is not None and record.version != 1:
        try:
            previous = reader.get(record.key, record.mod_revision - 1)
        except KvError as error:
            if error != ErrorKind.COMPACTED.error():
                raise
    return Event(_PUT if record.version else _DELETE, record, previous)


def revision_of(event: Event) -> int:
    """Return the revision of an event."""
    record = event.kv
    assert record is not None, "an event has a record"
    return record.mod_revision


def size_of(event: Event) -> int:
    """Return the approximate size of an event, in memory and on the wire."""
    record, previous = event.kv, event.prev_kv
    assert record is not None, "an event has a record"
    size = EVENT_OVERHEAD_BYTES + len(record.key) + len(record.value)
    if previous is not None:
        size += EVENT_OVERHEAD_BYTES + len(previous.key) + len(previous.value)
    return size
