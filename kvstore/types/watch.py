"""Messages of the Watch service."""

import enum
from typing import Annotated, ClassVar

import msgspec

from kvstore.types.base import (
    FrozenRecord,
    Int64,
    KeyValue,
    Record,
    ResponseEnum,
    ResponseHeader,
    numbered,
)


class FilterType(enum.IntEnum):
    """An event type that a watcher filters out."""

    NOPUT = 0
    NODELETE = 1


class EventType(ResponseEnum):
    """The kind of change that an event reports."""

    PUT = 0
    DELETE = 1


# proto3 enums are open, so request fields accept any number and are interpreted where used.
AnyFilterType = Annotated[int, msgspec.Meta(extra={"wire": FilterType})]


class Event(FrozenRecord, frozen=True):
    """A change to a key, as delivered to watchers."""

    type: EventType = EventType.PUT
    kv: KeyValue | None = None
    prev_kv: KeyValue | None = None


class WatchCreateRequest(Record):
    """Create a watcher on a stream."""

    key: bytes = b""
    range_end: bytes = b""
    start_revision: Int64 = 0
    progress_notify: bool = False
    filters: list[AnyFilterType] = []
    prev_kv: bool = False
    watch_id: Int64 = 0
    fragment: bool = False


class WatchCancelRequest(Record):
    """Cancel a watcher."""

    watch_id: Int64 = 0


class WatchProgressRequest(Record):
    """Request a progress notification for the stream."""


class WatchRequest(Record):
    """A create, cancel or progress request. At most one field is set."""

    oneof: ClassVar = "request_union"

    create_request: WatchCreateRequest | None = None
    cancel_request: WatchCancelRequest | None = None
    progress_request: WatchProgressRequest | None = None


class WatchResponse(Record):
    """Events or a status notification for one watcher."""

    header: ResponseHeader | None = None
    watch_id: Int64 = 0
    created: bool = False
    canceled: bool = False
    compact_revision: Int64 = 0
    cancel_reason: str = ""
    fragment: bool = False
    events: Annotated[list[Event], numbered(11)] = []
