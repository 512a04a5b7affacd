"""The high-level watch: individual changes, with optional resynchronization."""

from collections import deque
from typing import Any, Self

from kvstore.client.models import Change, Resynced, quote_key
from kvstore.client.transport.base import Failover
from kvstore.client.transport.sync_bridge import (
    AsyncIteratorBase,
    AsyncScope,
    BlockingIterator,
    BlockingScope,
    run,
)
from kvstore.client.watch.follower import RangeFollower
from kvstore.client.watch.status import FollowStatus, OnStatus
from kvstore.errors import KvError


class BaseChanges[C: Change | Resynced]:
    """The base class of watch iterators. ``Store.watch`` documents the arguments."""

    def __init__(
        self,
        transport: Failover[Any],
        start: bytes,
        end: bytes,
        *,
        after: int | None = None,
        resync: bool = False,
        cluster_id: int = 0,
        on_status: OnStatus | None = None,
    ) -> None:
        self._pending: deque[Change | Resynced] = deque()
        self._processed_revision: int | None = None
        """The position before the change that the caller is processing."""
        status = FollowStatus(f"the watch of {quote_key(start)}", on_status)
        self._follower = RangeFollower(
            transport,
            start,
            end,
            status,
            start_revision=0 if after is None else after + 1,
            cluster_id=cluster_id,
            resync=resync,
        )
        self._watcher = self._follower.watcher

    @property
    def error(self) -> KvError | None:
        """The reason the watch is stale, or None while it is following the cluster."""
        return self._watcher.status.error

    @property
    def cluster_id(self) -> int:
        """The ID of the cluster being followed, or 0 until it is known."""
        return self._watcher.cluster_id

    @property
    def position(self) -> int:
        """The last fully processed revision. Pass it as ``after`` to resume in a new watch.

        A change counts as processed once the next one is requested.
        """
        if self._processed_revision is not None:
            return self._processed_revision
        return max(self._watcher.next_revision - 1, 0)

    def close(self) -> None:
        """Cancel the watch and stop the iteration. This method is thread-safe."""
        self._follower.close()

    async def _begin(self) -> None:
        """Establish the watch, so that no later write is missed."""
        await self._follower.open()

    async def _end(self, error: BaseException | None) -> None:
        del error
        self.close()

    async def _next(self) -> C | None:
        self._processed_revision = None
        if not self._pending and not await self._follower.step(self._enqueue):
            return None
        change = self._pending.popleft()
        if isinstance(change, Change):
            self._processed_revision = change.revision - 1
        return change  # type: ignore[return-value]  # C includes Resynced if resync is set

    def _enqueue(self, update: Resynced | list[Change]) -> None:
        if isinstance(update, Resynced):
            # The old position is not valid in another cluster.
            self._processed_revision = 0 if update.cluster_changed else self.position
            self._pending.append(update)
        else:
            self._pending.extend(update)


class Changes[C: Change | Resynced](BaseChanges[C], BlockingIterator[C], BlockingScope):
    """An iterator that yields each change once, in revision order.

    Create one with ``Store.watch``, and use it in a ``with`` block or call ``close``.
    """

    def opened(self) -> Self:
        """Establish the watch and return it."""
        run(self._begin())
        return self


class AsyncChanges[C: Change | Resynced](BaseChanges[C], AsyncIteratorBase[C], AsyncScope):
    """The asyncio ``Changes``, established by ``async with`` or by the first iteration."""
