"""One scenario for each special case of the judgment. Each fails if its case is removed."""

import pytest

from kvstore import types as t
from kvstore.rollouts.machine.selection import choose
from tests.kvstore.rollouts.machine.support import FAILING, GOOD, IDLE, REJECTING, SLOW, Script

TWO_STEPS = ["1", "100%"]


def failing(failures: int, requests: int = 10) -> t.Traffic:
    return t.Traffic(requests, failures, latencies=[requests - failures])


def canaries(names: str) -> list[t.Canary]:
    return [t.Canary(name, name, registration=f"services/shop/{name}") for name in names]


# --- Without a gateway ----------------------------------------------------------------------------


def test_canary_that_fails_its_own_check_is_harmful() -> None:
    script = Script(states={name: t.InstanceHealth(t.HEALTH_PASSING) for name in "abc"})
    script.run(3)
    script.health["a"].state = t.HEALTH_FAILING
    assert script.run() == "a fails its health check"


@pytest.mark.parametrize(
    ("before", "passes_again", "ending"),
    [
        (t.HEALTH_PASSING, False, "a has not passed its health check"),
        (t.HEALTH_PASSING, True, "committed"),
        pytest.param("", False, "committed", id="it cannot reach its own address"),
    ],
)
def test_own_check_must_pass_again_after_a_restart(
    before: str, passes_again: bool, ending: str
) -> None:
    instance = t.InstanceReport(
        "a", "a", applied_revision=1, affected=True, health=t.InstanceHealth(before)
    )
    chosen = choose(t.Rollout(steps=["1"]), 1, t.RolloutStatusResponse(instances=[instance]))
    script = Script("a", t.RELOAD_RESTART, states={"a": t.InstanceHealth()}, canaries=chosen)
    assert not script.run(8)
    if passes_again:
        script.health["a"].state = t.HEALTH_PASSING
    assert script.run() == ending


# --- Incidents ------------------------------------------------------------------------------------


@pytest.mark.parametrize("fix", [SLOW, REJECTING], ids=["slower", "rejects"])
def test_fix_gets_through_an_outage_to_the_last_step(fix: t.Traffic) -> None:
    script = Script(steps=TWO_STEPS, require_traffic=True)
    script.run(10, failing(8), a=fix)
    assert script.rollout.step == 2
    assert script.run(usual=fix) == "committed"
    assert script.counts.endswith("(only errors were judged during its outage)")


def test_fix_gets_through_while_stable_instances_fail_their_checks() -> None:
    script = Script()
    script.health["b"].state = script.health["c"].state = t.HEALTH_FAILING
    assert script.run(usual=IDLE, a=SLOW) == "committed"


def drained() -> t.InstanceHealth:
    return t.InstanceHealth(t.HEALTH_PASSING, True, traffic=IDLE, is_drained=True)


def test_drained_instance_does_not_hide_a_shared_failure() -> None:
    script = Script(states={"c": drained()}, bake_ms=60_000)
    assert not script.run(3, c=IDLE)
    script.health["a"].state = script.health["b"].state = t.HEALTH_FAILING
    assert not script.run(30, IDLE)
    script.health["a"].state = script.health["b"].state = t.HEALTH_PASSING
    assert script.run(c=IDLE) == "committed"


@pytest.mark.parametrize(("traffic", "ending"), [(GOOD, "committed"), (FAILING, "--ignore errors")])
def test_canary_is_judged_although_its_only_peer_is_drained(
    traffic: t.Traffic, ending: str
) -> None:
    script = Script("ab", states={"b": drained()}, steps=TWO_STEPS, require_traffic=True)
    assert ending in script.run(a=traffic, b=IDLE)


def test_outage_from_before_the_rollout_needs_no_new_evidence() -> None:
    ejected = {name: t.InstanceHealth(t.HEALTH_EJECTED, True, traffic=IDLE) for name in "bc"}
    assert Script(states=ejected).run(usual=IDLE, a=SLOW) == "committed"


def with_past(past: t.Traffic, *last: t.Traffic) -> t.InstanceHealth:
    return t.InstanceHealth(
        t.HEALTH_PASSING, True, traffic=IDLE, earlier_traffic=past, last_traffic=list(last)
    )


