"""The fault table. Each fault disrupts some members for a while and then restores them.

A fault is skipped if another fault holds its victims. It returns whether it took effect, based on
external evidence such as an exit signal, bytes held by the relay or a wrong date. Faults without
effect are reported separately.
"""

import random
from collections.abc import Callable
from typing import Final, NamedTuple

from tests.chaos import sandbox
from tests.chaos.faults import damage, machines, network, operators, recovery
from tests.chaos.members import ChaosMember, World

__all__ = ["FAULTS", "Fault"]


def _leader(world: World, rng: random.Random) -> list[ChaosMember]:
    return [world.leader()]


def _followers(world: World, rng: random.Random) -> list[ChaosMember]:
    leader = world.leader()
    return [member for member in world.members if member is not leader]


def _follower(world: World, rng: random.Random) -> list[ChaosMember]:
    return [rng.choice(_followers(world, rng))]


def _any(world: World, rng: random.Random) -> list[ChaosMember]:
    return [rng.choice(world.members)]


def _on_small_disk(world: World, rng: random.Random) -> list[ChaosMember]:
    return [rng.choice([member for member in world.members if member.place.small_disk])]


def _two(world: World, rng: random.Random) -> list[ChaosMember]:
    return rng.sample(world.members, 2)


def _minority(world: World, rng: random.Random) -> list[ChaosMember]:
    return rng.sample(world.members, rng.randint(1, (world.size - 1) // 2))


def _all(world: World, rng: random.Random) -> list[ChaosMember]:
    return rng.sample(world.members, world.size)


def _any_or_all(world: World, rng: random.Random) -> list[ChaosMember]:
    return rng.choice((_any, _all))(world, rng)


class Fault(NamedTuple):
    """A fault and the way its victims are chosen.

    Attributes:
        name: The name used in reports.
        happen: Injects and heals the fault, and returns whether it took effect.
        victims: Chooses the affected members.
        alone: Whether the fault needs a healthy cluster and must not overlap with another.
        is_possible: Whether this machine supports the fault.
    """

    name: str
    happen: Callable[..., bool]
    victims: Callable[[World, random.Random], list[ChaosMember]] = lambda world, rng: []
    alone: bool = False
    is_possible: Callable[[], bool] = lambda: True

    def run(self, world: World, rng: random.Random) -> bool:
        """Inject the fault, unless another fault holds its victims."""
        victims = self.victims(world, rng)
        ours = [victim for victim in victims if victim.claim.acquire(blocking=False)]
        try:
            return ours == victims and self.happen(world, rng, *victims)
        finally:
            for victim in ours:
                victim.claim.release()


FAULTS: Final = (
    Fault("kill leader", machines.kill, _leader),
    Fault("kill follower", machines.kill, _follower),
    Fault("kill all", machines.kill, _all, alone=True),
    Fault("pause leader", machines.pause, _leader),
    Fault("pause follower", machines.pause, _follower),
    Fault("stall the quorum", machines.stall_quorum, _followers, alone=True),
    Fault("terminate", machines.terminate, _any),
    Fault("restart each in turn", machines.terminate, _all, alone=True),
    Fault("change wall clock", machines.change_wall_clock, _any),
    Fault(
        "change monotonic clock",
        machines.change_monotonic_clock,
        _any,
        is_possible=sandbox.can_change_clocks,
    ),
    Fault("fill the disk", machines.fill_disk, _on_small_disk, is_possible=sandbox.is_inside),
    Fault("slow syncs of the leader", machines.slow_syncs, _leader),
    Fault("slow syncs of any", machines.slow_syncs, _any),
    Fault("cut off leader", network.cut_off, _leader),
    Fault("cut off follower", network.cut_off, _follower),
    Fault("split", network.split, _minority),
    Fault("cut off all members", network.cut_off_each, _all),
    Fault("deaf leader", network.deafen, _leader),
    Fault("mute leader", network.mute, _leader),
    Fault("one way between two", network.block_one_way, _two),
    Fault("lose packets", network.lose_packets, _any_or_all),
    Fault("slow down", network.slow_down, _any_or_all),
    Fault("break connections", network.break_connections),
    Fault("pull the cable", network.pull_cable, _any, is_possible=sandbox.is_inside),
    Fault("damage a file", damage.damage_any_file, _any, alone=True),
    Fault("damage the middle of the log", damage.damage_log, _any, alone=True),
    Fault("damage a file in use", damage.damage_file_in_use, _any, alone=True),
    Fault("lose a directory", damage.lose_directory, _any, alone=True),
    Fault("replace itself", damage.replace_itself, _any, alone=True),
    Fault("add and remove", operators.add_and_remove, alone=True),
    Fault("move leader", operators.move_leader),
    Fault("save snapshots", operators.save_snapshots),
    Fault("compact", operators.compact),
    Fault("defragment", operators.defragment),
    *(
        Fault(f"recover from {name}", happen, _on_small_disk, True, sandbox.is_inside)
        for name, happen in (("a full leader", recovery.fill_leader), ("a burst", recovery.burst))
    ),
    Fault("recover from a full quota", recovery.fill_quota, _all, alone=True),
    Fault("recover from an agent's outage", recovery.lose_quorum_under_agent, _all, alone=True),
    Fault("recover from repeated pauses", recovery.pause_repeatedly, _all, alone=True),
    Fault("recover from a handover", recovery.hand_over, alone=True),
)
