"""Client timeouts for request heads, bodies and unread responses.

One timer checks all connections once per second, or more often for shorter timeouts. A timer per
request would cost more than handling the request.
"""

import asyncio
from collections.abc import Callable, Collection
from typing import Final, Protocol

import msgspec

from kvstore.shared.http.errors import HttpError

TICK_SECONDS: Final = 1.0
LATE_HEAD: Final = HttpError("timed out reading the request headers", 408)
LATE_BODY: Final = HttpError("timed out reading the request body", 408)
STALLED: Final = "the client stopped reading the response"
BACKLOG_FULL: Final = "too much data was waiting for slow readers"
_CHECKS_PER_BATCH: Final = 1_000


class Limits(msgspec.Struct, frozen=True, kw_only=True):
    """The client timeouts. Each has a test at its boundary."""

    head_seconds: float = 10.0
    """The timeout for a request head, from its first byte or the start of the connection."""
    body_seconds: float = 30.0
    """The timeout between two reads of a body."""
    stall_seconds: float = 60.0
    """The timeout for the client to read more of a response."""
    idle_seconds: float = 120.0
    """The timeout between requests, enforced only near the connection limit."""


class Timed(Protocol):
    """A connection with timeouts."""

    def on_tick(self, now: float) -> None:
        """Check the timeouts."""


class ClientDeadlines:
    """A server's coarse clock and the timer that checks its connections.

    Args:
        connections: The open connections.
        limits: The timeouts.
        is_nearly_full: Returns whether idle connections should make room for new ones.

    Attributes:
        now: The loop time at the last check.
    """

    def __init__(
        self, connections: Collection[Timed], limits: Limits, is_nearly_full: Callable[[], bool]
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._connections = connections
        self.limits = limits
        self.is_nearly_full = is_nearly_full
        self.now = self._loop.time()
        self._tick_seconds = min(TICK_SECONDS, *msgspec.structs.astuple(limits))
        self._timer: asyncio.TimerHandle | None = None

    def begin(self) -> None:
        """Start the timer, which runs only while there are connections."""
        if self._timer is None:
            self.now = self._loop.time()
            self._timer = self._loop.call_later(self._tick_seconds, self._tick)

    def _tick(self) -> None:
        self.now = self._loop.time()
        self._check(list(self._connections))

    def _check(self, connections: list[Timed]) -> None:
        """Check one batch of connections, and let requests run before the next."""
        for connection in connections[-_CHECKS_PER_BATCH:]:
            connection.on_tick(self.now)
        del connections[-_CHECKS_PER_BATCH:]
        if connections:
            self._loop.call_soon(self._check, connections)
            return
        self._timer = None
        if self._connections:
            self.begin()


class ClientTimer:
    """The timeout state of one client.

    Attributes:
        since: The time at which the current wait started or last made progress.
        taken_at: The last check at which the client had read more of its response.
    """

    __slots__ = ("_unsent", "since", "taken_at")

    def __init__(self, now: float) -> None:
        self.since = now
        self._unsent = 0
        """Unsent response bytes at the last check."""
        self.taken_at = now

    def has_stalled(self, unsent: int, now: float, seconds: float) -> bool:
        """Return whether the client has read nothing of its response for ``seconds``."""
        # An increase also counts as progress, because the response is still being written.
        if not unsent or unsent != self._unsent:
            self._unsent = unsent
            self.taken_at = now
        return now - self.taken_at >= seconds
