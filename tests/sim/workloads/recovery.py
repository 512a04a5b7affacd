"""Incidents from which a cluster must recover without an operator.

Each drill causes its own incident and knows how soon it must end. Other faults could delay that,
so ``drills`` runs in a profile without any.
"""

import asyncio
from typing import TYPE_CHECKING

import kvstore.types as t
from kvstore.client import prefix_end
from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.maintenance.early_compaction import KEEP_SECONDS
from kvstore.member.rpc.context import CallContext
from tests.checking.history import Outcome
from tests.checking.violation import ViolationError
from tests.sim.faults.common import fill_until_noticed, wait

if TYPE_CHECKING:
    from tests.sim.client import Client
    from tests.sim.world import World
    from tests.support.host import Host

RECOVERY_SECONDS = 20.0
RETRY_SECONDS = 0.25
SLACK_SECONDS = 0.6
"""Covers the ticks that notice a pause and an expiry, and the commit."""
TTL_SECONDS = 5
BURST_WRITERS = 32
BURST_BYTES = 8000
BURST_REJECTIONS = 4
"""A writer gives up after this many failures in a row."""
ROOM_BYTES = (400_000, 1_000_000)
HISTORY_BYTES = 4000
OLD_SECONDS = 1.2 * KEEP_SECONDS
"""Members sample the age of revisions, and so keep up to a fifth more."""


async def drills(world: World, client: Client) -> None:
    """Run the drills in a random order, one at a time."""
    world.history.calm_until = world.now
    kinds = [_full_leader, _burst, _short_pauses, _long_pause, _handover]
    for drill in client.rng.sample(kinds, len(kinds)):
        if not await client.turn(0.0, 1.0):
            return
        await _expect_write(world, client, "before a drill")
        await wait(world, lambda: _is_healthy(world), RECOVERY_SECONDS)
        leader = await world.cluster.wait_leader()
        world.note("drill", leader.number, drill.__name__)
        await drill(world, client, leader)


def _is_healthy(world: World) -> bool:
    hosts = world.cluster.hosts
    is_level = len({host.machine.applied_index for host in hosts}) == 1
    return is_level and not any(host.node.wal.disk_full or host.machine.alarms for host in hosts)


async def _expect(
    world: World, client: Client, request: t.Record, what: str, seconds: float = RECOVERY_SECONDS
) -> int:
    """Repeat a request until it succeeds, and return its revision."""
    give_up = world.now + seconds
    while (operation := await client.call(request)).outcome is not Outcome.OK:
        if world.now > give_up:
            world.report(ViolationError("liveness", f"{what}: {operation.error}"))
            return 0
        await asyncio.sleep(RETRY_SECONDS)
    return int(operation.response.header.revision)


async def _expect_write(
    world: World, client: Client, when: str, seconds: float = RECOVERY_SECONDS
) -> None:
    request = t.PutRequest(b"drill/" + client.value())
    await _expect(world, client, request, f"no write succeeds {when}", seconds)


# --- disks ----------------------------------------------------------------------------------------


