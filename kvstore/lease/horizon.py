"""The time up to which lease deadlines count as passed."""

from typing import Final

STALL_SECONDS: Final = 0.5
"""An entry that takes this long to apply stops the horizon until this long after it completes."""


class ExpiryHorizon:
    """A time that trails the clock for as long as renewals may be waiting unseen in the server.

    It trails by one tick, so that keep-alives that arrived while the event loop was blocked are
    read first. It stops during a slow entry, which delays renewals that start with a read.

    Args:
        lag_seconds_max: The limit on the delay, so that continuous slow entries cannot prevent
            expiry.

    Attributes:
        time: The horizon. It never decreases.
    """

    def __init__(self, lag_seconds_max: float) -> None:
        self._lag_seconds_max = lag_seconds_max
        self._last_tick = 0.0
        self._applying_index = 0
        self._applying_since = 0.0
        self._stopped_until = 0.0
        self.time = 0.0

    def tick(self, now: float, applying_index: int) -> None:
        """Advance the horizon. ``applying_index`` is the partially applied entry, or 0."""
        if applying_index != self._applying_index:
            self._applying_index, self._applying_since = applying_index, now
        elif applying_index and now - self._applying_since >= STALL_SECONDS:
            self._stopped_until = now + STALL_SECONDS
        lag = self._lag_seconds_max if now < self._stopped_until else 0.0
        self.time = max(self.time, self._last_tick - lag)
        self._last_tick = now
