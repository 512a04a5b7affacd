"""Network faults between members: partitions, one-way failures, loss and latency."""

import random
import socket
from collections.abc import Sequence
from typing import Final

from tests.chaos import sandbox
from tests.chaos.members import ChaosMember, World, hold
from tests.chaos.relay import HEALTHY, Direction, NetworkConditions, Relay, between

BLOCKED: Final = NetworkConditions(blocked=True)
BAD_SECONDS: Final = (1.0, 8.0)
NO_QUORUM_SECONDS: Final = (2.0, 12.0)
RESEND_SECONDS: Final = (0.2, 0.6)
"""The delay of a lost packet: TCP retransmits after at least 200 ms (Linux, RFC 6298)."""
DELAYS_SECONDS: Final = ((0.01, 0.01), (0.01, 0.06), (0.05, 0.1), (0.2, 0.25))
BREAKS: Final = (3, 15)
DIAL_SECONDS: Final = 0.5


def _degrade(
    world: World,
    rng: random.Random,
    paths: Sequence[Direction],
    conditions: NetworkConditions = BLOCKED,
    seconds: tuple[float, float] = BAD_SECONDS,
) -> bool:
    """Degrade some directions for a while.

    On recovery, data that was in flight is either delivered late or dropped.
    """
    world.learn_names()
    order = world.wires.order
    order(Relay.set, [*paths], conditions)
    try:
        hold(rng, *seconds)
        felt = order(Relay.felt, [*paths])
        if conditions.blocked and rng.random() < 0.5:
            order(Relay.cut, [*paths])
        return felt > 0
    finally:
        order(Relay.set, [*paths], HEALTHY)


def _around(world: World, victims: Sequence[ChaosMember]) -> list[Direction]:
    """Return all directions to and from the victims."""
    names = [victim.name for victim in victims]
    return sorted({*between(world.names, names), *between(names, world.names)})


def cut_off(world: World, rng: random.Random, victim: ChaosMember) -> bool:
    """Cut a member off from its peers while clients can still reach it."""
    return _degrade(world, rng, _around(world, [victim]))


def cut_off_each(world: World, rng: random.Random, *victims: ChaosMember) -> bool:
    """Break quorum for longer than the write timeout; in-flight writes may still commit."""
    return _degrade(world, rng, _around(world, victims), seconds=NO_QUORUM_SECONDS)


def split(world: World, rng: random.Random, *minority: ChaosMember) -> bool:
    """Partition the cluster into a minority and a majority."""
    names = [member.name for member in minority]
    rest = [name for name in world.names if name not in names]
    return _degrade(world, rng, between(names, rest) + between(rest, names))


def deafen(world: World, rng: random.Random, victim: ChaosMember) -> bool:
    """Block a leader's inbound traffic. It must step down so that another member can lead."""
    return _degrade(world, rng, between(world.names, [victim.name]))


def mute(world: World, rng: random.Random, victim: ChaosMember) -> bool:
    """Block a member's outbound traffic."""
    return _degrade(world, rng, between([victim.name], world.names))


def block_one_way(world: World, rng: random.Random, one: ChaosMember, other: ChaosMember) -> bool:
    """Block one direction between two members."""
    return _degrade(world, rng, [(one.name, other.name)])


def lose_packets(world: World, rng: random.Random, *victims: ChaosMember) -> bool:
    """Simulate retransmissions and the resulting head-of-line blocking."""
    conditions = NetworkConditions(delay_seconds=RESEND_SECONDS, late=rng.choice((0.02, 0.1, 0.3)))
    return _degrade(world, rng, _around(world, victims), conditions)


def slow_down(world: World, rng: random.Random, *victims: ChaosMember) -> bool:
    """Add latency or limit bandwidth."""
    delay_seconds = rng.choice(DELAYS_SECONDS)
    conditions = NetworkConditions(
        delay_seconds=delay_seconds, bytes_per_second=rng.choice((0.0, 1e5, 1e6))
    )
    return _degrade(world, rng, _around(world, victims), conditions)


def break_connections(world: World, rng: random.Random) -> bool:
    """Repeatedly reset every peer connection."""
    broken = 0
    for _ in range(rng.randint(*BREAKS)):
        broken += world.wires.order(Relay.cut, between(world.names, world.names))
        hold(rng, 0.0, 0.6)
    return broken > 0


def pull_cable(world: World, rng: random.Random, victim: ChaosMember) -> bool:
    """Take a member's link down, so that peer and client connections hang without closing."""
    sandbox.set_link(victim.name, up=False)
    try:
        hold(rng, *BAD_SECONDS)
        address = victim.place.host, victim.place.client_port
        with socket.create_connection(address, DIAL_SECONDS):
            return False
    except OSError:
        return True
    finally:
        sandbox.set_link(victim.name, up=True)
