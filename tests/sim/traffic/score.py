"""The rates that ``docs/concepts/guarantees.md`` states, measured over many seeds."""

import itertools
from collections import Counter

from kvstore import types as t
from tests.sim.traffic.plan import FIXES, HARMFUL
from tests.sim.traffic.world import Result, run

ALLOWED_SHARES = {"containment": 0.02, "progress": 0.01, "repair": 0.02, "outcome": 0.0}


def broken_promise(result: Result) -> str:
    """Return the checker that a run fails, or an empty string."""
    plan, ended = result.plan, result.ended
    is_committed = ended.state is t.RolloutState.COMMITTED
    if is_committed and result.first_requests < 20 and not result.warned_in_time:
        return "outcome"
    if plan.kind in HARMFUL:
        is_contained = not is_committed and ended.step == 1
        is_excused = not plan.has_enough_traffic and (ended.unjudged or not is_committed)
        return "" if is_contained or is_excused or plan.is_masked else "containment"
    if not is_committed:
        return "repair" if plan.kind in FIXES else "progress"
    is_plain = plan.kind == "background" and plan.has_enough_traffic and not plan.is_sticky
    return "outcome" if is_plain and ended.unjudged else ""


class Score:
    """Runs seeds of one kind. For a harmful one, only those with enough traffic are counted."""

    def __init__(self, kind: str, seeds: int, first: int = 1) -> None:
        self.seeds = seeds
        self.failures: dict[int, Result] = {}
        counted = 0
        for seed in itertools.count(first):
            result = run(kind, seed)
            if broken_promise(result):
                self.failures[seed] = result
            counted += kind not in HARMFUL or result.plan.has_enough_traffic
            if counted == seeds:
                break
        self.broken = Counter(map(broken_promise, self.failures.values()))

    @property
    def is_acceptable(self) -> bool:
        return all(
            self.broken[name] <= share * self.seeds for name, share in ALLOWED_SHARES.items()
        )
