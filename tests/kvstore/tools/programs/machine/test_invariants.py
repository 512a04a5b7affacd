"""Generated changes, rollbacks, crashes, kills and outages keep the invariants of ``world.py``."""

import math
from typing import Any

import pytest

from kvstore.tools.programs.machine import steps
from kvstore.tools.programs.machine.effects import Action, Effect, Observation, Rehearse, Reject
from kvstore.tools.programs.machine.state import State
from kvstore.tools.programs.machine.steps import Machine
from kvstore.tools.programs.supervisor import Supervisor
from tests.kvstore.tools.programs.machine.world import Violation, World
from tests.support.length import only_search


@pytest.mark.parametrize("seeds", [range(40), *only_search([range(40, 1000)])], ids=str)
def test_invariants_hold(seeds: range) -> None:
    for seed in seeds:
        try:
            World(seed).run()
        except Violation as violation:
            pytest.fail(f"seed {seed}: {violation}", pytrace=False)


def step_without(unwanted: object) -> Any:
    """Return a ``Machine.step`` that omits an effect, or all effects of a type."""
    original = Machine.step

    def step(self: Machine, seen: Observation) -> list[Effect]:
        return [each for each in original(self, seen) if unwanted not in (each, type(each))]

    return step


def change_immediately(self: Machine, seen: Observation) -> list[Effect]:
    return self._change(seen) if self.state.is_pending else []


def fail_and_withdraw(self: Machine, seen: Observation) -> list[Effect]:
    return (
        [self._not_started(), *self._failed(seen, seen.error)]
        if seen.error
        else self._deliver(seen)
    )


def require_readiness(self: Machine, seen: Observation) -> list[Effect]:
    self.state.is_hung = self.state.should_respond(seen.now) and not seen.is_passing
    return []


def only_once_ready(self: State, _: float) -> bool:
    return self.is_ready and self.is_between_attempts


def only_await_the_check(self: Machine, seen: Observation) -> list[Effect]:
    return [] if seen.is_checking else self._checked(seen)


BUGS = {
    "accepts before readiness": ("evidence", Machine, "_starting", Machine._came_up),
    "ignores the check": ("check", Machine, "_checked", Machine._deliver),
    "applies an aborted change": ("withdrawal", State, "is_withdrawn", False),
    "stops before it writes": ("space", Machine, "step", step_without(Rehearse)),
    "does not retry": ("convergence", steps, "RETRY_SECONDS", math.inf),
    "takes no turn": ("turn", Machine, "_schedule", change_immediately),
    "keeps its turn": ("turn", Machine, "step", step_without(Action.RELEASE_TURN)),
    "stays ready in a restart": ("probes", Supervisor, "_drain", lambda _: None),
    "takes a reload for a hang": ("liveness", State, "should_respond", lambda *_: True),
    "takes an error for a hang": ("liveness", Machine, "_judge_liveness", require_readiness),
    "lets a start hang": ("recovery", State, "should_respond", only_once_ready),
    "restarts to undo a reload": ("undo", Machine, "_reload_good", Machine._return_to_good),
    "does not drain a late reload": ("drain", Machine, "step", step_without(Action.DRAIN)),
    "misses a crash during a check": ("exit", Machine, "_checking", only_await_the_check),
    "waits silently": ("reason", Machine, "_explain", lambda *_: []),
    "counts no starts": ("recovery", Machine, "_count_start", lambda _: []),
    "never recovers": ("recovery", Machine, "_return_to_good", Machine._rest),
    "gives up after one reboot": ("convergence", steps, "UNFINISHED_STARTS_MAX", 1),
    "reports no rejection": ("rejection", Machine, "step", step_without(Reject)),
    "withdraws after a failed check": ("alarm", Machine, "_checked", fail_and_withdraw),
}


@pytest.mark.parametrize("bug", BUGS)
def test_planted_bug_is_found(bug: str, monkeypatch: pytest.MonkeyPatch) -> None:
    invariant, owner, name, replacement = BUGS[bug]
    monkeypatch.setattr(owner, name, replacement)

    def broken_by(seed: int) -> str:
        try:
            World(seed).run()
        except Violation as violation:
            return str(violation.args[0])
        return ""

    assert invariant in map(broken_by, range(40))
