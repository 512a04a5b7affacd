"""A run's fault schedule: plain data drawn from the seed, to print, minimize and replay."""

import random
from typing import TYPE_CHECKING

import msgspec

if TYPE_CHECKING:
    from tests.sim.profile import Profile


class Fault(msgspec.Struct, frozen=True, omit_defaults=True):
    """One scheduled fault.

    Attributes:
        number: Its position in the original schedule. It seeds the fault's own randomness, so
            removing other faults does not affect it.
        at: Virtual seconds after the workload starts.
        kind: A key of ``FAULTS``.
        victim: The affected member, modulo the number of members at that time.
        amount: The intensity from 0 to 1, interpreted by each kind.
        on: A situation to wait for from ``at`` on. The fault then hits the member in that
            situation, in the same step. If empty, it fires at ``at``.
    """

    number: int
    at: float
    kind: str
    victim: int
    amount: float
    on: str = ""


def draw(seed: int, profile: Profile) -> list[Fault]:
    """Return the faults of a seed, in time order."""
    rng = random.Random(f"schedule {seed}")
    kinds, weights = list(profile.faults), list(profile.faults.values())
    situations, shares = list(profile.waiting_for), list(profile.waiting_for.values())
    faults: list[Fault] = []
    at = 0.0
    while kinds:
        at += rng.expovariate(1 / profile.fault_every_seconds)
        if at >= profile.seconds:
            break
        waits = bool(situations) and rng.random() < profile.waiting_share
        faults.append(
            Fault(
                number=len(faults),
                at=round(at, 6),
                kind=rng.choices(kinds, weights)[0],
                victim=rng.randrange(1 << 16),
                amount=round(rng.random(), 6),
                on=rng.choices(situations, shares)[0] if waits else "",
            )
        )
    return faults
