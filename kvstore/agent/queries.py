"""Reads with an index, and blocking queries."""

import asyncio
import random
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from aiohttp import web

from kvstore.agent.cluster import QUORUM_SECONDS, Cluster, Range, Snapshot, is_hidden
from kvstore.agent.errors import AgentError, is_denied
from kvstore.agent.indexes import Indexes, digest
from kvstore.agent.kept import KeptInstances
from kvstore.agent.last_known import LastKnown
from kvstore.agent.request import Call
from kvstore.agent.watches import Watches
from kvstore.client import is_transient
from kvstore.errors import KvError, is_unconfirmed_rejection
from kvstore.types.prefixes import SERVICES
from kvstore.types.service_health import UNCHECKED, registered_status

PARAMETERS: Final = ("index", "wait", "stale", "consistent", "cached", "max_stale")
"""The parameters of every query. The agent has no cache, so ``cached`` gets current data."""
WAIT_SECONDS: Final = 300.0
WAIT_SECONDS_MAX: Final = 600.0
JITTER: Final = 1 / 16
BLOCKED_MAX: Final = 20_000
POLL_SECONDS: Final = 2.0
"""The interval between reads of a result that can change without an event in the watched range."""
UNKNOWN_CONTACT_MS: Final = 365 * 86_400_000
"""The ``X-Consul-LastContact`` without a quorum, when the age of a member's data is unknown.

consul-template compares this header with its ``max_stale``, and ignores ``X-Consul-KnownLeader``.
"""
SPRING_WAIT_SECONDS: Final = 55.0
SPRING_EMPTY_SECONDS: Final = 1.0
"""The wait for an empty prefix, if the request has Spring Cloud Consul's default ``wait``.

Spring watches its four prefixes in turn, and most are empty. In Consul, those respond after any
write to the store. Waiting for each of them would delay a refresh by up to 165 seconds.
"""

_STOPPING: Final = "the agent is stopping; retry when it is up"


class Query(NamedTuple):
    """A read of one range.

    Attributes:
        identity: Equal for queries with equal results.
        render: Returns the response body, or None for status 404.
        prefix: If set, the keys under it that the caller may not read are omitted.
        is_catalog: Whether the range is all services, which any caller may list, or one of them,
            whose name may be in another case.
        has_statuses: Whether the result shows the gateways' health checks.
    """

    identity: tuple[object, ...]
    keys: Range
    render: Callable[[Snapshot], bytes | None]
    keys_only: bool = False
    prefix: bytes | None = None
    is_catalog: bool = False
    has_statuses: bool = False
    content_type: str = "application/json"


class _Result(NamedTuple):
    body: bytes | None
    consul_index: int
    revision: int
    cluster_id: int
    is_filtered: bool
    has_quorum: bool
    is_polled: bool


