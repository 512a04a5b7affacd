"""Detection of periods in which a shared disk is several times slower than usual.

During such a period all systems are equally disk-bound, so their ratio is meaningless.
"""

import os
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median
from typing import Final

from bench.parts import say

SYNCS: Final = 40
"""Sequential one-sector syncs per probe, which take about 10 ms in total on a fast disk."""
SECTOR_BYTES: Final = 512
SLOW_RATIO: Final = 2.0
"""The disk counts as busy when the median exceeds the best so far by this factor."""
POLL_SECONDS: Final = 0.5
WAIT_SECONDS_MAX: Final = 20.0
"""Longest wait before one run."""
ROUND_SECONDS_MAX: Final = 10.0
"""Average wait budget per round. Once it is spent, runs start regardless."""


def sync_seconds(path: Path) -> float:
    """Return the median time to sync one sector, in seconds."""
    durations = []
    file = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
    try:
        os.pwrite(file, bytes(SYNCS * SECTOR_BYTES), 0)
        os.fsync(file)
        for number in range(SYNCS):
            start = time.perf_counter()
            os.pwrite(file, b"x" * SECTOR_BYTES, number * SECTOR_BYTES)
            os.fdatasync(file)
            durations.append(time.perf_counter() - start)
    finally:
        os.close(file)
    return median(durations)


class DiskWaiter:
    """Delays benchmark runs while the disk is busy.

    Args:
        probe: Returns the current sync time in seconds.
        rounds: Number of rounds, which determines the total wait budget.
        sleep: The sleep function.
    """

    def __init__(
        self,
        probe: Callable[[], float],
        rounds: int,
        sleep: Callable[[float], object] = time.sleep,
    ) -> None:
        self._probe = probe
        self._left_seconds = rounds * ROUND_SECONDS_MAX
        self._sleep = sleep
        self._shortest = probe()

    def wait(self) -> None:
        """Wait until the sync time is close to its best, or until the wait limit is reached."""
        waited = 0.0
        while True:
            now = self._probe()
            self._shortest = min(self._shortest, now)
            if now <= SLOW_RATIO * self._shortest:
                break
            if waited >= WAIT_SECONDS_MAX or self._left_seconds <= 0:
                break
            self._sleep(POLL_SECONDS)
            waited += POLL_SECONDS
            self._left_seconds -= POLL_SECONDS
        if waited:
            say(f"waited {waited:.1f} s for the disk")
