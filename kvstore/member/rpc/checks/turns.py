"""Limits the checks that build documents at the same time."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final
from weakref import WeakValueDictionary

RUNNING_MAX: Final = 64
"""How many checks may hold a reader's layers in memory."""


class Turns:
    """Runs one check at a time for each list of layers.

    A burst of writes thus has one job on the validation threads, and other work waits only for it.
    """

    def __init__(self) -> None:
        self._locks: WeakValueDictionary[tuple[bytes, ...], asyncio.Lock] = WeakValueDictionary()
        self._running = asyncio.Semaphore(RUNNING_MAX)

    @asynccontextmanager
    async def turn(self, layers: tuple[bytes, ...]) -> AsyncIterator[None]:
        """Wait for a turn."""
        async with self._locks.setdefault(layers, asyncio.Lock()), self._running:
            yield
