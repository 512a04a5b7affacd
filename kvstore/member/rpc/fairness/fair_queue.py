"""A start-time fair queue with a window of work in flight (Goyal, Vin and Cheng, SIGCOMM 1996).

Costs are estimated CPU seconds. Each client has a tag, ``used``, that grows by the cost of each job
that it starts. While the window is full, jobs wait, and the client with the lowest tag goes next. A
client whose tag is behind that of the last job started has used less than its share, and skips the
queue. The jobs of one client start in arrival order.

The queue reads no clock and does no I/O.
"""

import heapq
from collections import deque
from collections.abc import Callable
from math import inf
from typing import Final, Protocol

QUANTUM_SECONDS: Final = 0.0005
"""How far a client may run ahead of the others without waiting: about a dozen small calls."""
ITERATION_SECONDS_MAX: Final = 0.004
"""The maximum cost of the waiting jobs that start in one event loop iteration."""
_ROUNDING: Final = 1e-9
"""Ensures that the window counts as full whenever one client has filled it."""

JOBS_MAX: Final = 20_000
BYTES_MAX: Final = 256 * 1024 * 1024
"""The limits on waiting jobs. Beyond them, the client with the largest backlog is rejected."""

HELD_BYTES_MAX: Final = 256 * 1024 * 1024
"""The memory of unsent responses above which a client that holds any must wait.

One client may hold half of it.
"""


class Job(Protocol):
    """A call that waits for admission."""

    cost: float
    size_bytes: int
    deadline: float

    def start(self) -> None:
        """Run the call. It must end with ``FairQueue.finish``."""

    def reject(self, *, is_late: bool) -> None:
        """Fail the call, because its deadline has passed or the queue is full."""


class Share:
    """One client's state in one queue.

    Attributes:
        used: The client's tag.
        running: The number of its jobs in flight.
        in_flight: Their cost.
        held_bytes: The memory that its unsent responses hold.
        last_cost: The real cost of its last read, which predicts that of the next.
        is_ready: Whether it is in the heap.
        started_at: When the last of its jobs that had to wait started.
        pace_seconds: The moving average of the time between such starts.
    """

    __slots__ = (
        "held_bytes", "in_flight", "is_ready", "last_cost", "pace_seconds", "running", "started_at",
        "used", "waiting", "waiting_bytes",
    )  # fmt: skip

    def __init__(self) -> None:
        self.used = self.in_flight = self.last_cost = self.started_at = self.pace_seconds = 0.0
        self.running = self.held_bytes = self.waiting_bytes = 0
        self.waiting: deque[Job] = deque()
        self.is_ready = False

    @property
    def is_idle(self) -> bool:
        """Whether the client has no jobs and holds no memory."""
        return not (self.running or self.waiting or self.held_bytes)


