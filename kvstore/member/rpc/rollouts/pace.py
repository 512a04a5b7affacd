"""The pace at which a member grants turns, because each restart brings a dozen more requests."""

import contextlib
import math
from collections.abc import Callable, Iterator
from typing import Final

GRANTS_MAX: Final = 16
"""The grants in flight. A slow log therefore slows the restarts that keep it busy."""
BUSY_SECONDS: Final = 0.1
"""The interval between a busy member's grants. They never stop, so that no instance starves."""


class Pace:
    """Limits one kind of grant.

    Args:
        clock: Returns the monotonic time.
        is_busy: Returns whether this member's clients wait for it.
    """

    def __init__(self, clock: Callable[[], float], is_busy: Callable[[], bool]) -> None:
        self._clock = clock
        self._is_busy = is_busy
        self._in_flight = 0
        self._granted_at = -math.inf

    def allows_grant(self) -> bool:
        """Return whether a grant may begin now."""
        if self._in_flight >= GRANTS_MAX:
            return False
        return self._clock() >= self._granted_at + BUSY_SECONDS or not self._is_busy()

    @contextlib.contextmanager
    def grant(self) -> Iterator[None]:
        """Count a grant as in flight during the ``with`` block."""
        self._granted_at = self._clock()
        self._in_flight += 1
        try:
            yield
        finally:
            self._in_flight -= 1
