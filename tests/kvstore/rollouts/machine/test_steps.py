"""Tests for the verdict of a step, at each of its documented thresholds."""

import pytest

from kvstore import types as t
from tests.kvstore.rollouts.machine.support import (
    FAILING,
    GOOD,
    IDLE,
    REJECTING,
    SLOW,
    Script,
)

HARMS = [("errors", FAILING), ("rejections", REJECTING), ("latency", SLOW)]
ONE = t.Traffic(1, latencies=[1])


@pytest.mark.parametrize(("signal", "traffic"), HARMS)
@pytest.mark.parametrize(
    ("names", "reference"), [("abc", "on stable instances"), ("a", "before the change")]
)
def test_reason_names_the_option_that_ignores_only_its_signal(
    signal: str, traffic: t.Traffic, names: str, reference: str
) -> None:
    others = [each for each in t.SIGNALS if each != signal]
    reason = Script(names, ignore=others).run(1, a=traffic)
    assert reason.startswith("a: 10 of 10 requests ")
    assert reason.endswith(f"{reference} (if intended, use --ignore {signal})")
    script = Script(names, ignore=[signal])
    assert (script.run(10, a=traffic), script.warning) == ("committed", "")


@pytest.mark.parametrize(
    ("traffic", "is_harmful"),
    [
        (t.Traffic(100, failures=4), False),
        (t.Traffic(100, failures=6), True),
        (t.Traffic(100, rejections=49), False),
        (t.Traffic(100, rejections=51), True),
        (t.Traffic(100, latencies=[0, 0, 0, 0, 0, 100]), False),
        (t.Traffic(100, latencies=[76, 0, 0, 0, 0, 0, 24]), False),
        (t.Traffic(100, latencies=[74, 0, 0, 0, 0, 0, 26]), True),
    ],
    ids=str,
)
def test_margins(traffic: t.Traffic, is_harmful: bool) -> None:
    assert (Script().run(a=traffic) != "committed") == is_harmful


def test_bake_continues_until_thirty_requests() -> None:
    script = Script()
    assert (script.run(usual=ONE), script.now, script.warning) == ("committed", 30, "")


@pytest.mark.parametrize(("bake", "seconds"), [(10, 70), (60, 300), (200, 800)])
def test_extension_is_bounded_and_the_commit_warns(bake: int, seconds: int) -> None:
    script = Script(bake_ms=bake * 1000)
    assert (script.run(a=IDLE), script.now) == ("committed", seconds)
    assert script.warning == "not judged by traffic: a (too few requests in the bake time)"


def test_idle_service_does_not_bake_longer() -> None:
    script = Script()
    assert script.run(10, IDLE) == "committed"
    assert script.warning == "not judged by traffic: a (no requests in the bake time)"


@pytest.mark.parametrize("usual", [IDLE, GOOD], ids=["idle service", "idle canary"])
def test_require_traffic_rolls_back_instead(usual: t.Traffic) -> None:
    assert "--require-traffic is set" in Script(require_traffic=True).run(usual=usual, a=IDLE)
    assert Script(require_traffic=True, bake_ms=0).run() == "committed"


@pytest.mark.parametrize(("traffic", "earlier"), [(REJECTING, 0), (SLOW, 0), (SLOW, 4)])
def test_bad_requests_without_a_reference_are_not_healthy(traffic: t.Traffic, earlier: int) -> None:
    script = Script("a", earlier=earlier)
    assert script.run(10, traffic) == "committed"
    assert "too few without the change to compare" in script.warning
    assert Script("a", earlier=earlier, require_traffic=True).run(a=traffic) != "committed"
    assert Script("a", earlier=earlier, require_traffic=True).run() == "committed"


