"""The watch hub, which routes published changes to a member's watchers."""

from collections import deque
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from kvstore.errors import ErrorKind
from kvstore.store.watch.catch_up import CatchUp
from kvstore.store.watch.events import make_event, size_of
from kvstore.store.watch.limits import WatchLimits
from kvstore.store.watch.range_index import RangeIndex
from kvstore.store.watch.reader import EmptyLog
from kvstore.store.watch.stream import WatchStream
from kvstore.types import Event, KeyValue

if TYPE_CHECKING:
    from kvstore.store.watch.range_index import Group
    from kvstore.store.watch.reader import LogReader
    from kvstore.store.watch.watcher import EventSink, Watcher

REAP_PER_PUBLISH: Final = 8
REAP_PER_TICK: Final = 1024
"""Maximum watchers of closed streams to remove per publish or tick."""


class WatchHub:
    """The registry of a member's watchers. ``rebase`` binds it to a store.

    Args:
        limits: Memory limits for watchers and streams.

    Attributes:
        watchers: The number of watchers, including those of closed streams awaiting removal.
        lagging: The number of watchers that are reading from the log.
        events_total: The number of events sent, counted once per watcher.
    """

    __slots__ = (
        "_closing",
        "_index",
        "_revision",
        "_streams",
        "catch_up",
        "events_total",
        "lagging",
        "limits",
        "reader",
        "watchers",
    )

    def __init__(self, limits: WatchLimits | None = None) -> None:
        self.limits = limits or WatchLimits()
        self.reader: LogReader = EmptyLog()
        self.catch_up = CatchUp(self.reader, 0, self.limits)
        # Revisions up to this one have been matched or will be read from the log.
        self._revision = self.reader.revision
        self._index = RangeIndex()
        self._closing: deque[WatchStream] = deque()
        self._streams: dict[WatchStream, None] = {}
        self.watchers = 0
        self.lagging = 0
        self.events_total = 0

    @property
    def streams(self) -> int:
        """The number of open streams."""
        return len(self._streams)

    @property
    def pending_events(self) -> int:
        """The number of events waiting for clients to take them."""
        return sum(
            len(watcher.pending)
            for stream in self._streams
            for watcher in stream.queue
            if watcher.pending is not None
        )

    # --- called by apply -------------------------------------------------------------------------

    def publish(self, revision: int, records: Sequence[KeyValue]) -> None:
        """Deliver the records of a newly published revision to matching watchers.

        This costs one comparison without watchers, and a few lookups per unwatched record. Streams
        are notified last, so that the events of a revision arrive together.
        """
        self._revision = revision
        if not self.watchers:
            return
        if self._closing:
            self._reap(REAP_PER_PUBLISH)
        ready: list[EventSink] = []
        matching = self._index.matching
        for record in records:
            groups = matching(record.key)
            if groups:
                self._match(revision, record, groups, ready)
        for stream in ready:
            stream.on_ready()

    def publish_each(self, records: Sequence[KeyValue]) -> None:
        """Deliver consecutive revisions that have one record each."""
        if self.watchers:
            if self._closing:
                self._reap(REAP_PER_PUBLISH * len(records))
            matching = self._index.matching
            # This is ``publish``, without a call for each unwatched record.
            for record in records:
                if groups := matching(record.key):
                    ready: list[EventSink] = []
                    self._revision = record.mod_revision
                    self._match(record.mod_revision, record, groups, ready)
                    for stream in ready:
                        stream.on_ready()
        self._revision = records[-1].mod_revision

    def publish_range(self, revision: int) -> None:
        """Announce a revision that is too large to match in one step.

        Watchers read it from the log instead.
        """
        self._revision = revision
        self._reread(revision, revision)

    def rebase(self, reader: LogReader) -> None:
        """Switch to another store at the same or a later revision.

        Watchers resume from their cursors, or are canceled if those have been compacted.
        """
        self.reader = reader
        self.catch_up = CatchUp(reader, self.catch_up.epoch + 1, self.limits)
        first = self._revision + 1
        self._revision = reader.revision
        self._reread(first, reader.revision)

    # --- called by the driver and the service ----------------------------------------------------

    def open_stream(self, on_ready: Callable[[], None]) -> WatchStream:
        """Open a stream for one client.

        Args:
            on_ready: See ``WatchStream``.

        Raises:
            KvError: TOO_MANY_REQUESTS if the stream limit is reached.
        """
        if len(self._streams) >= self.limits.streams_max:
            raise ErrorKind.TOO_MANY_REQUESTS.error()
        stream = WatchStream(self, on_ready)
        self._streams[stream] = None
        return stream

    def progress_tick(self) -> None:
        """Schedule progress notifications for idle watchers that requested them."""
        self.catch_up.blocks.clear()
        self._reap(REAP_PER_TICK)
        for stream in self._streams:
            stream.progress_tick()

    # --- called by streams -----------------------------------------------------------------------

    def add_watcher(self, watcher: Watcher) -> None:
        """Start matching a watcher's keys."""
        self._reap(REAP_PER_PUBLISH)
        self._index.add(watcher)
        self.watchers += 1

    def remove_watcher(self, watcher: Watcher) -> None:
        """Stop matching a watcher's keys."""
        self._index.remove(watcher)
        self.watchers -= 1
        if not watcher.synced:
            self.caught_up()

    def caught_up(self) -> None:
        """Record that a watcher is no longer lagging."""
        self.lagging -= 1
        if not self.lagging:
            self.catch_up.blocks.clear()

    def forget_stream(self, stream: WatchStream) -> None:
        """Unregister a closed stream. Its watchers are removed incrementally."""
        del self._streams[stream]
        self._closing.append(stream)

    def _reap(self, count: int) -> None:
        closing = self._closing
        while closing and count:
            count -= closing[0].forget_watchers(count)
            if not len(closing[0]):
                closing.popleft()

    def _reread(self, first: int, last: int) -> None:
        for stream in self._streams:
            stream.reread(first, last)

    def _match(
        self,
        revision: int,
        record: KeyValue,
        groups: list[Group],
        ready: list[EventSink],
    ) -> None:
        """Queue a record's event for its watchers, which share one event object."""
        is_put = record.version != 0
        events_max = self.limits.pending_events_max
        bytes_max = self.limits.pending_bytes_max
        cache: dict[bool, tuple[Event, int]] = {}
        for group in groups:
            for watcher in group:
                if revision < (watcher.puts_from if is_put else watcher.deletes_from):
                    continue
                prev_kv = watcher.prev_kv
                if prev_kv not in cache:
                    event = make_event(record, self.reader if prev_kv else None)
                    cache[prev_kv] = event, size_of(event)
                event, size = cache[prev_kv]
                pending = watcher.pending
                stream = watcher.stream
                if pending is None:
                    watcher.pending = [event]
                    watcher.pending_bytes = size
                elif len(pending) < events_max and watcher.pending_bytes < bytes_max:
                    pending.append(event)
                    watcher.pending_bytes += size
                else:
                    # The watcher is already queued for its pending events.
                    stream.fall_behind(watcher, revision)
                if not watcher.queued:
                    watcher.queued = True
                    stream.queue.append(watcher)
                    if not stream.announced:
                        stream.announced = True
                        ready.append(stream)
