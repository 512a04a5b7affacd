"""Process and clock faults: crashes, kills, restarts, pauses, drift and jumps."""

import asyncio
import random
from contextlib import suppress
from typing import TYPE_CHECKING

import msgspec

from kvstore.types import DowngradeAction, DowngradeRequest
from tests.sim.client import Client
from tests.sim.faults.common import Rest, Steps, cut_again, immediate, pause_process
from tests.support.virtual_loop import ProcessKilledError

if TYPE_CHECKING:
    from tests.sim.schedule import Fault
    from tests.sim.world import World
    from tests.support.host import Host

DOWN_SECONDS_MAX = 4.0
PAUSE_SECONDS_MAX = 6.0
BETWEEN_SECONDS_MAX = 2.0
DRAIN_SECONDS_MAX = 8.0
LOWER = "3.6.0"
DRIFT_MAX = 0.05
DRIFT_SECONDS_MAX = 8.0
WALL_JUMP_SECONDS_MAX = 100_000.0


@immediate
def crash(world: World, fault: Fault, rng: random.Random) -> Steps:
    """Cut one machine's power and restart it later, possibly cutting it again during recovery."""
    host = world.victim(fault)
    world.crash(host)
    yield _restart_later(world, host, fault, rng)


@immediate
def crash_all(world: World, fault: Fault, rng: random.Random) -> Steps:
    """Cut the power of all machines simultaneously and restart each independently."""
    hosts = world.cluster.up
    for host in hosts:
        world.crash(host)

    async def restart_all() -> None:
        # Start the tasks only when awaited: tasks created in a member's step die with that member.
        await asyncio.gather(*(_restart_later(world, host, fault, rng) for host in hosts))

    yield restart_all()


@immediate
def kill(world: World, fault: Fault, rng: random.Random) -> Steps:
    """SIGKILL one process. Its unsynced writes remain readable but are still not durable."""
    host = world.victim(fault)
    if host.disk.unsynced():
        world.situations.hit("killed with unsynced writes")
    world.kill(host)
    yield _restart_later(world, host, fault, rng)


@immediate
def kill_and_crash(world: World, fault: Fault, rng: random.Random) -> Steps:
    """SIGKILL one process, restart it immediately and cut the power soon after.

    The process recovers from data that its predecessor never synced.
    """
    host = world.victim(fault)
    world.kill(host)
    yield world.machines.start(host)
    yield asyncio.sleep(rng.random() * fault.amount)
    if host.up:
        world.crash(host)
    yield _restart_later(world, host, fault, rng)


async def _restart_later(world: World, host: Host, fault: Fault, rng: random.Random) -> None:
    await asyncio.sleep(fault.amount * DOWN_SECONDS_MAX)
    await world.machines.start(host, power_cut_after_steps=cut_again(rng))


async def restart(world: World, fault: Fault, _rng: random.Random) -> None:
    """SIGTERM one process and restart it immediately."""
    host = world.victim(fault)
    await world.stop(host)
    await world.machines.start(host)


async def slow_restart(world: World, fault: Fault, _rng: random.Random) -> None:
    """Restart one process that keeps serving for a while, as it does to send many clients away."""
    host = world.victim(fault)
    if not host.up:
        return
    process = host.running
    world.note("stop", host.number, "draining")
    with suppress(ProcessKilledError):
        await process.finish(host.node.coordination.transfer.hand_over())
    await asyncio.sleep(fault.amount * DRAIN_SECONDS_MAX)
    if host.process is process:
        await world.stop(host)
        await world.machines.start(host)


async def rolling_restart(world: World, fault: Fault, rng: random.Random) -> None:
    """Restart the members one at a time, with new settings."""
    for host in list(world.cluster.hosts):
        if not host.up:
            continue
        await world.stop(host)
        heartbeat = rng.choice((50, 100, 150))
        if host.process is None or not host.process.alive:
            host.config = msgspec.structs.replace(
                host.config,
                wal_segment_bytes=rng.choice((64, 128, 256)) * 1024,
                snapshot_count=rng.choice((50, 200, 1000)),
                snapshot_catchup_entries=rng.choice((10, 50, 200)),
                heartbeat_interval_ms=heartbeat,
                election_timeout_ms=10 * heartbeat,
            )
        await world.machines.start(host)
        await asyncio.sleep(fault.amount * BETWEEN_SECONDS_MAX)


async def downgrade(world: World, fault: Fault, rng: random.Random) -> None:
    """Enable a downgrade, restart the members one at a time, and cancel it.

    The members use the lower version in between, whichever leads. The calls may fail if another
    downgrade is in progress or there is no leader.
    """

    async def ask(action: DowngradeAction, version: str = "") -> None:
        request = DowngradeRequest(action, version)
        await Client(world, rng).call(request, host=world.victim(fault))

    await ask(DowngradeAction.VALIDATE, LOWER)
    await ask(DowngradeAction.ENABLE, LOWER)
    await rolling_restart(world, fault, rng)
    await ask(DowngradeAction.CANCEL)


@immediate
def pause(world: World, fault: Fault, _rng: random.Random, *, with_clock: bool = False) -> Steps:
    """SIGSTOP one process and SIGCONT it later."""
    host = world.victim(fault)
    if host.process is not None and not host.process.paused:
        yield pause_process(world, host, fault.amount * PAUSE_SECONDS_MAX, with_clock=with_clock)


def suspend(world: World, fault: Fault, rng: random.Random) -> Rest:
    """Suspend a virtual machine, including its clock, for a while."""
    return pause(world, fault, rng, with_clock=True)


async def clock_drift(world: World, fault: Fault, rng: random.Random) -> None:
    """Run each machine's monotonic clock at a different rate for a while."""
    hosts = list(world.cluster.hosts)
    for host in hosts:
        _set_rate(host, 1 + rng.uniform(-DRIFT_MAX, DRIFT_MAX))
    await asyncio.sleep(fault.amount * DRIFT_SECONDS_MAX)
    for host in hosts:
        _set_rate(host, 1.0)


def _set_rate(host: Host, rate: float) -> None:
    host.clock_rate = rate
    process = host.process
    if process is not None and process.alive and not process.suspended:
        process.set_clock_rate(rate)


async def wall_clock_jump(world: World, fault: Fault, rng: random.Random) -> None:
    """Move one machine's wall clock forward or backward, and correct it later."""
    host = world.victim(fault)
    world.times.wrong_clocks.add(host.number)
    host.wall_offset_seconds = rng.uniform(-WALL_JUMP_SECONDS_MAX, WALL_JUMP_SECONDS_MAX)
    await asyncio.sleep(fault.amount * DRIFT_SECONDS_MAX)
    host.wall_offset_seconds = 0.0


async def wall_clocks_jump_together(world: World, fault: Fault, rng: random.Random) -> None:
    """Move most or all wall clocks alike, as a wrong NTP server does, and correct them later."""
    hosts = list(world.cluster.hosts)
    hosts = rng.sample(hosts, rng.randint(len(hosts) // 2 + 1, len(hosts)))
    offset = rng.uniform(-WALL_JUMP_SECONDS_MAX, WALL_JUMP_SECONDS_MAX)
    for host in hosts:
        world.times.wrong_clocks.add(host.number)
        host.wall_offset_seconds = offset
    await asyncio.sleep(fault.amount * DRIFT_SECONDS_MAX)
    for host in hosts:
        host.wall_offset_seconds = 0.0
