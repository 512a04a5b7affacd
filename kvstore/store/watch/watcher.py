"""The state of one watcher: its key range, cursor and buffered events."""

from typing import TYPE_CHECKING, Final, Protocol

from kvstore.types import FilterType

if TYPE_CHECKING:
    from collections import deque
    from collections.abc import Callable

    from kvstore.types import Event, WatchCreateRequest

NEVER: Final = 1 << 63
"""Greater than any revision."""


class EventSink(Protocol):
    """The part of ``WatchStream`` through which the hub schedules a watcher's events."""

    queue: deque[Watcher]
    announced: bool
    on_ready: Callable[[], None]

    def fall_behind(self, watcher: Watcher, revision: int) -> None:
        """Switch a synced watcher to reading from the log, starting at this revision."""


class Watcher:
    """A watcher on a stream.

    A *synced* watcher has all its undelivered events in ``pending``, and receives new ones as they
    are published. A *lagging* watcher must also read the log from ``cursor``, one block at a time,
    until it is synced again::

                    created at an old revision
                                │
                     too many pending, or a huge
                     change, or another store          has read to the end of the log
          synced ──────────────────────────▶ lags ──────────────────────────▶ synced
                                               │
                                               ▼ the cursor was compacted
                                            closed

    Attributes:
        cursor: If synced, the first revision to match. If lagging, the next revision to read.
        puts_from: The first revision whose puts are delivered on publish, or NEVER if the watcher
            lags or filters puts. This reduces the check on publish to one comparison.
        deletes_from: The same for deletes.
        pending: Undelivered events, in whole revisions. None if empty, since most watchers are
            idle.
        gathered: If lagging, the buffered events of the incomplete revision at ``cursor``.
            ``gathered_bytes`` is their approximate size.
        ordinal: If lagging, the log position to resume from, or -1 if not yet looked up.
        sent: The number of events at ``cursor`` already sent as fragments.
        skip: If lagging, how many of those remain to be skipped while rereading the revision.
        epoch: The store that ``ordinal`` and ``gathered`` belong to.
        queued: Whether the watcher is in its stream's queue.
        active: Whether events were sent since the last progress tick.
        progress_due: Whether a progress notification is pending.
        closed: Whether the watcher was canceled.
    """

    __slots__ = (
        "active",
        "closed",
        "cursor",
        "deletes_from",
        "epoch",
        "fragment",
        "gathered",
        "gathered_bytes",
        "id",
        "key",
        "no_delete",
        "no_put",
        "ordinal",
        "pending",
        "pending_bytes",
        "prev_kv",
        "progress_due",
        "puts_from",
        "queued",
        "range_end",
        "sent",
        "skip",
        "start_revision",
        "stream",
        "synced",
    )

    def __init__(self, stream: EventSink, watch_id: int, request: WatchCreateRequest) -> None:
        self.stream = stream
        self.id = watch_id
        self.key = request.key or b"\0"
        self.range_end = request.range_end
        self.start_revision = request.start_revision
        self.prev_kv = request.prev_kv
        self.fragment = request.fragment
        self.no_put = FilterType.NOPUT in request.filters
        self.no_delete = FilterType.NODELETE in request.filters
        self.pending: list[Event] | None = None
        self.pending_bytes = 0
        self.queued = False
        self.active = False
        self.progress_due = False
        self.closed = False
        self.synced = False
        self.cursor = request.start_revision
        self.puts_from = self.deletes_from = NEVER
        self.ordinal = -1
        self.epoch = -1
        self.sent = self.skip = 0
        self.gathered: list[Event] = []
        self.gathered_bytes = 0

    def sync(self, cursor: int) -> None:
        """Receive events on publish, starting at this revision."""
        self.synced = True
        self.cursor = cursor
        self.puts_from = NEVER if self.no_put else cursor
        self.deletes_from = NEVER if self.no_delete else cursor

    def lag(self, cursor: int) -> None:
        """Read events from the log, starting at this revision."""
        self.synced = False
        self.cursor = cursor
        self.puts_from = self.deletes_from = NEVER
        self.ordinal = -1
        self.sent = self.skip = 0

    def move(self, cursor: int) -> None:
        """Advance the cursor after reading everything below this revision."""
        # The first block is aligned, so it may end below the cursor.
        if cursor > self.cursor:
            self.cursor = cursor
            self.sent = self.skip = 0
