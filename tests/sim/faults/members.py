"""Membership changes that are faster than any operator could request."""

import asyncio
import random
from typing import TYPE_CHECKING

from kvstore.store.commands import Kind, MembershipAction, MembershipChange
from kvstore.types import MemberAddRequest, MemberPromoteRequest
from tests.sim.client import Client
from tests.sim.faults.common import around, cut, disable_leader, members
from tests.support.virtual_loop import ProcessKilledError

if TYPE_CHECKING:
    from tests.sim.schedule import Fault
    from tests.sim.world import World
    from tests.support.host import Host

MEMBERS_MAX = 7
ID_BITS = 62
CHANGE_SECONDS_MAX = 3.0
GONE_SECONDS = (1.0, 4.0)


async def two_members_at_once(world: World, _fault: Fault, rng: random.Random) -> None:
    """Put the member list two voters ahead of the Raft configuration, forcing joint consensus.

    A leader finds this state when its predecessors had no time to complete their changes.
    """
    async with world.changing_members:
        leader = world.cluster.leader()
        if leader is None or leader.process is None or len(world.cluster.hosts) > MEMBERS_MAX - 2:
            return
        if world.machines.damaged:
            # Both count as voters before they are up.
            return
        hosts = [world.machines.new_host() for _ in range(2)]
        world.machines.damaged.update(host.number for host in hosts)
        await _propose(leader, hosts, rng)
        for host in hosts:
            await world.machines.join(host, learner=False)


async def change_overtaken(world: World, _fault: Fault, rng: random.Random) -> None:
    """Add or promote a learner, and disable the leader in the step that appends the change. The
    next leader either keeps the change or rolls it back.
    """
    async with world.changing_members:
        leader = world.cluster.leader()
        if leader is None or len(world.cluster.up) < 3:
            return
        ends: list[asyncio.Task[None]] = []

        def strike(member: int) -> bool:
            if member != leader.number or not leader.leads:
                return False
            ends.append(_take_away(world, leader, rng))
            return True

        host: Host | None = None
        request: MemberAddRequest | MemberPromoteRequest
        learners = [row.ID for row in leader.machine.roster.listed() if row.isLearner]
        if learners:
            request = MemberPromoteRequest(learners[0])
        elif len(world.cluster.hosts) < MEMBERS_MAX and not world.machines.damaged:
            host = world.machines.new_host()
            # Damage no member until the learner is added: an unhealthy cluster rejects new members.
            world.machines.damaged.add(host.number)
            urls = list(host.config.initial_advertise_peer_urls)
            request = MemberAddRequest(urls, True)
        else:
            return
        client = Client(world, rng)
        with world.at_situation("configuration appended", strike):
            await client.call(request, host=leader, timeout_seconds=CHANGE_SECONDS_MAX)
        await asyncio.gather(*ends)
        if host is not None:
            await world.machines.join(host, learner=True)


def _take_away(world: World, leader: Host, rng: random.Random) -> asyncio.Task[None]:
    """Disable the leader, usually by isolating it from all members or all but one."""
    if rng.random() < 0.3:
        return disable_leader(world, leader, rng)
    others = [member for member in members(world) if member != leader.known_id]
    rng.shuffle(others)
    pairs = around(leader, others[rng.random() < 0.3 :])
    back = cut(world, pairs, rng.uniform(*GONE_SECONDS))
    return world.loop.create_task(back, context=world.loop.no_process)


async def _propose(leader: Host, hosts: list[Host], rng: random.Random) -> None:
    """Propose both changes together, so that no configuration change happens between them."""
    process, node = leader.process, leader.node
    assert process is not None, "it leads"

    async def propose_add(host: Host, *, first: bool) -> None:
        # A member list is identified by the index of its entry. The second change follows the
        # first, which is the last pending proposal.
        follows = node.driver.raft.last_index + len(node.proposals._unsent)
        based_on = leader.machine.roster.version if first else follows
        urls = list(host.config.initial_advertise_peer_urls)
        own = 1 + rng.getrandbits(ID_BITS)
        change = MembershipChange(based_on, MembershipAction.ADD, own, urls)
        await node.replication.internal_proposals.propose(Kind.MEMBERSHIP, change)

    proposals = [
        process.finish(propose_add(host, first=place == 0)) for place, host in enumerate(hosts)
    ]
    for result in await asyncio.gather(*proposals, return_exceptions=True):
        if isinstance(result, BaseException) and not isinstance(result, ProcessKilledError):
            raise result
