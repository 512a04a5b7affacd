"""Returns the C heap's free memory to the operating system.

Values above 512 bytes live in the C heap, and smaller objects in Python's own arenas. Neither can
use the other's free memory. Without trimming, a member that held large values and then small ones
would need room for both.
"""

import asyncio
import ctypes
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from kvstore.store.mvcc.revision_log import VERSION_OVERHEAD_BYTES
from kvstore.store.mvcc.store import Store

CHECK_SECONDS: Final = 0.25
STEP_BYTES: Final = 32 << 20
"""Trimming locks the heap, so it is done in steps that take milliseconds."""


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


async def keep_heap_trimmed(current_store: Callable[[], Store]) -> None:
    """Trim the heap as the store frees memory, until canceled."""
    rule = TrimRule(current_store())
    was_due = False
    while True:
        await asyncio.sleep(CHECK_SECONDS)
        is_due = rule.is_due(current_store())
        # Trim twice, because the log and a replaced store release their values a little later.
        if is_due or was_due:
            await asyncio.to_thread(trim_heap)
        was_due = is_due
