"""A recorder for a mirror's changes."""

import asyncio


class Seen:
    """A recorder for a mirror's changes. ``wait`` waits for a number of them."""

    def __init__(self):
        self.changes = []
        self._loop = asyncio.get_running_loop()
        self._changed = asyncio.Event()

    def __call__(self, change):
        self.changes.append(change)
        self._loop.call_soon_threadsafe(self._changed.set)
        raise RuntimeError("the program's own mistake")

    async def wait(self, count):
        async with asyncio.timeout(10):
            while len(self.changes) < count:
                self._changed.clear()
                await self._changed.wait()
        return self.changes
