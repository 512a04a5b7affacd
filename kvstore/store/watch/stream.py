"""A client's watch stream. Responses are pulled, so a slow client cannot build a backlog.

The hub adds new events to each matching watcher, and puts that watcher in its stream's queue. When
the connection can send, it calls ``take``, which works in this order:

1. Send the *outbox*: responses that are already built.
2. Start a *reread*, if the hub skipped revisions instead of matching them. For example, if a
   snapshot moves the store from revision 10 to 50, synced watchers must read 11 to 50 from the log.
3. Queue the idle watchers that are due a progress notification.
4. Serve the queue round-robin. A watcher gets its pending events, one block of the log if it lags,
   or its progress notification. ``Watcher`` describes the synced and lagging states.
5. Respond to a progress request, once the outbox and the queue are empty.

A stream may have 100,000 watchers, so steps 2 to 4 stop when the time budget is spent, and resume
in the next call.
"""

from collections import deque
from collections.abc import Callable
from itertools import groupby
from typing import TYPE_CHECKING, Final, Protocol

from kvstore.errors import ErrorKind
from kvstore.store.watch.events import revision_of, size_of
from kvstore.store.watch.watcher import Watcher
from kvstore.types import (
    OPEN_END,
    Event,
    ResponseHeader,
    WatchCancelRequest,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)

if TYPE_CHECKING:
    from kvstore.store.watch.catch_up import CatchUp
    from kvstore.store.watch.limits import WatchLimits
    from kvstore.store.watch.reader import LogReader
    from kvstore.util.time_slicing import Budget

RESPONSE_OVERHEAD_BYTES: Final = 128
VISITS_BETWEEN_CHECKS: Final = 16
WATCHERS_BETWEEN_CHECKS: Final = 64
SEPARATE_RESPONSES_MAX: Final = 4096
"""Pending revisions share a response if sending them separately to every watcher would exceed this.

A response costs over ten times as much as an event in it, so a burst of writes would otherwise keep
a member with thousands of watchers busy for many seconds. etcd combines them for slow watchers.
"""
NO_WATCH_ID: Final = -1
"""The watch ID of responses that concern no watcher or all watchers."""

DUPLICATE_ID: Final = "mvcc: duplicate watch ID provided on the WatchStream"
EMPTY_RANGE: Final = "mvcc: watcher range is empty"
TOO_MANY_WATCHERS: Final = "kvstore: too many watchers"


class Hub(Protocol):
    """The shared state and bookkeeping that a stream needs from ``WatchHub``."""

    limits: WatchLimits
    reader: LogReader
    catch_up: CatchUp
    watchers: int
    lagging: int
    events_total: int

    def add_watcher(self, watcher: Watcher) -> None:
        """Start matching a watcher's keys."""

    def remove_watcher(self, watcher: Watcher) -> None:
        """Stop matching a watcher's keys."""

    def caught_up(self) -> None:
        """Record that a watcher is no longer lagging."""

    def forget_stream(self, stream: WatchStream) -> None:
        """Unregister a closed stream."""


