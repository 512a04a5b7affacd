"""The interceptor that sorts client calls into the scheduler's lanes."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from functools import partial
from typing import Any, Final

import msgspec

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.fairness import costs
from kvstore.member.rpc.fairness.clients import LISTS, READS, WRITES
from kvstore.member.rpc.fairness.costs import READ_SECONDS, WRITE_BYTE_SECONDS, WRITE_SECONDS
from kvstore.member.rpc.fairness.scheduler import Scheduler
from kvstore.member.rpc.interceptor import GetHandler, Handler
from kvstore.store.mvcc.keyrange import upper_bound
from kvstore.types import calls
from kvstore.types.rows import Lane, Row
from kvstore.util.cycles import copy_of

type _Cancel = Callable[[], None] | None

LIST_KEYS_MIN: Final = 256
"""A range of at least this many keys is a list."""
SMALL_VALUE_BYTES: Final = 16 * 1024

_LANES: Final = {Lane.READS: READS, Lane.LISTS: LISTS, Lane.WRITES: WRITES}


class FairInterceptor:
    """Passes calls through the scheduler.

    The wrappers of the most frequent calls first test whether the caller is the lone client. That
    test is inlined, because a function call would cost as much again.
    """

    needs_details = False

    def __init__(self, backend: Backend, scheduler: Scheduler) -> None:
        self._backend = backend
        self._scheduler = scheduler

    def wrap(self, row: Row, handler: Handler) -> Handler:
        """Return a handler that waits for admission, unless the RPC is exempt."""
        if row.lane is Lane.EXEMPT:
            return handler
        if row.lane is not Lane.BY_REQUEST:
            return partial(self._other, _LANES[row.lane], handler)
        if row is calls.PUT:
            return self._wrap_put(handler)
        by_request: dict[Row, Handler] = {
            calls.RANGE: self._range,
            calls.TXN: self._txn,
            calls.BATCH: self._txn,
            calls.RANGE_STREAM: self._range_stream,
        }
        return partial(by_request[row], handler)

    def wrap_get(self, get: GetHandler) -> GetHandler:
        """Return a single-key read handler that waits for admission."""
        scheduler = self._scheduler
        by_token, by_address = scheduler.clients.by_token, scheduler.clients.by_address

        def linearizable(key: bytes, caller: CallContext, reply: Reply[Any]) -> None:
            get(key, caller, reply, is_serializable=False)

        def stale(request: t.RangeRequest, caller: CallContext, reply: Reply[Any]) -> None:
            get(request.key, caller, reply, is_serializable=True)

        def fair_get(
            key: bytes, caller: CallContext, reply: Reply[Any], *, is_serializable: bool
        ) -> _Cancel:
            token = caller.token
            if scheduler.skip and (scheduler.lone or False) is (
                by_token.get(token)
                if token
                else caller.common_name or by_address.get(caller.address)
            ):
                scheduler.skip -= 1
                get(key, caller, reply, is_serializable=is_serializable)
                return None
            if is_serializable:
                request = t.RangeRequest(key, serializable=True)
                return scheduler.submit(READS, READ_SECONDS, 0, stale, request, caller, reply)
            return scheduler.submit(READS, READ_SECONDS, 0, linearizable, key, caller, reply)

        return fair_get

    def _wrap_put(self, put: Handler) -> Handler:
        scheduler = self._scheduler
        by_token, by_address = scheduler.clients.by_token, scheduler.clients.by_address

        def fair_put(request: t.PutRequest, caller: CallContext, reply: Reply[Any]) -> _Cancel:
            token, size = caller.token, len(request.value)
            if (
                size < SMALL_VALUE_BYTES
                and scheduler.skip
                and (scheduler.lone or False)
                is (
                    by_token.get(token)
                    if token
                    else caller.common_name or by_address.get(caller.address)
                )
            ):
                scheduler.skip -= 1
                put(request, caller, reply)
                return None
            size += len(request.key)
            cost = WRITE_SECONDS + size * WRITE_BYTE_SECONDS
            return scheduler.submit(WRITES, cost, size, put, request, caller, reply)

        return fair_put

    def _range(
        self, handler: Handler, request: t.RangeRequest, caller: CallContext, reply: Reply[Any]
    ) -> _Cancel:
        scheduler = self._scheduler
        if not request.range_end:
            if scheduler.skip and scheduler.clients.of(caller) is scheduler.lone:
                scheduler.skip -= 1
                handler(request, caller, reply)
                return None
            return scheduler.submit(READS, READ_SECONDS, 0, handler, request, caller, reply)
        scanned = self._keys_in(request) if costs.is_scan(request) else 0
        kind = LISTS if scanned >= LIST_KEYS_MIN or self._is_list(request) else READS
        cost = READ_SECONDS + scanned * costs.SCAN_SECONDS
        return scheduler.submit(kind, cost, 0, handler, request, caller, reply)

    def _txn(
        self, handler: Handler, request: t.TxnRequest, caller: CallContext, reply: Reply[Any]
    ) -> _Cancel:
        scheduler, success = self._scheduler, request.success
        # A compare-and-set, which is how Kubernetes writes.
        put = success[0].request_put if len(success) == 1 else None
        is_small = put is not None and len(put.value) < SMALL_VALUE_BYTES
        if is_small and scheduler.skip and scheduler.clients.of(caller) is scheduler.lone:
            scheduler.skip -= 1
            handler(request, caller, reply)
            return None
        kind, count, size = READS, len(request.compare), 0
        scanned = sum([self._keys_in(each) for each in request.compare if each.range_end])
        for operation in costs.operations(request):
            count += 1
            if isinstance(operation, t.RangeRequest):
                size += len(operation.key) + len(operation.range_end)
                scanned += self._keys_in(operation) if costs.is_scan(operation) else 0
                kind = LISTS if kind == READS and self._is_list(operation) else kind
            else:
                kind = WRITES
                size += _request_bytes(operation)
        if kind == READS and scanned >= LIST_KEYS_MIN:
            kind = LISTS
        cost = WRITE_SECONDS if kind == WRITES else READ_SECONDS
        cost += scanned * costs.SCAN_SECONDS
        cost += count * costs.OPERATION_SECONDS + size * WRITE_BYTE_SECONDS
        return scheduler.submit(kind, cost, size, handler, request, caller, reply)

    def _other(
        self, kind: int, handler: Handler, request: t.Record, caller: CallContext, reply: Reply[Any]
    ) -> _Cancel:
        size = _request_bytes(request)
        cost = WRITE_SECONDS + size * WRITE_BYTE_SECONDS if kind == WRITES else READ_SECONDS
        return self._scheduler.submit(kind, cost, size, handler, request, caller, reply)

    async def _range_stream(
        self, handler: Handler, request: t.RangeRequest, caller: CallContext
    ) -> AsyncGenerator[t.RangeStreamResponse]:
        """Schedule each chunk as a list of its own."""
        async with aclosing(handler(request, caller)) as chunks:
            while True:
                done = await self._admission(request, caller)
                chunk = None
                try:
                    chunk = await anext(chunks)
                finally:
                    done(chunk)
                assert chunk is not None
                yield chunk
                # Only the last chunk has a header.
                if chunk.range_response.header is not None:
                    return

    async def _admission(self, request: t.RangeRequest, caller: CallContext) -> Reply[Any]:
        """Wait for admission to the list lane, and return the function that ends it.

        Raises:
            KvError: The queue is full, or the wait timed out.
        """
        admitted: asyncio.Future[KvError | None] = self._backend.loop.create_future()
        # The call refers to the future, so the future must not keep the call.
        granted: list[Reply[Any]] = []

        def begin(_request: t.RangeRequest, _caller: CallContext, done: Reply[Any]) -> None:
            if admitted.cancelled():
                done(None)
            else:
                granted.append(done)
                admitted.set_result(None)

        def end(outcome: object) -> None:
            if isinstance(outcome, KvError) and not admitted.done():
                admitted.set_result(outcome)

        self._scheduler.submit(LISTS, READ_SECONDS, 0, begin, request, caller, end)
        try:
            error = await admitted
        except asyncio.CancelledError:
            if granted:
                granted.pop()(None)
            raise
        if error is not None:
            raise copy_of(error)
        return granted.pop()

    def _keys_in(self, request: t.RangeRequest | t.Compare) -> int:
        end = upper_bound(request.key, request.range_end)
        return self._backend.machine.store.count_keys(request.key, end)

    def _is_list(self, request: t.RangeRequest) -> bool:
        if not request.range_end or request.count_only:
            return False
        if 0 < request.limit < LIST_KEYS_MIN and not (request.sort_order or request.sort_target):
            return False
        end = upper_bound(request.key, request.range_end)
        keys = self._backend.machine.store.known_keys(request.key, True, end, LIST_KEYS_MIN)
        return len(keys) == LIST_KEYS_MIN


def _request_bytes(request: t.Record) -> int:
    """Return the size of a request's keys and value, which it holds while it waits."""
    fields = msgspec.structs.astuple(request)
    return sum([len(field) for field in fields if isinstance(field, bytes)])
