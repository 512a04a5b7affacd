"""Counts the recent leader changes that ``doctor`` treats as a sign of instability."""

from collections import deque
from collections.abc import Callable
from typing import Final

from raft.types import NO_NODE, NodeId, Term

RECENT_SECONDS: Final = 900.0
ELECTIONS_MAX: Final = 100


class Elections:
    """The elections that replaced a leader that was expected to stay.

    A rolling restart adds none: a stopping leader announces its shutdown, and a starting member
    knows no earlier leader. Other leadership transfers count, because a stalled disk causes them.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._times: deque[float] = deque(maxlen=ELECTIONS_MAX)
        self._term = Term(0)
        """The latest term with a known leader."""
        self._expected_leader = NO_NODE
        """That term's leader, until it announces its shutdown."""

    def on_leader(self, leader: NodeId, term: Term) -> None:
        """Record a term's leader. Reconnecting to it in the same term is not an election."""
        if leader == NO_NODE or term == self._term:
            return
        if self._expected_leader != NO_NODE:
            self._times.append(self._clock())
        self._expected_leader, self._term = leader, term

    def on_stopping(self, member: int) -> None:
        """Record that a member has announced its shutdown."""
        if member == self._expected_leader:
            self._expected_leader = NO_NODE

    def count_recent(self) -> int:
        """Return the number of elections in the last ``RECENT_SECONDS``."""
        now = self._clock()
        return sum(now - at < RECENT_SECONDS for at in self._times)
