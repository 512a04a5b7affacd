"""The agent's access to the cluster, always with a caller's token."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from functools import partial
from time import monotonic
from typing import Final, NamedTuple

import aiohttp

from kvstore.agent.errors import AgentError, is_denied
from kvstore.client import AsyncStore, aconnect, prefix_end
from kvstore.client.lowlevel import ClusterTracker, Lookup
from kvstore.errors import Code, ErrorKind, KvError, is_unconfirmed_rejection
from kvstore.shared.http.aiohttp_connector import tcp_connector
from kvstore.types import KeyValue, MemberListRequest, RangeRequest, StatusRequest, calls
from kvstore.types.browsing import ChildrenRequest, ChildrenResponse
from kvstore.types.prefixes import SERVICES

ANONYMOUS: Final = "anonymous"
"""Sent for callers without a token, so that they never get credentials from the environment."""
IDLE_CLIENT_SECONDS: Final = 7 * 86_400.0
"""A token that is unused for this long loses its client and connections."""
CLIENTS_MAX: Final = 256
"""The number of tokens whose connections are kept open."""
PREFIXES_MAX: Final = 1_000
"""The number of permitted prefixes that are remembered for each of those tokens."""
PAGE_KEYS: Final = 1_000
QUORUM_SECONDS: Final = 2.0
"""How long a request that can proceed without a quorum waits for one."""


class Range(NamedTuple):
    """A range of keys, or a single key if ``end`` is empty."""

    start: bytes
    end: bytes = b""


def under(prefix: bytes) -> Range:
    """Return the range of the keys with a prefix."""
    return Range(prefix or b"\0", prefix_end(prefix))


def is_hidden(error: KvError, token: str) -> bool:
    """Return whether a list omits what the error denies. An invalid token fails the request."""
    return error.code == Code.PERMISSION_DENIED or (token == ANONYMOUS and is_denied(error))


class Snapshot(NamedTuple):
    """The keys of a range at one revision.

    Attributes:
        is_filtered: Whether keys that the caller may not read were omitted.
        is_polled: Whether the result can change without an event in the range.
        statuses: The status of each instance that gateways check, by its key.
    """

    items: list[KeyValue]
    revision: int
    cluster_id: int
    is_filtered: bool = False
    is_polled: bool = False
    statuses: Mapping[bytes, str] = frozendict()


class Cluster:
    """One client per token. The agent has no credentials of its own.

    Attributes:
        urls: The members' client URLs at the start.
        tls: The TLS context for those that need one.
        tracker: Keeps both up to date, for all clients.
        permitted: By token, the prefixes of instances that it has read, and not been denied since.
    """

    def __init__(
        self,
        urls: Sequence[str],
        tls: ssl.SSLContext | None,
        timeout: float,
        tracker: ClusterTracker | None = None,
    ) -> None:
        self.tracker = tracker
        self.urls = urls
        self.tls = tls
        self._timeout = timeout
        self._stores: dict[str, AsyncStore] = {}
        self._used_at: dict[str, float] = {}
        self._closing: set[asyncio.Task[None]] = set()
        self.permitted: dict[str, set[bytes]] = {}

    def store(self, token: str) -> AsyncStore:
        """Return the client for a token.

        Raises:
            AgentError: The token is malformed.
        """
        store = self._stores.pop(token, None)
        if store is None:
            try:
                store = aconnect(
                    self.urls, token=token, tls=self.tls, timeout=self._timeout, config=""
                )
            except ValueError as error:
                raise AgentError(f"Permission denied: {error}", 403) from None
            if self.tracker is not None:
                store.transport.follow(self.tracker)
        self._stores[token] = store
        now = self._used_at[token] = monotonic()
        while self._is_stale(oldest := next(iter(self._stores)), now):
            # A closed client still completes its requests and watches.
            self.permitted.pop(oldest, None)
            del self._used_at[oldest]
            task = asyncio.create_task(self._stores.pop(oldest).close())
            self._closing.add(task)
            task.add_done_callback(self._closing.discard)
        return store

    def recent_tokens(self) -> Iterator[str]:
        """Return the tokens that have a client, the most recently used first."""
        return reversed(self._stores)

    def _is_stale(self, token: str, now: float) -> bool:
        return len(self._stores) > CLIENTS_MAX or now - self._used_at[token] > IDLE_CLIENT_SECONDS

    async def close(self) -> None:
        """Close all idle connections."""
        await asyncio.gather(*self._closing, *(store.close() for store in self._stores.values()))

    async def read(
        self,
        token: str,
        keys: Range,
        *,
        keys_only: bool = False,
        serializable: bool = False,
        revision: int = 0,
        seconds: float | None = None,
    ) -> Snapshot:
        """Read a range in pages."""
        transport, permitted = self.store(token).transport, self.permitted.setdefault(token, set())
        request = RangeRequest(
            *keys, PAGE_KEYS, revision, keys_only=keys_only, serializable=serializable
        )
        items: list[KeyValue] = []
        while True:
            try:
                page = await transport.invoke(calls.RANGE, request, seconds=seconds)
            except KvError as error:
                if is_denied(error):
                    is_valid = error.code == Code.PERMISSION_DENIED
                    permitted -= {p for p in permitted if keys.start.startswith(p) or not is_valid}
                if not ErrorKind.RESPONSE_TOO_LARGE.matches(error) or request.limit == 1:
                    raise
                request.limit //= 10
                continue
            assert page.header is not None, "response has no header"
            items += page.kvs
            request.revision = request.revision or page.header.revision
            if not page.more:
                if keys.end and keys.start.startswith(SERVICES) and len(permitted) < PREFIXES_MAX:
                    permitted.add(keys.start)
                return Snapshot(items, request.revision, page.header.cluster_id)
            request.key = items[-1].key + b"\0"

    async def statuses(self, token: str, keys: Sequence[bytes], revision: int) -> dict[bytes, str]:
        """Return the statuses of instances, whose keys are sorted."""
        lookup = Lookup(self.store(token).transport, keys[0], keys[-1] + b"\0")
        lookup.revision = revision
        try:
            await lookup.all()
        except KvError as error:
            if error.code != Code.PERMISSION_DENIED or len(keys) == 1:
                raise
            # The caller may not read some of the keys in between.
            half = len(keys) // 2
            first = await self.statuses(token, keys[:half], revision)
            return first | await self.statuses(token, keys[half:], revision)
        return {key: lookup.statuses[key] for key in keys}

    async def _children(
        self, token: str, request: ChildrenRequest, seconds: float | None
    ) -> AsyncIterator[ChildrenResponse]:
        """Yield the pages of one level, which has only the keys that the caller may read."""
        transport = self.store(token).transport
        while True:
            page = await transport.invoke(calls.CHILDREN, request, seconds=seconds)
            yield page
            if not page.next_name:
                return
            request.revision, request.from_name = page.revision, page.next_name

    async def read_permitted(
        self,
        token: str,
        prefix: bytes,
        *,
        only: bytes = b"",
        keys_only: bool = False,
        serializable: bool,
        seconds: float | None,
    ) -> Snapshot:
        """Read the keys under a prefix that the caller may read.

        With ``only``, read just the children with that name, ignoring case.

        Raises:
            KvError: The caller may read nothing under the prefix, or the cluster is unavailable.
        """
        items: list[KeyValue] = []
        read = partial(self.read, keys_only=keys_only, serializable=serializable, seconds=seconds)
        levels, revision, cluster_id = [prefix], 0, 0
        while levels:
            level = levels.pop()
            request = ChildrenRequest(level, revision=revision, serializable=serializable)
            async for page in self._children(token, request, seconds):
                assert page.header is not None, "response has no header"
                revision, cluster_id = page.revision, page.header.cluster_id
                for child in page.children:
                    if only and level == prefix and child.name.lower() != only.lower():
                        continue
                    keys = under(child.name) if child.keys else Range(child.name)
                    try:
                        items += (await read(token, keys, revision=revision)).items
                    except KvError as error:
                        is_too_wide = error.code == Code.PERMISSION_DENIED
                        if not (child.keys and (is_too_wide or is_unconfirmed_rejection(error))):
                            raise
                        levels.append(child.name)
        items.sort(key=lambda item: item.key)
        return Snapshot(items, revision, cluster_id, is_filtered=True)

    async def members(self, token: str) -> tuple[str, list[str]]:
        """Return the addresses of the leader, which is empty if there is none, and the voters.

        Clients ask without a token, which may not list members. They get the agent's endpoints,
        with the first healthy one in place of the leader.
        """
        transport = self.store(token).transport
        try:
            leader = (await transport.invoke(calls.STATUS, StatusRequest())).leader
            members = (await transport.invoke(calls.MEMBER_LIST, MemberListRequest())).members
        except KvError as error:
            if token != ANONYMOUS or not is_denied(error):
                raise
            urls = [endpoint.url for endpoint in transport.ordered_endpoints()]
            return _address(await self._first_healthy(urls)), sorted(map(_address, urls))
        voters = {each.ID: _address(each.peerURLs[0]) for each in members if not each.isLearner}
        return voters.get(leader, ""), sorted(voters.values())

    async def _first_healthy(self, urls: Sequence[str]) -> str:
        tls = self.tls if self.tracker is None else self.tracker.settings().context
        timeout = aiohttp.ClientTimeout(QUORUM_SECONDS)
        async with aiohttp.ClientSession(connector=tcp_connector(), timeout=timeout) as session:
            for url in urls:
                try:
                    async with session.get(f"{url}/health", ssl=tls or True) as response:
                        if response.ok:
                            return url
                except aiohttp.ClientError, TimeoutError:
                    continue
        return ""


def _address(url: str) -> str:
    return url.rpartition("//")[2]
