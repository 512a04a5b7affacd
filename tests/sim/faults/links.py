"""Network faults: cut, slow or reset links, and lost, delayed, duplicated or reordered frames."""

import asyncio
import random
from typing import TYPE_CHECKING

from tests.sim.faults.common import Pair, around, cut, members
from tests.support.memory_network import FrameFaults

if TYPE_CHECKING:
    from tests.sim.schedule import Fault
    from tests.sim.world import World

PARTITION_SECONDS_MAX = 6.0
SLOW_SECONDS_MAX = 1.0
LATE_SECONDS_MAX = 0.5
SHARE_MAX = 0.3
"""The maximum fraction of frames lost, duplicated or reordered, each."""
TRANSFER_BYTES_MAX = 40_000


def _pairs(world: World) -> list[Pair]:
    ids = members(world)
    return [(one, other) for one in ids for other in ids if one != other]


def _between(group: list[int], others: list[int]) -> list[Pair]:
    return [pair for one in group for other in others for pair in ((one, other), (other, one))]


async def partition(world: World, fault: Fault, rng: random.Random) -> None:
    """Partition the members into two groups for a while."""
    ids = members(world)
    rng.shuffle(ids)
    half = rng.randrange(1, len(ids)) if len(ids) > 1 else 0
    await cut(world, _between(ids[:half], ids[half:]), fault.amount * PARTITION_SECONDS_MAX)


async def majority_and_minority(world: World, fault: Fault, rng: random.Random) -> None:
    """Partition off the largest minority, with or without the leader."""
    ids = members(world)
    rng.shuffle(ids)
    leader = world.cluster.leader()
    if leader is not None and rng.random() < 0.5:
        ids.sort(key=lambda member: member != leader.known_id)
    half = (len(ids) - 1) // 2
    await cut(world, _between(ids[:half], ids[half:]), fault.amount * PARTITION_SECONDS_MAX)


async def bridge(world: World, fault: Fault, rng: random.Random) -> None:
    """Partition the members into two groups that share one member."""
    ids = members(world)
    rng.shuffle(ids)
    half = (len(ids) - 1) // 2
    await cut(world, _between(ids[:half], ids[half:-1]), fault.amount * PARTITION_SECONDS_MAX)


async def leader_isolated(world: World, fault: Fault, rng: random.Random) -> None:
    """Isolate the leader in one or both directions."""
    leader = world.cluster.leader()
    if leader is not None:
        pairs = around(leader, members(world), rng.choice(("both", "in", "out")))
        await cut(world, pairs, fault.amount * PARTITION_SECONDS_MAX)


async def one_way_cut(world: World, fault: Fault, rng: random.Random) -> None:
    """Cut some links in one direction only."""
    pairs = [pair for pair in _pairs(world) if rng.random() < 0.3]
    await cut(world, pairs, fault.amount * PARTITION_SECONDS_MAX)


async def slow_links(world: World, fault: Fault, rng: random.Random) -> None:
    """Add latency in some directions."""
    wire = world.cluster.wire
    pairs = [pair for pair in _pairs(world) if rng.random() < 0.5]
    for one, other in pairs:
        wire.slow(one, other, rng.random() * SLOW_SECONDS_MAX)
    await asyncio.sleep(fault.amount * PARTITION_SECONDS_MAX)
    for one, other in pairs:
        wire.slow(one, other, 0.0)


async def unreliable_links(world: World, fault: Fault, rng: random.Random) -> None:
    """Drop, duplicate, delay and reorder individual frames on all links.

    A live TCP connection never does this, but Raft must tolerate it, and broken links have similar
    effects.
    """
    wire = world.cluster.wire
    lost, repeated, overtaken = (rng.random() * SHARE_MAX for _ in range(3))
    faults = FrameFaults(rng, lost, repeated, overtaken, rng.random() * LATE_SECONDS_MAX)
    wire.frame_faults.update(dict.fromkeys(_pairs(world), faults))
    await asyncio.sleep(fault.amount * PARTITION_SECONDS_MAX)
    for pair in [pair for pair, current in wire.frame_faults.items() if current is faults]:
        del wire.frame_faults[pair]


async def links_reset(world: World, fault: Fault, rng: random.Random) -> None:
    """Reset connections repeatedly, dropping the data in flight."""
    for _ in range(1 + int(fault.amount * 5)):
        for one, other in _pairs(world):
            if one < other and rng.random() < 0.5:
                world.cluster.wire.reset(one, other)
        await asyncio.sleep(rng.random())


async def transfer_broken(world: World, fault: Fault, rng: random.Random) -> None:
    """Interrupt the current or next snapshot transfer, or flip a bit in it."""
    wire = world.cluster.wire
    if rng.random() < 0.5:
        wire.chunks_to_corrupt += 1
    else:
        amount = int(fault.amount * TRANSFER_BYTES_MAX)
        wire.break_transfer_after_bytes = wire.transferred_bytes + amount
