"""The rate at which a server opens new connections.

A connection that waits to be opened costs nothing, but an open one sends requests, and rejecting a
request costs nearly as much as serving it. So this rate is what keeps a stampede from turning into
a storm of retries.

The work of a new client arrives long after its connection was opened. As in TCP's congestion
control, the rate therefore falls quickly during overload and recovers slowly. For example, half a
second of overload lowers it to 100 per second, and it is unlimited again five seconds later.
"""

from typing import Final

OPENS_PER_PASS: Final = 8
"""Opening a connection costs time only in later iterations, so it is counted instead of timed."""
RATE_MAX: Final = 3200.0
"""The opens per second from which the rate falls. Without any recent overload, it has no limit."""
HALVINGS_MAX: Final = 8.0
HALVING_SECONDS: Final = 0.1
DOUBLING_SECONDS: Final = 1.0
READS_PER_OPEN: Final = 200
"""However long the overload lasts, this many served inputs earn another open."""


class OpenRate:
    """A token bucket whose rate follows the overload. It reads no clock."""

    def __init__(self, now: float) -> None:
        self._updated_at = now
        self._halvings = 0.0
        self._tokens = float(OPENS_PER_PASS)

    @property
    def may_open(self) -> bool:
        """Whether a connection may be opened now."""
        return self._tokens >= 1

    @property
    def interval_seconds(self) -> float:
        """The time between two opens."""
        return float(2**self._halvings / RATE_MAX)

    def begin_pass(self, now: float, *, is_overloaded: bool) -> None:
        """Adjust the rate, and add the tokens for the time since the last pass."""
        elapsed, self._updated_at = now - self._updated_at, now
        if is_overloaded:
            # One long pause of the process is not a lasting overload.
            halvings = self._halvings + min(elapsed / HALVING_SECONDS, 1.0)
            self._halvings = min(halvings, HALVINGS_MAX)
        else:
            self._halvings = max(self._halvings - elapsed / DOUBLING_SECONDS, 0.0)
        gain = elapsed / self.interval_seconds if self._halvings else OPENS_PER_PASS
        self._tokens = min(self._tokens + gain, OPENS_PER_PASS)

    def on_read(self) -> None:
        """Record that waiting input was served."""
        self._tokens += 1 / READS_PER_OPEN

    def on_open(self) -> None:
        """Record that a connection was opened."""
        self._tokens -= 1
