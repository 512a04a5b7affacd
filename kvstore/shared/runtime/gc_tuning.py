"""Garbage collector tuning for long-running servers, and a safety net for reference cycles.

A full collection visits every item of every container, which takes a quarter of a second for a
million keys. Automatic ones are therefore disabled, and code that handles connections and requests
must leave no cycles (``tests/e2e/aging/test_cycles.py``). ``CycleCollector`` frees the rest.
"""

import asyncio
import gc
import logging
import time
from collections import deque
from collections.abc import Awaitable, Callable
from itertools import islice
from typing import Any, Final

from kvstore.util.untracked import untrack

log = logging.getLogger("kvstore.server")

YOUNG_OBJECTS_MAX: Final = 20_000
YOUNG_COLLECTIONS_MAX: Final = 3
"""The survivors of this many collections are examined together, which must not stall the loop
while thousands of clients connect.
"""
BURST_OBJECTS_MAX: Final = 300_000
BURST_SECONDS: Final = 15.0
"""How long the higher threshold outlasts a burst, whose clients then send their next requests."""
INTERVAL_SECONDS: Final = 3600.0
SKIPS_MAX: Final = 23
"""After this many skips in a row, a collection runs however long it takes."""
SECONDS_PER_OBJECT: Final = 400e-9
SECONDS_PER_ITEM: Final = 100e-9
"""The usual cost of a collection per tracked object and per item, which bounds the rehearsal."""
PAUSE_PER_REHEARSAL: Final = 12
"""How much longer a collection may take than following each reference once (decision 23)."""
DATA_ITEMS_MIN: Final = 256
"""A list, dict or set this large counts as data if the collector tracks none of its items."""
SLICE_ITEMS: Final = 10_000

_CONTAINERS: Final = (list, tuple, dict, set, frozenset, deque)


def tune_gc() -> None:
    """Exclude the objects loaded so far from garbage collection, and set the thresholds.

    On uvloop, automatic full collections are also disabled. asyncio's own loop needs them: each
    closed transport is in a cycle and would leak a kilobyte.
    """
    gc.collect()
    gc.freeze()
    leaves_cycles = isinstance(asyncio.get_running_loop(), asyncio.BaseEventLoop)
    gc.set_threshold(YOUNG_OBJECTS_MAX, YOUNG_COLLECTIONS_MAX, 10 if leaves_cycles else 1_000_000)


class BurstThreshold:
    """Postpones young collections during a burst of requests, which are freed when they complete.

    While a change reaches a fleet, they would free nothing and take a sixth of the CPU time.
    """

    def __init__(self, is_burst: Callable[[], bool]) -> None:
        self._is_burst = is_burst
        self._ends_at: float | None = None

    def tick(self, now: float) -> None:
        """Raise or restore the threshold."""
        if self._is_burst():
            self._ends_at = now + BURST_SECONDS
            gc.set_threshold(BURST_OBJECTS_MAX)
        elif self._ends_at is not None and now >= self._ends_at:
            self._ends_at = None
            gc.set_threshold(YOUNG_OBJECTS_MAX)


class CycleCollector:
    """Runs a full collection once an hour, or once a day if it would pause the process for long.

    A collection cannot be interrupted, so it is first rehearsed in slices. The rehearsal hides
    containers of keys and records from the collector, so the pause does not grow with the store.
    It follows the references of all other objects as the collector will, so its duration reflects
    this heap, this CPU and its current load. Garbage lengthens the pause too, so skipping alone
    would never end.

    Args:
        pause_seconds_max: The longest predicted pause that is acceptable.
        clock: Returns monotonic time in seconds.
        prepare_pause: Waits until a long pause is harmless, and returns False if it is not.

    Attributes:
        freed_total: The objects that only a full collection could free.
        skipped_total: The collections that would have taken too long.
    """

    def __init__(
        self,
        pause_seconds_max: float,
        clock: Callable[[], float] = time.perf_counter,
        prepare_pause: Callable[[], Awaitable[bool]] | None = None,
    ) -> None:
        self._pause_seconds_max = pause_seconds_max
        self._clock = clock
        self._prepare_pause = prepare_pause
        self._skips_in_a_row = 0
        self.freed_total = 0
        self.skipped_total = 0

    async def run(self) -> None:
        """Collect periodically, until canceled."""
        while True:
            await asyncio.sleep(INTERVAL_SECONDS)
            await self.collect()

    async def collect(self) -> None:
        """Free unreachable cycles, if the pause is short enough or the collection is overdue."""
        if not await self._is_short() and not await self._may_pause_long():
            self._skips_in_a_row += 1
            self.skipped_total += 1
            log.info(
                "skipped a full garbage collection, which could take more than %d ms",
                self._pause_seconds_max * 1000,
            )
            return
        self._skips_in_a_row = 0
        # Young garbage would have been freed anyway, so it is not counted.
        gc.collect(1)
        self.freed_total += gc.collect()

    async def _may_pause_long(self) -> bool:
        if self._skips_in_a_row < SKIPS_MAX:
            return False
        return self._prepare_pause is None or await self._prepare_pause()

    async def _is_short(self) -> bool:
        """Rehearse a full collection, and return whether its pause would be within the limit."""
        objects = gc.get_objects()
        counted, measured = len(objects) * SECONDS_PER_OBJECT, 0.0
        while objects:
            await asyncio.sleep(0)
            batch, items = _take_slice(objects)
            counted += items * SECONDS_PER_ITEM
            if counted > self._pause_seconds_max:
                # One huge container would stall the loop in the rehearsal too.
                return False
            started = self._clock()
            gc.get_referents(*batch)
            measured += self._clock() - started
        return measured * PAUSE_PER_REHEARSAL <= self._pause_seconds_max


def _take_slice(objects: list[Any]) -> tuple[list[object], int]:
    """Remove some objects, and stop tracking the containers of data among them.

    Returns:
        The other objects, and the number of items in them.
    """
    batch: list[object] = []
    items = work = 0
    while objects and work < SLICE_ITEMS:
        each = objects.pop()
        length = len(each) if issubclass(type(each), _CONTAINERS) else 0
        work += 1 + length
        if _is_data(each):
            # If it later gains a tracked item, that item merely counts as reachable.
            untrack(each)
        else:
            batch.append(each)
            items += length
    return batch, items


def _is_data(container: Any) -> bool:
    kind = type(container)
    if kind not in (list, dict, set) or len(container) < DATA_ITEMS_MIN:
        return False
    # The copy is atomic, so no thread can change the container during it.
    items = list(islice(container, SLICE_ITEMS))
    if kind is dict:
        items += list(islice(container.values(), SLICE_ITEMS))
    return not any(map(gc.is_tracked, items))
