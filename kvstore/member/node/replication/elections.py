"""Counts the recent leader changes that ``doctor`` treats as a sign of instability."""

import math
from collections import deque
from collections.abc import Callable
from typing import Final

from raft.types import NO_NODE

RECENT_SECONDS: Final = 900.0
ANNOUNCEMENT_SECONDS: Final = 60.0
"""An announcement outlasts a shutdown. It expires because a transfer can fail."""
ELECTIONS_MAX: Final = 100


class Elections:
    """The leader changes that the previous leader did not announce.

    A leader announces its shutdown and planned transfers, but not a transfer that a fault causes,
    such as a stalled disk. The first leader that a member sees counts, because the member's own
    crash may have caused that election.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._times: deque[float] = deque(maxlen=ELECTIONS_MAX)
        self._last_leader: int = NO_NODE
        self._last_term = 0
        self._announced_at = -math.inf

    def on_leader(self, leader: int, term: int) -> None:
        """Record a term's leader. Reconnecting to it in the same term is not an election."""
        if leader == NO_NODE or term == self._last_term:
            return
        now = self._clock()
        if now - self._announced_at >= ANNOUNCEMENT_SECONDS:
            self._times.append(now)
        self._last_leader, self._last_term = leader, term
        self._announced_at = -math.inf

    def on_announcement(self, member: int) -> None:
        """Record that a member is about to stop or to transfer its leadership."""
        if member == self._last_leader:
            self._announced_at = self._clock()

    def count_recent(self) -> int:
        """Return the number of unannounced changes in the last ``RECENT_SECONDS``."""
        now = self._clock()
        return sum(now - at < RECENT_SECONDS for at in self._times)
