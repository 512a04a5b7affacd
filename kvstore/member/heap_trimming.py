"""Returns the memory of compacted versions to the operating system.

Values above 512 bytes live in the C heap, and smaller objects in Python's own arenas. Neither can
use the other's free memory. Without trimming, a member that held large values and then small ones
would need room for both.

Only whole pages can be returned, so scattered survivors are moved together (``relocation.py``).
Python's arenas then have room for small objects of any size, but it returns an arena only once that
is completely empty. Large values may therefore still need their room besides the arenas.
"""

import asyncio
import ctypes
import logging
import mmap
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvstore.member.node.formatting import mib
from kvstore.member.node.maintenance.memory_budget import MEMORY_PER_QUOTA, needed_bytes
from kvstore.member.node.sliced_task import PAUSE_SECONDS
from kvstore.store.mvcc.revision_log import VERSION_OVERHEAD_BYTES
from kvstore.store.mvcc.store import Store
from kvstore.util.time_slicing import ClockBudget

log = logging.getLogger("kvstore.server")

CHECK_SECONDS: Final = 0.25
STEP_BYTES: Final = 32 << 20
"""Trimming locks the heap, so it is done in steps that take milliseconds."""
SLACK_BYTES: Final = 128 << 20
"""The part of the memory budget's reserve that a member may use before it moves versions."""


def resident_bytes() -> int:
    """Return the process's resident memory, or 0 if the platform does not report it."""
    try:
        return int(Path("/proc/self/statm").read_bytes().split()[1]) * mmap.PAGESIZE
    except OSError:
        return 0


def trim_heap() -> None:
    """Return the free pages of the C heap."""
    with suppress(AttributeError, OSError):
        # Only glibc has malloc_trim.
        ctypes.CDLL(None).malloc_trim(0)


class TrimRule:
    """Decides when enough memory may have been freed since the last trim."""

    def __init__(self, store: Store) -> None:
        self._restart(store)

    def _restart(self, store: Store) -> None:
        self._peak_bytes = store.size_bytes
        self._log_end = store.log_end
        self._swept_revision = store.swept_revision

    def is_due(self, store: Store) -> bool:
        """Return whether to trim now."""
        self._peak_bytes = max(self._peak_bytes, store.size_bytes)
        has_shrunk = self._peak_bytes - store.size_bytes >= STEP_BYTES
        # New versions can take the place of compacted ones without a change in size.
        new_bytes = abs(store.log_end - self._log_end) * VERSION_OVERHEAD_BYTES
        has_turned_over = new_bytes >= STEP_BYTES and store.swept_revision != self._swept_revision
        if has_shrunk or has_turned_over:
            self._restart(store)
        return has_shrunk or has_turned_over


class RelocationRule:
    """Decides when compactions may have left enough nearly empty pages to move the versions.

    Connections use memory too. So that they do not cause one relocation after another, the memory
    besides the store must have grown by a step since the last one.
    """

    def __init__(self, store: Store, resident: int) -> None:
        self._swept_revision = store.swept_revision
        self._size_bytes = store.size_bytes
        self._other_bytes_min = resident - store.size_bytes

    def is_due(self, store: Store, resident: int) -> bool:
        """Return whether to move the versions now, given the resident memory in bytes."""
        other_bytes = resident - store.size_bytes
        self._other_bytes_min = min(self._other_bytes_min, other_bytes)
        is_due = (
            store.swept_revision != self._swept_revision
            and not store.sweep_due
            and other_bytes >= self._other_bytes_min + STEP_BYTES
            and _is_wasteful(store, resident)
        )
        if is_due:
            self._swept_revision, self._size_bytes = store.swept_revision, store.size_bytes
        return is_due

    def finish(self, resident: int) -> None:
        """Record a relocation's result. Memory that was freed in the meantime counts as growth."""
        self._other_bytes_min = resident - self._size_bytes


def _is_wasteful(store: Store, resident: int) -> bool:
    return resident > MEMORY_PER_QUOTA * store.size_bytes + SLACK_BYTES


async def keep_heap_trimmed(
    current_store: Callable[[], Store], has_old_store: Callable[[], bool]
) -> None:
    """Trim the heap as the store frees memory, until canceled.

    Args:
        current_store: Returns the member's store.
        has_old_store: Returns whether a store that a snapshot replaced is still being freed.
    """
    rule = TrimRule(current_store())
    relocation = RelocationRule(current_store(), resident_bytes())
    was_due = False
    while True:
        await asyncio.sleep(CHECK_SECONDS)
        is_due = rule.is_due(current_store())
        # Trim twice, because the log and a replaced store release their values a little later.
        if is_due or was_due:
            await asyncio.to_thread(trim_heap)
        if (
            not is_due
            and not has_old_store()
            and relocation.is_due(current_store(), resident_bytes())
        ):
            await defragment(current_store)
            relocation.finish(resident_bytes())
        was_due = is_due


async def defragment(current_store: Callable[[], Store]) -> None:
    """Move the versions if memory is wasted, and warn if the member stays over its budget."""
    await asyncio.to_thread(trim_heap)
    if not _is_wasteful(current_store(), resident_bytes()):
        return
    budget = ClockBudget(time.monotonic)
    for _ in current_store().relocate(budget):
        await asyncio.sleep(PAUSE_SECONDS)
        budget.renew()
    await asyncio.to_thread(trim_heap)
    resident, size_bytes = resident_bytes(), current_store().size_bytes
    if resident > needed_bytes(size_bytes):
        log.warning(
            "this member uses %s of memory for %s of data, and only small values can reuse the "
            "rest; unless thousands of clients explain that, restart it before the store grows",
            mib(resident),
            mib(size_bytes),
        )
