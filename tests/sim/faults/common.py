"""Helpers shared by the faults."""

import asyncio
import functools
import random
from collections.abc import Awaitable, Callable, Coroutine, Generator
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from kvstore.types import DeleteRangeRequest

if TYPE_CHECKING:
    from tests.sim.schedule import Fault
    from tests.sim.world import World
    from tests.support.host import Host

Steps = Generator[Awaitable[Any], Any]
Rest = Coroutine[Any, Any, None]
"""The remainder of a fault whose first step has already run."""
FaultKind = Callable[["World", "Fault", random.Random], Rest]
Pair = tuple[int, int]
"""A direction between two members, as a pair of IDs."""

LEADER_SECONDS_MAX = 4.0
LOOK_SECONDS = 0.005
GONE_SECONDS_MAX = 3.0
RECOVERY_STEPS_MAX = 16
"""The approximate number of disk steps in a recovery."""
PADDING = DeleteRangeRequest(b"padding" + bytes(8000))
PADDINGS_MAX = 40
PADDING_SECONDS = 0.02


def immediate[**P](work: Callable[P, Steps]) -> Callable[P, Rest]:
    """Run a generator's first step synchronously, in the middle of a member's current step.

    The generator yields awaitables and receives their results. It resumes when the returned
    coroutine is awaited.
    """

    @functools.wraps(work)
    def begin(*args: P.args, **kwargs: P.kwargs) -> Rest:
        steps = work(*args, **kwargs)
        step = next(steps, None)

        async def rest() -> None:
            nonlocal step
            with suppress(StopIteration):
                while step is not None:
                    step = steps.send(await step)

        return rest()

    return begin


def cut_again(rng: random.Random) -> int | None:
    """Draw the recovery step at which the power fails again, or None."""
    return rng.randrange(RECOVERY_STEPS_MAX) if rng.random() < 0.25 else None


async def wait[T](world: World, poll: Callable[[], T], seconds: float) -> T:
    """Poll until the result is truthy or the timeout expires, and return the last result."""
    deadline = world.now + seconds
    while world.now < deadline and not poll():  # noqa: ASYNC110 - there is no event to wait for
        await asyncio.sleep(LOOK_SECONDS)
    return poll()


async def wait_leader(world: World) -> Host | None:
    """Return a leader that can reach another member, or None on timeout."""
    return await wait(world, lambda: _reaching_leader(world), LEADER_SECONDS_MAX)


def _reaching_leader(world: World) -> Host | None:
    leader, wire = world.cluster.leader(), world.cluster.wire
    if leader is None or leader.process is None or leader.process.paused:
        return None
    others = [host.known_id for host in world.cluster.up if host is not leader]
    reaches = not others or any(wire.is_open(leader.known_id, other) for other in others)
    return leader if reaches else None


async def fill_until_noticed(host: Host, room_bytes: int) -> None:
    """Leave a disk this much free space, and grow the log until its member notices."""
    host.disk.capacity_bytes = host.disk.used_bytes() + room_bytes
    for _ in range(PADDINGS_MAX):
        if not host.up or host.node.wal.disk_full:
            break
        # Deleting a missing key takes room in the log and changes nothing.
        host.send("delete_range", PADDING).add_done_callback(asyncio.Future.exception)
        await asyncio.sleep(PADDING_SECONDS)


# --- links ----------------------------------------------------------------------------------------


def members(world: World) -> list[int]:
    """Return the IDs of all members, up or down."""
    return [host.known_id for host in world.cluster.hosts if host.known_id]


def around(host: Host, others: list[int], way: str = "both") -> list[Pair]:
    """Return the directions between a member and others: "out", "in" or "both"."""
    own = host.known_id
    pairs = [(own, other) for other in others if way != "in" and other != own]
    return pairs + [(other, own) for other in others if way != "out" and other != own]


@immediate
def cut(world: World, pairs: list[Pair], seconds: float = 0.0) -> Steps:
    """Cut the directions now, and restore them ``seconds`` after the result is awaited."""
    for pair in pairs:
        world.cluster.wire.cut(*pair)
    yield asyncio.sleep(seconds)
    for pair in pairs:
        world.cluster.wire.restore(*pair)


# --- leaders --------------------------------------------------------------------------------------


def disable_leader(world: World, leader: Host, rng: random.Random) -> asyncio.Task[None]:
    """Immediately isolate, crash or pause a leader; the returned task restores it."""
    (action,) = rng.choices(("cut off", "cut off but for one", "crash", "pause"), (3, 4, 2, 1))
    seconds = rng.random() * GONE_SECONDS_MAX
    if action == "crash":
        back = _crash(world, leader, seconds, kill=rng.random() >= 0.5)
    elif action == "pause":
        back = pause_process(world, leader, seconds)
    else:
        others = [member for member in members(world) if member != leader.known_id]
        rng.shuffle(others)
        way = rng.choice(("both", "both", "in", "out"))
        back = cut(world, around(leader, others[action != "cut off" :], way), seconds)
    return world.loop.create_task(back, context=world.loop.no_process)


@immediate
def _crash(world: World, host: Host, seconds: float, *, kill: bool) -> Steps:
    if kill:
        world.kill(host)
    else:
        world.crash(host)
    yield asyncio.sleep(seconds)
    yield world.machines.start(host)


@immediate
def pause_process(
    world: World, host: Host, seconds: float = 0.0, *, with_clock: bool = False
) -> Steps:
    """Pause a process, optionally with its clock, until ``seconds`` after the result is awaited."""
    process = host.process
    assert process is not None, f"member {host.number} is down"
    world.note("pause", host.number, "suspended" if with_clock else "SIGSTOP")
    process.pause(with_clock=with_clock)
    yield asyncio.sleep(seconds)
    world.note("resume", host.number, "")
    process.resume()
