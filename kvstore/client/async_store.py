"""The asyncio high-level client."""

import os
from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal, Unpack, overload

from kvstore.client.browse import (
    AsyncChildren,
    KeyVersion,
    Revisions,
    read_history,
    read_revisions,
)
from kvstore.client.discovery.registry import AsyncRegistration, Details, Instance, instances
from kvstore.client.documents import apply_document
from kvstore.client.kv import KeyOperations
from kvstore.client.lease import TTL_SECONDS, AsyncLease, BaseLease
from kvstore.client.models import Change, Item, Pages, Resynced, TxnResult, range_of
from kvstore.client.prefix_history import (
    PrefixChange,
    PrefixState,
    logged,
    promote_request,
    read_prefix_history,
    read_state,
    revert_request,
    rollout_settings,
    send_change,
    undo_request,
)
from kvstore.client.recipes.barrier import AsyncBarrier, AsyncDoubleBarrier, wait_lifted
from kvstore.client.recipes.lock import AsyncLeadership, AsyncLock, BaseLock
from kvstore.client.recipes.mirror import AsyncMirror, OnChange
from kvstore.client.recipes.queue import AsyncTask, once, push
from kvstore.client.search import AsyncSearchResults
from kvstore.client.settings.live import AsyncLiveSettings
from kvstore.client.suggestions import missing_attribute
from kvstore.client.transport.attribution import attributed, checked
from kvstore.client.transport.json_codec import Data, as_bytes
from kvstore.client.transport.sync_bridge import AsyncIteratorBase, AsyncScope
from kvstore.client.watch.changes import AsyncChanges
from kvstore.client.watch.status import OnStatus
from kvstore.types import (
    DEFAULT_STEPS,
    ChangeResponse,
    Compare,
    ConfigApplyResponse,
    RequestOp,
    SearchPlace,
)
lazy from kvstore.client.transport.aio import AsyncTransport

type OnLost = Callable[[], object] | None


class AsyncItems(Pages, AsyncIteratorBase[Item]):
    """An async iterator over the items under a prefix."""


