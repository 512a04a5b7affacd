"""Returns the memory of compacted versions to the operating system.

Values above 512 bytes live in the C heap, and smaller objects in Python's own arenas. Neither can
use the other's free memory. Without trimming, a member that held large values and then small ones
would need room for both.

Only whole pages can be returned, and Python returns an arena only once it is empty. A few scattered
survivors can therefore hold much memory, which a restart frees. The member warns about that.
An arena has 1 MiB. ``tests/support/fragmentation.py`` measures the effect.
"""

import asyncio
import ctypes
import logging
import mmap
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvstore.member.node.maintenance.memory_budget import needed_bytes
from kvstore.store.mvcc.revision_log import VERSION_OVERHEAD_BYTES
from kvstore.store.mvcc.store import Store
from kvstore.util.sizes import format_size

log = logging.getLogger("kvstore.server")

CHECK_SECONDS: Final = 0.25
STEP_BYTES: Final = 32 << 20
"""Trimming locks the heap, so it is done in steps that take milliseconds."""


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


class BudgetWarning:
    """Warns when a member is over its memory budget after a compaction.

    Connections use memory too, so the warning is repeated only if the excess grows by a step.
    """

    def __init__(self, store: Store) -> None:
        self._swept_revision = store.swept_revision
        self._excess_bytes_max = 0

    async def check(self, store: Store) -> None:
        """Compare the memory with the budget, once for each finished compaction."""
        if store.sweep_due or store.swept_revision == self._swept_revision:
            return
        self._swept_revision = store.swept_revision
        budget_bytes = needed_bytes(store.size_bytes)
        if resident_bytes() - budget_bytes > self._excess_bytes_max:
            await asyncio.to_thread(trim_heap)
        resident = resident_bytes()
        if resident <= budget_bytes:
            self._excess_bytes_max = 0
        elif resident - budget_bytes > self._excess_bytes_max:
            self._excess_bytes_max = resident - budget_bytes + STEP_BYTES
            log.warning(
                "this member uses %s of memory for %s of data, and only small values can reuse the "
                "rest; unless thousands of clients explain that, restart it before the store grows",
                format_size(resident),
                format_size(store.size_bytes),
            )


async def keep_heap_trimmed(
    current_store: Callable[[], Store], has_old_store: Callable[[], bool]
) -> None:
    """Trim the heap as the store frees memory, until canceled.

    Args:
        current_store: Returns the member's store.
        has_old_store: Returns whether a store that a snapshot replaced is still being freed.
    """
    rule, warning = TrimRule(current_store()), BudgetWarning(current_store())
    was_due = False
    while True:
        await asyncio.sleep(CHECK_SECONDS)
        is_due = rule.is_due(current_store())
        # Trim twice, because the log and a replaced store release their values a little later.
        if is_due or was_due:
            await asyncio.to_thread(trim_heap)
        if not is_due and not has_old_store():
            await warning.check(current_store())
        was_due = is_due