async def _full_leader(world: World, client: Client, leader: Host) -> None:
    """Fill the leader's disk while the voters that the others need for a majority fall behind."""
    followers = [host for host in world.cluster.hosts if host is not leader]
    absent = followers[: len(followers) // 2]
    if not absent:
        return
    for host in absent:
        world.crash(host)
    await asyncio.sleep(3.0)
    for _ in range(2 * leader.config.snapshot_count):
        await client.call(t.PutRequest(b"drill/" + client.value()), host=leader)
    await fill_until_noticed(leader, 0)
    await asyncio.sleep(client.rng.uniform(0.0, 2.0))
    for host in absent:
        await world.machines.start(host)
    await _expect_write(world, client, "while only the leader's disk is full")
    leader.disk.capacity_bytes = None


async def _burst(world: World, client: Client, _leader: Host) -> None:
    """Fill every volume with concurrent writes, and free them with a delete and a compaction."""
    prefix, room_bytes = b"burst/", client.rng.randint(*ROOM_BYTES)
    for host in world.cluster.hosts:
        host.disk.capacity_bytes = host.disk.used_bytes() + room_bytes
    as_txn = client.rng.random() < 0.5

    async def write(writer: Client) -> None:
        failures = 0
        while failures < BURST_REJECTIONS:
            put = t.PutRequest(prefix + writer.value(), bytes(BURST_BYTES))
            request = t.TxnRequest(success=[t.RequestOp(request_put=put)]) if as_txn else put
            failures = 0 if await writer.ask(request) else failures + 1
            await asyncio.sleep(0.01 * failures**2)

    await asyncio.gather(*(write(client.another()) for _ in range(BURST_WRITERS)))
    delete = t.DeleteRangeRequest(prefix, prefix_end(prefix))
    revision = await _expect(world, client, delete, "the delete that frees the volumes fails")
    await _expect(world, client, t.CompactionRequest(revision), "the compaction fails")
    await _expect_write(world, client, "after a delete and a compaction")
    for host in world.cluster.hosts:
        host.disk.capacity_bytes = None


# --- pauses ---------------------------------------------------------------------------------------


async def _pause_all(world: World, seconds: float) -> None:
    """Pause every member, so that none of them starts an election."""
    for host in world.cluster.hosts:
        host.pause(seconds)
    await asyncio.sleep(seconds)


async def _short_pauses(world: World, client: Client, leader: Host) -> None:
    """Pause more often than a dead holder's lease lasts."""
    lease = t.LeaseId(await client.grant(TTL_SECONDS, TTL_SECONDS))
    term = leader.node.view.raft.term
    running_seconds = 0.0
    # The lease has its TTL, and as much again with an election timeout as grace.
    while running_seconds < 2 * TTL_SECONDS + 1 + SLACK_SECONDS:
        await _pause_all(world, client.rng.uniform(1.1, 1.6))
        await asyncio.sleep(seconds := client.rng.uniform(1.0, 3.0))
        # The gap between two ticks includes up to one tick of running time.
        running_seconds += seconds - 0.1
        if not leader.machine.lessor.exists(lease) or leader.node.view.raft.term != term:
            return
    world.report(ViolationError("lease", f"repeated pauses keep lease {lease} alive"))


async def _long_pause(world: World, client: Client, leader: Host) -> None:
    """Pause for longer than a lease lasts, and renew it as late as a reconnecting holder would."""
    lease = await client.grant(TTL_SECONDS, TTL_SECONDS)
    await asyncio.sleep(client.rng.uniform(1.0, TTL_SECONDS - SLACK_SECONDS))
    await _pause_all(world, client.rng.uniform(TTL_SECONDS + 1, 2 * TTL_SECONDS))
    await asyncio.sleep(TTL_SECONDS - SLACK_SECONDS)
    renewed = await client.ask(t.LeaseKeepAliveRequest(lease), host=leader)
    if lease and renewed is not None and renewed.TTL <= 0:
        world.report(ViolationError("lease", f"lease {lease} could not be renewed after a pause"))


# --- handovers ------------------------------------------------------------------------------------


async def _handover(world: World, client: Client, leader: Host) -> None:
    """Move leadership, while every member gets calls that require a leader, as long polls do."""
    target = client.rng.choice(world.cluster.hosts)
    moving = asyncio.create_task(client.call(t.MoveLeaderRequest(target.member_id), host=leader))
    reads: list[asyncio.Future[object]] = []
    while not moving.done():
        request, caller = t.RangeRequest(b"drill/"), CallContext(has_leader=True)
        reads += [host.send("range", request, caller) for host in world.cluster.hosts]
        await asyncio.sleep(0.001)
    results = await asyncio.gather(*reads, return_exceptions=True)
    if any(isinstance(each, KvError) and ErrorKind.NO_LEADER.matches(each) for each in results):
        world.report(ViolationError("handover", "a member rejected a call for lack of a leader"))
    if target.leads and (error := moving.result().error):
        world.report(ViolationError("handover", f"a move succeeded, but reported: {error}"))


# --- the quota ------------------------------------------------------------------------------------


async def history(world: World, client: Client) -> None:
    """Fill the quota with the history of one key, which no client compacts."""
    while client.error != ErrorKind.NO_SPACE.error():
        if not await client.turn(0.0, 0.2):
            return
        await client.call(t.PutRequest(b"history", client.value().ljust(HISTORY_BYTES)))
    # A write can still be too small to be rejected, until the alarm has committed.
    await asyncio.sleep(RECOVERY_SECONDS)
    await _expect_write(world, client, "once the history is old", OLD_SECONDS + RECOVERY_SECONDS)
