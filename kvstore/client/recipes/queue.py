"""Work queues, and work that runs once across all clients."""

import secrets
from collections.abc import Awaitable, Callable
from typing import Any, Final

import kvstore.types as t
from kvstore.client import op
from kvstore.client.kv import KeyOperations
from kvstore.client.lease import BaseLease, LeaseLostError
from kvstore.client.models import Item, quote_key, range_of, read_range, recipe_name
from kvstore.client.recipes.lock import AsyncLock, BaseLock
from kvstore.client.transport.base import Failover
from kvstore.client.transport.json_codec import Data
from kvstore.client.transport.sync_bridge import AsyncScope, BlockingScope
from kvstore.errors import Code, KvError
from kvstore.types import calls

TASKS: Final = b"/tasks/"
CLAIMS: Final = b"/claims/"


class NoTaskError(KvError, TimeoutError):
    """The timeout expired before a task became available."""


async def push(transport: Failover[Any], name: Data, value: Data) -> None:
    """Append a task. An unknown outcome is retried, so the task may run twice."""
    key = recipe_name("a queue", name) + TASKS + secrets.token_hex(8).encode()
    request = op.put(key, value).request_put
    assert request is not None, "op.put returned no request"
    await transport.invoke(calls.PUT, request, idempotent=True)


class BaseTask(BaseLease):
    """The base class of claimed tasks. A claim is a leased key named after its task."""

    def __init__(
        self,
        transport: Failover[Any],
        name: Data,
        *,
        ttl: int,
        timeout: float | None = None,
        on_lost: Callable[[], object] | None = None,
    ) -> None:
        super().__init__(transport, ttl, on_lost)
        self._keys = KeyOperations(transport)
        self._queue = recipe_name("a queue", name)
        self._timeout = timeout
        self._item: Item | None = None
        self._claim = b""
        self._candidate = b""
        """The task that was last claimed or attempted, unless the claim is known to have failed."""

    @property
    def item(self) -> Item:
        """The task's item, whose value is the pushed payload."""
        assert self._item is not None, "the task has not been claimed yet"
        return self._item

    @property
    def text(self) -> str:
        """The task's payload, decoded as UTF-8."""
        return self.item.text

    @property
    def _name(self) -> str:
        return f"a task of {quote_key(self._queue)}"

    async def _begin(self) -> None:
        deadline = None if self._timeout is None else self._transport.clock() + self._timeout
        self._candidate = b""
        await super()._begin()
        try:
            await self._wait_until(lambda: self._claim_one(deadline), self._queue + TASKS, deadline)
        except BaseException as error:
            await super()._end(error)
            raise

    async def _end(self, error: BaseException | None) -> None:
        if error is None and not self.lost:
            try:
                await self._finish()
            except BaseException as failure:
                await super()._end(failure)
                raise
        await super()._end(error)

    async def _finish(self) -> None:
        """Remove the task from the queue."""
        task = self.item.key_bytes
        done = await self._keys.txn(
            [op.has_value(self._claim, b"%x" % self.id)],
            [op.delete(task), op.delete(self._claim)],
            [op.get(task)],
            idempotent=True,
        )
        if not done and done.items != [None]:
            # The task is still queued, so another worker has claimed it or will.
            raise LeaseLostError(self._name)

    async def _claim_one(self, deadline: float | None) -> bool:
        """Claim the oldest unclaimed task, or wait until the queue changes."""
        if self._candidate:
            return await self._claim_candidate()
        # Skip the values: they may be large, and at most one of them is needed.
        request = t.RangeRequest(*range_of(self._queue + CLAIMS), keys_only=True)
        claims, revision = await read_range(self._transport, request)
        claimed = {claim.key.rpartition(b"/")[2] for claim in claims}
        # Reading one more task than there are claims finds an unclaimed one, if any exists.
        oldest = t.RangeRequest(
            *range_of(self._queue + TASKS),
            limit=len(claims) + 1,
            revision=revision,
            sort_order=t.SortOrder.ASCEND,
            sort_target=t.SortTarget.CREATE,
            keys_only=True,
        )
        tasks, _ = await read_range(self._transport, oldest)
        for task in tasks:
            if task.key.rpartition(b"/")[2] not in claimed:
                self._candidate = task.key
                return await self._claim_candidate()
        if deadline is not None and self._transport.clock() >= deadline:
            raise NoTaskError(
                Code.DEADLINE_EXCEEDED, f"no task available in {quote_key(self._queue)}"
            )
        start, end = range_of(self._queue + b"/")
        changes = t.WatchCreateRequest(key=start, range_end=end, start_revision=revision + 1)
        await self._wait_event(changes, deadline)
        return False

    async def _claim_candidate(self) -> bool:
        """Claim the chosen task, and return whether the claim succeeded. Safe to retry."""
        task, owner = self._candidate, b"%x" % self.id
        self._claim = self._queue + CLAIMS + task.rpartition(b"/")[2]
        outcome = await self._keys.txn(
            [op.missing(self._claim), op.exists(task)],
            [t.RequestOp(request_put=t.PutRequest(self._claim, owner, self.id)), op.get(task)],
            [op.get(self._claim), op.get(task)],
            idempotent=True,
        )
        *claim, self._item = outcome.items
        # If an earlier response was lost, the existing claim is this one.
        if outcome or (claim[0] is not None and claim[0].value == owner):
            return True
        self._candidate = b""
        return False


class Task(BaseTask, BlockingScope):
    """A queue task, claimed on entering the ``with`` block and removed on normal exit.

    If the block raises or the process dies, another worker gets the task. Create one with
    ``Store.take``.
    """


class AsyncTask(BaseTask, AsyncScope):
    """The asyncio ``Task``. A lost claim cancels the block and raises ``LeaseLostError``."""


async def once(
    transport: Failover[Any], name: Data, work: Callable[[BaseLock], Awaitable[object]], ttl: int
) -> bool:
    """Run ``work`` unless the key ``name`` marks it as done. Return whether it ran here.

    Raises:
        LeaseLostError: The lock was lost, so another client may run the work again.
    """
    keys = KeyOperations(transport)
    if await keys.get(name) is not None:
        return False
    async with AsyncLock(transport, name, ttl=ttl) as lock:
        if await keys.get(name) is not None:
            return False
        await work(lock)
        if not await keys.txn([lock.held()], [op.put(name, b"done")], idempotent=True):
            raise LeaseLostError(f"the lock of {name!r}")
        return True