class FairQueue:
    """Decides when each job starts.

    Args:
        soon: Schedules a callback for the next event loop iteration.

    Attributes:
        window: The cost in flight at which jobs wait. It also applies to each client.
        waiting: The number of waiting jobs.
        held_bytes: The memory that unsent responses hold.
        queued_total: Jobs that had to wait.
        rejected_total: Jobs rejected because the queue was full, or too long for their deadline.
        expired_total: Jobs whose deadline passed while they waited.
    """

    def __init__(self, soon: Callable[[Callable[[], None]], object]) -> None:
        self._soon = soon
        self.window = inf
        self._in_flight = 0.0
        self._floor = self._horizon = 0.0
        """The start and end tags of the last job that started in fair order."""
        self._has_advanced = False
        self._backlogged: dict[Share, None] = {}
        self._ready: list[tuple[float, int, Share]] = []
        """A heap of the backlogged clients that were within their own limits when they joined."""
        self._arrivals = 0
        self._is_scheduled = False
        self.waiting = self._waiting_bytes = self.held_bytes = 0
        self.queued_total = self.rejected_total = self.expired_total = 0

    def admit(self, share: Share, cost: float) -> bool:
        """Count a new job as in flight and return True, or return False if it must wait."""
        if share.waiting or self._is_blocked(share):
            return False
        if share.used < self._floor:
            # Idle time earns no credit.
            share.used = self._floor
        return self._take(share, cost, is_next=not self._ready)

    def enqueue(self, share: Share, job: Job) -> None:
        """Queue a job that was not admitted."""
        share.waiting.append(job)
        self._count(share, job, 1)
        self._backlogged[share] = None
        self.queued_total += 1
        self._wake(share)
        while self.waiting > JOBS_MAX or self._waiting_bytes > BYTES_MAX:
            victim = self._largest_backlog(share)
            newest = victim.waiting.pop()
            self._count(victim, newest, -1)
            self.rejected_total += 1
            newest.reject(is_late=False)

    def finish(self, share: Share, cost: float, real_cost: float) -> None:
        """End a job that was admitted at ``cost``, and charge its client the real cost."""
        share.running -= 1
        share.in_flight -= cost
        share.used += real_cost - cost
        self._in_flight -= cost
        if self.waiting:
            self._wake(share)

    def occupy(self, share: Share, cost: float) -> None:
        """Count work that is already paid for as in flight, until ``finish``."""
        share.running += 1
        share.in_flight += cost
        self._in_flight += cost

    def hold(self, share: Share, size_bytes: int) -> None:
        """Adjust the memory that a client's unsent responses hold."""
        share.held_bytes += size_bytes
        self.held_bytes += size_bytes
        if size_bytes < 0 and self.waiting:
            self._wake(share)

    def resize(self, window: float) -> None:
        """Change the window."""
        has_grown, self.window = window > self.window, window
        if has_grown:
            for share in self._backlogged:
                self._wake(share)

    def tick(self, now: float, elapsed: float) -> None:
        """Fail the waiting jobs that are past their deadline. Call this while any are waiting."""
        if not self._has_advanced:
            # The jobs in flight are stuck on something other than the CPU, so let others pass.
            self._horizon += elapsed
        self._has_advanced = False
        for share in list(self._backlogged):
            late = [job for job in share.waiting if job.deadline <= now]
            if late:
                share.waiting = deque(job for job in share.waiting if job.deadline > now)
                self.expired_total += len(late)
            for job in late:
                self._count(share, job, -1)
            for job in late:
                job.reject(is_late=True)
            self._wake(share)

    def _is_blocked(self, share: Share) -> bool:
        """Return whether a client is at its own limit of work or memory."""
        held = share.held_bytes
        return share.in_flight >= self.window or (
            held > 0 and max(2 * held, self.held_bytes) >= HELD_BYTES_MAX
        )

    def _take(self, share: Share, cost: float, *, is_next: bool) -> bool:
        if is_next and self._in_flight + _ROUNDING < self.window:
            if share.used > self._floor:
                self._floor = share.used
            self._horizon = self._floor + cost
            self._has_advanced = True
        elif share.used >= self._horizon + QUANTUM_SECONDS:
            return False
        share.used += cost
        share.running += 1
        share.in_flight += cost
        self._in_flight += cost
        return True

    def _count(self, share: Share, job: Job, sign: int) -> None:
        self.waiting += sign
        self._waiting_bytes += sign * job.size_bytes
        share.waiting_bytes += sign * job.size_bytes
        if not share.waiting:
            self._backlogged.pop(share, None)

    def _largest_backlog(self, newcomer: Share) -> Share:
        def backlog(share: Share) -> float:
            return len(share.waiting) / JOBS_MAX + share.waiting_bytes / BYTES_MAX

        # A client above the average needs no search, which keeps a flood cheap to reject.
        total = self.waiting / JOBS_MAX + self._waiting_bytes / BYTES_MAX
        if backlog(newcomer) * len(self._backlogged) >= total:
            return newcomer
        return max(self._backlogged, key=backlog)

    def _wake(self, share: Share) -> None:
        self._list(share)
        if self._ready and not self._is_scheduled:
            self._is_scheduled = True
            self._soon(self._dispatch)

    def _list(self, share: Share) -> None:
        if share.waiting and not share.is_ready and not self._is_blocked(share):
            share.is_ready = True
            share.used = max(share.used, self._floor)
            self._arrivals += 1
            heapq.heappush(self._ready, (share.used, self._arrivals, share))

    def _dispatch(self) -> None:
        """Start waiting jobs, lowest tag first."""
        self._is_scheduled = False
        ready, spent = self._ready, 0.0
        while ready:
            tag, _, share = ready[0]
            if spent >= ITERATION_SECONDS_MAX:
                self._wake(share)
                return
            job = None
            # A tag changes in the heap when a job turns out cheaper or more costly than estimated.
            if share.waiting and tag == share.used and not self._is_blocked(share):
                if not self._take(share, share.waiting[0].cost, is_next=True):
                    return
                job = share.waiting.popleft()
                self._count(share, job, -1)
            heapq.heappop(ready)
            share.is_ready = False
            self._list(share)
            if job is not None:
                spent += job.cost
                job.start()
