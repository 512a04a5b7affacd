"""Disk faults: power loss at a chosen step, full disks, I/O errors, stalls and corruption."""

import asyncio
import errno
import functools
import random
from collections.abc import Callable
from typing import TYPE_CHECKING

from tests.sim.faults.common import FaultKind, Steps, cut_again, fill_until_noticed, immediate
from tests.support.host import DISK_SECONDS
from wal.interfaces import SECTOR_BYTES

if TYPE_CHECKING:
    from tests.sim.schedule import Fault
    from tests.sim.world import World
    from tests.support.host import Host

STEPS_MAX = 40
WAIT_SECONDS_MAX = 3.0
STALL_SECONDS_MAX = 5.0
FULL_SECONDS_MAX = 6.0
ROOM_BYTES_MAX = 150_000
LANES = ("wal", "wal", "wal-prepare", "snapshots")
RUN_ON_SECONDS_MAX = 3.0
MISDIRECTED_SECTORS_MAX = 4
LATEST_BYTES = 1024
SLOW_SECONDS = (1.0, 6.0)
SLOW_SECONDS_MAX = 1.5


async def power_cut_at_a_disk_step(world: World, fault: Fault, rng: random.Random) -> None:
    """Cut the power at the nth disk step from now.

    It is usually one of the next few steps, so that it interrupts an operation in progress.
    """
    host = world.victim(fault)
    process = host.process
    if host.disk.steps_left is None:
        host.disk.steps_left = int(fault.amount**2 * STEPS_MAX)
    await asyncio.sleep(rng.random() * WAIT_SECONDS_MAX)
    if host.up and host.process is process:
        # The disk did not reach that step.
        host.disk.steps_left = None


async def disk_fails(world: World, fault: Fault, rng: random.Random) -> None:
    """Fail the next write or sync. The member must exit, and is then restarted."""
    host = world.victim(fault)
    kind = rng.choice(("sync", "write"))
    async with world.machines.allow_exit(host):
        host.disk.failures[kind] = OSError(errno.EIO, f"injected {kind} failure")
        await asyncio.sleep(fault.amount * WAIT_SECONDS_MAX)
        host.disk.failures.pop(kind, None)


async def disk_full(world: World, fault: Fault, rng: random.Random) -> None:
    """Fill a disk completely or nearly, and grow the log until its member notices."""
    host = world.victim(fault)
    async with world.machines.allow_exit(host):
        await fill_until_noticed(host, int(fault.amount * ROOM_BYTES_MAX))
        await asyncio.sleep(rng.random() * FULL_SECONDS_MAX)
        host.disk.capacity_bytes = None


async def disk_stalls(world: World, fault: Fault, rng: random.Random) -> None:
    """Stall one of a disk's I/O threads."""
    host = world.victim(fault)
    lane = rng.choice(LANES)
    process = host.process
    stalled = world.machines.stalled
    if process in stalled or all(other.name != lane for other in host.disk.lanes):
        return
    stalled.add(process)
    resume = host.disk.hang(lane)
    await asyncio.sleep(fault.amount * STALL_SECONDS_MAX)
    stalled.remove(process)
    if host.process is process and host.up:
        resume()


async def slow_disks(world: World, fault: Fault, rng: random.Random) -> None:
    """Slow down some disks, which reorders acknowledgments and keeps more writes in flight."""
    seconds = SLOW_SECONDS_MAX * fault.amount**2
    hosts = [host for host in world.cluster.up if rng.random() < 0.6]
    for host in hosts:
        host.disk_seconds = (0.0, seconds)
    await asyncio.sleep(rng.uniform(*SLOW_SECONDS))
    for host in hosts:
        host.disk_seconds = DISK_SECONDS


# --- damage ---------------------------------------------------------------------------------------


@immediate
def machine_lost(world: World, fault: Fault, rng: random.Random) -> Steps:
    """Lose a machine. A new one replaces it, or it returns with an empty disk.

    The latter happens in runs with automatic replacement.
    """
    host = world.victim(fault)
    machines = world.machines
    if not machines.may_damage(host):
        return
    world.crash(host)
    machines.damage(host, "lost its whole disk")
    if not machines.replace_themselves:
        machines.replace_soon(host)
        return
    machines.lose_disk(host)
    yield asyncio.sleep(fault.amount * RUN_ON_SECONDS_MAX)
    yield machines.start(host, power_cut_after_steps=cut_again(rng))


def _corruption_fault(damage: Callable[[Host, random.Random], str]) -> FaultKind:
    """Make a fault that corrupts a disk, if the cluster can tolerate it, and restarts the machine.
    The decorated function does the damage and describes it.
    """

    @immediate
    @functools.wraps(damage)
    def strike(world: World, fault: Fault, rng: random.Random) -> Steps:
        host = world.victim(fault)
        machines = world.machines
        if not machines.may_damage(host) or not host.disk.written():
            return
        machines.damage(host, damage(host, rng))
        process = host.process
        yield asyncio.sleep(fault.amount * RUN_ON_SECONDS_MAX if rng.random() < 0.5 else 0.0)
        if host.up and host.process is process:
            world.crash(host)
        cut = cut_again(rng) if machines.replace_themselves else None
        yield machines.start(host, power_cut_after_steps=cut)

    return strike


@_corruption_fault
def bit_flipped(host: Host, rng: random.Random) -> str:
    """Flip a bit in synced data.

    The bit is anywhere, or in the last log batches, where corruption most resembles a torn write.
    """
    path, offset, _ = _random_location(host, rng)
    if rng.random() < 0.5:
        path, length = max(file for file in host.disk.written() if file[0].endswith(".wal"))
        offset = max(0, length - 1 - rng.randrange(LATEST_BYTES))
    host.disk.flip(path, offset, 1 << rng.randrange(8))
    return f"a bit of byte {offset} of {path} flipped"


@_corruption_fault
def write_misdirected(host: Host, rng: random.Random) -> str:
    """Overwrite some sectors with data that belongs elsewhere."""
    source, start, _ = _random_location(host, rng)
    target, offset, length = _random_location(host, rng)
    start -= start % SECTOR_BYTES
    offset -= offset % SECTOR_BYTES
    size = SECTOR_BYTES * (1 + rng.randrange(MISDIRECTED_SECTORS_MAX))
    chunk = host.disk.content(source)[start : start + size][: max(0, length - offset)]
    host.disk.overwrite(target, offset, chunk)
    return f"{len(chunk)} bytes of {source} at {start} written over {target} at {offset}"


@_corruption_fault
def write_lost(host: Host, rng: random.Random) -> str:
    """Lose some synced sectors, so that they read as zeros.

    The last log segment is excluded. Losing the last batch is indistinguishable from a power cut
    before it was written, so the member cannot know that it acknowledged more. Every consensus
    system has to assume that a synced write survives a power cut.
    """
    files = host.disk.written()
    last = max(path for path, _ in files if path.endswith(".wal"))
    files = [file for file in files if file[0] != last]
    if not files:
        return "nothing to lose"
    path, length = rng.choice(files)
    offset = rng.randrange(length)
    offset -= offset % SECTOR_BYTES
    size = min(SECTOR_BYTES * (1 + rng.randrange(MISDIRECTED_SECTORS_MAX)), length - offset)
    host.disk.overwrite(path, offset, bytes(size))
    return f"{size} bytes of {path} at {offset} zeroed"


def _random_location(host: Host, rng: random.Random) -> tuple[str, int, int]:
    """Return a random written location: the file, an offset and the file's written length."""
    path, length = rng.choice(host.disk.written())
    return path, rng.randrange(length), length
