"""Cooperative time slicing for long-running work.

Sliced work is a generator that checks ``budget.spent()`` every few items and yields when it is
true. The driver renews the budget before each ``next``. A budget is a deadline of about 0.5 ms in
production and a seeded step count in simulation, so pure packages depend on neither.
"""

from collections import deque
from collections.abc import Callable, Generator
from typing import Final, Protocol

type Sliced[T] = Generator[None, None, T]
"""Work that yields between slices and returns its result."""


class Budget(Protocol):
    """A limit on the length of a slice."""

    def renew(self) -> None:
        """Start a new slice."""

    def spent(self) -> bool:
        """Return whether the slice should end. Call this every 16 to 64 items."""


SLICE_SECONDS = 0.0005
"""The length of a slice.

Ten slices are a small fraction of a heartbeat interval, so peers and clients do not notice.
"""


class ClockBudget:
    """A budget based on a monotonic clock.

    With ``is_spent``, the first slice is as short as possible. A busy member uses this because a
    thousand requests may arrive together, and each must start immediately to pin its revision.
    """

    __slots__ = ("_clock", "_deadline", "_seconds")

    def __init__(
        self, clock: Callable[[], float], seconds: float = SLICE_SECONDS, *, is_spent: bool = False
    ) -> None:
        self._clock = clock
        self._seconds = seconds
        self._deadline = clock() + (0.0 if is_spent else seconds)

    def renew(self) -> None:
        """Start a new slice now."""
        self._deadline = self._clock() + self._seconds

    def spent(self) -> bool:
        """Return whether the deadline has passed."""
        return self._clock() >= self._deadline


class CountedBudget:
    """A budget that allows a fixed number of ``spent`` calls per slice.

    Used in tests and for work that need not pause.
    """

    __slots__ = ("_remaining", "_steps")

    def __init__(self, steps: int) -> None:
        self._steps = steps
        self._remaining = steps

    def renew(self) -> None:
        """Start a new slice of ``steps`` calls."""
        self._remaining = self._steps

    def spent(self) -> bool:
        """Count one call, and return whether the slice is used up."""
        self._remaining -= 1
        return self._remaining <= 0


def finish[T](work: Sliced[T], budget: Budget) -> T:
    """Run sliced work to completion without pausing, as at startup and in tests."""
    while True:
        budget.renew()
        try:
            next(work)
        except StopIteration as stop:
            result: T = stop.value
            return result


SLICES_PER_ITERATION: Final = 8
"""Slices of client work per event loop iteration, a few milliseconds in total."""
SLICES_PER_ITERATION_MAX: Final = 64


class RoundRobin:
    """A round-robin scheduler for the slices of long-running tasks.

    If each task rescheduled itself, a thousand tasks would delay a heartbeat by a thousand slices,
    and a busy leader would be deposed.

    Args:
        soon: Schedules a callback for the next event loop iteration.
        clock: Returns monotonic time in seconds.
        slices_per_iteration: The number of slices per iteration.
        slice_seconds: The length of a slice.
        share: The slices' time relative to the rest of a long iteration. Without it, work that
            needs 100 slices would take 10 seconds on an overloaded loop.
    """

    __slots__ = (
        "_is_scheduled",
        "_scheduled_at",
        "_share",
        "_slice_seconds",
        "_slices_per_iteration",
        "_soon",
        "_waiting",
        "clock",
    )

    def __init__(
        self,
        soon: Callable[[Callable[[], None]], object],
        clock: Callable[[], float],
        slices_per_iteration: int = SLICES_PER_ITERATION,
        slice_seconds: float = SLICE_SECONDS,
        share: float = 0.0,
    ) -> None:
        self._share = share
        self._scheduled_at = 0.0
        self._soon = soon
        self.clock = clock
        self._slices_per_iteration = slices_per_iteration
        self._slice_seconds = slice_seconds
        self._waiting: deque[Callable[[], None]] = deque()
        self._is_scheduled = False

    @property
    def is_busy(self) -> bool:
        """Whether the backlog fills at least one iteration."""
        return len(self._waiting) >= self._slices_per_iteration

    def new_budget(self) -> ClockBudget:
        """Return a budget for new work, with a minimal first slice if the scheduler is busy."""
        return ClockBudget(self.clock, self._slice_seconds, is_spent=self.is_busy)

    def call_soon(self, work: Callable[[], None]) -> None:
        """Queue a slice behind those already waiting."""
        self._waiting.append(work)
        if not self._is_scheduled:
            self._is_scheduled = True
            self._schedule()

    def _schedule(self) -> None:
        if self._share:
            self._scheduled_at = self.clock()
        self._soon(self._run_batch)

    def _batch_size(self) -> int:
        earned_seconds = self._share and self._share * (self.clock() - self._scheduled_at)
        if earned_seconds > self._slices_per_iteration * self._slice_seconds:
            return min(int(earned_seconds / self._slice_seconds), SLICES_PER_ITERATION_MAX)
        return min(len(self._waiting), self._slices_per_iteration)

    def _run_batch(self) -> None:
        waiting = self._waiting
        try:
            for _ in range(self._batch_size()):
                if waiting:
                    waiting.popleft()()
        finally:
            # A failing slice must not stall the others.
            if waiting:
                self._schedule()
            else:
                self._is_scheduled = False
