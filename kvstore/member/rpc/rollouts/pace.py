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
        self._in_flight: set[str] = set()
        """The IDs of the instances whose grants are in flight."""
        self._began_at = -math.inf

    def allows(self, instance: str) -> bool:
        """Return whether an instance's grant may begin or continue now."""
        if instance in self._in_flight:
            return True
        if len(self._in_flight) >= GRANTS_MAX:
            return False
        return self._clock() >= self._began_at + BUSY_SECONDS or not self._is_busy()

    @contextlib.contextmanager
    def attempt(self, instance: str) -> Iterator[None]:
        """Count an instance's grant as in flight during the ``with`` block, if it is allowed."""
        if instance in self._in_flight or not self.allows(instance):
            yield
            return
        self._began_at = self._clock()
        self._in_flight.add(instance)
        try:
            yield
        finally:
            self._in_flight.remove(instance)
