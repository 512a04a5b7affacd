"""Seeds of each kind of the traffic simulation, and planted bugs that it must notice."""

from typing import Any
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.gateway.telemetry.instance_traffic import InstanceTraffic
from kvstore.rollouts.machine import comparison, evidence, shares, steps
from kvstore.rollouts.machine.canary import CanaryState
from tests.sim.mutants.planting import Mutant, Original, mutant
from tests.sim.traffic.plan import KINDS
from tests.sim.traffic.score import Score, broken_promise
from tests.sim.traffic.world import run
from tests.support.length import only_search


@pytest.mark.long
@pytest.mark.parametrize("seeds", [1, *only_search([200])])
@pytest.mark.parametrize("kind", KINDS)
def test_verdicts_are_right(kind: str, seeds: int) -> None:
    score = Score(kind, seeds)
    assert score.is_acceptable, score.failures


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "seed"),
    [
        # The failures of a warm-up seem to confirm the ejection that they caused.
        ("warm-up", 21),
        # A shared failure lasts for three of the canary's checks, but only two of the others'.
        ("shared-check", 39),
        # With little traffic, the sick instance is chosen as the first canary.
        ("beside-sick", 241),
        # The canary fails its few requests while stable instances are still ejected.
        ("during-incident", 4),
        # Steady background errors pass for an outage, in which only errors are judged.
        ("rejects", 59),
        ("slow", 32),
    ],
)
def test_regression(kind: str, seed: int) -> None:
    assert broken_promise(run(kind, seed, uptime_seconds=0)) == ""


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "seed"),
    [
        # A stable instance had a few bad seconds, and seems to have passed its clients on.
        ("unavailable", 14),
        # The last seconds are far above a lucky past.
        ("warm-up", 83),
    ],
)
def test_steady_errors_do_not_mislead(kind: str, seed: int) -> None:
    assert broken_promise(run(kind, seed)) == ""


@pytest.mark.long
@pytest.mark.parametrize("seed", [36, 37, 112, 123])
def test_more_trials_of_a_resting_instance_are_no_harm(seed: int) -> None:
    assert run("already-sick", seed).ended.state is t.RolloutState.COMMITTED


@pytest.mark.long
@pytest.mark.parametrize("kind", ["unavailable", "breaks-off", "already-sick", "warm-up"])
def test_verdict_is_right_if_the_canary_is_a_whole_version(kind: str) -> None:
    assert broken_promise(run(kind, 1, size=3, rate=10, weights=(1, 2, 1))) == ""


def test_outage_that_no_gateway_process_sees_clearly_lets_its_fix_through() -> None:
    result = run("fixes-errors", 7, size=1)
    assert "during its outage" in result.ended.reason


def test_idle_service_commits_after_the_bake_time() -> None:
    result = run("background", 1, rate=1e-9, restarts=False, steps=("100%",))
    assert (result.ended.state, result.warned_in_time) == (t.RolloutState.COMMITTED, True)
    assert result.seconds < result.plan.bake_seconds + 3


@mutant("containment", steps._extend_after_outage)
def bake_ends_during_an_outage(*_: Any) -> None:
    """A step passes before the gateways can report what happened."""


@mutant("progress", CanaryState.warm_at)
def warm_up_counts(_: Original, self: CanaryState, _signal: str) -> float:
    """A canary is judged from its first request after a restart."""
    return self.serving_since


@mutant("containment", shares.outliers)
def sick_instance_is_a_reference(*_: Any) -> list[str]:
    """All stable instances are added up."""
    return []


@mutant("containment", InstanceTraffic.update)
def outage_counts_as_the_past(original: Original, *arguments: Any, **_: Any) -> None:
    """A gateway that has missed a rollout's start takes the canary's failures for usual ones."""
    original(*arguments)


def is_found(kind: str, checker: str) -> bool:
    return any(broken_promise(run(kind, seed)) == checker for seed in range(1, 40))


@pytest.mark.search
@pytest.mark.parametrize(
    ("bug", "kind"),
    [
        (bake_ends_during_an_outage, "during-outage"),
        (outage_counts_as_the_past, "during-outage"),
        (warm_up_counts, "warm-up"),
        (sick_instance_is_a_reference, "beside-sick"),
    ],
)
def test_planted_bug_is_found(bug: Mutant, kind: str) -> None:
    with bug.planted():
        assert is_found(kind, bug.checker)


@pytest.mark.search
@pytest.mark.parametrize("factor", [1000, 0.001])
def test_wrong_threshold_for_enough_traffic_is_found(factor: float) -> None:
    threshold = comparison.HEALTHY_REQUESTS_MIN * factor
    with mock.patch.object(evidence, "HEALTHY_REQUESTS_MIN", threshold):
        assert is_found("background", "outcome")