class WatchStream:
    """A set of watchers whose responses are multiplexed on one stream.

    Create it with ``WatchHub.open_stream``. ``on_ready`` is called when responses become available,
    and not again until ``take`` has been called (possibly from within it, if responses remain). It
    must not call into the stream or hub; it should only set a flag or wake the reading task.

    Clients and etcd's gRPC proxy resume after a header's revision, so it stays below every event
    that the watcher has yet to receive. The responses to create and cancel requests carry the
    store's revision instead, as in etcd: clients compare it with theirs to detect a restore.
    """

    __slots__ = (
        "_compacted_count",
        "_hub",
        "_next_id",
        "_outbox",
        "_progress_left",
        "_progress_requested",
        "_progress_subscribers",
        "_reread_from",
        "_reread_left",
        "_reread_to",
        "_start_revision_max",
        "_watchers",
        "announced",
        "closed",
        "on_ready",
        "queue",
    )

    def __init__(self, hub: Hub, on_ready: Callable[[], None]) -> None:
        self._hub = hub
        self.on_ready = on_ready
        self.announced = False
        """Whether ``on_ready`` has been called since the last ``take``. The hub also sets this."""
        self._watchers: dict[int, Watcher] = {}
        """The watchers by ID. One that compaction closed remains until the client cancels it."""
        self._compacted_count = 0
        """The number of closed watchers in ``_watchers``. A progress response needs an open one."""
        self._next_id = 0
        self._outbox: deque[WatchResponse] = deque()
        """Control responses and remaining fragments, which ``take`` sends before anything else."""
        self.queue: deque[Watcher] = deque()
        """The watchers that ``take`` must serve, each at most once. The hub also appends to it."""
        self._reread_from = 0
        """The first revision that the hub skipped, or 0 if no reread is pending."""
        self._reread_to = 0
        """The last revision that the hub skipped."""
        self._reread_left: list[Watcher] = []
        """The watchers that ``_start_reread`` has yet to check for skipped revisions."""
        self._progress_subscribers: dict[Watcher, None] = {}
        """The open watchers that asked for periodic progress notifications, as an ordered set."""
        self._progress_left: list[Watcher] = []
        """The subscribers that ``_queue_idle_watchers`` has yet to check since the last tick."""
        self._progress_requested = False
        """Whether the client awaits a progress response for the whole stream."""
        self._start_revision_max = 0
        """An upper bound on open watchers' start revisions, to spare ``_send_progress`` a scan."""
        self.closed = False

    def __len__(self) -> int:
        return len(self._watchers)

    # --- client requests --------------------------------------------------------------------------

    def request(self, request: WatchRequest) -> None:
        """Handle a create, cancel or progress request. ``take`` returns the response.

        Raises:
            KvError: TOO_MANY_REQUESTS if the client keeps sending without reading responses.
        """
        assert not self.closed, "request on a closed stream"
        if len(self._outbox) >= self._hub.limits.control_responses_max:
            raise ErrorKind.TOO_MANY_REQUESTS.error()
        if request.create_request is not None:
            self._create(request.create_request)
        elif request.cancel_request is not None:
            self._cancel(request.cancel_request)
        elif request.progress_request is not None:
            self._progress_requested = True
        else:
            return
        self.announce()

    def reject(self, reason: str) -> None:
        """Queue a response that rejects a create request."""
        header = ResponseHeader(revision=self._hub.reader.revision)
        self._outbox.append(
            WatchResponse(header, NO_WATCH_ID, created=True, canceled=True, cancel_reason=reason)
        )
        self.announce()

    def open_watchers(self) -> list[Watcher]:
        """Return the watchers that can still receive events."""
        return [watcher for watcher in self._watchers.values() if not watcher.closed]

    def revoke(self, watcher: Watcher, reason: str) -> None:
        """Cancel a watcher and discard its undelivered events."""
        if watcher.closed:
            return
        header = ResponseHeader(revision=self._delivered_revision(watcher))
        del self._watchers[watcher.id]
        self._close_watcher(watcher)
        self._outbox.append(WatchResponse(header, watcher.id, canceled=True, cancel_reason=reason))
        self.announce()

    def _delivered_revision(self, watcher: Watcher) -> int:
        """Return the revision up to which a watcher has been sent all its events."""
        revision = self._hub.reader.revision
        if self._reread_from:
            revision = self._reread_from - 1
        if not watcher.synced:
            revision = min(revision, watcher.cursor - 1)
        if watcher.pending is not None:
            revision = min(revision, revision_of(watcher.pending[0]) - 1)
        return revision

    def close(self) -> None:
        """Close the stream after the client has disconnected."""
        if self.closed:
            return
        self.closed = True
        # Suppress further on_ready calls.
        self.announced = True
        self._outbox.clear()
        # Watchers refer to their stream, and so does its reader. Cycles would never be freed.
        self.on_ready = lambda: None
        self._hub.forget_stream(self)

    def forget_watchers(self, count: int) -> int:
        """Remove up to ``count`` watchers of a closed stream, and return how many were removed.

        A client may have 100,000 watchers, so the hub removes them incrementally.
        """
        watchers = self._watchers
        count = min(count, len(watchers))
        for _ in range(count):
            _, watcher = watchers.popitem()
            self._close_watcher(watcher)
        if not watchers:
            self.queue.clear()
            self._reread_left, self._progress_left = [], []
        return count

    def _create(self, request: WatchCreateRequest) -> None:
        revision = self._hub.reader.revision
        header = ResponseHeader(revision=revision)
        reason = self._rejection_reason(request)
        if reason:
            self.reject(reason)
            return
        watcher = Watcher(self, request.watch_id or self._allocate_id(), request)
        self._watchers[watcher.id] = watcher
        self._start_revision_max = max(self._start_revision_max, watcher.start_revision)
        self._hub.add_watcher(watcher)
        if request.progress_notify:
            self._progress_subscribers[watcher] = None
        self._outbox.append(WatchResponse(header, watcher.id, created=True))
        if request.start_revision == 0 or request.start_revision > revision:
            watcher.sync(request.start_revision or revision + 1)
        else:
            self._hub.lagging += 1
            self._enqueue(watcher)

    def _rejection_reason(self, request: WatchCreateRequest) -> str:
        """Return etcd's reason for rejecting a create request, or an empty string."""
        hub = self._hub
        if request.range_end not in (b"", OPEN_END) and (request.key or b"\0") >= request.range_end:
            return EMPTY_RANGE
        if request.start_revision < 0:
            return ErrorKind.COMPACTED.message
        if request.watch_id in self._watchers and request.watch_id != 0:
            return DUPLICATE_ID
        if (
            len(self._watchers) >= hub.limits.watchers_per_stream_max
            or hub.watchers >= hub.limits.watchers_max
        ):
            return TOO_MANY_WATCHERS
        return ""

    def _allocate_id(self) -> int:
        while self._next_id in self._watchers:
            self._next_id += 1
        watch_id = self._next_id
        self._next_id += 1
        return watch_id

    def _cancel(self, request: WatchCancelRequest) -> None:
        watcher = self._watchers.pop(request.watch_id, None)
        if watcher is None:
            return
        if watcher.closed:
            self._compacted_count -= 1
        self._close_watcher(watcher)
        header = ResponseHeader(revision=self._hub.reader.revision)
        self._outbox.append(WatchResponse(header, watcher.id, canceled=True))

    def _close_watcher(self, watcher: Watcher) -> None:
        """Stop delivery to a watcher. Its ID stays reserved until the client cancels it."""
        if not watcher.closed:
            watcher.closed = True
            self._hub.remove_watcher(watcher)
            # It may remain queued for a while, so free its buffers now.
            watcher.pending = None
            watcher.gathered = []
            self._progress_subscribers.pop(watcher, None)

    # --- called by the hub ------------------------------------------------------------------------

    def announce(self) -> None:
        """Call ``on_ready``, unless a call is already outstanding."""
        if not self.announced:
            self.announced = True
            self.on_ready()

    def fall_behind(self, watcher: Watcher, revision: int) -> None:
        """Switch a synced watcher to reading from the log, starting at this revision."""
        if self._reread_from:
            # A pending reread means that it also missed earlier revisions.
            revision = min(revision, self._reread_from)
        revision = max(revision, watcher.cursor)
        pending = watcher.pending
        if pending is not None:
            # Drop the events that the log will provide again.
            while pending and revision_of(pending[-1]) >= revision:
                watcher.pending_bytes -= size_of(pending.pop())
            if not pending:
                watcher.pending = None
        watcher.lag(revision)
        self._hub.lagging += 1
        self._enqueue(watcher)

    def reread(self, first: int, last: int) -> None:
        """Schedule a reread of revisions that were not matched against any watcher.

        The next ``take`` does the work, so that the hub need not visit every watcher.
        """
        if self._watchers:
            self._reread_from = min(self._reread_from or first, first)
            self._reread_to = last
            self._reread_left = list(self._watchers.values())
            self.announce()

    def progress_tick(self) -> None:
        """Schedule progress notifications for subscribed watchers idle since the last tick."""
        if self._progress_subscribers:
            self._progress_left = list(self._progress_subscribers)
            self.announce()

    # --- responses --------------------------------------------------------------------------------

    def take(self, budget: Budget, bytes_max: int) -> list[WatchResponse]:
        """Return the available responses, serving the watchers round-robin.

        Args:
            budget: Stop when this is spent. The caller renews it.
            bytes_max: Stop at about this size. One response or one revision may exceed it.

        Returns:
            The responses in order, with only ``revision`` set in their headers. If more remain,
            ``on_ready`` has been called, and the list may even be empty.
        """
        self.announced = False
        responses: list[WatchResponse] = []
        size = self._take_outbox(responses, bytes_max)
        if self._reread_from and not self._start_reread(budget):
            # No watcher may advance until all have been checked for missed revisions.
            self.announce()
            return responses
        self._queue_idle_watchers(budget)
        queue = self.queue
        visits = 0
        while queue and size < bytes_max and not self._outbox:
            watcher = queue.popleft()
            if watcher.closed:
                continue
            has_read_log = False
            if watcher.pending is not None:
                size += self._deliver(watcher, responses)
            elif not watcher.synced:
                has_read_log = True
                size += self._catch_up(watcher, responses, bytes_max - size)
            elif watcher.progress_due:
                self._notify_progress(watcher, responses)
            if watcher.synced:
                watcher.queued = False
            elif not watcher.closed:
                queue.append(watcher)
            visits += 1
            # Reading from the log costs much more than delivering pending events.
            is_check_due = has_read_log or visits % VISITS_BETWEEN_CHECKS == 0
            if is_check_due and budget.spent():
                break
        if self._progress_requested and not queue and not self._outbox:
            self._send_progress(responses)
        if queue or self._outbox or self._progress_left:
            self.announce()
        return responses

    def _enqueue(self, watcher: Watcher) -> None:
        if not watcher.queued:
            watcher.queued = True
            self.queue.append(watcher)

    def _start_reread(self, budget: Budget) -> bool:
        """Mark watchers that missed revisions as lagging; return whether all were checked."""
        remaining = self._reread_left
        while remaining:
            watcher = remaining.pop()
            # A higher cursor means that the watcher is newer or starts in the future.
            if watcher.synced and watcher.cursor <= self._reread_to and not watcher.closed:
                self.fall_behind(watcher, self._reread_from)
            if len(remaining) % WATCHERS_BETWEEN_CHECKS == 0 and budget.spent():
                break
        if remaining:
            return False
        self._reread_from = 0
        return True

    def _queue_idle_watchers(self, budget: Budget) -> None:
        """Queue a progress notification for each subscriber without events since the last tick."""
        remaining = self._progress_left
        while remaining:
            watcher = remaining.pop()
            if watcher.active:
                watcher.active = False
            elif watcher.synced and not watcher.closed:
                watcher.progress_due = True
                self._enqueue(watcher)
            if len(remaining) % WATCHERS_BETWEEN_CHECKS == 0 and budget.spent():
                return

    def _take_outbox(self, responses: list[WatchResponse], bytes_max: int) -> int:
        outbox = self._outbox
        size = 0
        while outbox and size < bytes_max:
            response = outbox.popleft()
            size += RESPONSE_OVERHEAD_BYTES + sum(map(size_of, response.events))
            responses.append(response)
        return size

    def _deliver(self, watcher: Watcher, responses: list[WatchResponse]) -> int:
        """Send the pending events, normally one response per revision, and return their size."""
        events = watcher.pending
        assert events, "pending must be None or non-empty"
        size = watcher.pending_bytes
        watcher.pending = None
        watcher.pending_bytes = 0
        self._record_sent(watcher, len(events))
        if len(events) == 1 or len(events) * self._hub.watchers > SEPARATE_RESPONSES_MAX:
            self._respond(watcher, revision_of(events[-1]), events, responses)
        else:
            for revision, part in groupby(events, revision_of):
                self._respond(watcher, revision, list(part), responses)
        return size + RESPONSE_OVERHEAD_BYTES

    def _catch_up(self, watcher: Watcher, responses: list[WatchResponse], bytes_max: int) -> int:
        """Read one block for a lagging watcher, and return the size of its events."""
        hub = self._hub
        reader = hub.reader
        if watcher.cursor < reader.compacted_revision:
            self._close_watcher(watcher)
            self._compacted_count += 1
            # Like etcd, send an empty header and no reason.
            responses.append(
                WatchResponse(
                    ResponseHeader(),
                    watcher.id,
                    canceled=True,
                    compact_revision=reader.compacted_revision,
                )
            )
            return RESPONSE_OVERHEAD_BYTES
        if watcher.cursor > reader.revision:
            watcher.sync(watcher.cursor)
            hub.caught_up()
            return 0
        bytes_max = min(bytes_max, hub.limits.response_bytes_max)
        events, size, incomplete = hub.catch_up.read(watcher, bytes_max)
        if watcher.synced:
            hub.caught_up()
        if not events:
            return 0
        self._record_sent(watcher, len(events))
        revision = self._delivered_revision(watcher)
        self._respond(watcher, revision, events, responses, incomplete=incomplete)
        return size + RESPONSE_OVERHEAD_BYTES

    def _notify_progress(self, watcher: Watcher, responses: list[WatchResponse]) -> None:
        watcher.progress_due = False
        revision = self._hub.reader.revision
        # Send nothing before the watcher's start revision.
        if watcher.start_revision <= revision:
            responses.append(WatchResponse(ResponseHeader(revision=revision), watcher.id))

    def _send_progress(self, responses: list[WatchResponse]) -> None:
        """Send one progress response for the whole stream, if all watchers have caught up."""
        self._progress_requested = False
        revision = self._hub.reader.revision
        watchers = self._watchers
        if self._start_revision_max > revision:
            # Rare: a watcher starts, or started, at a future revision.
            live = (watcher for watcher in watchers.values() if not watcher.closed)
            self._start_revision_max = max((watcher.start_revision for watcher in live), default=0)
        has_open_watchers = len(watchers) > self._compacted_count
        if has_open_watchers and self._start_revision_max <= revision:
            responses.append(WatchResponse(ResponseHeader(revision=revision), NO_WATCH_ID))

    def _record_sent(self, watcher: Watcher, events: int) -> None:
        watcher.active = True
        watcher.progress_due = False
        self._hub.events_total += events

    def _respond(
        self,
        watcher: Watcher,
        revision: int,
        events: list[Event],
        responses: list[WatchResponse],
        *,
        incomplete: bool = False,
    ) -> None:
        """Send a response or its first fragment, and put the rest in the outbox.

        With these events, the watcher has been sent everything up to ``revision``.
        """
        # A response must not overtake the fragments of an earlier revision in the outbox.
        destination = self._outbox or responses
        if not watcher.fragment:
            header = ResponseHeader(revision=revision)
            destination.append(
                WatchResponse(header, watcher.id, fragment=incomplete, events=events)
            )
            return
        chunks = _split_events(events, self._hub.limits.response_bytes_max)
        for position, chunk in enumerate(chunks):
            is_last = position == len(chunks) - 1
            # The next fragment may continue a revision, so the header stays below its first event.
            delivered = revision if is_last else revision_of(chunks[position + 1][0]) - 1
            response = WatchResponse(
                ResponseHeader(revision=delivered),
                watcher.id,
                fragment=incomplete or not is_last,
                events=chunk,
            )
            destination.append(response)
            destination = self._outbox


def _split_events(events: list[Event], size_max: int) -> list[list[Event]]:
    """Split events into chunks that are below ``size_max`` or hold a single event."""
    chunks: list[list[Event]] = []
    size = size_max
    for event in events:
        event_size = size_of(event)
        if size + event_size >= size_max:
            chunks.append([])
            size = 0
        chunks[-1].append(event)
        size += event_size
    return chunks
