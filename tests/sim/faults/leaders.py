"""Leader faults that leave work half done for the next leader."""

import asyncio
import random
from typing import TYPE_CHECKING

import kvstore.types as t
from raft.types import NodeId
from tests.sim.client import Client
from tests.sim.faults.common import (
    Rest,
    Steps,
    around,
    cut,
    disable_leader,
    immediate,
    members,
    pause_process,
    wait,
    wait_leader,
)
from tests.sim.feed import Feed
from tests.support.host import DISK_SECONDS

if TYPE_CHECKING:
    from tests.sim.schedule import Fault
    from tests.sim.world import World
    from tests.support.host import Host

ROUNDS_MAX = 7
LEADS_SECONDS_MAX = 0.5
SLOW_SECONDS_MAX = 1.0
BURST_MAX = 10
BURST_SECONDS_MAX = 0.01
BEHIND_SECONDS = (2.0, 5.0)
SPREAD_SECONDS_MAX = 0.05


@immediate
def leaders_disabled(world: World, fault: Fault, rng: random.Random) -> Steps:
    """Disable each leader soon after its election, and restore it later.

    A partly isolated leader leaves entries on a minority, which the next leader may keep or
    truncate (Raft, figure 8). Some disks are slow, so that many writes are in flight at the change.
    If the fault waits for a leader's situation, that leader is disabled in the same step.
    """
    host = world.victim(fault)
    slowed = [other for other in world.cluster.up if rng.random() < 0.3]
    for other in slowed:
        other.disk_seconds = (0.0, rng.random() * SLOW_SECONDS_MAX)
    ends: list[asyncio.Task[None]] = []
    if host.leads and rng.random() < 0.5:
        ends.append(disable_leader(world, host, rng))
    for _ in range(1 + int(fault.amount * ROUNDS_MAX)):
        leader: Host | None = yield wait_leader(world)
        if leader is None:
            break
        yield asyncio.sleep(rng.random() ** 2 * LEADS_SECONDS_MAX)
        if leader.up:
            ends.extend(_burst(world, leader, rng))
            yield asyncio.sleep(rng.random() * BURST_SECONDS_MAX)
        if leader.up and leader.process is not None and not leader.process.paused:
            ends.append(disable_leader(world, leader, rng))
    for other in slowed:
        other.disk_seconds = DISK_SECONDS
    yield asyncio.gather(*ends)


async def follower_overtaken(world: World, fault: Fault, rng: random.Random) -> None:
    """Elect a new leader while the old leader's entries are in flight to one follower's
    slow disk.
    """
    leader = await wait_leader(world)
    others = [host for host in world.cluster.up if not host.leads]
    if leader is None or len(others) < 2:
        return
    behind = others[fault.victim % len(others)]
    ids = members(world)
    rest = [member for member in ids if member not in (leader.known_id, behind.known_id)]
    seconds = rng.uniform(*BEHIND_SECONDS)
    behind.disk_seconds = (seconds / 2, seconds)
    # The leader must crash before it has synced the entries itself.
    leader.disk_seconds = (SPREAD_SECONDS_MAX, 2 * SPREAD_SECONDS_MAX)
    # The follower's acknowledgment reaches the next leader.
    apart = cut(world, around(behind, rest), seconds / 3)
    alone = cut(world, around(leader, rest), SPREAD_SECONDS_MAX)
    bursts = _burst(world, leader, rng)
    await asyncio.sleep(rng.random() * SPREAD_SECONDS_MAX)
    leader.disk_seconds = DISK_SECONDS
    if leader.up:
        world.crash(leader)
    gone = cut(world, around(behind, ids), seconds / 3)
    await asyncio.gather(alone, world.machines.start(leader), gone, apart)
    await asyncio.gather(asyncio.sleep(2 * seconds / 3), *bursts)
    behind.disk_seconds = DISK_SECONDS


def _burst(world: World, leader: Host, rng: random.Random) -> list[asyncio.Task[None]]:
    """Start writes that will be in flight when the leader fails."""

    async def write() -> None:
        client = Client(world, rng)
        await client.call(t.PutRequest(b"storm/" + client.value()), host=leader)

    return [world.loop.create_task(write()) for _ in range(rng.randrange(BURST_MAX))]


# --- a follower that needs a snapshot -------------------------------------------------------------

