"""A watch client on a real store and hub, for step-by-step tests."""

from collections.abc import Sequence
from typing import Any

from kvstore.store.mvcc.restore import Restoration
from kvstore.store.mvcc.store import Store
from kvstore.store.watch.hub import WatchHub
from kvstore.store.watch.limits import WatchLimits
from kvstore.store.watch.stream import WatchStream
from kvstore.types import (
    KeyValue,
    WatchCancelRequest,
    WatchCreateRequest,
    WatchProgressRequest,
    WatchRequest,
    WatchResponse,
)
from kvstore.util.time_slicing import CountedBudget, finish

ALL = 1 << 30
Write = tuple[bytes, bytes | None]
"""A key and its new value; None deletes it."""


class WatchedStore(Store):
    """A store that is written one revision at a time."""

    def write(self, writes: Sequence[Write]) -> list[KeyValue]:
        for key, value in writes:
            if value is None:
                self.delete(key)
            else:
                self.put(key, value, 0)
        if not self.dirty:
            return []
        records, _ = self.log_unpublished(self.log_end, 1_000_000)
        self.publish()
        return records

    def compact(self, revision: int) -> None:
        super().compact(revision)
        finish(self.sweep(CountedBudget(4)), CountedBudget(4))

    def copy(self) -> WatchedStore:
        copy = WatchedStore()
        records, _ = self.log_slice(0, 1_000_000)
        found = Restoration()
        found.take(list(self.survivors(records, self.compacted_revision)))
        finish(found.sort_keys(CountedBudget(4)), CountedBudget(4))
        copy.restore(found, self.revision, self.compacted_revision)
        return copy


class Client:
    """A hub on a real store, and one stream."""

    def __init__(self, limits: WatchLimits | None = None) -> None:
        self.store = WatchedStore()
        self.hub = WatchHub(limits)
        self.hub.rebase(self.store)
        self.ready = 0
        self.stream = self.open()

    def open(self) -> WatchStream:
        return self.hub.open_stream(self._on_ready)

    def _on_ready(self) -> None:
        self.ready += 1

    def put(self, key: bytes, value: bytes = b"v") -> None:
        self.write((key, value))

    def write(self, *writes: Write) -> None:
        records = self.store.write(writes)
        self.hub.publish(self.store.revision, records)

    def create(self, key: bytes, range_end: bytes = b"", **options: Any) -> None:
        request = WatchCreateRequest(key=key, range_end=range_end, **options)
        self.stream.request(WatchRequest(create_request=request))

    def cancel(self, watch_id: int) -> None:
        self.stream.request(WatchRequest(cancel_request=WatchCancelRequest(watch_id)))

    def ask_progress(self) -> None:
        self.stream.request(WatchRequest(progress_request=WatchProgressRequest()))

    def take(self, steps: int = ALL, bytes_max: int = ALL) -> list[WatchResponse]:
        return self.stream.take(CountedBudget(steps), bytes_max)


def revision(response: WatchResponse) -> int:
    assert response.header is not None
    return response.header.revision


def revisions(response: WatchResponse) -> list[int]:
    return [event.kv.mod_revision for event in response.events if event.kv is not None]
