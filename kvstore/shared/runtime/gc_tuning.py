"""Garbage collector tuning for long-running servers."""

import asyncio
import gc
from typing import Final

YOUNG_OBJECTS_MAX: Final = 20_000
YOUNG_COLLECTIONS_MAX: Final = 3
"""The survivors of this many collections are examined together, which must not stall the loop
while thousands of clients connect.
"""


def tune_gc() -> None:
    """Exclude the objects loaded so far from garbage collection, and set the thresholds.

    On uvloop, full collections are also disabled.

    Store records are untracked and no long-lived object is in a cycle, so a full collection over a
    million keys would stall the loop for a quarter of a second and free nothing. asyncio's own loop
    does need them: each closed transport is in a cycle and would leak a kilobyte.
    """
    gc.collect()
    gc.freeze()
    leaves_cycles = isinstance(asyncio.get_running_loop(), asyncio.BaseEventLoop)
    gc.set_threshold(YOUNG_OBJECTS_MAX, YOUNG_COLLECTIONS_MAX, 10 if leaves_cycles else 1_000_000)
