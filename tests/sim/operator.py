"""An operator that uses an ordinary simulated client."""

import random
from typing import TYPE_CHECKING, Any

from kvstore.types import Member, MemberListRequest, MemberPromoteRequest
from tests.checking.history import Outcome
from tests.sim.client import Client
from tests.support.host import ProcessLostError
from tests.support.operator import Operator

if TYPE_CHECKING:
    from tests.sim.world import World
    from tests.support.host import Host


ASKED_MAX = 5
"""The number of attempts to list the members, since a learner rejects the call."""


class ClientOperator(Operator):
    """An operator that authenticates when required and whose calls time out."""

    def __init__(self, world: World, rng: random.Random) -> None:
        super().__init__(world.cluster)
        self._world = world
        self._client = Client(world, random.Random(rng.getrandbits(64)))

    async def _ask(self, method: str, request: Any) -> Any:
        del method
        operation = await self._client.call(request)
        if operation.outcome is not Outcome.OK:
            raise ProcessLostError(operation.error)
        return operation.response

    async def list_members(self) -> list[Member] | None:
        """Return the current members, or None if no member responds."""
        for _ in range(ASKED_MAX):
            listed = await self._client.call(MemberListRequest(linearizable=True))
            if listed.outcome is Outcome.OK:
                members: list[Member] = listed.response.members
                return members
            if listed.outcome is Outcome.UNKNOWN:
                break
        return None

    async def remove_member(self, host: Host) -> None:
        """Remove a member, unless another operator already has."""
        if host in self._world.cluster.hosts:
            await self.remove(host)
            # The leader may have replaced it with a new member, which would never be started.
            await self.remove_at(host.config.initial_advertise_peer_urls)

    async def add_member(self, host: Host) -> None:
        """Add, start and promote a machine, unless another operator removes it first."""
        members = await self.members()
        urls = host.config.initial_advertise_peer_urls
        if not any(row.peerURLs == urls for row in members) and host.known_id:
            return
        if host in self._world.replicas:
            await self.add(host, replica=True)
            return
        # There can be only one learner at a time.
        learners = [row for row in members if row.isLearner and not row.isReplica]
        others = [row for row in learners if row.peerURLs != urls]
        await self.add(host, learner=not others)
        own = host.known_id
        await self._step(
            "member_promote",
            MemberPromoteRequest(own),
            lambda rows: not any(own == row.ID and row.isLearner for row in rows),
        )
