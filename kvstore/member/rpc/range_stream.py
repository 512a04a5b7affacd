"""The KV service's RangeStream RPC, which returns a range in chunks."""

from collections.abc import AsyncGenerator
from typing import Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.errors import Code, KvError
from kvstore.member.node.sliced_task import run_sliced
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.waiter import call_async
from kvstore.store.mvcc.validation import check_range
from kvstore.util.time_slicing import Budget

FIRST_CHUNK_RECORDS: Final = 10
"""The first chunk is small, so that the client gets a response quickly."""

CHUNK_RECORDS_MAX: Final = 10_000
SORTED_CHUNK_RECORDS_MAX: Final = 500


class RangeStreamer:
    """Streams ranges. All chunks are read at one revision, and none is kept after it is sent.

    A slow client does not hold back compaction. If the revision is compacted before the last chunk,
    the stream fails just as a Range would.
    """

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    async def stream(
        self, request: t.RangeRequest, caller: CallContext
    ) -> AsyncGenerator[t.RangeStreamResponse]:
        """Stream a range in key order, in chunks of about the maximum request size.

        As in etcd, a sort target without an order sorts each chunk separately.

        Only the last chunk has a header, ``more`` and ``count``. The header has the store's
        revision at the start of the call.

        Raises:
            KvError: The request is invalid, or the read failed. Sort orders and revision filters
                are UNIMPLEMENTED.
        """
        _check(request)
        await call_async(self._backend.when_readable, request, caller)
        # Authorize the caller against the state being read.
        identity = self._backend.authorizer.authorize(request, caller)
        store = self._backend.machine.store
        header = self._backend.header()
        query = replace(
            request,
            revision=store.readable(request.revision),
            # Treat a single key as a range too, since the start key advances.
            range_end=request.range_end or request.key + b"\0",
        )
        budget = self._backend.round_robin.new_budget()
        left = request.limit if request.limit > 0 and not request.count_only else None
        chunks_read = count = 0
        records = FIRST_CHUNK_RECORDS
        kvs: list[t.KeyValue] = []
        last_key: bytes | None = request.key
        while last_key is not None and left != 0 and not request.count_only:
            if chunks_read:
                yield t.RangeStreamResponse(t.RangeResponse(kvs=kvs))
                self._backend.check_stream(identity, caller)
            wanted = records if left is None else min(records, left)
            kvs, last_key = await self._read_chunk(query, wanted, budget)
            sorts = request.sort_target != t.SortTarget.KEY
            records = SORTED_CHUNK_RECORDS_MAX if sorts else CHUNK_RECORDS_MAX
            chunks_read += 1
            count += len(kvs)
            if left is not None:
                left -= len(kvs)
            if last_key is not None:
                query = _after(query, last_key)
        uncounted = 0
        if last_key is not None:
            uncounted = await self._count(query, budget)
        self._backend.check_stream(identity, caller)
        last = t.RangeResponse(header, kvs, bool(uncounted) and left == 0, count + uncounted)
        yield t.RangeStreamResponse(last)

    async def _read_chunk(
        self, request: t.RangeRequest, records_max: int, budget: Budget
    ) -> tuple[list[t.KeyValue], bytes | None]:
        bytes_max = self._backend.config.max_request_bytes
        work = self._backend.machine.store.range_chunk(request, budget, records_max, bytes_max)
        return await run_sliced(self._backend.round_robin, work, budget)

    async def _count(self, request: t.RangeRequest, budget: Budget) -> int:
        """Count the keys in the rest of a range."""
        rest = replace(request, count_only=True, limit=0)
        store = self._backend.machine.store
        work = store.range(rest, budget, self._backend.config.response_bytes_max)
        return (await run_sliced(self._backend.round_robin, work, budget)).count


def _check(request: t.RangeRequest) -> None:
    check_range(request)
    order = request.sort_order
    if order and (order != t.SortOrder.ASCEND or request.sort_target != t.SortTarget.KEY):
        raise KvError(Code.UNIMPLEMENTED, "RangeStream does not support custom sort orders")
    if (
        request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    ):
        raise KvError(Code.UNIMPLEMENTED, "RangeStream does not support revision filters")


def _after(request: t.RangeRequest, key: bytes) -> t.RangeRequest:
    """Return the part of a range after a key, whose successor is the key plus a zero byte."""
    return replace(request, key=key + b"\0")
