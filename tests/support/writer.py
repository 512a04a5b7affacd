"""A client that writes keys and records the outcome of each write."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from kvstore.errors import KvError
from tests.support.host import ProcessLostError
from tests.support.writes import Writes, check_writes

if TYPE_CHECKING:
    from tests.support.cluster import Cluster

PAUSE_SECONDS = (0.0, 0.02)


class Writer(Writes):
    """Writes its own keys, once each, through any member that is up."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        super().__init__()
        self._cluster = cluster
        self._name = name
        self._rng = random.Random(cluster.rng.getrandbits(64))
        self._stopping = False
        self._task = cluster.loop.create_task(self._run())

    async def _run(self) -> None:
        number = 0
        while not self._stopping:
            await asyncio.sleep(self._rng.uniform(*PAUSE_SECONDS))
            up = self._cluster.up
            if not up:
                continue
            number += 1
            key = f"{self._name}/{number:06}".encode()
            value = self._rng.randbytes(self._rng.randrange(1, 300))
            try:
                await self._rng.choice(up).put(key, value)
            except (KvError, ProcessLostError) as error:
                self.note_failure(key, value, error)
            else:
                self.acknowledged[key] = value

    async def stop(self) -> None:
        """Stop after the write in flight."""
        self._stopping = True
        await self._task


@asynccontextmanager
async def writers(cluster: Cluster, count: int) -> AsyncIterator[list[Writer]]:
    """Run ``count`` writers for the duration of the block."""
    crew = [Writer(cluster, f"w{number}") for number in range(count)]
    yield crew
    for writer in crew:
        await writer.stop()


async def check_kept(cluster: Cluster, crew: list[Writer]) -> None:
    """Check that all members are equal, with every acknowledged write and no rejected one."""
    for host in cluster.hosts:
        check_writes((await host.range(b"w", b"x")).kvs, crew)
    await cluster.wait_equal()
