"""Locks and elections: a queue of keys under a name, in which the oldest key is the holder.

The keys have etcd's layout (``name/`` followed by the lease ID in hexadecimal), so clients in other
languages wait in the same queue.
"""

from collections.abc import Callable
from typing import Any, Final

import kvstore.types as t
from kvstore.client.base import prefix_end
from kvstore.client.lease import BaseLease, LeaseLostError
from kvstore.client.models import quote_key, read_range, recipe_name
from kvstore.client.transport.base import Failover
from kvstore.client.transport.json_codec import Data, as_bytes
from kvstore.client.transport.sync_bridge import AsyncScope, BlockingScope, run
from kvstore.errors import Code, KvError
from kvstore.types import calls

SHARED: Final = b"shared/"


class NotAcquiredError(KvError, TimeoutError):
    """The timeout expired while waiting for a lock, an election or a barrier."""


class BaseLock(BaseLease):
    """The base class of locks and leaderships, both synchronous and asyncio.

    Attributes:
        key: The key that represents this holder.
        fence: A fencing token that is higher for each later holder. The protected resource
            should reject any token lower than the highest it has seen.
    """

    def __init__(
        self,
        transport: Failover[Any],
        name: Data,
        *,
        value: Data = b"",
        ttl: int,
        timeout: float | None = None,
        on_lost: Callable[[], object] | None = None,
        shared: bool = False,
    ) -> None:
        super().__init__(transport, ttl, on_lost)
        self._prefix = recipe_name("a lock", name) + b"/"
        self._value = as_bytes("value", value)
        self._timeout = timeout
        self._is_shared = shared
        self.key = b""
        self.fence = 0

    @property
    def _name(self) -> str:
        return quote_key(self._prefix[:-1])

    def held(self) -> t.Compare:
        """Return a ``Store.txn`` condition that holds only while this is still the holder."""
        return t.Compare(target=t.CompareTarget.CREATE, key=self.key, create_revision=self.fence)

    async def _begin(self) -> None:
        clock = self._transport.clock
        deadline = None if self._timeout is None else clock() + self._timeout
        await super()._begin()
        self.key = self._prefix + (SHARED if self._is_shared else b"") + b"%x" % self.id
        try:
            await self._wait_until(lambda: self._try_acquire(deadline), self.key, deadline)
        except BaseException as error:
            # Leave the queue. If the lease was lost, this raises LeaseLostError instead.
            await self._end(error)
            raise

    async def _try_acquire(self, deadline: float | None) -> bool:
        """Return whether this key holds the lock; if not, wait for its predecessor's deletion."""
        predecessor = await self._enqueue()
        if predecessor is None:
            return True
        ahead, revision = predecessor
        if not ahead.lease:
            # A key without a lease never expires, so the wait would never end.
            raise KvError(
                Code.FAILED_PRECONDITION,
                f"cannot lock {self._name}: the key {quote_key(ahead.key)} under it is not "
                "a lock key; use a different name",
            )
        if deadline is not None and self._transport.clock() >= deadline:
            message = f"{self._name} is held by {quote_key(ahead.key)}"
            raise NotAcquiredError(Code.DEADLINE_EXCEEDED, message)
        # The key's own revision may have been compacted.
        request = t.WatchCreateRequest(
            key=ahead.key, start_revision=revision + 1, filters=[t.FilterType.NOPUT]
        )
        await self._wait_event(request, deadline)
        return False

    async def _enqueue(self) -> tuple[t.KeyValue, int] | None:
        """Join the queue if necessary. This is idempotent.

        Return the preceding key and the revision it was read at, or None if there is none.
        """
        read_own = t.RequestOp(request_range=t.RangeRequest(key=self.key))
        first = t.RequestOp(request_range=self._queue_range(t.SortOrder.ASCEND))
        put = t.PutRequest(key=self.key, value=self._value, lease=self.id)
        request = t.TxnRequest(
            compare=[t.Compare(target=t.CompareTarget.CREATE, key=self.key, create_revision=0)],
            success=[t.RequestOp(request_put=put), read_own, first],
            failure=[read_own, first],
        )
        response = await self._transport.invoke(calls.TXN, request, idempotent=True)
        responses = response.responses[-2:]
        own_kvs, oldest = (each.response_range.kvs for each in responses if each.response_range)
        self.fence = own_kvs[0].create_revision
        if not oldest or oldest[0].create_revision >= self.fence:
            return None
        # Watch only the predecessor, so that a release does not wake every waiter.
        query = self._queue_range(t.SortOrder.DESCEND, self.fence - 1)
        ahead, revision = await read_range(self._transport, query)
        return (ahead[0], revision) if ahead else None

    def _queue_range(self, order: t.SortOrder, revision_max: int = 0) -> t.RangeRequest:
        # Shared holders wait only for exclusive keys, which start with a hexadecimal digit.
        end = self._prefix + b"g" if self._is_shared else prefix_end(self._prefix)
        return t.RangeRequest(
            key=self._prefix,
            range_end=end,
            limit=1,
            sort_order=order,
            sort_target=t.SortTarget.CREATE,
            max_create_revision=revision_max,
        )

    async def _proclaim(self, value: Data) -> None:
        put = t.PutRequest(key=self.key, value=as_bytes("value", value), lease=self.checked_id())
        request = t.TxnRequest(compare=[self.held()], success=[t.RequestOp(request_put=put)])
        response = await self._transport.invoke(calls.TXN, request, idempotent=True)
        if not response.succeeded:
            raise LeaseLostError(self._name)


class Lock(BaseLock, BlockingScope):
    """A distributed lock, acquired on entering the ``with`` block and released on exit.

    A thread cannot be interrupted when the lock is lost, so call ``check`` during long work and
    guard writes with ``held`` or ``fence``. Create one with ``Store.lock``.
    """


class Leadership(BaseLock, BlockingScope):
    """Leadership of an election, won on entering the ``with`` block and resigned on exit."""

    def proclaim(self, value: Data) -> None:
        """Publish a new leader value without another election.

        Raises:
            LeaseLostError: This client is no longer the leader.
        """
        run(self._proclaim(value))


class AsyncLock(BaseLock, AsyncScope):
    """The asyncio ``Lock``. Losing it cancels the block and raises ``LeaseLostError``."""


class AsyncLeadership(BaseLock, AsyncScope):
    """The asyncio ``Leadership``. Losing it cancels the block and raises ``LeaseLostError``."""

    async def proclaim(self, value: Data) -> None:
        """Publish a new leader value without another election."""
        await self._proclaim(value)
