"""The low-level synchronous watch."""

import time
from collections.abc import Callable, Iterator
from typing import Self

from kvstore.client.transport.sync import Transport
from kvstore.client.transport.sync_bridge import run
from kvstore.client.watch.errors import WatchCanceledError
from kvstore.client.watch.status import IDLE_SECONDS, FollowStatus, OnStatus
from kvstore.errors import KvError
from kvstore.types import WatchCreateRequest, WatchResponse
lazy from kvstore.client.watch.watcher import ResumingWatch

__all__ = ["IDLE_SECONDS", "Watch", "WatchCanceledError"]


class Watch:
    """An iterator over watch responses, delivering each event once, in revision order.

    The stream is reopened after ``idle_seconds`` of silence, because plain HTTP cannot distinguish
    an idle member from a dead one. Only ``close`` is thread-safe. After an error, iterate again to
    resume.
    """

    def __init__(
        self,
        transport: Transport,
        request: WatchCreateRequest,
        *,
        idle_seconds: float = IDLE_SECONDS,
        reports_idle: bool = False,
        cluster_id: int = 0,
        on_status: OnStatus | None = None,
        clock: Callable[[], float] = time.monotonic,
        pause: Callable[[float], None] = time.sleep,
    ) -> None:
        async def wait(seconds: float) -> None:
            pause(seconds)

        self._watcher = ResumingWatch(
            transport,
            request,
            status=FollowStatus(f"the watch of {request.key!r}", on_status),
            cluster_id=cluster_id or None,
            idle_seconds=idle_seconds,
            is_shared=False,
            reports_idle=reports_idle,
            pause=wait,
            clock=clock,
        )
        run(self._watcher.open())

    @property
    def next_revision(self) -> int:
        """The revision to resume from. All earlier events have been delivered."""
        return self._watcher.next_revision

    @property
    def error(self) -> KvError | None:
        """The reason the watch is stale, or None while it is following the cluster."""
        return self._watcher.status.error

    @property
    def cluster_id(self) -> int:
        """The ID of the cluster being followed."""
        return self._watcher.cluster_id

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Cancel the watch and stop the iteration."""
        self._watcher.close()

    def __iter__(self) -> Iterator[WatchResponse]:
        while (response := run(self._watcher.next())) is not None:
            yield response
