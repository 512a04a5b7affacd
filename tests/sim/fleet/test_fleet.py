"""A quick subset of the fleet simulation, and a planted bug for each promise."""

from collections.abc import Iterable
from typing import Any

import pytest
from msgspec.structs import replace

from kvstore import types as t
from kvstore.member.rpc.records.departures import Departures
from kvstore.member.rpc.rollouts import transactions
from kvstore.member.rpc.rollouts.owners import owner_of
from kvstore.member.rpc.rollouts.turns import TurnKeeper
from kvstore.rollouts.machine.evidence import ServiceEvidence
from kvstore.rollouts.machine.registration import Presence, RegistrationState
from kvstore.tools.programs.machine.steps import Machine
from kvstore.util.error_counts import ErrorCount
from tests.sim.fleet.world import run
from tests.sim.mutants.planting import Mutant, Original, mutant
from tests.support.length import only_long, only_search


@pytest.mark.parametrize(
    "seeds", [range(1, 6), *only_long([range(6, 30)]), *only_search([range(30, 400)])], ids=str
)
def test_promises_hold(seeds: range) -> None:
    assert {seed: broken for seed in seeds if (broken := run(seed).violations)} == {}


@pytest.mark.long
@pytest.mark.parametrize(
    "seed",
    [
        # The only instance served few requests before the change.
        742,
        853,
        1112,
        # A canary makes a planned exit during an election.
        1001,
        1074,
        # A command resumes just after an outage, in which a canary's lease expired.
        1693,
        # A command resumes during an outage, which outlasts its wait for the driver's lease.
        1748,
    ],
)
def test_regression(seed: int) -> None:
    assert run(seed).violations == {}


@pytest.mark.parametrize(
    "seeds", [(14,), *only_long([range(23, 31)]), *only_search([range(31, 100)])], ids=str
)
def test_promises_hold_just_after_a_rollback(seeds: Iterable[int]) -> None:
    assert {seed: broken for seed in seeds if (broken := run(seed, "retry").violations)} == {}


@pytest.mark.parametrize(
    "seeds", [*only_long([range(1, 9)]), *only_search([range(9, 100)])], ids=str
)
def test_promises_hold_when_registrations_disappear(seeds: range) -> None:
    assert {seed: broken for seed in seeds if (broken := run(seed, "render").violations)} == {}


@pytest.mark.parametrize(
    "seeds", [(1,), *only_long([range(2, 9)]), *only_search([range(9, 30)])], ids=str
)
def test_promises_hold_when_a_canary_is_restarted(seeds: Iterable[int]) -> None:
    assert {seed: broken for seed in seeds if (broken := run(seed, "restart").violations)} == {}


@pytest.mark.parametrize(
    "seeds", [range(1, 4), *only_long([range(4, 12)]), *only_search([range(12, 100)])], ids=str
)
def test_promises_hold_when_instances_differ_by_host(seeds: range) -> None:
    assert {seed: broken for seed in seeds if (broken := run(seed, "hosts").violations)} == {}


def test_reason_gives_the_figures() -> None:
    _, ended, violations = run(1, "bad")
    assert ended is not None
    assert (ended.state, ended.step, violations) == (t.RolloutState.ROLLED_BACK, 1, {})
    assert " requests failed, against " in ended.reason


@mutant("containment", ServiceEvidence._judge_signal)
def traffic_is_ignored(*_: Any, **__: Any) -> list[Any]:
    """Only crashes and checks stop a rollout."""
    return []


@mutant("progress", ErrorCount.exceeds)
def any_difference_counts(_: Original, self: ErrorCount, other: ErrorCount, *_rest: float) -> bool:
    """A canary is blamed for background errors."""
    return self.share > other.share


@mutant("max down", TurnKeeper._has_room)
def every_turn_is_granted(*_: Any) -> bool:
    """A member does not count the instances that are down."""
    return True


@mutant("convergence", Machine._schedule)
def rollback_is_ignored(original: Original, self: Machine, seen: Any) -> Any:
    """A supervisor applies only candidates."""
    if not self.state.newest.rollout:
        self.state.is_pending = False
    return original(self, seen)


@mutant("outcome", transactions.commit)
def commit_writes_no_key(original: Original, stored: Any, changes: Any, guards: Any) -> Any:
    """The record says that a rollout was committed, but its keys are unchanged."""
    txn = original(stored, changes, guards)
    return replace(txn, success=txn.success[len(changes) :])


BUGS = (
    traffic_is_ignored,
    any_difference_counts,
    every_turn_is_granted,
    rollback_is_ignored,
    commit_writes_no_key,
)


@pytest.mark.search
@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name)
def test_planted_bug_is_found(bug: Mutant) -> None:
    with bug.planted():
        assert any(bug.checker in run(seed).violations for seed in range(1, 100))


@mutant("containment", RegistrationState.follow)
def lost_registration_is_ignored(*_: Any) -> Presence:
    """A canary passes as long as it reports."""
    return Presence.UNCHANGED


@mutant("progress", Departures.manner)
def every_departure_is_a_crash(*_: Any) -> str:
    """A member does not recognize drains and expiries."""
    return t.DEPARTURE_REMOVED


@pytest.mark.search
@pytest.mark.parametrize(
    "bug", [lost_registration_is_ignored, every_departure_is_a_crash], ids=lambda bug: bug.name
)
def test_planted_bug_about_registrations_is_found(bug: Mutant) -> None:
    with bug.planted():
        assert any(bug.checker in run(seed, "render").violations for seed in range(1, 30))


@mutant("max down", TurnKeeper.stop)
async def stopped_instance_is_forgotten(*_: Any) -> list[Any]:
    """A member counts only the instances that report."""
    return []


@pytest.mark.search
def test_planted_bug_about_stopped_instances_is_found() -> None:
    with stopped_instance_is_forgotten.planted():
        assert any("max down" in run(seed, "restart").violations for seed in range(1, 10))


@mutant("max down", owner_of)
def service_is_not_confirmed(*_: Any) -> t.InstanceOwner:
    """Every group is inferred from layers and command lines."""
    return t.InstanceOwner()


@pytest.mark.search
@pytest.mark.parametrize("checker", ["max down", "containment"])
def test_planted_bug_about_groups_is_found(checker: str) -> None:
    with service_is_not_confirmed.planted():
        assert any(checker in run(seed, "hosts").violations for seed in range(1, 30))