WRITERS = 8
WRITES_EACH = 5
"""Sequential, because concurrent writes share one entry and the log is trimmed by entry count."""
WITHOUT_SECONDS_MAX = 6.0
WRITTEN_SECONDS_MAX = 1.5
INSTALLED_SECONDS_MAX = 3.0
SLOW_BEHIND_SECONDS_MAX = 0.3
READER_SECONDS_MAX = 0.5
RUN_ON_SECONDS_MAX = 0.5
DOWN_SECONDS_MAX = 1.0


async def follower_left_behind(world: World, fault: Fault, rng: random.Random) -> None:
    """Isolate a follower until it needs a snapshot, then reconnect it with a slow disk and a slow
    watcher. Usually cut its power soon after it installs the snapshot.
    """
    leader = await wait_leader(world)
    others = [host for host in world.cluster.up if host is not leader]
    if leader is None or len(others) < 2:
        return
    host = others[fault.victim % len(others)]
    feed = await _watch_slowly(world, host, rng)
    pairs = around(host, members(world))
    apart = cut(world, pairs)
    if rng.random() < 0.5:
        # Compact before the leader takes its snapshot, so that the snapshot includes the
        # compaction.
        await _compact_at_a_deletion(world, rng)
    await _outrun_follower(world, host, rng)
    host.disk_seconds = (0.0, rng.random() * SLOW_BEHIND_SECONDS_MAX)
    for pair in pairs:
        # Data buffered in the connections would let the follower catch up.
        world.cluster.wire.reset(*pair)
    await apart
    before = host.machine if host.up else None
    await wait(world, lambda: not host.up or host.machine is not before, INSTALLED_SECONDS_MAX)
    installed = host.up and host.machine is not before
    if feed is not None:
        if installed and not feed.lost:
            # A watch may start exactly at the compacted revision, and must receive all of it.
            compacted = max(1, host.machine.store.compacted_revision)
            feed.watch(world.new_client_number(), t.WatchCreateRequest(b"\0", b"\0", compacted))
        await asyncio.sleep(rng.random() * READER_SECONDS_MAX)
        feed.going.set()
    if installed and rng.random() < 0.5:
        await asyncio.sleep(rng.random() ** 2 * RUN_ON_SECONDS_MAX)
        if host.up:
            world.crash(host)
        await asyncio.sleep(fault.amount * DOWN_SECONDS_MAX)
    elif feed is not None:
        await asyncio.sleep(READER_SECONDS_MAX)
    if feed is not None:
        feed.close()
    host.disk_seconds = DISK_SECONDS
    await world.machines.start(host)


async def _compact_at_a_deletion(world: World, rng: random.Random) -> None:
    """Compact at a revision that deleted a key."""
    client, leader = Client(world, rng), world.cluster.leader()
    key = b"storm/" + client.value()
    await client.call(t.PutRequest(key), host=leader)
    deleted = await client.ask(t.DeleteRangeRequest(key), host=leader)
    if deleted is not None and deleted.deleted:
        await client.call(t.CompactionRequest(deleted.header.revision), host=leader)


async def _watch_slowly(world: World, host: Host, rng: random.Random) -> Feed | None:
    """Watch all keys without reading for a while. Return None if the member is down."""
    client = Client(world, rng)
    for _ in range(2):
        # An unauthenticated client logs in before its next call.
        await client.call(t.RangeRequest(b"any"))
    if not host.up:
        return None
    feed = Feed(client, host)
    feed.watch(client.number, t.WatchCreateRequest(b"\0", b"\0"))
    feed.going.clear()
    await client.call(t.PutRequest(b"storm/" + client.value()))
    return feed


async def _outrun_follower(world: World, host: Host, rng: random.Random) -> None:
    """Write until the leader has discarded the entries that the follower needs."""

    def leader_without() -> Host | None:
        # A leader retains the entries that a recently active follower needs.
        leader = world.cluster.leader()
        leadership = None if leader is None else leader.node.driver.raft._core.leadership
        progress = None if leadership is None else leadership.progress.get(NodeId(host.known_id))
        hears = progress is None or progress.active or progress.was_active
        return None if hears else leader

    give_up = world.now + WITHOUT_SECONDS_MAX
    for _ in range(12):
        await wait(world, lambda: not host.up or leader_without(), give_up - world.now)
        leader = leader_without()
        if leader is None or not host.up or world.now >= give_up:
            return
        if leader.node.driver.raft._core.log.base_index > host.node.driver.raft.last_index:
            return
        writes = [world.loop.create_task(_write(world, leader, rng)) for _ in range(WRITERS)]
        await asyncio.wait(writes, timeout=WRITTEN_SECONDS_MAX)


