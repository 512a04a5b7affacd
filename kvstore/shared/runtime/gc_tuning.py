"""Garbage collector tuning for long-running servers, and a safety net for reference cycles.

A full collection visits every item of every container, which takes a quarter of a second for a
million keys. Automatic ones are therefore disabled, and code that handles connections and requests
must leave no cycles (``tests/e2e/aging/test_cycles.py``). ``CycleCollector`` frees the rest.
"""

import asyncio
import ctypes
import gc
import logging
from collections import deque
from typing import Final

log = logging.getLogger("kvstore.server")

YOUNG_OBJECTS_MAX: Final = 20_000
YOUNG_COLLECTIONS_MAX: Final = 3
"""The survivors of this many collections are examined together, which must not stall the loop
while thousands of clients connect.
"""
INTERVAL_SECONDS: Final = 3600.0
SECONDS_PER_OBJECT: Final = 400e-9
SECONDS_PER_ITEM: Final = 100e-9
"""The cost of a collection per tracked object and per item of a container, with cache misses."""
DATA_ITEMS_MIN: Final = 256
"""A list this long counts as data if it holds only objects that the collector does not track."""
SLICE_ITEMS: Final = 10_000

_CONTAINERS: Final = (list, dict, set, deque)


def tune_gc() -> None:
    """Exclude the objects loaded so far from garbage collection, and set the thresholds.

    On uvloop, automatic full collections are also disabled. asyncio's own loop needs them: each
    closed transport is in a cycle and would leak a kilobyte.
    """
    gc.collect()
    gc.freeze()
    leaves_cycles = isinstance(asyncio.get_running_loop(), asyncio.BaseEventLoop)
    gc.set_threshold(YOUNG_OBJECTS_MAX, YOUNG_COLLECTIONS_MAX, 10 if leaves_cycles else 1_000_000)


class CycleCollector:
    """Runs a full collection once an hour, unless it would pause the process for too long.

    It first scans the heap in slices. The scan hides lists of keys and records from the collector,
    so that the pause does not grow with the store, and estimates the pause from what remains.

    Attributes:
        freed_total: The objects that only a full collection could free.
        skipped_total: The collections that would have taken too long.
    """

    def __init__(self, pause_seconds_max: float) -> None:
        self._pause_seconds_max = pause_seconds_max
        self.freed_total = 0
        self.skipped_total = 0

    async def run(self) -> None:
        """Collect periodically, until canceled."""
        while True:
            await asyncio.sleep(INTERVAL_SECONDS)
            await self.collect()

    async def collect(self) -> None:
        """Free unreachable cycles, if the pause is short enough."""
        seconds = await _scan()
        if seconds > self._pause_seconds_max:
            self.skipped_total += 1
            log.info(
                "skipped a full garbage collection, which could take %d ms; the limit is %d ms",
                seconds * 1000,
                self._pause_seconds_max * 1000,
            )
            return
        # Young garbage would have been freed anyway, so it is not counted.
        gc.collect(1)
        self.freed_total += gc.collect()


async def _scan() -> float:
    """Stop tracking lists of data, and return the estimated seconds of a full collection."""
    objects = gc.get_objects()
    seconds, work = len(objects) * SECONDS_PER_OBJECT, 0
    while objects:
        each = objects.pop()
        work += 1
        if type(each) in _CONTAINERS and gc.is_tracked(each):
            if _is_data(each):
                work += len(each)
                # An untracked list is still freed by its reference count. If it later gains a
                # tracked item, that item merely counts as reachable.
                ctypes.pythonapi.PyObject_GC_UnTrack(ctypes.py_object(each))
            else:
                seconds += len(each) * SECONDS_PER_ITEM
        if work >= SLICE_ITEMS:
            work = 0
            await asyncio.sleep(0)
    return seconds


def _is_data(container: object) -> bool:
    return (
        type(container) is list
        and len(container) >= DATA_ITEMS_MIN
        and not any(map(gc.is_tracked, container[:SLICE_ITEMS]))
    )
