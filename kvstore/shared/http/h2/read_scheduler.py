"""Fair scheduling of reads between connections.

Input can be far cheaper to send than to process: a few hundred bytes can decompress to two
megabytes, and one socket read can hold a thousand such messages. All connections share one time
budget per loop iteration. A connection that finds it spent stops reading and joins a queue. Cheap
calls bypass that queue.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from kvstore.util.time_slicing import SLICES_PER_ITERATION, Budget

BUDGET_CHECK_BYTES: Final = 8 * 1024
"""The bytes processed between checks of the budget. Ordinary clients send less at a time.

In the worst case (300 calls, or one message of 4,000 fields) this takes two or three milliseconds.
"""
MESSAGE_COST_BYTES: Final = 64
"""The fixed cost of a streamed message, in addition to its size."""
PAUSE_ITERATIONS: Final = 6
"""The number of loop iterations to skip queued reads after the budget is exhausted.

A new client needs several iterations to get its response, and only one connection is accepted per
iteration.
"""


class ReadScheduler:
    """The queue of connections with buffered input, and the budget of each loop iteration.

    Args:
        soon: Schedules a function for the next iteration.
        budget: The time budget of one iteration.
    """

    def __init__(self, soon: Callable[[Callable[[], None]], object], budget: Budget) -> None:
        self._soon = soon
        self._budget = budget
        self._waiting: deque[Callable[[], None]] = deque()
        self._credit_bytes = BUDGET_CHECK_BYTES
        self._pauses_left = 0
        self._is_started = False
        """Whether this iteration's budget has started and the next iteration is scheduled."""
        self._is_over = False
        """Whether reading has ended for this iteration."""

    def is_spent(self) -> bool:
        """Return whether this iteration's budget is spent. The first call starts it."""
        if not self._is_started:
            self._begin()
        return self._is_over or self._budget.spent()

    def has_room(self, size_bytes: int, *, is_compressed: bool) -> bool:
        """Return whether a message may be read now.

        The budget is checked before every compressed or long message. Short ones are counted
        together.
        """
        if not is_compressed:
            self._credit_bytes -= size_bytes + MESSAGE_COST_BYTES
            if self._credit_bytes >= 0:
                return True
        self._credit_bytes = BUDGET_CHECK_BYTES
        return not self.is_spent()

    def call_soon(self, work: Callable[[], None]) -> None:
        """Queue a read."""
        self._waiting.append(work)
        if not self._is_started:
            self._begin()

    def end(self) -> None:
        """Stop reading in this iteration, because one message used the whole budget."""
        self._is_over = True

    def _begin(self) -> None:
        self._is_started = True
        self._is_over = False
        self._budget.renew()
        self._soon(self._next)

    def _next(self) -> None:
        waiting = self._waiting
        if not waiting:
            self._is_started = False
            return
        if self._pauses_left:
            # The budget stays spent during the pause.
            self._pauses_left -= 1
            self._soon(self._next)
            return
        self._begin()
        for _ in range(min(len(waiting), SLICES_PER_ITERATION)):
            waiting.popleft()()
            if self.is_spent():
                self._pauses_left = PAUSE_ITERATIONS
                break
