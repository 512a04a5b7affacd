"""Counts the recent leader changes that ``doctor`` treats as a sign of instability."""

import math
from collections.abc import Callable, Mapping
from typing import Final

from raft.types import NO_NODE

RECENT_SECONDS: Final = 900.0
ANNOUNCEMENT_SECONDS: Final = 60.0
"""An announcement outlasts a shutdown. It expires because a transfer can fail."""
ELECTIONS_MAX: Final = 100


class Elections:
    """The leader changes that the previous leader did not announce.

    A leader announces its shutdown and planned transfers, but not a transfer that a fault causes,
    such as a stalled disk. A starting member cannot judge the first leader that it sees, so it
    learns of earlier changes from its peers.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._times: dict[int, float] = {}
        """The time of each change by term, so that repeated reports of it count once."""
        self._last_leader: int = NO_NODE
        self._last_term = 0
        self._announced_at = -math.inf

    def on_leader(self, leader: int, term: int) -> None:
        """Record a term's leader. Reconnecting to it in the same term is not an election."""
        if leader == NO_NODE or term == self._last_term:
            return
        is_announced = self._clock() - self._announced_at < ANNOUNCEMENT_SECONDS
        if self._last_leader != NO_NODE and not is_announced:
            self.merge({term: 0.0})
        self._last_leader, self._last_term = leader, term
        self._announced_at = -math.inf

    def on_announcement(self, member: int) -> None:
        """Record that a member is about to stop or to transfer its leadership."""
        if member == self._last_leader:
            self._announced_at = self._clock()

    def merge(self, ages: Mapping[int, float]) -> None:
        """Add changes, given as their ages in seconds by term. Known ones keep their time."""
        now = self._clock()
        for term, seconds in ages.items():
            self._times.setdefault(term, now - seconds)
        for term in sorted(self._times)[:-ELECTIONS_MAX]:
            del self._times[term]

    def recent_ages(self) -> dict[int, float]:
        """Return the age in seconds of each change in the last ``RECENT_SECONDS``, by term."""
        now = self._clock()
        return {term: now - at for term, at in self._times.items() if now - at < RECENT_SECONDS}

    def count_recent(self) -> int:
        """Return the number of unannounced changes in the last ``RECENT_SECONDS``."""
        return len(self.recent_ages())
