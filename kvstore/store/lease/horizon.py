"""The time up to which lease deadlines count as passed."""

from collections import deque
from math import inf
from typing import Final

STALL_SECONDS: Final = 0.5
"""Committed entries that take this long to apply are a *stall*."""
OVERLOAD_SECONDS_MAX: Final = 15.0
"""How far the horizon may trail because members have not read their clients' input."""


class ExpiryHorizon:
    """A time that trails the clock for as long as renewals may be waiting unseen in the server.

    It trails by one tick, so that keep-alives that arrived while the event loop was blocked are
    read first. It stops for the whole of a stall, which blocks the renewals that read, write or log
    in. It then stays stopped for as long again, so that a client whose request timed out can retry:
    one that renews three times per TTL always does so in time. It also stays behind the input
    that overloaded members have yet to read, by at most ``OVERLOAD_SECONDS_MAX``.

    Args:
        lag_seconds: How far the horizon may trail while stalls follow each other, unless one of
            them needs more. Continuous stalls therefore cannot prevent expiry.

    Attributes:
        time: The horizon. It never decreases.
    """

    def __init__(self, lag_seconds: float) -> None:
        self._lag_seconds = lag_seconds
        self._last_tick = 0.0
        self._awaited_index = 0
        self._awaited_since = 0.0
        self._stalls: deque[tuple[float, float]] = deque()
        """When each recent stall began, and until when it stops the horizon."""
        self.time = 0.0

    def tick(
        self, now: float, applied_index: int, commit_index: int, read_until: float = inf
    ) -> None:
        """Advance the horizon. ``read_until`` is the time up to which all input has been read."""
        stalls, since = self._stalls, self._awaited_since
        if applied_index >= self._awaited_index:
            self._awaited_index, self._awaited_since = commit_index, now
        elif now - since >= STALL_SECONDS:
            if stalls and stalls[-1][0] == since:
                stalls.pop()
            stalls.append((since, now + (now - since)))
        while stalls and stalls[0][1] <= now:
            stalls.popleft()
        time = min(stalls[0][0], self._last_tick - self._lag_seconds) if stalls else self._last_tick
        self.time = max(self.time, min(time, max(read_until, now - OVERLOAD_SECONDS_MAX)))
        self._last_tick = now
