"""Reads the keys and policies of prefixes from this member's state. Nothing here authorizes."""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from typing import Final

from kvstore import types as t
from kvstore.documents.keys import is_lock_key
from kvstore.member.node.sliced_task import run_sliced
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.records.rollouts import overlaps
from kvstore.store.mvcc.keyrange import prefix_end

_CHUNK_KEYS: Final = 256
_CHUNK_BYTES: Final = 1024 * 1024


def range_of(prefix: bytes) -> tuple[bytes, bytes]:
    """Return the key and the range end of a prefix, which may be empty."""
    return prefix or b"\0", prefix_end(prefix)


async def chunks(
    backend: Backend, prefix: bytes, revision: int = 0
) -> AsyncGenerator[list[t.KeyValue]]:
    """Read a prefix, except for its locks, in chunks at a revision or else at the latest."""
    round_robin = backend.round_robin
    first, range_end = range_of(prefix)
    while True:
        budget = round_robin.new_budget()
        request = t.RangeRequest(first, range_end, revision=revision)
        work = backend.machine.store.range_chunk(request, budget, _CHUNK_KEYS, _CHUNK_BYTES)
        records, last = await run_sliced(round_robin, work, budget)
        yield [each for each in records if not is_lock_key(each.key, each.lease)]
        if last is None:
            return
        first = last + b"\0"
        await asyncio.sleep(0)


def policies_of(
    backend: Backend, layers: Sequence[bytes], proposed: t.Policy | None
) -> list[t.Policy]:
    """Return the policies of some layers' keys, as if a proposed one were set."""
    covering = backend.machine.policies.with_enclosing
    policies = {each.prefix: each for layer in layers for each in covering(*range_of(layer))}
    if proposed is not None and overlaps(proposed.prefix, layers):
        policies[proposed.prefix] = proposed
    return [policies[prefix] for prefix in sorted(policies)]
