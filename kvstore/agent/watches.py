"""The watches that wake blocking queries, one per range.

A watch only signals that a range changed. Each query then reads with its own token, so callers
with different permissions can share it.
"""

import asyncio
import contextlib
import logging
from typing import Final

from kvstore.agent.cluster import Cluster, Range
from kvstore.client import AsyncStore, Change, Resynced
from kvstore.client.lowlevel import FollowStatus, RangeFollower, jittered
from kvstore.errors import KvError
from kvstore.waiting import wait_done

log: Final = logging.getLogger("kvstore.agent")

LINGER_SECONDS: Final = 10.0
"""The interval at which unused watches are closed."""
WAKE_INTERVAL_SECONDS: Final = 0.05
"""Bounds the rate of reads when a range changes constantly."""
WAKES_PER_ITERATION: Final = 128
"""Responding to thousands of queries in one loop iteration would delay renewals."""
RETRY_SECONDS: Final = 0.5


class _Watch:
    """A range's watch, with the token of the query that started it."""

    def __init__(self, store: AsyncStore, keys: Range, revision: int, cluster_id: int) -> None:
        self.revision = revision
        """The revision of the last change, or the one after which the watch started."""
        self.waiters: dict[asyncio.Future[None], int] = {}
        """The revision that each waiting query has read."""
        self._waking: asyncio.TimerHandle | None = None
        self._wake_at = 0.0
        self._follower = RangeFollower(
            store.transport,
            *keys,
            FollowStatus(f"the watch of {keys.start!r}"),
            start_revision=revision + 1,
            cluster_id=cluster_id,
            resync=False,
        )
        self.task = asyncio.create_task(self._follow())

    async def _follow(self) -> None:
        try:
            while await self._follower.step(self._on_changes):
                pass
        except KvError as error:
            # After a compaction or a revocation, the queries read again and start a new watch.
            log.debug("a watch ended: %s", error)
            await asyncio.sleep(jittered(RETRY_SECONDS))
        finally:
            self._follower.close()
            for waiter in self.waiters:
                if not waiter.done():
                    waiter.set_result(None)

    def _on_changes(self, changes: Resynced | list[Change]) -> None:
        assert isinstance(changes, list), "the follower does not resync"
        self.revision = changes[-1].revision
        if self._waking is None:
            loop = asyncio.get_running_loop()
            self._waking = loop.call_later(max(self._wake_at - loop.time(), 0), self._wake)

    def _wake(self) -> None:
        self._waking = None
        self._wake_at = asyncio.get_running_loop().time() + WAKE_INTERVAL_SECONDS
        _wake_all([waiter for waiter, read in self.waiters.items() if read < self.revision])


def _wake_all(waiters: list[asyncio.Future[None]], first: int = 0) -> None:
    end = first + WAKES_PER_ITERATION
    for waiter in waiters[first:end]:
        if not waiter.done():
            waiter.set_result(None)
    if end < len(waiters):
        asyncio.get_running_loop().call_soon(_wake_all, waiters, end)


class Watches:
    """The open watches."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._watches: dict[Range, _Watch] = {}
        self._sweeper = asyncio.create_task(self._sweep())

    async def wait(
        self, token: str, keys: Range, revision: int, cluster_id: int, deadline: float
    ) -> None:
        """Wait until the range may have changed after ``revision``, or until the deadline."""
        watch = self._watches.get(keys)
        if watch is None or watch.task.done():
            store = self._cluster.store(token)
            watch = self._watches[keys] = _Watch(store, keys, revision, cluster_id)
        if revision < watch.revision:
            await asyncio.sleep(WAKE_INTERVAL_SECONDS)
            return
        waiter = asyncio.get_running_loop().create_future()
        watch.waiters[waiter] = revision
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(deadline):
                    await waiter
        finally:
            del watch.waiters[waiter]

    async def _sweep(self) -> None:
        while True:
            await asyncio.sleep(LINGER_SECONDS)
            for keys in [keys for keys, watch in self._watches.items() if not watch.waiters]:
                self._watches.pop(keys).task.cancel()

    async def close(self) -> None:
        """Close all watches, which wakes their queries."""
        tasks = [self._sweeper, *(watch.task for watch in self._watches.values())]
        for task in tasks:
            task.cancel()
        await wait_done(tasks)