@pytest.mark.parametrize(
    "health",
    [
        pytest.param(with_past(failing(30, 200), FAILING, failing(20, 20)), id="diluted past"),
        pytest.param(with_past(failing(5, 30), failing(1, 2), failing(4, 5)), id="few requests"),
        pytest.param(with_past(failing(130, 200)), id="gateways of 0.6.0"),
    ],
)
def test_only_instance_is_fixed_although_its_backlog_still_fails(health: t.InstanceHealth) -> None:
    script = Script("a", states={"a": health})
    assert not script.run(5, FAILING)
    assert script.run(usual=SLOW) == "committed"


@pytest.mark.parametrize("names", ["a", "abc"])
@pytest.mark.parametrize("percent", [10, 40])
@pytest.mark.parametrize("has_windows", [False, True])
def test_some_errors_are_no_outage(names: str, percent: int, has_windows: bool) -> None:
    usual = failing(percent, 100)
    states = {name: with_past(usual + usual, *[usual] * has_windows) for name in names}
    script = Script(names, states=states)
    # By chance, most of the first requests fail.
    script.run(1, failing(2, 3) if percent > 10 else GOOD, a=REJECTING)
    assert "--ignore rejections" in script.run(usual=usual, a=REJECTING)


def test_outage_that_ended_before_the_rollout_excuses_nothing() -> None:
    health = with_past(failing(130, 200), GOOD, failing(20, 30))
    assert "--ignore rejections" in Script("a", states={"a": health}).run(usual=REJECTING)


@pytest.mark.parametrize("names", ["a", "abc"])
@pytest.mark.parametrize("percent", [25, 40, 50])
def test_usual_errors_do_not_prolong_an_outage_that_ended_before(names: str, percent: int) -> None:
    usual = failing(percent, 100)
    windows = usual, usual + usual, usual + usual + failing(200, 200)
    script = Script(names, states={name: with_past(usual + usual, *windows) for name in names})
    assert "--ignore rejections" in script.run(usual=usual, a=REJECTING)


def test_errors_still_count_during_an_outage() -> None:
    script = Script()
    for each in script.health.values():
        each.earlier_traffic = failing(120, 200)
    assert "--ignore errors" in script.run(usual=failing(6), a=FAILING)


def test_latency_counts_again_once_the_outage_is_over() -> None:
    script = Script(bake_ms=60_000)
    assert not script.run(10, failing(8), a=SLOW)
    assert not script.run(20, failing(4), a=SLOW)
    assert "--ignore latency" in script.run(a=SLOW)


def test_one_sick_instance_is_no_outage() -> None:
    script = Script("ab")
    script.health["b"].earlier_traffic = t.Traffic(200, failures=200)
    assert "--ignore latency" in script.run(a=SLOW, b=FAILING)


def test_one_unhealthy_instance_is_no_outage() -> None:
    unhealthy = t.InstanceHealth(t.HEALTH_FAILING, True, traffic=IDLE)
    script = Script("ab", states={"b": unhealthy}, canaries=[])
    assert "--ignore latency" in script.run(a=SLOW, b=IDLE)


def test_ejection_is_expected_while_stable_instances_have_errors() -> None:
    script = Script(bake_ms=30_000)
    for each in script.health.values():
        each.earlier_traffic = failing(60, 200)
    script.run(5, failing(3))
    script.health["a"].state = t.HEALTH_EJECTED
    assert script.run(usual=failing(3)) == "committed"


def test_uneven_shared_failure_needs_a_wide_margin() -> None:
    uneven, broken = Script(), Script()
    assert not uneven.run(20, failing(20, 100), a=failing(60, 100))
    assert uneven.run() == "committed"
    assert "requests failed" in broken.run(20, failing(20, 100), a=failing(80, 100))


# --- Baselines ------------------------------------------------------------------------------------


def test_instance_that_flapped_without_the_change_is_not_blamed_as_a_canary() -> None:
    script = Script(steps=TWO_STEPS)
    script.health["b"].state = t.HEALTH_EJECTED
    script.run(3, b=IDLE)
    script.health["b"].state = t.HEALTH_PASSING
    script.run(7)
    assert script.rollout.step == 2
    script.health["b"].state = t.HEALTH_EJECTED
    assert script.run(b=FAILING) == "committed"