class AsyncStore(AsyncScope):
    """An asyncio client for a cluster. Create one with ``aconnect``.

    The methods match those of ``Store``, which documents their arguments and errors. Each event
    loop that uses the client gets its own connections.
    """

    def __init__(self, transport: AsyncTransport) -> None:
        self._transport = transport
        self._keys = KeyOperations(transport)

    # Type checkers accept any attribute of a class whose __getattr__ they see.
    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> object:
            raise missing_attribute(self, name)

    @property
    def transport(self) -> AsyncTransport:
        """The transport that sends this store's requests."""
        return self._transport

    async def _begin(self) -> None:
        """Do nothing: connections are opened on demand."""

    async def _end(self, error: BaseException | None) -> None:
        del error
        await self.close()

    async def close(self) -> None:
        """Close the pooled connections."""
        await self._transport.close()

    async def get(self, key: Data, *, revision: int = 0) -> Item | None:
        """Return the item stored under a key, or None if the key does not exist."""
        return await self._keys.get(key, revision)

    async def put(
        self,
        key: Data,
        value: Data,
        *,
        if_revision: int | None = None,
        lease: BaseLease | None = None,
        ttl: int | None = None,
        message: str = "",
        force: bool = False,
    ) -> int:
        """Write a key and return the revision of the write."""
        with checked(message, force=force):
            return await self._keys.put(key, value, if_revision, lease, ttl)

    async def delete(
        self, key: Data, *, if_revision: int | None = None, message: str = "", force: bool = False
    ) -> bool:
        """Delete a key and return whether it existed."""
        with checked(message, force=force):
            return await self._keys.delete(key, if_revision)

    async def delete_prefix(
        self, prefix: Data, *, all_keys: bool = False, force: bool = False, message: str = ""
    ) -> int:
        """Delete all keys under a prefix and return how many were deleted."""
        with attributed(message):
            return await self._keys.delete_prefix(prefix, all_keys=all_keys, force=force)

    async def update(
        self, key: Data, change: Callable[[Item | None], Data], *, message: str = ""
    ) -> Item:
        """Atomically update a value with a function, and return the new item."""
        with checked(message, force=False):
            return await self._keys.update(key, change)

    async def add(self, key: Data, amount: int = 1, *, message: str = "") -> int:
        """Atomically add to an integer value and return the result. A missing key counts as 0."""
        with checked(message, force=False):
            return await self._keys.add(key, amount)

    async def txn(
        self,
        *,
        when: Sequence[Compare] = (),
        then: Sequence[RequestOp] = (),
        otherwise: Sequence[RequestOp] = (),
        force: bool = False,
        message: str = "",
    ) -> TxnResult:
        """Run a transaction atomically. The result is truthy if all conditions held."""
        if not force:
            await self._keys.check_txn(when, then, otherwise)
        with checked(message, force=force):
            return await self._keys.txn(when, then, otherwise)

    def children(
        self, prefix: Data = "", *, separator: Data = "/", revision: int = 0
    ) -> AsyncChildren:
        """Iterate over one level of keys under a prefix, like a directory listing."""
        return AsyncChildren(self._transport, prefix, separator, revision)

    def search(
        self,
        text: Data,
        prefix: Data = "",
        *,
        place: SearchPlace = SearchPlace.ANYWHERE,
        ignore_case: bool = False,
        limit: int = 0,
        revision: int = 0,
        reveal: bool = False,
    ) -> AsyncSearchResults:
        """Search keys and values for a substring, streaming the results from the server."""
        return AsyncSearchResults(
            self._transport,
            text,
            prefix,
            place=place,
            ignore_case=ignore_case,
            limit=limit,
            revision=revision,
            reveal=reveal,
        )

    async def history(self, key: Data, *, reveal: bool = False) -> list[KeyVersion]:
        """Return the versions of a key that are uncompacted or retained, oldest first."""
        return await read_history(self._transport, key, reveal=reveal)

    async def prefix_history(
        self, prefix: Data, *, limit: int = 0, reveal: bool = False, author: str | None = None
    ) -> list[PrefixChange]:
        """Return the changes under a prefix that are uncompacted or retained, oldest first."""
        return await read_prefix_history(
            self._transport, prefix, limit, reveal=reveal, author=author
        )

    async def state_at(
        self, prefix: Data, at: int | datetime, *, reveal: bool = False
    ) -> PrefixState:
        """Return the keys that a prefix had, even after compaction if a policy retains them."""
        return logged(await read_state(self._transport, prefix, at, reveal=reveal))

    async def revert(
        self,
        prefix: Data,
        to: int | datetime,
        *,
        message: str = "",
        all_keys: bool = False,
        force: bool = False,
    ) -> int:
        """Restore the keys that a prefix had in one transaction, and return its revision."""
        request = revert_request(prefix, to, all_keys=all_keys, force=force)
        with attributed(message):
            return (await send_change(self._transport, request)).revision

    async def undo(
        self, prefix: Data, *, message: str = "", dry_run: bool = False, force: bool = False
    ) -> ChangeResponse:
        """Undo the last change under a prefix in a new revision, and return the changes."""
        request = undo_request(prefix, dry_run=dry_run, force=force)
        with attributed(message):
            return await send_change(self._transport, request)

    async def promote(
        self,
        source: Data,
        target: Data,
        *,
        allow_missing: Sequence[Data] = (),
        revision: int = 0,
        message: str = "",
        dry_run: bool = False,
        force: bool = False,
        unmask: bool = False,
    ) -> ChangeResponse:
        """Give one environment the configuration of another, and return the changes."""
        flags = {"dry_run": dry_run, "force": force, "unmask": unmask}
        request = promote_request(source, target, allow_missing, revision, **flags)
        with attributed(message):
            return await send_change(self._transport, request)

    async def apply(
        self,
        prefix: Data,
        document: Mapping[str, Any] | Data,
        *,
        format: str = "yaml",  # noqa: A002  # matches REST
        profile: str = "",
        patch: bool = False,
        dry_run: bool = False,
        if_match: str = "",
        steps: Sequence[str] = (),
        bake: float = 60.0,
        message: str = "",
        prune: bool | None = None,
        force: bool = False,
        unmask: bool = False,
    ) -> ConfigApplyResponse:
        """Make the keys under a prefix match a document in one revision, and return the changes."""
        with attributed(message):
            return await apply_document(
                self._transport,
                prefix,
                document,
                file_format=format,
                profile=profile,
                patch=patch,
                dry_run=dry_run,
                if_match=if_match,
                steps=steps,
                bake=bake,
                prune=prune,
                force=force,
                unmask=unmask,
            )

    async def start_revert(
        self,
        prefix: Data,
        to: int | datetime,
        *,
        steps: Sequence[str] = DEFAULT_STEPS,
        bake: float = 60.0,
        no_health: bool = False,
        ignore: Sequence[str] = (),
        require_traffic: bool = False,
        message: str = "",
        force: bool = False,
    ) -> str | None:
        """Start a revert as a rollout that the leader drives, and return its ID."""
        request = revert_request(prefix, to, all_keys=False, force=force)
        request.rollout = rollout_settings(
            steps, bake, ignore, no_health=no_health, require_traffic=require_traffic
        )
        with attributed(message):
            return (await send_change(self._transport, request)).rollout or None

    async def revisions(self, time: datetime | None = None) -> Revisions:
        """Return the current and oldest readable revisions, and the revision at ``time``."""
        return await read_revisions(self._transport, time)

    def items(self, prefix: Data = "", *, revision: int = 0) -> AsyncItems:
        """Iterate over the items under a prefix in key order, all from a single revision."""
        return AsyncItems(self._transport, *range_of(prefix), revision)

    @overload
    def watch(
        self,
        prefix: Data = "",
        *,
        after: int | None = None,
        resync: Literal[False] = False,
        cluster_id: int = 0,
        on_status: OnStatus | None = None,
    ) -> AsyncChanges[Change]: ...
    @overload
    def watch(
        self,
        prefix: Data = "",
        *,
        after: int | None = None,
        resync: Literal[True],
        cluster_id: int = 0,
        on_status: OnStatus | None = None,
    ) -> AsyncChanges[Change | Resynced]: ...
    def watch(
        self,
        prefix: Data = "",
        *,
        after: int | None = None,
        resync: bool = False,
        cluster_id: int = 0,
        on_status: OnStatus | None = None,
    ) -> AsyncChanges[Change] | AsyncChanges[Change | Resynced]:
        """Watch the keys under a prefix, yielding each change once, in revision order."""
        return AsyncChanges(
            self._transport,
            *range_of(prefix),
            after=after,
            resync=resync,
            cluster_id=cluster_id,
            on_status=on_status,
        )

    def watch_key(
        self,
        key: Data,
        *,
        after: int | None = None,
        cluster_id: int = 0,
        on_status: OnStatus | None = None,
    ) -> AsyncChanges[Change]:
        """Watch a single key."""
        return AsyncChanges(
            self._transport,
            as_bytes("key", key),
            b"",
            after=after,
            cluster_id=cluster_id,
            on_status=on_status,
        )

    def mirror(
        self,
        prefix: Data = "",
        *,
        file: str | os.PathLike[str] | None = None,
        on_change: OnChange | None = None,
        on_status: OnStatus | None = None,
    ) -> AsyncMirror:
        """Return an up-to-date mapping of the keys under a prefix, loaded by ``async with``."""
        start, end = range_of(prefix)
        return AsyncMirror(
            self._transport, start, end, file=file, on_change=on_change, on_status=on_status
        )

    def settings[T](
        self,
        model: type[T],
        *prefixes: Data,
        optional: Sequence[Data] = (),
        instance: str | None = None,
        ttl: int = TTL_SECONDS,
        on_change: Callable[[T], object] | None = None,
        on_status: OnStatus | None = None,
        cache: str | os.PathLike[str] | None = None,
        service: str = "",
        host: str | None = None,
    ) -> AsyncLiveSettings[T]:
        """Return live, typed settings, loaded by ``async with``. ``on_change`` may be async."""
        return AsyncLiveSettings(
            self._transport,
            model,
            prefixes,
            instance=instance,
            ttl=ttl,
            on_change=on_change,
            on_status=on_status,
            cache=cache,
            service=service,
            optional=optional,
            host=host,
        )

    def lease(self, ttl: int = TTL_SECONDS, *, on_lost: OnLost = None) -> AsyncLease:
        """Return a lease that is renewed automatically inside its ``async with`` block."""
        return AsyncLease(self._transport, ttl, on_lost)

    def lock(
        self,
        name: Data,
        *,
        ttl: int = TTL_SECONDS,
        timeout: float | None = None,
        shared: bool = False,
        on_lost: OnLost = None,
    ) -> AsyncLock:
        """Return a distributed lock, acquired on entering its ``async with`` block."""
        return AsyncLock(
            self._transport, name, ttl=ttl, timeout=timeout, shared=shared, on_lost=on_lost
        )

    def elect(
        self,
        name: Data,
        value: Data,
        *,
        ttl: int = TTL_SECONDS,
        timeout: float | None = None,
        on_lost: OnLost = None,
    ) -> AsyncLeadership:
        """Campaign in an election. The ``async with`` block runs while this is the leader."""
        return AsyncLeadership(
            self._transport, name, value=value, ttl=ttl, timeout=timeout, on_lost=on_lost
        )

    async def leader(self, name: Data) -> Item | None:
        """Return the item that holds the leader's value, or None if there is no leader."""
        return await self._keys.leader(name)

    def barrier(
        self, name: Data, *, ttl: int = TTL_SECONDS, on_lost: OnLost = None
    ) -> AsyncBarrier:
        """Return a barrier that blocks ``wait_barrier`` callers while its block runs."""
        return AsyncBarrier(self._transport, name, ttl=ttl, on_lost=on_lost)

    async def wait_barrier(
        self,
        name: Data,
        *,
        timeout: float | None = None,  # noqa: ASYNC109  # matches the other recipes
    ) -> None:
        """Wait until a barrier has no holders."""
        await wait_lifted(self._transport, name, timeout)

    def double_barrier(
        self,
        name: Data,
        count: int,
        *,
        ttl: int = TTL_SECONDS,
        timeout: float | None = None,
        on_lost: OnLost = None,
    ) -> AsyncDoubleBarrier:
        """Return a barrier that ``count`` participants enter and leave together."""
        return AsyncDoubleBarrier(
            self._transport, name, count, ttl=ttl, timeout=timeout, on_lost=on_lost
        )

    async def once(
        self,
        name: Data,
        work: Callable[[BaseLock], Awaitable[object]],
        *,
        ttl: int = TTL_SECONDS,
    ) -> bool:
        """Await ``work`` unless some client has completed it, and return whether it ran here."""
        return await once(self._transport, name, work, ttl)

    async def push(self, queue: Data, value: Data, *, message: str = "") -> None:
        """Append a task to a queue."""
        with attributed(message):
            await push(self._transport, queue, value)

    def take(
        self,
        queue: Data,
        *,
        ttl: int = TTL_SECONDS,
        timeout: float | None = None,
        on_lost: OnLost = None,
    ) -> AsyncTask:
        """Claim the oldest unclaimed task in a queue for the duration of a block."""
        return AsyncTask(self._transport, queue, ttl=ttl, timeout=timeout, on_lost=on_lost)

    def register(
        self,
        service: str,
        address: str,
        *,
        instance: str | None = None,
        ttl: int = TTL_SECONDS,
        on_lost: OnLost = None,
        **details: Unpack[Details],
    ) -> AsyncRegistration:
        """Register a service instance for the duration of an ``async with`` block."""
        return AsyncRegistration(
            self._transport,
            service,
            address,
            instance=instance,
            ttl=ttl,
            on_lost=on_lost,
            **details,
        )

    async def instances(self, service: str, *, passing: bool = False) -> list[Instance]:
        """Return the registered instances of a service, sorted by name.

        With ``passing``, return only those that may receive traffic, as DNS does.
        """
        return await instances(self._transport, service, passing=passing)