async def _write(world: World, leader: Host, rng: random.Random) -> None:
    client = Client(world, rng)
    for _ in range(WRITES_EACH):
        key = b"storm/" + client.value()
        await client.call(t.PutRequest(key), host=leader)
        if rng.random() < 0.2:
            await client.call(t.DeleteRangeRequest(key), host=leader)


# --- lease expiry during leader changes -----------------------------------------------------------

TTL_SECONDS = 2
PROPOSED_SECONDS_MAX = 4.0
"""By then an unrenewed lease's expiry has been proposed, or its leader is gone."""
SUCCESSOR_SECONDS_MAX = 4.0
ENDED_SECONDS_MAX = 6.0
ABOUT_TO_END_SECONDS = 0.5
WAKES_SECONDS_MAX = 0.05
DEAF_SECONDS = 0.3


async def expiry_delayed(world: World, _fault: Fault, rng: random.Random) -> None:
    """Isolate the leader as it proposes an expiry, until the next leader has renewed the lease."""
    leader, key, lease = await _grant(world, rng)
    if leader is None or not lease:
        return
    apart: list[Rest] = []

    def strike(member: int) -> bool:
        if member == leader.number and leader.leads and _remaining_seconds(leader, lease) == 0:
            apart.append(cut(world, around(leader, members(world))))
        return bool(apart)

    with world.at_situation("lease expiry proposed", strike):
        await wait(world, lambda: apart or not leader.leads, PROPOSED_SECONDS_MAX)
    for restored in apart:
        successor = await wait(world, lambda: _successor(world, leader), SUCCESSOR_SECONDS_MAX)
        holder = Client(world, rng)
        for _ in range(rng.randint(1, 3) if successor is not None else 0):
            await holder.call(t.LeaseKeepAliveRequest(lease), host=successor)
            await asyncio.sleep(rng.random() * 0.2)
        await restored
    # A client that trusts the renewal must find the key.
    await Client(world, rng).call(t.RangeRequest(key))


async def leader_wakes_late(world: World, _fault: Fault, rng: random.Random) -> None:
    """Pause the leader until a lease expires, or is about to, under its successor. Clients queue
    calls to the old leader in the meantime.
    """
    leader, key, lease = await _grant(world, rng)
    if leader is None or not lease or leader.process is None or leader.process.paused:
        return
    # A machine suspended with its clock does not even know that the lease has expired.
    wakes = pause_process(world, leader, with_clock=rng.random() < 0.7)
    # Nor does it learn of the new leader immediately.
    hears = cut(world, around(leader, members(world), "in") if rng.random() < 0.7 else [])
    left_seconds = rng.uniform(-ABOUT_TO_END_SECONDS, ABOUT_TO_END_SECONDS)

    def due_successor() -> Host | None:
        other = _successor(world, leader)
        return (
            other if other is not None and _remaining_seconds(other, lease) < left_seconds else None
        )

    fresh = key + b"/fresh"
    await wait(world, due_successor, ENDED_SECONDS_MAX)
    other = _successor(world, leader)
    if other is not None:
        await Client(world, rng).call(t.PutRequest(fresh, b"fresh"), host=other)
    requests = [t.RangeRequest(fresh), t.LeaseKeepAliveRequest(lease)]
    calls = [
        world.loop.create_task(Client(world, rng).call(request, host=leader))
        for request in requests
        for _ in range(3)
    ]
    await asyncio.sleep(rng.random() * WAKES_SECONDS_MAX)
    await wakes
    await asyncio.sleep(DEAF_SECONDS)
    await hears
    await asyncio.gather(*calls)


async def _grant(world: World, rng: random.Random) -> tuple[Host | None, bytes, int]:
    """Return a replaceable leader, and the key and ID (0 on failure) of a short lease."""
    leader = await wait_leader(world) if len(world.cluster.up) > 2 else None
    client = Client(world, rng)
    key = b"leases/overdue/" + client.value()
    lease = await client.grant(TTL_SECONDS, TTL_SECONDS)
    if lease:
        await client.call(t.PutRequest(key, b"held", lease))
    return leader, key, lease


def _remaining_seconds(host: Host, lease: int) -> float:
    """Return a lease's remaining time on a leader: 0 if expired, -1 if unknown."""
    return host.machine.lessor.remaining(t.LeaseId(lease), host.node.loop.time())


def _successor(world: World, leader: Host) -> Host | None:
    other = world.cluster.leader()
    return other if other is not leader else None
