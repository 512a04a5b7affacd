"""Workloads for locks and elections."""

import asyncio
from typing import TYPE_CHECKING

import kvstore.types as t
from kvstore.client import op
from tests.checking.history import Observation
from tests.sim.feed import collect

if TYPE_CHECKING:
    from tests.sim.client import Client, Site
    from tests.sim.world import World

LOCKS = 2
ELECTION = b"election"
TTL_SECONDS = (2, 6)
TIMEOUT_SECONDS = (0.5, 4.0)
STEPS_MAX = 4
STEP_SECONDS_MAX = 0.5


async def locks(world: Site, client: Client) -> None:
    """Acquire a lock with a lease, write under its fencing token, and release it in various
    ways.
    """
    rng = client.rng
    while await client.turn(0.0, 1.0):
        lease = 0
        if rng.random() < world.leased_share:
            lease = await client.grant(*TTL_SECONDS)
            if not lease:
                continue
        number = rng.randrange(LOCKS)
        request = t.LockRequest(world.prefix + b"lock/%d" % number, lease)
        timeout = rng.uniform(*TIMEOUT_SECONDS)
        locked = await client.ask(request, timeout_seconds=timeout)
        if locked is not None:
            world.situations.hit("lock held")
            await _hold(world, client, number, locked.key, lease)
        if lease and rng.random() < 0.7:
            await client.call(t.LeaseRevokeRequest(lease))


async def _hold(world: Site, client: Client, number: int, key: bytes, lease: int) -> None:
    rng = client.rng
    lookup = await client.ask(t.RangeRequest(key))
    if lookup is None or not lookup.kvs:
        return
    fence = lookup.kvs[0].create_revision
    mine = t.Compare(target=t.CompareTarget.CREATE, key=key, create_revision=fence)
    for _ in range(rng.randrange(STEPS_MAX)):
        await asyncio.sleep(rng.uniform(0.0, STEP_SECONDS_MAX))
        if lease and rng.random() < 0.3:
            await client.call(t.LeaseKeepAliveRequest(lease))
        put = op.put(world.prefix + b"guarded/%d" % number, client.value())
        written = await client.ask(t.TxnRequest([mine], [put]))
        if written is not None and not written.succeeded:
            world.situations.hit("lock lost")
            return
    if rng.random() < 0.8:
        await client.call(t.UnlockRequest(key))


async def candidate(world: Site, client: Client) -> None:
    """Campaign, lead for a while, and step down in various ways."""
    rng, election = client.rng, world.prefix + ELECTION
    while await client.turn(0.0, 1.0):
        lease = await client.grant(*TTL_SECONDS)
        if not lease:
            continue
        request = t.CampaignRequest(election, lease, client.value())
        timeout = rng.uniform(*TIMEOUT_SECONDS)
        elected = await client.ask(request, timeout_seconds=timeout)
        if elected is not None:
            for _ in range(rng.randrange(STEPS_MAX)):
                await asyncio.sleep(rng.uniform(0.0, STEP_SECONDS_MAX))
                await client.call(t.ProclaimRequest(elected.leader, client.value()))
            if rng.random() < 0.5:
                await client.call(t.LeaderRequest(election))
            if rng.random() < 0.7:
                await client.call(t.ResignRequest(elected.leader))
        if rng.random() < 0.7:
            await client.call(t.LeaseRevokeRequest(lease))


async def observer(world: World, client: Client) -> None:
    """Observe the election on one member after another."""
    while world.working:
        host = await world.find(client.rng)
        observation = Observation(host.number, ELECTION)
        world.history.observations.append(observation)
        request, seconds = t.LeaderRequest(ELECTION), client.rng.uniform(1.0, 6.0)
        await collect(client, host, "observe", request, observation.responses, seconds)
        await asyncio.sleep(0.1)