@pytest.mark.parametrize("require_traffic", [False, True])
@pytest.mark.parametrize("seconds_before", [0, 4])
@pytest.mark.parametrize(("traffic", "ending"), [(GOOD, "committed"), (FAILING, "requests failed")])
def test_step_waits_for_a_restarting_gateway(
    traffic: t.Traffic, ending: str, seconds_before: int, require_traffic: bool
) -> None:
    script = Script(require_traffic=require_traffic)
    script.run(seconds_before, a=t.Traffic(1, latencies=[1]))
    script.health = {name: t.InstanceHealth() for name in script.health}
    assert not script.run(20)
    script.health = {name: t.InstanceHealth(t.HEALTH_PASSING, True) for name in script.health}
    assert not script.run(1)
    for health in script.health.values():
        health.source, health.traffic = 1, IDLE
    assert not script.run(3, IDLE)
    assert ending in script.run(a=traffic)
    assert not script.warning


@pytest.mark.parametrize(
    ("earlier", "seconds", "reason"),
    [(200, 70, "the gateways stopped reporting"), (0, 10, "no gateway is running")],
)
def test_wait_for_gateways_is_bounded(earlier: int, seconds: int, reason: str) -> None:
    script = Script(earlier=earlier)
    script.health = {name: t.InstanceHealth() for name in script.health}
    assert (script.run(), script.now) == ("committed", seconds)
    assert script.warning == f"not judged by traffic: a ({reason})"


def test_late_failures_are_not_diluted_by_a_long_bake() -> None:
    script = Script(bake_ms=600_000)
    script.run(595)
    assert "requests failed" in script.run(a=FAILING)


def test_shared_failure_is_awaited_up_to_the_bound() -> None:
    passing, lasting = Script(), Script()
    assert passing.run(60, FAILING) == ""
    assert (passing.run(10), passing.warning) == ("committed", "")
    assert "without the change also failed for 60s" in lasting.run(61, FAILING)


@pytest.mark.parametrize(
    ("names", "failing", "seconds", "reason"),
    [
        ("a", "a", 1, "a fails its health check"),
        ("abc", "a", 12, "a fails its health check"),
        ("abc", "ab", 12, "a fails its health check"),
        ("abc", "abc", 60, "a could not be judged"),
    ],
)
def test_health_is_compared_with_stable_instances(
    names: str, failing: str, seconds: int, reason: str
) -> None:
    script = Script(names)
    for name in failing:
        script.health[name].state = t.HEALTH_FAILING
    assert script.run().startswith(reason)
    assert script.now == seconds


@pytest.mark.parametrize("names", ["ab", "abc"])
def test_sick_instance_excuses_nothing(names: str) -> None:
    script = Script(names)
    script.health["b"].earlier_traffic = t.Traffic(200, failures=200)
    assert "requests failed" in script.run(a=t.Traffic(10, failures=3), b=FAILING)


@pytest.mark.parametrize("is_sticky", [False, True])
def test_only_sticky_clients_take_their_failures_to_a_canary(is_sticky: bool) -> None:
    script = Script()
    script.health["b"].earlier_traffic = t.Traffic(200, failures=60)
    script.health["b"].is_sticky = is_sticky
    assert (script.run(a=t.Traffic(10, failures=3)) == "committed") == is_sticky


@pytest.mark.parametrize(("traffic", "seconds"), [(FAILING, 7), (REJECTING, 7), (SLOW, 32)])
def test_restarted_canary_may_warm_up(traffic: t.Traffic, seconds: int) -> None:
    script = Script(reload=t.RELOAD_RESTART)
    script.run(seconds, a=traffic)
    assert script.run() == "committed"
    assert "--ignore" in Script(reload=t.RELOAD_RESTART).run(seconds + 1, a=traffic)


def test_old_counts_of_a_returning_gateway_are_not_new_failures() -> None:
    script = Script()
    script.health["a"].source, script.health["a"].traffic = 1, t.Traffic(500, failures=500)
    script.run(2)
    script.health["a"].traffic = IDLE
    assert script.run(8) == "committed"
