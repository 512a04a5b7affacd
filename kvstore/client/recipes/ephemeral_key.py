"""A key that exists while a process runs, and is rewritten if it is deleted or expires."""

import logging
import math
from collections.abc import Callable
from typing import Any, Final

from kvstore.client import op
from kvstore.client.kv import KeyOperations
from kvstore.client.lease import BaseLease
from kvstore.client.models import Item, item_of
from kvstore.client.transport.base import Failover, Rest
from kvstore.client.transport.retry import is_transient
from kvstore.client.transport.sync_bridge import AsyncScope
from kvstore.client.watch.wait import first_event
from kvstore.client.watch.watcher import ResumingWatch
from kvstore.errors import ErrorKind, KvError
from kvstore.types import FilterType, PutRequest, RangeRequest, RequestOp, WatchCreateRequest, calls

log = logging.getLogger("kvstore.client")

RETRY_SECONDS: Final = 1.0


class BaseEphemeralKey(BaseLease):
    """The base class of ephemeral keys. ``on_lost`` is called each time the lease is lost."""

    _FILTERS: tuple[FilterType, ...] = (FilterType.NOPUT,)
    """The events after which the key need not be read again."""

    def __init__(
        self,
        transport: Failover[Any],
        key: str,
        value: bytes,
        ttl: int,
        on_lost: Callable[[], object] | None = None,
    ) -> None:
        super().__init__(transport, ttl, on_lost)
        self.key = key
        self.value = value
        self._established_lease = 0
        """The lease with which to restore the key. ``_write_again`` must use a new one first."""
        self._stop_restoring: Callable[[], None] | None = None
        self._watcher: ResumingWatch | None = None

    @property
    def _name(self) -> str:
        return repr(self.key)

    async def _begin(self) -> None:
        await super()._begin()
        self._stop_restoring = self._transport.start(self._restore)

    async def _restore(self, rest: Rest) -> None:
        """Write the key again whenever it is deleted.

        Workers that register the same address share a key. The key is attached to the last writer's
        lease and is deleted when that lease ends.
        """
        pause, logged = self._first_pause(), None
        while await rest(pause):
            try:
                await self._wait_for_change(await self._write_if_missing(), rest)
                pause = 0
            except KvError as error:
                pause = self._transport.jitter(RETRY_SECONDS)
                # ``_keep`` deals with outages and expired leases.
                if not is_transient(error) and error != ErrorKind.LEASE_NOT_FOUND.error():
                    pause = max(self.ttl, RETRY_SECONDS)
                    if error != logged:
                        log.warning("cannot restore %s if it is deleted: %s", self._name, error)
                    logged = error

    def _first_pause(self) -> float:
        """Return when to start watching the key, which a short block then need not do."""
        return RETRY_SECONDS

    async def _wait_for_change(self, revision: int, rest: Rest) -> None:
        """Wait until the key may have changed since a revision."""
        request = WatchCreateRequest(
            key=self.key.encode(), start_revision=revision + 1, filters=list(self._FILTERS)
        )
        watcher = self._watcher = ResumingWatch(self._transport, request, cluster_id=0)
        if await rest(0):
            await first_event(watcher)

    async def _missed_version(self) -> Item | None:
        """Return the last version of the deleted key, if that matters and no watch has shown it."""
        return None

    async def _write_if_missing(self) -> int:
        """Write the key if it is missing, and return a revision at which it exists."""
        keys, lease = KeyOperations(self._transport), self._established_lease
        read = await self._transport.invoke(calls.RANGE, RangeRequest(self.key.encode()))
        value = self._restored(item_of(read.kvs[0]) if read.kvs else await self._missed_version())
        if read.kvs:
            return read.header.revision if read.header is not None else 0
        put = RequestOp(request_put=PutRequest(self.key.encode(), value, lease))
        return (await keys.txn([op.missing(self.key)], [put], idempotent=True)).revision

    async def _establish(self) -> None:
        is_first = not self.id
        await super()._establish()
        await (self._write_first() if is_first else self._write_again())
        self._established_lease = self.id

    def _restored(self, stored: Item | None) -> bytes:
        """Return the value with which to restore the key, given its current state."""
        del stored
        return self.value

    async def _write_first(self) -> int:
        """Write the key on entering the block."""
        return await self._write()

    async def _write_again(self) -> int:
        """Write the key after its lease was lost."""
        return await self._write()

    async def _write(self, seconds: float | None = None) -> int:
        """Write the value, and return the revision of the write.

        The renewal loop also writes the key. The write is repeated if the value or the lease
        changed concurrently, so that the last write has the latest of both.
        """
        while True:
            value = self.value
            put = PutRequest(key=self.key.encode(), value=value, lease=self.id)
            response = await self._transport.invoke(
                calls.PUT, put, idempotent=True, seconds=seconds
            )
            if value == self.value and put.lease == self.id:
                header = response.header
                return header.revision if header is not None else 0

    async def _keep(self, rest: Rest) -> None:
        """Renew the lease, and recreate the lease and key after each loss, until exit."""
        while await self._renew_until_lost(rest):
            self._report_loss()
            logged = None
            while await rest(self._transport.jitter(RETRY_SECONDS)):
                try:
                    await self._establish()
                    break
                except KvError as error:
                    if error.code != logged:
                        log.warning("cannot restore %s yet: %s", self._name, error.message)
                    logged = error.code
                    # A new lease may exist, but the key may not.
                    self._expires_at = -math.inf
            if not await rest(0):
                # The block exited in the meantime and revoked only the previous lease.
                await self._revoke()

    def _stop_keeping(self) -> None:
        super()._stop_keeping()
        if self._stop_restoring is not None:
            self._stop_restoring()
        if self._watcher is not None:
            self._watcher.close()

    async def _end(self, error: BaseException | None) -> None:
        del error
        self._stop_keeping()
        await self._revoke()


class AsyncEphemeralKey(BaseEphemeralKey, AsyncScope):
    """A key that exists for the duration of an ``async with`` block."""

    async def put(self, value: bytes) -> int:
        """Replace the value and return the revision of the write."""
        self.value = value
        return await self._write()
