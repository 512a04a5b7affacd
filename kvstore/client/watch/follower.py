"""The list-then-watch loop behind watches, mirrors and the gateway's cache."""

from collections.abc import Callable
from typing import Any, Final

from kvstore.client.models import Change, Pages, Resynced, change_of
from kvstore.client.transport.base import Failover, Rest
from kvstore.client.watch.errors import ClusterChangedError, WatchCanceledError
from kvstore.client.watch.status import FollowStatus
from kvstore.client.watch.watcher import ResumingWatch
from kvstore.errors import KvError
from kvstore.types import WatchCreateRequest

RETRY_SECONDS: Final = 1.0

type Apply = Callable[[Resynced | list[Change]], None]
"""Called with a snapshot of the range, or with the changes of one or more whole revisions."""


class RangeFollower:
    """Reads a range, watches it from that revision, and reads it again if the watch cannot resume.

    Args:
        transport: The client's transport.
        start: The first key of the range.
        end: The end of the range.
        status: Notified when the follower goes stale and when it resumes.
        start_revision: Skip the first read, and watch from this revision, or from now if it is 0.
        cluster_id: The cluster that ``start_revision`` belongs to, or 0 if it is unknown.
        resync: Read the range again after a compaction or a cluster change, instead of raising.

    Attributes:
        watcher: The underlying watch, which has the position and the cluster ID.
    """

    def __init__(
        self,
        transport: Failover[Any],
        start: bytes,
        end: bytes,
        status: FollowStatus,
        *,
        start_revision: int | None = None,
        cluster_id: int = 0,
        resync: bool = True,
    ) -> None:
        self._transport = transport
        self._range = start, end
        self._status = status
        self._resync = resync
        self._must_load = start_revision is None
        self._cluster_changed = False
        request = WatchCreateRequest(
            key=start, range_end=end, start_revision=start_revision or 0, progress_notify=True
        )
        self.watcher = ResumingWatch(transport, request, status=status, cluster_id=cluster_id)

    def close(self) -> None:
        """Cancel the watch, which ends ``step`` and ``run``. This method is thread-safe."""
        self.watcher.close()

    async def open(self) -> None:
        """Establish the watch now, so that no later write is missed."""
        if self.watcher.is_open or self._must_load:
            return
        try:
            await self.watcher.open()
        except WatchCanceledError as error:
            self._resync_or_raise(error)

    async def load(self, apply: Apply) -> None:
        """Read the whole range, apply the snapshot, and continue after its revision.

        Raises:
            KvError: The range cannot be read.
        """
        pages = Pages(self._transport, *self._range)
        items = await pages.all()
        is_other = self._cluster_changed or self.watcher.cluster_id not in (0, pages.cluster_id)
        apply(Resynced(pages.revision, items, cluster_changed=is_other))
        self.watcher.restart(pages.revision, pages.cluster_id)
        self._must_load = self._cluster_changed = False
        # If the server rejected the last watch, only a successful one proves recovery.
        if type(self._status.error) is not WatchCanceledError:
            self._status.report(None)

    async def step(self, apply: Apply) -> bool:
        """Wait for the next snapshot or changes, and apply them. Return False after ``close``.

        If ``apply`` raises, the next step starts over with a snapshot.

        Raises:
            KvError: The read or the watch failed. Another step retries it.
        """
        while not self._must_load:
            try:
                response = await self.watcher.next()
            except WatchCanceledError as error:
                self._resync_or_raise(error)
                break
            if response is None:
                return False
            if response.events:
                self._must_load = True
                apply(list(map(change_of, response.events)))
                self._must_load = False
                return True
        if self.watcher.closed:
            return False
        try:
            await self.load(apply)
        except KvError as error:
            self._status.report(error)
            raise
        return True

    async def run(self, apply: Apply, rest: Rest, *, reload_after_outage: bool = False) -> None:
        """Apply every update until stopped. Errors are reported to the status, and retried.

        Args:
            apply: Receives the updates.
            rest: Sleeps before each step.
            reload_after_outage: Continue with a snapshot instead of the missed changes. A cluster
                restored in the meantime may have kept its ID and passed the same revision again.
        """
        seconds = 0.0
        while await rest(seconds):
            try:
                if not await self.step(apply):
                    return
                seconds = 0.0
            except KvError as error:
                if reload_after_outage or isinstance(error, WatchCanceledError):
                    self._must_load = True
                self._status.report(error)
                seconds = self._transport.jitter(RETRY_SECONDS)

    def _resync_or_raise(self, error: WatchCanceledError) -> None:
        self._cluster_changed = isinstance(error, ClusterChangedError)
        if not (self._resync and (error.compact_revision or self._cluster_changed)):
            raise error
        self._must_load = True
