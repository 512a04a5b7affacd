"""Reads with an index, and blocking queries."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from typing import Final, NamedTuple

from aiohttp import web

from kvstore.agent.cluster import QUORUM_SECONDS, Cluster, Range, Snapshot
from kvstore.agent.errors import AgentError, is_denied
from kvstore.agent.indexes import Indexes, digest
from kvstore.agent.request import Call
from kvstore.agent.watches import Watches
from kvstore.client import is_transient
from kvstore.errors import KvError
from kvstore.types import KeyValue

PARAMETERS: Final = ("index", "wait", "stale", "consistent", "cached", "max_stale")
"""The parameters of every query. The agent has no cache, so ``cached`` gets current data."""
WAIT_SECONDS: Final = 300.0
WAIT_SECONDS_MAX: Final = 600.0
JITTER: Final = 1 / 16
BLOCKED_MAX: Final = 20_000
POLL_SECONDS: Final = 2.0
"""The interval between reads for a caller who may not watch the whole range."""
SPRING_WAIT_SECONDS: Final = 55.0
SPRING_EMPTY_SECONDS: Final = 1.0
"""The wait for an empty prefix, if the request has Spring Cloud Consul's default ``wait``.

Spring watches its four prefixes in turn, and most are empty. In Consul, those respond after any
write to the store. Waiting for each of them would delay a refresh by up to 165 seconds.
"""


class Query(NamedTuple):
    """A read of one range.

    Attributes:
        identity: Equal for queries with equal results.
        render: Returns the response body, or None for status 404.
        is_listing: Whether to omit the keys that the caller may not read, instead of failing.
    """

    identity: tuple[object, ...]
    keys: Range
    render: Callable[[list[KeyValue]], bytes | None]
    keys_only: bool = False
    is_listing: bool = False
    content_type: str = "application/json"


class _Result(NamedTuple):
    body: bytes | None
    consul_index: int
    revision: int
    cluster_id: int
    is_filtered: bool
    has_quorum: bool


class Queries:
    """Runs queries. Those that start together with the same token share one read."""

    def __init__(self, cluster: Cluster, indexes: Indexes) -> None:
        self._cluster = cluster
        self._indexes = indexes
        self._watches = Watches(cluster)
        self._pending: dict[tuple[object, ...], asyncio.Task[_Result]] = {}
        self._random = random.Random()
        self._blocked = 0
        self._is_closing = False

    async def close(self) -> None:
        """Make blocking queries respond now."""
        self._is_closing = True
        await self._watches.close()

    async def respond(self, call: Call, query: Query) -> web.Response:
        """Respond once the index exceeds the request's ``index``, or its ``wait`` has passed."""
        # Spring sends -1 until it has an index.
        index = 0 if call.text("index") == "-1" else call.number("index") or 0
        seconds = min(call.seconds("wait") or WAIT_SECONDS, WAIT_SECONDS_MAX)
        if call.flag("stale") and call.flag("consistent"):
            raise AgentError("stale and consistent cannot be combined")
        # The age of a member's data is unknown, so only a current result meets a limit on it.
        stale = call.flag("stale") and not call.seconds("max_stale")
        now = asyncio.get_running_loop().time
        started = now()
        result = await self._read(call.token, query, stale=stale)
        if result.body is None and call.flag("recurse") and seconds == SPRING_WAIT_SECONDS:
            seconds = SPRING_EMPTY_SECONDS
        deadline = started + seconds * (1 + self._random.random() * JITTER)
        first = result.consul_index
        # A result that changes is sent even to a client whose index is from a former cluster.
        while first == result.consul_index <= index and now() < deadline and not self._is_closing:
            await self._block(call.token, query, result, deadline)
            result = await self._read(call.token, query, stale=stale)
        headers = index_headers(result.consul_index, has_quorum=result.has_quorum)
        if result.is_filtered:
            headers["X-Consul-Results-Filtered-By-ACLs"] = "true"
        if result.body is None:
            return web.Response(status=404, headers=headers)
        return web.Response(body=result.body, headers=headers, content_type=query.content_type)

    async def _block(self, token: str, query: Query, result: _Result, deadline: float) -> None:
        if self._blocked >= BLOCKED_MAX:
            raise AgentError(f"the agent already has {BLOCKED_MAX} blocking queries", 429)
        self._blocked += 1
        try:
            if result.is_filtered:
                await asyncio.sleep(min(POLL_SECONDS, deadline - asyncio.get_running_loop().time()))
            else:
                await self._watches.wait(
                    token, query.keys, result.revision, result.cluster_id, deadline
                )
        finally:
            self._blocked -= 1

    async def _read(self, token: str, query: Query, *, stale: bool) -> _Result:
        batch = (token, query.identity, stale)

        async def read() -> _Result:
            # A read that has begun could miss a write or a revocation that precedes a new query.
            del self._pending[batch]
            return await self._evaluate(token, query, stale=stale)

        if batch not in self._pending:
            task = self._pending[batch] = asyncio.create_task(read())
            # Mark an error as retrieved, since all of the callers may have disconnected.
            task.add_done_callback(lambda task: task.cancelled() or task.exception())
        return await asyncio.shield(self._pending[batch])

    async def _evaluate(self, token: str, query: Query, *, stale: bool) -> _Result:
        # Callers with partial permissions have results of their own.
        names = [digest(repr((query.identity, each)).encode()) for each in ("", token)]
        earlier = [self._indexes.latest(name) for name in names]
        has_quorum = True
        try:
            snapshot = await self._snapshot(token, query, seconds=QUORUM_SECONDS if stale else None)
        except KvError as error:
            if not (stale and is_transient(error)):
                raise
            has_quorum = False
            snapshot = await self._snapshot(token, query, serializable=True)
            if snapshot.revision < earlier[snapshot.is_filtered]:
                raise
        items, revision, cluster_id, is_filtered = snapshot
        body = query.render(items)
        version = items[0].mod_revision if items and not query.keys.end else 0
        content = digest(b"%d %d %b" % (cluster_id, version, body or b""))
        index = self._indexes.assign(
            names[is_filtered], content, version or revision, earlier[is_filtered]
        )
        return _Result(body, index, revision, cluster_id, is_filtered, has_quorum)

    async def _snapshot(
        self, token: str, query: Query, *, serializable: bool = False, seconds: float | None = None
    ) -> Snapshot:
        try:
            return await self._cluster.read(
                token,
                query.keys,
                keys_only=query.keys_only,
                serializable=serializable,
                seconds=seconds,
            )
        except KvError as error:
            if not (query.is_listing and is_denied(error)):
                raise
        return await self._cluster.read_permitted(
            token, query.keys.start, serializable=serializable, seconds=seconds
        )


def index_headers(index: int, *, has_quorum: bool = True) -> dict[str, str]:
    """Return the headers that clients parse in the response to a query."""
    return {
        "X-Consul-Index": str(index),
        "X-Consul-KnownLeader": "true" if has_quorum else "false",
        "X-Consul-LastContact": "0",
    }
