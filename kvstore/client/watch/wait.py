"""Helpers that wait for a change in the store, across member failures and leader loss."""

from typing import Any

from kvstore.client.transport.base import Failover
from kvstore.client.transport.order import PAUSE_SECONDS_MAX
from kvstore.client.transport.retry import is_transient
from kvstore.client.watch.errors import ClusterChangedError, WatchCanceledError
from kvstore.client.watch.status import FollowStatus
from kvstore.client.watch.watcher import ResumingWatch
from kvstore.errors import KvError
from kvstore.types import WatchCreateRequest


async def wait_event(
    transport: Failover[Any],
    request: WatchCreateRequest,
    until: float | None,
    status: FollowStatus | None = None,
) -> None:
    """Wait for an event after a revision that was just read, or until the keys must be read again.

    The keys must be read again at ``until``, after a compaction, and after a cluster change.
    """
    await first_event(ResumingWatch(transport, request, status=status, cluster_id=0), until)


async def first_event(watcher: ResumingWatch, until: float | None = None) -> None:
    """Run ``wait_event`` on a watcher that another thread may close. Close it on return."""
    try:
        while response := await watcher.next(until):
            if response.events:
                return
    except WatchCanceledError as error:
        if not error.compact_revision and not isinstance(error, ClusterChangedError):
            raise
    finally:
        watcher.close()


async def wait_quorum(
    transport: Failover[Any],
    error: KvError,
    key: bytes,
    deadline: float | None,
    status: FollowStatus,
) -> None:
    """Wait until a request that failed for lack of a quorum can be retried.

    Args:
        transport: The client's transport.
        error: The request's error.
        key: A key that the user may read.
        deadline: When to give up, on the transport's clock, or None to wait indefinitely.
        status: Notified when the outage starts and ends.

    Raises:
        KvError: ``error``, if it has another cause, no member responds, or the deadline passes.
    """
    if not is_transient(error) or (deadline is not None and transport.clock() >= deadline):
        raise error
    status.report(error)
    await transport.pause(transport.jitter(PAUSE_SECONDS_MAX))
    # Opening a watch requires a quorum, and is retried until a member has one.
    watcher = ResumingWatch(transport, WatchCreateRequest(key=key), status=status)
    try:
        await watcher.open(deadline)
        if not watcher.is_open:
            raise error
    except KvError as failure:
        raise (error if is_transient(failure) else failure) from None
    finally:
        watcher.close()
