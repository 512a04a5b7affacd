"""Plants each bug and runs seeds until its intended checker finds it."""

import logging
from collections.abc import Iterable

import msgspec

from tests.sim.mutants import (
    changes,
    fairness,
    policies,
    priorities,
    raft,
    recovery,
    replicas,
    rollouts,
    server,
    service,
    state,
    teams,
    wal,
)
from tests.sim.mutants.planting import Mutant
from tests.sim.profile import PROFILES
from tests.sim.run import run

ROOMS = (
    *(raft, wal, server, state, service, policies, rollouts, replicas, fairness, priorities),
    *(recovery, teams, changes),
)
MUTANTS = {
    mutant.name: mutant
    for room in ROOMS
    for mutant in vars(room).values()
    if isinstance(mutant, Mutant)
}
"""All mutants, by name."""
EVIDENCE_LETTERS_MAX = 300


class Hunt(msgspec.Struct):
    """The result of searching for one bug.

    Attributes:
        name: The bug's name.
        checker: The intended checker.
        seeds: The number of seeds run.
        finders: The checkers that found it, each with its first seed and message.
    """

    name: str
    checker: str
    seeds: int = 0
    finders: dict[str, str] = {}

    @property
    def found(self) -> bool:
        """Whether the intended checker found the bug."""
        return self.checker in self.finders

    def __str__(self) -> str:
        verdict = "found" if self.found else "NOT FOUND"
        head = f"{self.name:<50} {self.checker:<22} {verdict:<9} {self.seeds:>3} seeds"
        return "\n    ".join([head, *self.finders.values()])


def hunt(name: str, seeds: Iterable[int]) -> Hunt:
    """Run seeds in order until the intended checker finds a bug.

    If another checker fires first, that run ends and the next seed is tried.
    """
    # The members' error logs are noise here.
    logging.getLogger("kvstore").setLevel(logging.CRITICAL + 1)
    mutant = MUTANTS[name]
    result = Hunt(name, mutant.checker)
    with mutant.planted():
        for seed in seeds:
            violation = run(seed, PROFILES[mutant.profile]).violation
            result.seeds += 1
            if violation is not None and violation.checker not in result.finders:
                result.finders[violation.checker] = f"{seed}: {violation}"[:EVIDENCE_LETTERS_MAX]
            if result.found:
                break
    return result