class Queries:
    """Runs queries. Those that start together with the same token share one read."""

    def __init__(
        self, cluster: Cluster, indexes: Indexes, kept: KeptInstances, last_known: LastKnown
    ) -> None:
        self._kept = kept
        self._cluster = cluster
        self._indexes = indexes
        self._watches = Watches(cluster)
        self._pending: dict[tuple[object, ...], asyncio.Task[_Result]] = {}
        self._random = random.Random()
        self._last_known = last_known
        self._running: set[asyncio.Timeout] = set()
        """A timeout for each query in flight, with which ``close`` interrupts it."""
        self._blocked = 0
        self._is_closing = False

    async def close(self) -> None:
        """Fail the queries in flight, and reject new ones."""
        self._is_closing = True
        for timeout in self._running:
            timeout.reschedule(0)
        await self._watches.close()

    async def respond(self, call: Call, query: Query) -> web.Response:
        """Respond once the index exceeds the request's ``index``, or its ``wait`` has passed.

        A stopping agent responds with 503. After a result, clients such as fabio send further
        requests, and drop the services that they then cannot read.
        """
        if self._is_closing:
            raise AgentError(_STOPPING, 503)
        timeout = asyncio.timeout(None)
        self._running.add(timeout)
        try:
            async with timeout:
                return await self._respond(call, query)
        except TimeoutError:
            if not timeout.expired():
                raise
            raise AgentError(_STOPPING, 503) from None
        finally:
            self._running.remove(timeout)

    async def _respond(self, call: Call, query: Query) -> web.Response:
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
        while first == result.consul_index <= index and now() < deadline:
            await self._block(call.token, query, result, deadline)
            result = await self._read(call.token, query, stale=stale)
        headers = {
            "X-Consul-Index": str(result.consul_index),
            "X-Consul-KnownLeader": "true" if result.has_quorum else "false",
            "X-Consul-LastContact": "0" if result.has_quorum else str(UNKNOWN_CONTACT_MS),
        }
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
            now = asyncio.get_running_loop().time()
            if result.is_filtered or result.is_polled:
                # Queries that wake together share one read.
                deadline = min(deadline, now + POLL_SECONDS - now % POLL_SECONDS)
            if result.is_filtered:
                await asyncio.sleep(deadline - now)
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
        # Callers with partial permissions have results of their own. Both lists are indexed by
        # `is_filtered`: the shared result comes first, and this token's second.
        names = [digest(repr((query.identity, each)).encode()) for each in ("", token)]
        earlier = [self._indexes.latest(name) for name in names]
        has_quorum = True
        try:
            snapshot = await self._snapshot(token, query, seconds=QUORUM_SECONDS if stale else None)
        except KvError as error:
            if is_transient(error):
                self._kept.on_outage()
            if not (stale and is_transient(error)):
                raise
            has_quorum = False
            snapshot = await self._snapshot(token, query, serializable=True)
            if snapshot.revision < earlier[snapshot.is_filtered]:
                raise
        if query.has_statuses:
            snapshot = await self._with_statuses(token, snapshot, has_quorum=has_quorum)
        elif not query.is_catalog:
            keys = [item for item in snapshot.items if not item.key.startswith(SERVICES)]
            snapshot = snapshot._replace(items=keys)
        if query.is_catalog and has_quorum:
            snapshot = await self._kept.extend(token, query.keys.start, snapshot)
        items, revision, cluster_id, is_filtered, is_polled, _ = snapshot
        body = query.render(snapshot)
        version = items[0].mod_revision if items and not query.keys.end else 0
        content = digest(b"%d %d %b" % (cluster_id, version, body or b""))
        index = self._indexes.assign(
            names[is_filtered], content, version or revision, earlier[is_filtered]
        )
        return _Result(body, index, revision, cluster_id, is_filtered, has_quorum, is_polled)

    async def _with_statuses(self, token: str, snapshot: Snapshot, *, has_quorum: bool) -> Snapshot:
        """Add the results of health checks, which change without a write to the instance."""
        keys = [i.key for i in snapshot.items if registered_status(i.key, i.value) == UNCHECKED]
        if not keys:
            return snapshot
        if has_quorum:
            statuses = await self._cluster.statuses(token, keys, snapshot.revision)
            self._last_known.note_statuses(statuses)
        else:
            statuses = {key: self._last_known.status(key) for key in keys}
        return snapshot._replace(statuses=statuses, is_polled=True)

    async def _snapshot(
        self, token: str, query: Query, *, serializable: bool = False, seconds: float | None = None
    ) -> Snapshot:
        cluster, options = self._cluster, dict[str, Any](serializable=serializable, seconds=seconds)
        try:
            snapshot = await cluster.read(token, query.keys, keys_only=query.keys_only, **options)
        except KvError as error:
            if query.prefix is None or not (is_denied(error) or is_unconfirmed_rejection(error)):
                raise
        else:
            if snapshot.items or not query.is_catalog or query.prefix is not None:
                return snapshot
            others = await cluster.read_permitted(token, SERVICES, only=query.keys.start, **options)
            return others._replace(is_filtered=False, is_polled=True)
        try:
            return await cluster.read_permitted(
                token, query.prefix, keys_only=query.keys_only, **options
            )
        except KvError as error:
            if not (query.is_catalog and is_hidden(error, token)):
                raise
        return Snapshot([], 1, 0, is_filtered=True)
