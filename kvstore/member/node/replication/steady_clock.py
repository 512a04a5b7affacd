"""Bounds on the true time, from wall clocks that may leap.

Machines share NTP servers, so a majority of the clocks can be wrong together. Only the monotonic
clock shows that time has really passed. A leap is therefore credited only once the clocks have run
steadily for ``PROBATION_SECONDS``. A start counts as a leap, because downtime looks like one.

A write during probation may be dated too early, by clocks that are behind. Its retention therefore
runs on the monotonic clock, and their correction does not count toward it.

The method is to track the *offset*, which is the wall time minus the monotonic time. A leap is a
change of the offset. History expires by the lowest offset that could still be the right one.

In this example, the clocks have been steady for a day, and history is retained for 6 hours::

    true time  clocks  expiry time
    10:00      10:00   10:00
    10:10      15:10   10:10   The clocks leap forward. The old offset is lower, so it stays.
    10:30      10:30   10:30   They are corrected. At 11:10, the leap would have been credited.
    12:00      09:00   09:00   They leap backward. The new offset is lower, so it applies now.
    12:10      09:10   09:10   A write is dated 09:10, three hours too early.
    12:20      12:20   09:20   They are corrected, and the write looks three hours old.
    13:20      13:20   10:20   Probation ends, but the write's offset is held for 6 hours.
    18:10      18:10   15:10   The write's retention ends, 6 hours after it really happened.
    18:20      18:20   18:20   The hold ends.
"""

import math
from typing import Final

LEAP_SECONDS: Final = 2.0
"""A smaller change between two readings is drift or sampling error."""
PROBATION_SECONDS: Final = 3600.0
APPLY_SECONDS: Final = 0.5
"""Allows for the time between dating a write and seeing it applied."""


class SteadyClock:
    """Follows the offset of the cluster's time from the monotonic clock.

    Args:
        monotonic: The monotonic time.
        now: The cluster's Unix time.
        past: A Unix time that has certainly passed.
    """

    def __init__(self, monotonic: float, now: float, past: float) -> None:
        self._offset = now - monotonic
        self._probation_end = monotonic + PROBATION_SECONDS
        self._leaps: float = math.inf
        """The sum of the leaps since the last credited offset, or infinity without one."""
        self._earliest = min(past, now) - monotonic
        """The lowest offset since the last credited one."""
        self._written = math.inf
        """The lowest offset that has dated a write during this probation."""
        self._corrected, self._corrected_at = math.inf, -math.inf
        """The lowest such offset that a forward leap has followed, and the time of that leap."""

    @property
    def rewound_seconds(self) -> float:
        """How far the clocks have leaped backward since the last credited offset."""
        return -self._leaps if self._leaps < -LEAP_SECONDS else 0.0

    def follow(self, monotonic: float, now: float) -> float:
        """Record a reading, and return the seconds by which it leaped, or 0."""
        offset = now - monotonic
        leap = offset - self._offset if abs(offset - self._offset) > LEAP_SECONDS else 0.0
        self._offset = offset
        if leap:
            self._leaps += leap
            self._probation_end = monotonic + PROBATION_SECONDS
            if offset > self._written + LEAP_SECONDS:
                self._corrected, self._corrected_at = min(self._corrected, self._written), monotonic
        if monotonic >= self._probation_end:
            self._earliest, self._leaps, self._written = offset, 0.0, math.inf
        self._earliest = min(self._earliest, offset)
        return leap

    def record_writes(self, monotonic: float, first: float, last: float) -> None:
        """Record the Unix times of the first and the last write since the previous reading."""
        if monotonic < self._probation_end:
            self._earliest = min(self._earliest, first + APPLY_SECONDS - monotonic)
            # A member that is catching up sees old writes, which say nothing about the clocks.
            self._written = min(self._written, max(last - monotonic, self._offset))

    def expiry_time(self, monotonic: float, retention_seconds: float) -> float:
        """Return the Unix time by which history expires, given the longest retention period."""
        is_held = monotonic < self._corrected_at + retention_seconds
        return monotonic + min(self._earliest, self._corrected if is_held else math.inf)

    def accept_rewind(self, monotonic: float) -> None:
        """Credit a backward leap immediately, because an operator has confirmed it.

        The clocks may be behind after all, so the new times count as writes during a probation.
        """
        self._leaps = max(self._leaps, 0.0)
        self._probation_end = monotonic + PROBATION_SECONDS
        self._written = min(self._written, self._offset)