@pytest.mark.parametrize(("later", "is_committed"), [(failing(3), True), (FAILING, False)])
def test_failures_that_began_in_an_earlier_step_count_only_if_they_grow(
    later: t.Traffic, is_committed: bool
) -> None:
    script = Script("abcd", steps=TWO_STEPS)
    script.run(10, b=failing(3))
    assert script.rollout.step == 2
    assert (script.run(b=later) == "committed") == is_committed


def test_failures_from_just_before_the_rollout_are_not_diluted() -> None:
    past = failing(20, 5000)
    states = {
        name: t.InstanceHealth(
            t.HEALTH_PASSING, True, 0, 60, failures, traffic=IDLE, earlier_traffic=past
        )
        for name, failures in (("a", 20), ("b", 0), ("c", 0))
    }
    assert Script(states=states, canaries=[], steps=["100%"]).run(a=failing(3)) == "committed"


def test_canary_that_was_already_unhealthy_may_stay_so() -> None:
    [canary] = canaries("a")
    canary.before = t.InstanceHealth(t.HEALTH_FAILING, True, traffic=IDLE)
    assert Script(states={"a": canary.before}, canaries=[canary]).run(a=IDLE) == "committed"


def test_canary_that_already_stood_out_may_be_ejected() -> None:
    script = Script(bake_ms=30_000)
    script.health["a"].earlier_traffic = failing(60, 200)
    script.run(5, a=failing(3))
    script.health["a"].state = t.HEALTH_EJECTED
    assert script.run(a=failing(3)) == "committed"


def test_peer_that_was_already_unhealthy_excuses_nothing() -> None:
    script = Script("ab", states={"b": t.InstanceHealth(t.HEALTH_FAILING, True, traffic=IDLE)})
    script.health["a"].state = t.HEALTH_FAILING
    assert script.run(usual=IDLE) == "a fails its health check"


def test_last_step_is_compared_with_the_errors_that_all_instances_had() -> None:
    script = Script(earlier=5000, steps=TWO_STEPS)
    assert (script.run(usual=failing(8, 100)), script.warning) == ("committed", "")


def test_last_step_is_compared_with_the_slowdown_that_all_instances_had() -> None:
    script = Script(earlier=5000, steps=TWO_STEPS)
    assert (script.run(usual=SLOW), script.warning) == ("committed", "")


# --- The warm-up ----------------------------------------------------------------------------------


def test_ejection_may_outlast_the_warm_up_that_caused_it() -> None:
    script = Script(reload=t.RELOAD_RESTART, bake_ms=40_000)
    script.run(2, a=FAILING)
    script.health["a"].state = t.HEALTH_EJECTED
    assert not script.run(30, a=IDLE)
    script.health["a"].state = t.HEALTH_PASSING
    assert script.run() == "committed"


# --- The reference --------------------------------------------------------------------------------


def test_starved_stable_instances_give_way_to_the_past() -> None:
    assert "before the change" in Script().run(usual=IDLE, a=failing(3))


def test_surge_is_harmful_although_the_past_is_short() -> None:
    script = Script("a", earlier=20)
    assert "25 of 100 requests failed" in script.run(usual=failing(5, 20))


def test_unlucky_seconds_of_a_failing_service_are_no_surge() -> None:
    script = Script("a", states={"a": with_past(failing(33, 100))}, bake_ms=120_000)
    script.run(60, usual=failing(4))
    script.run(20, usual=failing(5))
    assert script.run(usual=failing(4)) == "committed"


@pytest.mark.parametrize("is_sticky", [False, True])
def test_only_instance_has_no_worse_clients_than_its_past(is_sticky: bool) -> None:
    script = Script("a", states={"a": with_past(failing(80, 200))})
    script.health["a"].is_sticky = is_sticky
    assert "before the change" in script.run(usual=failing(58, 100))


def test_peer_that_recovered_does_not_excuse_a_sticky_canary_that_always_fails() -> None:
    script = Script()
    script.health["b"].earlier_traffic = t.Traffic(200, failures=160)
    script.health["b"].is_sticky = True
    assert "10 of 10 requests failed" in script.run(a=FAILING)


def test_one_bad_canary_is_not_diluted_by_the_others() -> None:
    script = Script("abcdefghij", canaries=canaries("abcdefgh"))
    assert script.run(usual=GOOD, a=failing(3)).startswith("a: ")
