"""A cooperative limit on the CPU time of validation, which runs on a worker thread."""

import time
from collections.abc import Callable
from typing import Final

SLICE_SECONDS: Final = 0.0005
"""How long a worker holds the GIL. Python would make the event loop wait 5 ms each time."""
PAUSE_SECONDS: Final = 0.00005


class TimeLimitExceeded(Exception):
    """Validation has used up its time."""


class TimeLimit:
    """A CPU time limit for work on the current thread. A busy machine does not shorten it.

    Args:
        seconds: The CPU time that the work may use.
        clock: Returns monotonic seconds. It is cheaper to read than the CPU time.
        pauses: Whether to let other threads run between slices.
    """

    def __init__(
        self, seconds: float, clock: Callable[[], float] = time.monotonic, *, pauses: bool = True
    ) -> None:
        self._pauses = pauses
        self._clock = clock
        self._deadline = time.thread_time() + seconds
        self._pause_at = clock() + SLICE_SECONDS

    @property
    def remaining_seconds(self) -> float:
        """The CPU time that is left."""
        return max(self._deadline - time.thread_time(), 0.0)

    def reserve(self, seconds: float) -> None:
        """Check that there is time for a step that cannot be interrupted.

        Raises:
            TimeLimitExceeded: Less time is left.
        """
        if self.remaining_seconds < seconds:
            raise TimeLimitExceeded

    def tick(self) -> None:
        """Let other threads run if a slice has ended. Call this at every step.

        Raises:
            TimeLimitExceeded: No time is left.
        """
        if self._clock() >= self._pause_at:
            if not self.remaining_seconds:
                raise TimeLimitExceeded
            if self._pauses:
                time.sleep(PAUSE_SECONDS)
            self._pause_at = self._clock() + SLICE_SECONDS
