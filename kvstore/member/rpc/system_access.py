"""Reads and writes that a member makes in the reserved namespace on behalf of a caller."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.lease_manager import LeaseManager
from kvstore.member.node.sliced_task import run_sliced
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext, Reply
from kvstore.member.rpc.records.rollouts import StoredRollout, overlaps, rollout_in
from kvstore.member.rpc.stored_layers import StoredLayers
from kvstore.shared.http.intake import OVERLOAD_SECONDS
from kvstore.store.apply import CommandOutcome
from kvstore.store.auth.identity import SYSTEM, Identity
from kvstore.store.commands import (
    EXEMPT,
    NO_METADATA,
    Body,
    Kind,
    WriteMetadata,
)
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.store import Store
from kvstore.util.cycles import copy_of
from kvstore.util.time_slicing import Budget, Sliced

_EXEMPT: Final = WriteMetadata(EXEMPT)


class SystemAccess:
    """Awaitable access to the store. Callers authorize a request first, and then act for it.

    Every coroutine raises ``KvError`` if its step fails.
    """

    def __init__(
        self,
        backend: Backend,
        leases: LeaseManager,
        layer_cache_bytes: int,
    ) -> None:
        self.backend = backend
        self.layers = StoredLayers(layer_cache_bytes)
        self.leases = leases

    @property
    def store(self) -> Store:
        """This member's store."""
        return self.backend.machine.store

    @property
    def is_overloaded(self) -> bool:
        """Whether clients wait for this member to read their requests."""
        intake = self.leases.overload.intake
        return intake.delay_seconds(self.backend.loop.time()) >= OVERLOAD_SECONDS

    async def outcome(self, begin: Callable[[Reply[Any]], object]) -> Any:
        """Start a call that takes a reply callback, and return its result."""
        future: asyncio.Future[Any] = self.backend.loop.create_future()
        begin(lambda result: None if future.done() else future.set_result(result))
        result = await future
        if isinstance(result, KvError):
            raise copy_of(result)
        return result

    async def admit(self, request: t.Record, caller: CallContext) -> Identity:
        """Authorize a request against this member's state."""
        identity: Identity = await self.outcome(
            lambda reply: self.backend.admit(request, caller, reply, reply)
        )
        return identity

    async def admit_current(self, request: t.Record, caller: CallContext) -> Identity:
        """Catch up with all acknowledged writes, and then authorize a request."""
        await self.catch_up(caller)
        return self.backend.authorizer.authorize(request, caller)

    async def catch_up(self, caller: CallContext = ANONYMOUS_CALLER) -> None:
        """Wait until this member has applied all acknowledged writes."""
        await self.outcome(lambda reply: self.backend.read(caller, reply, partial(reply, None)))

    async def sliced[T](self, work: Callable[[Budget], Sliced[T]]) -> T:
        """Run long work without stalling the member."""
        budget = self.backend.round_robin.new_budget()
        return await run_sliced(self.backend.round_robin, work(budget), budget)

    async def read(self, request: t.RangeRequest) -> t.RangeResponse:
        """Read a range from this member's store."""
        store, bytes_max = self.store, self.backend.config.response_bytes_max
        small = store.range_now(request)
        if small is not None:
            return small
        return await self.sliced(lambda budget: store.range(request, budget, bytes_max))

    async def rollouts(
        self, namespace: bytes, prefixes: list[bytes], revision: int = 0
    ) -> list[StoredRollout]:
        """Return the rollouts in a namespace whose prefixes overlap any of the given ones."""
        store = self.store
        records: dict[bytes, t.KeyValue] = {}
        # Looking up each shorter prefix is cheaper than reading the records of a large fleet.
        is_few = store.count_keys(namespace, prefix_end(namespace)) <= sum(map(len, prefixes))
        for prefix in [b""] if is_few else prefixes:
            start = namespace + prefix
            shorter = [
                store.get(start[:end], revision) for end in range(len(namespace), len(start))
            ]
            longer = await self.read(t.RangeRequest(start, prefix_end(start), revision=revision))
            records |= {each.key: each for each in (*shorter, *longer.kvs) if each is not None}
        stored = (
            rollout_in(record, namespace, self.backend.cluster_id)
            for _, record in sorted(records.items())
            if overlaps(record.key[len(namespace) :], prefixes)
        )
        return [each for each in stored if each is not None]

    async def propose(
        self, kind: Kind, body: Body, identity: Identity = SYSTEM, observe: Reply[Any] | None = None
    ) -> Any:
        """Propose a command that no policy applies to, and return its response.

        ``observe`` receives the response or the error, even if the waiting task is canceled.
        """
        backend = self.backend
        metadata = NO_METADATA if identity is SYSTEM else _EXEMPT

        def begin(reply: Reply[Any]) -> None:
            def done(outcome: CommandOutcome | KvError) -> None:
                result = outcome if isinstance(outcome, KvError) else outcome.response
                if result is None:
                    # An earlier command with the same ID was applied, and its response is lost.
                    result = ErrorKind.TIMEOUT.unknown_outcome()
                if observe is not None:
                    if isinstance(result, t.TxnResponse) and isinstance(outcome, CommandOutcome):
                        observe(replace(result, header=backend.header(outcome.revision)))
                    else:
                        observe(result)
                reply(result)

            if not backend.reject_if_unavailable(ANONYMOUS_CALLER, reply):
                deadline = backend.deadline(ANONYMOUS_CALLER)
                backend.proposals.submit(
                    kind, body, done, deadline, identity=identity, metadata=metadata
                )

        return await self.outcome(begin)

    async def grant(self, ttl: int) -> int:
        """Grant a lease. Only members can renew or revoke it once it has a reserved key."""
        request = t.LeaseGrantRequest(max(ttl, self.leases.seconds_min), self.leases.new_id())
        await self.propose(Kind.LEASE_GRANT, request)
        return request.ID

    async def renew(self, lease: int, ttl: int) -> bool:
        """Renew a lease, and return whether it exists and has this TTL."""
        granted = await self.outcome(partial(self.leases.keep_alive, lease, identity=SYSTEM))
        return bool(granted == max(ttl, self.leases.seconds_min))
