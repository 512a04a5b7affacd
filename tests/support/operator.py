"""An operator that changes the membership, retrying until each change succeeds."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Any

from kvstore.errors import ConfigError, KvError
from kvstore.types import (
    Member,
    MemberAddRequest,
    MemberListRequest,
    MemberPromoteRequest,
    MemberRemoveRequest,
)
from tests.support.host import ProcessLostError

if TYPE_CHECKING:
    from tests.support.cluster import Cluster
    from tests.support.host import Host

TRIES_MAX = 200
PAUSE_SECONDS = 0.3
HEALTHY_SECONDS = 6.0
"""The time after which a link counts as healthy."""

Disturbance = Callable[[], Awaitable[None]]


class Operator:
    """Sends membership calls to any member that is up.

    Args:
        cluster: The cluster to manage.
        disturb: A fault to inject during each step.
    """

    def __init__(self, cluster: Cluster, disturb: Disturbance | None = None) -> None:
        self._cluster = cluster
        self._rng = random.Random(cluster.rng.getrandbits(64))
        self._disturb = disturb

    async def _ask(self, method: str, request: Any) -> Any:
        while not self._cluster.up:  # noqa: ASYNC110 - polling is free in virtual time
            await asyncio.sleep(PAUSE_SECONDS)
        return await self._rng.choice(self._cluster.up).call(method, request)

    async def members(self, is_done: Callable[[], bool] = lambda: False) -> list[Member]:
        """Return the current members, or an empty list if ``is_done`` becomes true first."""
        for _ in range(TRIES_MAX):
            if is_done():
                return []
            try:
                response = await self._ask("member_list", MemberListRequest(linearizable=True))
            except KvError, ProcessLostError:
                await asyncio.sleep(PAUSE_SECONDS)
            else:
                members: list[Member] = response.members
                return members
        raise AssertionError("no member returned the member list")

    async def _step(
        self,
        method: str,
        request: Any,
        is_done: Callable[[list[Member]], bool],
        is_seen: Callable[[], bool] = lambda: False,
    ) -> None:
        """Retry a request until it takes effect; an error may mean that an earlier attempt did."""
        disturbance = asyncio.ensure_future(self._disturb()) if self._disturb else None
        last: object = None
        for _ in range(TRIES_MAX):
            if is_done(await self.members(is_seen)) or is_seen():
                break
            try:
                await self._ask(method, request)
            except (KvError, ProcessLostError) as error:
                last = error
                await asyncio.sleep(PAUSE_SECONDS)
        else:
            raise AssertionError(f"{method} never succeeds: {last}")
        if disturbance is not None:
            await disturbance

    async def add(self, host: Host, *, learner: bool = False, replica: bool = False) -> None:
        """Add a new machine and start it."""
        urls = host.config.initial_advertise_peer_urls
        request = MemberAddRequest(list(urls), learner, replica)
        await self._step(
            "member_add",
            request,
            lambda members: any(row.peerURLs == urls for row in members),
            # There may be no quorum, and so no response, until it is started.
            lambda: is_known(host),
        )
        await self.join(host)

    async def join(self, host: Host) -> None:
        """Start a machine that has been added."""
        await self._cluster.wait(lambda: is_known(host))
        for _ in range(TRIES_MAX):
            if host.joined:
                break
            try:
                await host.join()
            except ConfigError:
                # The responding members have not applied the change yet.
                await asyncio.sleep(PAUSE_SECONDS)
        await self._cluster.wait(lambda: host.up and host.node.ready.is_set())

    async def promote(self, host: Host) -> None:
        """Promote a learner to voter."""
        own = host.known_id
        await self._step(
            "member_promote",
            MemberPromoteRequest(own),
            lambda members: any(own == row.ID and not row.isLearner for row in members),
        )

    async def remove(self, host: Host) -> None:
        """Remove a member and wait until its process has exited."""
        await self._remove(host.known_id)
        await self._cluster.retire(host)

    async def remove_at(self, peer_urls: Sequence[str]) -> None:
        """Remove the members with these peer URLs."""
        for member in await self.members():
            if member.peerURLs == peer_urls:
                await self._remove(member.ID)

    async def _remove(self, member_id: int) -> None:
        await self._step(
            "member_remove",
            MemberRemoveRequest(member_id),
            lambda members: all(member_id != row.ID for row in members),
        )


def is_known(host: Host) -> bool:
    """Return whether any running member lists this machine."""
    urls = host.config.initial_advertise_peer_urls
    return any(
        row.peerURLs == urls
        for other in host.cluster.up
        if other is not host
        for row in other.machine.roster.listed()
    )
