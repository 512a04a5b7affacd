"""Barriers and double barriers."""

from collections.abc import Callable
from typing import Any, Final

import kvstore.types as t
from kvstore.client import op
from kvstore.client.kv import KeyOperations
from kvstore.client.lease import BaseLease, LeaseLostError
from kvstore.client.models import quote_key, range_of, read_range, recipe_name
from kvstore.client.recipes.lock import NotAcquiredError
from kvstore.client.transport.base import Failover
from kvstore.client.transport.json_codec import Data
from kvstore.client.transport.sync_bridge import AsyncScope, BlockingScope
from kvstore.client.watch.status import FollowStatus
from kvstore.client.watch.wait import wait_event, wait_quorum
from kvstore.errors import Code, KvError

COUNT_MAX: Final = 128
"""One transaction starts all participants, so this is the limit on operations per transaction."""


class BaseBarrier(BaseLease):
    """The base class of barriers. Each holder has a leased key under the barrier's name."""

    def __init__(
        self,
        transport: Failover[Any],
        name: Data,
        *,
        ttl: int,
        on_lost: Callable[[], object] | None = None,
    ) -> None:
        super().__init__(transport, ttl, on_lost)
        self._prefix = recipe_name("a barrier", name) + b"/"

    @property
    def _name(self) -> str:
        return f"the barrier {quote_key(self._prefix[:-1])}"

    @property
    def _key(self) -> bytes:
        return self._prefix + b"%x" % self.id

    async def _establish(self) -> None:
        await super()._establish()
        # Write only once, even if the response is lost: a second write would start a round.
        put = t.PutRequest(key=self._key, lease=self.id)
        keys = KeyOperations(self._transport)
        await keys.txn([op.missing(self._key)], [t.RequestOp(request_put=put)], idempotent=True)


async def wait_lifted(transport: Failover[Any], name: Data, seconds: float | None) -> None:
    """Wait until a barrier has no holders.

    Raises:
        NotAcquiredError: The timeout expired.
    """
    prefix = recipe_name("a barrier", name) + b"/"
    deadline = None if seconds is None else transport.clock() + seconds
    holder = await _wait_until_empty(
        transport, t.RangeRequest(*range_of(prefix), limit=1), deadline
    )
    if holder is not None:
        message = f"the barrier {quote_key(prefix[:-1])} is still held by {quote_key(holder.key)}"
        raise NotAcquiredError(Code.DEADLINE_EXCEEDED, message)


class BaseDoubleBarrier(BaseBarrier):
    """The base class of double barriers.

    Each participant has a key. One transaction starts a round by writing all of its participants'
    keys a second time, and that transaction's revision identifies the round.
    """

    def __init__(
        self,
        transport: Failover[Any],
        name: Data,
        count: int,
        *,
        ttl: int,
        timeout: float | None = None,
        on_lost: Callable[[], object] | None = None,
    ) -> None:
        super().__init__(transport, name, ttl=ttl, on_lost=on_lost)
        if type(count) is not int or not 1 <= count <= COUNT_MAX:
            raise ValueError(f"count must be an integer from 1 to {COUNT_MAX}, got {count!r}")
        self._count = count
        self._timeout = timeout
        self._round = 0

    async def _begin(self) -> None:
        clock = self._transport.clock
        deadline = None if self._timeout is None else clock() + self._timeout
        self._round = 0
        await super()._begin()
        try:
            await self._wait_until(lambda: self._try_round(deadline), self._key, deadline)
        except BaseException as error:
            await super()._end(error)
            raise

    async def _end(self, error: BaseException | None) -> None:
        # Delete this key first, or all participants would wait for each other.
        await super()._end(error)
        if error is None:
            others = t.RangeRequest(
                *range_of(self._prefix),
                limit=1,
                min_mod_revision=self._round,
                max_mod_revision=self._round,
            )
            await _wait_until_empty(self._transport, others, None)

    async def _try_round(self, deadline: float | None) -> bool:
        """Return whether this participant's round has started; if not, start or await it."""
        waiting, revision = await self._read_waiting()
        if self._round:
            return True
        if len(waiting) >= self._count:
            await self._begin_round(waiting[: self._count])
        elif deadline is not None and self._transport.clock() >= deadline:
            message = f"{len(waiting)} of {self._count} participants reached {self._name} in time"
            raise NotAcquiredError(Code.DEADLINE_EXCEEDED, message)
        else:
            request = t.WatchCreateRequest(key=self._key, start_revision=revision + 1)
            await self._wait_event(request, deadline)
        return False

    async def _read_waiting(self) -> tuple[list[t.KeyValue], int]:
        """Return the waiting participants' keys, oldest first, and the revision of the read."""
        request = t.RangeRequest(
            *range_of(self._prefix),
            sort_order=t.SortOrder.ASCEND,
            sort_target=t.SortTarget.CREATE,
            keys_only=True,
        )
        kvs, revision = await read_range(self._transport, request)
        own = [each for each in kvs if each.key == self._key]
        if not own:
            raise LeaseLostError(self._name)
        if own[0].version > 1:
            self._round = own[0].mod_revision
        return [each for each in kvs if each.version == 1], revision

    async def _begin_round(self, waiting: list[t.KeyValue]) -> None:
        """Start a round, unless one of its participants has left or already started."""
        await KeyOperations(self._transport).txn(
            [
                t.Compare(target=t.CompareTarget.VERSION, key=each.key, version=1)
                for each in waiting
            ],
            [
                t.RequestOp(request_put=t.PutRequest(each.key, ignore_lease=True))
                for each in waiting
            ],
            idempotent=True,
        )


class Barrier(BaseBarrier, BlockingScope):
    """A barrier that is held on entering the ``with`` block and lifted on exit."""


class AsyncBarrier(BaseBarrier, AsyncScope):
    """The asyncio ``Barrier``. Losing it cancels the block and raises ``LeaseLostError``."""


class DoubleBarrier(BaseDoubleBarrier, BlockingScope):
    """A barrier whose participants enter and leave their ``with`` blocks together."""


class AsyncDoubleBarrier(BaseDoubleBarrier, AsyncScope):
    """The asyncio ``DoubleBarrier``. A lost lease cancels the block with ``LeaseLostError``."""


async def _wait_until_empty(
    transport: Failover[Any], request: t.RangeRequest, deadline: float | None
) -> t.KeyValue | None:
    """Wait until the range is empty. On timeout, return a key that remains."""
    status = FollowStatus(f"the waiter for the barrier {quote_key(request.key[:-1])}")
    kvs, revision = await read_range(transport, request)
    while kvs:
        if deadline is not None and transport.clock() >= deadline:
            return kvs[0]
        deletion = t.WatchCreateRequest(
            key=kvs[0].key, start_revision=revision + 1, filters=[t.FilterType.NOPUT]
        )
        try:
            await wait_event(transport, deletion, deadline, status)
            kvs, revision = await read_range(transport, request)
            status.report(None)
        except KvError as error:
            await wait_quorum(transport, error, deletion.key, deadline, status)
    return None
